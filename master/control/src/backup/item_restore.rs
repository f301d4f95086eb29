//! Restores items from a restic repository, and completes the restores that the state records.

use super::{FullBackupError, PathRestore, offsite};
use crate::leader::{Directory, DirectorySource, Leader};
use bramble_core::backup::ItemError;
use bramble_core::command::{Command, ItemChange, VolumeChange};
use bramble_core::model::{
    AgentId, DataItem, OperationKind, Repository, RestoreIntent, RestoreOutcome, RestoreSource,
    State, StoredCopy, VolumeId, VolumeRecord,
};
use bramble_core::volumes::best_destination;
use bramble_protocol::backup::{StoredBackup, restic_host};
use bramble_protocol::native::{DataItemList, DataItemView, RestoredPath};
use std::time::Duration;
use tokio::time::Instant;

const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The attempts after which a restore fails whose task or node keeps going away.
const ATTEMPTS_MAX: u32 = 5;
/// For how long a new leader repeats a restore whatever the error. After a power cut, the repository's server may
/// still be starting.
const TAKEOVER_PATIENCE: Duration = Duration::from_secs(10 * 60);

/// Returns the agent that is to get an item's data, unless that is still open.
pub fn restore_target<'a>(state: &'a State, item: &DataItem) -> Option<&'a AgentId> {
    match item {
        DataItem::Volume(name) => state.volume_named(name)?.1.node.as_ref(),
        DataItem::Path(directory) => state.agent_with(directory).map(|agent| &agent.id),
    }
}

/// Runs until it is dropped. The restores up to the log index `inherited` are from an earlier leader.
pub async fn complete_restores(leader: &Leader, inherited: u64) {
    let began = Instant::now();
    let next = |state: &State| {
        let mut pending = state.restores.iter().filter(|(_, intent)| intent.outcome.is_none());
        let (item, intent) = pending.find(|(item, _)| can_begin(state, item))?;
        Some((item.clone(), intent.clone()))
    };
    while let Some((item, intent)) = leader.store.wait_for(Duration::MAX, next).await {
        let patient_until = if intent.id <= inherited { began + TAKEOVER_PATIENCE } else { began };
        // A success ends the intent in the entry that releases the item.
        let ended = leader.store.wait_for(Duration::MAX, |state| {
            state.pending_restore(&item).is_none_or(|now| now.id != intent.id).then_some(())
        });
        let outcome = tokio::select! {
            _ = ended => continue,
            outcome = Box::pin(attempt(leader, &item, &intent, patient_until)) => outcome,
        };
        let Some(outcome) = outcome else { continue };
        tracing::info!(%item, ?outcome, "restore ended");
        let end = ItemChange::EndRestore { item, id: intent.id, outcome };
        while let Err(error) = leader.commit(Command::ChangeItems(end.clone())).await {
            tracing::warn!(%error, "failed to record the end of a restore, will retry");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

fn can_begin(state: &State, item: &DataItem) -> bool {
    restore_target(state, item).is_none_or(|agent_id| state.is_reachable(agent_id))
}

/// Returns `None` if the restore has to wait for its node.
async fn attempt(
    leader: &Leader,
    item: &DataItem,
    intent: &RestoreIntent,
    patient_until: Instant,
) -> Option<RestoreOutcome> {
    let mut attempts = 0;
    loop {
        let error = match leader.restore_item(item, &intent.source).await {
            Ok(RestoredPath { previous }) => return Some(RestoreOutcome::Restored { previous }),
            Err(error) => error,
        };
        attempts += 1;
        let is_interruption = match error.root_cause() {
            FullBackupError::Leader(error) => error.is_retryable(),
            cause => matches!(cause, FullBackupError::TaskStopped { .. } | FullBackupError::NoTask),
        };
        let is_absent = || {
            let target = leader.store.read(|state| restore_target(state, item).cloned());
            target.is_some_and(|agent_id| !leader.streams.connected().contains(&agent_id))
        };
        let is_hopeless = matches!(error, FullBackupError::NoCopy(_));
        let has_patience = Instant::now() < patient_until
            || is_absent()
            || (is_interruption && attempts < ATTEMPTS_MAX);
        if is_hopeless || !has_patience {
            return Some(RestoreOutcome::Failed { message: error.to_string() });
        }
        tracing::warn!(%item, %error, "failed to restore an item, will retry");
        tokio::time::sleep(RETRY_DELAY).await;
        if !leader.store.read(|state| can_begin(state, item)) {
            return None;
        }
    }
}

impl Leader {
    /// Returns the backups of this cluster and of the one from which it was restored, newest first.
    pub async fn stored_backups(
        &self,
        repository: &Repository,
    ) -> Result<Vec<StoredBackup>, FullBackupError> {
        let hosts: Vec<String> = self.store.read(|state| {
            let predecessor =
                state.restore.as_ref().and_then(|restore| restore.backup.split(' ').next());
            let clusters = state.cluster.iter().map(|cluster| &*cluster.id).chain(predecessor);
            clusters.map(restic_host).collect()
        });
        let all = offsite::list(self, repository).await?;
        Ok(all.into_iter().rev().filter(|backup| hosts.contains(&backup.host)).collect())
    }

    /// Returns an item's copy in the backup with this ID, or its newest.
    pub async fn find_copy(
        &self,
        repository: &Repository,
        item: &DataItem,
        backup: Option<&str>,
    ) -> Result<StoredCopy, FullBackupError> {
        let mut backups = self.stored_backups(repository).await?;
        backups.retain(|stored| backup.is_none_or(|id| id == stored.id));
        let list = self.store.read(DataItemList::of);
        let wanted = list.get(item).cloned().unwrap_or_else(|| DataItemView::new(item.clone()));
        let copy =
            backups.iter().find_map(|backup| list.copy_of(&wanted, &backup.items)?.stored_copy());
        copy.ok_or_else(|| FullBackupError::NoCopy(item.clone()))
    }

    /// Replaces an item's data, and returns when its apps may start.
    pub async fn restore_item(
        &self,
        item: &DataItem,
        RestoreSource { repository, copy }: &RestoreSource,
    ) -> Result<RestoredPath, FullBackupError> {
        let copy = match copy {
            Some(copy) => copy.clone(),
            None => self.find_copy(repository, item, None).await?,
        };
        match item {
            DataItem::Path(target) => {
                let restore = PathRestore::begin(self, target.clone()).await?;
                offsite::restore_directory(self, repository, &copy, &restore.staging()).await?;
                restore.finish().await
            }
            DataItem::Volume(name) => {
                self.restore_volume(name, repository, &copy).await?;
                Ok(RestoredPath::default())
            }
        }
    }

    async fn restore_volume(
        &self,
        name: &str,
        repository: &Repository,
        copy: &StoredCopy,
    ) -> Result<(), FullBackupError> {
        let change = |change| self.commit(Command::ChangeVolume(change));
        // It may still be moving to the successor of its node.
        let (id, volume) = self.idle_volume(name).await?;
        if volume.state.is_reverted() {
            return Err(ItemError::Reverted.into());
        }
        if self.leader_state.volumes.read(|reports| volume.has_lost_data(reports, &id)) {
            change(VolumeChange::AwaitRestore { id: id.clone(), epoch: volume.epoch }).await?;
        }
        let agent_id = match volume.node {
            Some(owner) => owner,
            None => {
                // Only the node with a local repository can read a directory from it.
                let to = self.store.read(|state| match &repository.node {
                    Some(node) if !copy.is_archive => {
                        state.agent_named(node).map(|agent| agent.id.clone())
                    }
                    _ => best_destination(state, &id).cloned(),
                });
                let to = to.ok_or(FullBackupError::NoDestination)?;
                let kind = OperationKind::Move { to: to.clone() };
                change(VolumeChange::Begin { id: id.clone(), kind }).await?;
                to
            }
        };
        let directory = Directory { agent_id, source: DirectorySource::Volume(id.clone()) };
        let snapshot = offsite::restore_directory(self, repository, copy, &directory).await?;
        let snapshot = snapshot.ok_or(FullBackupError::NoSnapshot)?.id;
        change(VolumeChange::Begin { id, kind: OperationKind::Rollback { snapshot } }).await?;
        match self.idle_volume(name).await?.1.failure {
            Some(failure) => Err(FullBackupError::Rejected(failure.message)),
            None => Ok(()),
        }
    }

    /// Waits until a volume has no operation.
    async fn idle_volume(&self, name: &str) -> Result<(VolumeId, VolumeRecord), FullBackupError> {
        let idle = self.store.wait_for(Duration::MAX, |state| match state.volume_named(name) {
            Some((_, volume)) if volume.operation.is_some() => None,
            Some((id, volume)) => Some(Ok((id.clone(), volume.clone()))),
            None => Some(Err(FullBackupError::NoVolume(name.into()))),
        });
        idle.await.unwrap_or_else(|| Err(FullBackupError::NoVolume(name.into())))
    }
}
