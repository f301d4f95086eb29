//! Replaces a host path while the cluster runs. Its apps stop only once the new data is complete.

use super::FullBackupError;
use crate::leader::{Directory, DirectorySource, Leader};
use bramble_core::backup::ItemError;
use bramble_core::command::{BackupChange, Command, ItemChange};
use bramble_core::level::Gate;
use bramble_core::model::{AgentId, DataItem, HostDirectory, PathGrant};
use bramble_protocol::backup::{PathStatus, PathStep};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::native::RestoredPath;

/// Dropping it before [`PathRestore::finish`] leaves the path as it was.
pub struct PathRestore {
    leader: Leader,
    target: HostDirectory,
    agent_id: AgentId,
    grants: Option<Vec<PathGrant>>,
    /// Whether apps that were running wait only because of this restore.
    must_release: bool,
}

pub async fn inspect_path(
    leader: &Leader,
    agent_id: &AgentId,
    path: &str,
    was_bound: bool,
) -> Result<PathStatus, FullBackupError> {
    let request = StreamRequest::RestorePath {
        path: path.into(),
        grants: was_bound.then(Vec::new),
        step: PathStep::Inspect,
    };
    Ok(leader.open(agent_id, request).await?.read_response().await?)
}

impl PathRestore {
    pub async fn begin(leader: &Leader, target: HostDirectory) -> Result<Self, FullBackupError> {
        let (agent_id, record) = leader.store.read(|state| {
            let agent = state
                .agent_with(&target)
                .ok_or_else(|| ItemError::UnknownNode(target.node.clone()))?;
            if state.is_draining(&agent.id) && !state.instances_mounting(&target).is_empty() {
                return Err(ItemError::Drained(target.node.clone()));
            }
            Ok((agent.id.clone(), state.item_record(&DataItem::Path(target.clone()))))
        })?;
        let was_bound = !record.grants.is_empty();
        let status = inspect_path(leader, &agent_id, &target.path, was_bound).await?;
        if let Some(refusal) = status.refusal {
            return Err(FullBackupError::Rejected(refusal));
        }
        // On the same node, root may have withdrawn a grant since the backup.
        let is_successor = record.state.awaits_restore() && record.former_node().is_some();
        let grants = was_bound.then(|| if is_successor { record.grants } else { Vec::new() });
        let mut restore =
            Self { leader: leader.clone(), target, agent_id, grants, must_release: false };
        // The data arrives inside a mount point, where a task could redirect it.
        if status.is_mount_point {
            restore.stop_apps().await?;
        }
        Ok(restore)
    }

    /// Returns the directory that receives the data.
    pub fn staging(&self) -> Directory {
        let source =
            DirectorySource::Staged { path: self.target.path.clone(), grants: self.grants.clone() };
        Directory { agent_id: self.agent_id.clone(), source }
    }

    async fn stop_apps(&mut self) -> Result<(), FullBackupError> {
        let Self { leader, target, .. } = self;
        self.must_release |=
            leader.store.read(|state| state.awaited_paths().all(|path| path != target));
        leader.commit(Command::ChangeBackups(BackupChange::Hold(target.clone()))).await?;
        let stopped = leader.store.wait_for(super::pause::PAUSE_TIMEOUT, |state| {
            state.instances_mounting(target).is_empty().then_some(())
        });
        stopped.await.ok_or(FullBackupError::StillInUse)
    }

    fn release(&self) -> Command {
        Command::ChangeBackups(BackupChange::Release(DataItem::Path(self.target.clone())))
    }

    /// Puts the staged data in place, even if the caller is dropped.
    pub async fn finish(mut self) -> Result<RestoredPath, FullBackupError> {
        let activation = async move {
            self.stop_apps().await?;
            // After a failure, the path may be half replaced.
            self.must_release = false;
            let request = StreamRequest::RestorePath {
                path: self.target.path.clone(),
                grants: self.grants.clone(),
                step: PathStep::Activate,
            };
            let restored: RestoredPath =
                self.leader.open(&self.agent_id, request).await?.read_response().await?;
            let command = if self.leader.store.read(|state| state.supports(Gate::KnownData)) {
                let (item, previous) =
                    (DataItem::Path(self.target.clone()), restored.previous.clone());
                Command::ChangeItems(ItemChange::PathRestored { item, previous })
            } else {
                self.release()
            };
            self.leader.commit(command).await?;
            Ok(restored)
        };
        tokio::spawn(activation).await?
    }
}

impl Drop for PathRestore {
    fn drop(&mut self) {
        if self.must_release {
            let (leader, release) = (self.leader.clone(), self.release());
            // If this fails, an alert names the path.
            tokio::spawn(async move { leader.commit(release).await.map(drop) });
        }
    }
}
