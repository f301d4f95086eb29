//! Asks nodes to examine host paths, and to create those that a user gives up.

use super::{FullBackupError, inspect_path};
use crate::leader::Leader;
use bramble_core::backup::{BackupPlan, paths_to_survey, plan_backup};
use bramble_core::command::{BackupChange, Command};
use bramble_core::model::{AgentId, BackupOptions, DataItem, HostDirectory, SkippedPath, State};
use bramble_protocol::backup::PathStep;
use bramble_protocol::message::StreamRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The delay before a node that has not responded is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Returns the results of earlier surveys for the paths that are still in use.
fn known_results(state: &State) -> BTreeMap<DataItem, SkippedPath> {
    let (used, mut known) = (state.used_host_directories(), state.skipped_paths.clone());
    known.retain(|item, _| {
        item.path()
            .is_some_and(|path| used.contains(path) || state.apps_mounting(path).next().is_some())
    });
    known
}

/// Returns the paths in which apps keep data, on the agents that can tell their type.
fn held_paths(state: &State) -> BTreeSet<(AgentId, HostDirectory)> {
    let held = state
        .path_records()
        .filter(|(_, record)| !record.apps.is_empty() && record.saved_at().is_none());
    let held = held.filter_map(|(path, record)| Some((record.holder.clone()?, path.clone())));
    held.filter(|(agent_id, _)| state.is_reachable(agent_id)).collect()
}

impl Leader {
    /// Finds the paths of apps that are sockets or network mounts, so that they tie no app to a node. Runs until it is
    /// dropped.
    pub async fn classify_paths(&self) {
        let mut classified = BTreeSet::new();
        while let Some(held) = self
            .store
            .wait_for(Duration::MAX, |state| {
                Some(held_paths(state)).filter(|held| *held != classified)
            })
            .await
        {
            classified.retain(|path| held.contains(path));
            for entry @ (agent_id, path) in &(&held - &classified) {
                if self.classify(agent_id, path).await.is_ok() {
                    classified.insert(entry.clone());
                }
            }
            if classified != held {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn classify(
        &self,
        agent_id: &AgentId,
        directory: &HostDirectory,
    ) -> Result<(), FullBackupError> {
        if inspect_path(self, agent_id, &directory.path, false).await?.is_not_data {
            let mut found = self.store.read(known_results);
            found.insert(DataItem::Path(directory.clone()), SkippedPath::NotData);
            self.commit(Command::ChangeBackups(BackupChange::Surveyed(found))).await?;
        }
        Ok(())
    }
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
        let mut found = self.store.read(known_results);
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
