//! Asks nodes to examine host paths before their first backup, and to create those that a user gives up.

use super::FullBackupError;
use crate::leader::Leader;
use bramble_core::backup::{BackupPlan, paths_to_survey, plan_backup};
use bramble_core::command::{BackupChange, Command};
use bramble_core::model::{AgentId, BackupOptions, DataItem, SkippedPath};
use bramble_protocol::backup::PathStep;
use bramble_protocol::message::StreamRequest;
use std::collections::BTreeSet;

impl Leader {
    /// Plans a full backup with the nodes' current reports.
    ///
    /// # Errors
    /// The options do not say how to copy some data, or this master has lost the leadership.
    pub async fn plan_backup(
        &self,
        options: &BackupOptions,
    ) -> Result<BackupPlan, FullBackupError> {
        let (paths, known) =
            self.store.read(|state| (paths_to_survey(state, options), state.skipped_paths.clone()));
        let mounted = self
            .store
            .read(|state| BTreeSet::from_iter(state.written_host_directories().into_keys()));
        let mut found = known.clone();
        found.retain(|item, _| item.path().is_some_and(|path| mounted.contains(path)));
        for (agent_id, directory) in paths {
            // The copy reports a node that does not respond.
            let Ok(skipped) = self.survey(&agent_id, &directory.path).await else { continue };
            let item = DataItem::Path(directory);
            match skipped {
                Some(skipped) => found.insert(item, skipped),
                None => found.remove(&item),
            };
        }
        if found != known {
            self.commit(Command::ChangeBackups(BackupChange::Surveyed(found))).await?;
        }
        Ok(self.store.read(|state| plan_backup(state, options))?)
    }

    /// Lets the tasks that wait for a missing host path start without its data.
    ///
    /// # Errors
    /// The node does not respond, or refuses.
    pub async fn create_path(&self, agent_id: &AgentId, path: &str) -> Result<(), FullBackupError> {
        let request =
            StreamRequest::RestorePath { path: path.into(), grants: None, step: PathStep::Create };
        Ok(self.open(agent_id, request).await?.read_response().await?)
    }

    async fn survey(
        &self,
        agent_id: &AgentId,
        path: &str,
    ) -> Result<Option<SkippedPath>, FullBackupError> {
        let request =
            StreamRequest::RestorePath { path: path.into(), grants: None, step: PathStep::Survey };
        Ok(self.open(agent_id, request).await?.read_response().await?)
    }
}
