//! Tracks which containers on this node mount which volumes.

use bramble_core::model::{TaskId, TaskSpec, VolumeId};
use std::collections::BTreeMap;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub struct Users(watch::Sender<BTreeMap<TaskId, Vec<VolumeId>>>);

impl Users {
    /// Records a container before it is created.
    pub fn add(&self, task_id: &TaskId, spec: &TaskSpec) {
        let ids: Vec<VolumeId> = spec.mounted_volumes().cloned().collect();
        if !ids.is_empty() {
            self.0.send_modify(|users| drop(users.insert(task_id.clone(), ids)));
        }
    }

    /// Records that a container has no processes any more.
    pub fn remove(&self, task_id: &TaskId) {
        self.0.send_if_modified(|users| users.remove(task_id).is_some());
    }

    pub(super) async fn wait_until_unused(&self, id: &VolumeId) {
        let mut users = self.0.subscribe();
        // The sender is `self`, so the wait cannot fail.
        let _ = users.wait_for(|users| users.values().all(|ids| !ids.contains(id))).await;
    }
}
