//! Removes volumes that the cluster has released, and reports which ones are gone.
//!
//! A volume is removed only if the leader lists it and no local assignment uses it. The leader
//! sends the full list in every session, so failed removals and volumes in use are retried.

use super::Reconciler;
use crate::reconciler::driver::Driver;
use crate::reconciler::event::Event;
use bramble_core::model::VolumeId;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

pub(super) struct ReleasedVolumes {
    /// Volumes to remove.
    requested: BTreeSet<VolumeId>,
    /// A removal is running.
    busy: bool,
    /// Whether another removal was requested while one was running.
    rerun: bool,
    /// Removed volumes, retained until the cluster acknowledges the removal.
    removed: watch::Sender<BTreeSet<VolumeId>>,
}

impl ReleasedVolumes {
    pub(super) fn new() -> (Self, watch::Receiver<BTreeSet<VolumeId>>) {
        let (removed, watch) = watch::channel(BTreeSet::new());
        (Self { requested: BTreeSet::new(), busy: false, rerun: false, removed }, watch)
    }
}

impl<P: Driver> Reconciler<P> {
    pub(super) fn release_volumes(&mut self, ids: BTreeSet<VolumeId>) {
        // The leader acknowledges a removal by dropping the volume from its list.
        self.released_volumes.removed.send_modify(|removed| removed.retain(|id| ids.contains(id)));
        self.released_volumes.requested = ids;
        self.remove_volumes();
    }

    /// Removes the volumes that no assignment uses, one removal at a time.
    pub(super) fn remove_volumes(&mut self) {
        if self.released_volumes.busy {
            self.released_volumes.rerun = true;
            return;
        }
        let used: BTreeSet<&VolumeId> =
            self.task_table.assignments.values().flat_map(|a| a.spec.mounted_volumes()).collect();
        let removed = self.released_volumes.removed.borrow().clone();
        let ready = |id: &&VolumeId| !used.contains(id) && !removed.contains(id);
        let ready: BTreeSet<VolumeId> =
            self.released_volumes.requested.iter().filter(ready).cloned().collect();
        if ready.is_empty() {
            return;
        }
        self.released_volumes.busy = true;
        let (driver, events) = (Arc::clone(&self.driver), self.sender.clone());
        self.runners.spawn(async move {
            let removed_ids = driver.remove_volumes(ready).await;
            // Fails only when the agent is exiting; the next session resends the list.
            let _ = events.send(Event::VolumesRemoved(removed_ids)).await;
        });
    }

    pub(super) fn volumes_removed(&mut self, volume_ids: BTreeSet<VolumeId>) {
        self.released_volumes.busy = false;
        self.released_volumes.removed.send_modify(|removed| removed.extend(volume_ids));
        if std::mem::take(&mut self.released_volumes.rerun) {
            self.remove_volumes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconciler::fake::{Agent, within};
    use crate::samples::assignment;
    use bramble_core::model::{Assignment, LocalVolume};

    fn ids(ids: &[&str]) -> BTreeSet<VolumeId> {
        ids.iter().map(|id| VolumeId::new(*id)).collect()
    }

    fn with_volume(task: &str, run: bool, volume: &str) -> Assignment {
        let mut assignment = assignment(task, run);
        assignment.spec.local_volumes.push(LocalVolume {
            id: VolumeId::new(volume),
            container_path: "data".into(),
            size_bytes: 1,
        });
        assignment
    }

    async fn removed(agent: &Agent, expected: &[&str]) {
        let mut removed = agent.handle.removed.clone();
        within(removed.wait_for(|removed| *removed == ids(expected))).await.unwrap();
    }

    #[tokio::test]
    async fn only_released_and_unused_volumes_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let host = Arc::default();
        let mut agent = Agent::start(directory.path(), &host, "boot").await;
        agent.assign(vec![with_volume("a", true, "kept"), with_volume("b", true, "used")]).await;
        agent.handle.release_volumes(ids(&["old", "used", "stuck"])).await;
        removed(&agent, &["old"]).await;
        // A volume can be removed once its task is unassigned; `kept` is never touched.
        agent.assign(vec![with_volume("a", true, "kept")]).await;
        removed(&agent, &["old", "used"]).await;
        agent.assign(vec![]).await;
        // The list is resent, as in a new session. Only the failed removal is retried.
        agent.handle.release_volumes(ids(&["used", "stuck"])).await;
        removed(&agent, &["used"]).await;
        agent.settle().await;
        let log = host.log();
        let count = |line: &str| log.iter().filter(|l| *l == line).count();
        assert!(count("remove stuck") >= 2, "{log:?}");
        assert_eq!((count("remove old"), count("remove used")), (1, 1), "{log:?}");
        assert_eq!(count("remove kept"), 0, "{log:?}");
        // An empty list removes nothing.
        agent.handle.release_volumes(BTreeSet::new()).await;
        removed(&agent, &[]).await;
        assert_eq!(host.log().iter().filter(|l| l.starts_with("remove kept")).count(), 0);
        agent.leave().await;
    }
}
