//! The reconciler's interface to the rest of the agent: its handle and the state of each task.

use super::outbox::Outbox;
use super::task_table::Allocated;
use super::{ApplyOutcome, Event, LocalTask, ReconcileError};
use bramble_core::converge::ObservedState;
use bramble_core::model::{Assignment, TaskId, VolumeId};
use bramble_protocol::message::{AssignmentSet, StatusKey};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{mpsc, oneshot, watch};

/// The state of each task, for streams that need to know whether a task still runs.
#[derive(Default)]
pub struct TaskStates(RwLock<TaskStatesInner>);

#[derive(Default)]
struct TaskStatesInner {
    tasks: BTreeMap<TaskId, ObservedState>,
    /// Containers of pods, by their own ids.
    containers: BTreeMap<TaskId, PodMembership>,
}

struct PodMembership {
    pod: TaskId,
    name: String,
    /// The container has exited, although the pod as a whole may run.
    ended: bool,
}

impl TaskStatesInner {
    fn state_of(&self, id: &TaskId) -> Option<ObservedState> {
        match self.containers.get(id) {
            Some(container) if container.ended => Some(ObservedState::Ended),
            Some(container) => self.tasks.get(&container.pod).copied(),
            None => self.tasks.get(id).copied(),
        }
    }
}

impl TaskStates {
    /// The state of a task, or of a container of a pod; `None` if it is unknown.
    pub fn state_of(&self, id: &TaskId) -> Option<ObservedState> {
        self.read().state_of(id)
    }

    /// Counts the tasks that have not ended.
    pub fn active_count(&self) -> usize {
        self.snapshot().values().filter(|seen| **seen != ObservedState::Ended).count()
    }

    /// Tasks, without the containers of pods.
    pub(super) fn snapshot(&self) -> BTreeMap<TaskId, ObservedState> {
        self.read().tasks.clone()
    }

    /// All tasks that may still write into their sandbox, containers of pods included.
    pub(super) fn active_ids(&self) -> Vec<TaskId> {
        let sight = self.read();
        let all = sight.tasks.keys().chain(sight.containers.keys());
        all.filter(|id| sight.state_of(id).is_some_and(|seen| seen != ObservedState::Ended))
            .cloned()
            .collect()
    }

    pub(crate) fn set(&self, id: &TaskId, seen: ObservedState) {
        self.write().tasks.insert(id.clone(), seen);
    }

    /// Registers the containers of a pod; an app has none.
    pub(super) fn set_containers(&self, pod: &Assignment) {
        if pod.spec.pod.is_empty() {
            return;
        }
        let containers = pod.spec.pod.iter().map(|task| {
            let (pod, name) = (pod.task_id.clone(), task.name.clone());
            (task.task_id.clone(), PodMembership { pod, name, ended: false })
        });
        self.write().containers.extend(containers);
    }

    /// Records that these containers of a pod have exited.
    pub(super) fn end_containers<'a>(&self, pod: &TaskId, names: impl Iterator<Item = &'a str>) {
        let mut sight = self.write();
        for name in names {
            let mut of_pod = sight.containers.values_mut().filter(|c| c.pod == *pod);
            if let Some(container) = of_pod.find(|container| container.name == name) {
                container.ended = true;
            }
        }
    }

    pub(super) fn remove(&self, id: &TaskId) {
        let mut sight = self.write();
        if sight.tasks.remove(id).is_some() && !sight.containers.is_empty() {
            sight.containers.retain(|_, container| container.pod != *id);
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, TaskStatesInner> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, TaskStatesInner> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The handle of a reconciler.
#[derive(Clone)]
pub struct ReconcilerHandle {
    pub(super) events: mpsc::Sender<Event>,
    pub outbox: Arc<Outbox>,
    pub held: watch::Receiver<Allocated>,
    pub roster: Arc<TaskStates>,
    /// Released volumes whose data has been removed.
    pub removed: watch::Receiver<BTreeSet<VolumeId>>,
}

impl ReconcilerHandle {
    /// Uses an assignment set; resolves once it is on disk (or refused).
    ///
    /// # Errors
    /// When the disk does not accept the set: then nothing changed.
    pub async fn apply_assignments(
        &self,
        set: AssignmentSet,
    ) -> Result<ApplyOutcome, ReconcileError> {
        let (reply, result) = oneshot::channel();
        let event = Event::Assignments { set, reply };
        self.events.send(event).await.map_err(|_| ReconcileError::Gone)?;
        result.await.map_err(|_| ReconcileError::Gone)?
    }

    /// Reports that the master has committed these reports.
    pub async fn acknowledge(&self, keys: Vec<StatusKey>) {
        // Without a reconciler the next agent process sends the reports again.
        let _ = self.events.send(Event::Acknowledged(keys)).await;
    }

    /// Reports that a session with a leader began or ended.
    pub async fn set_connected(&self, led: bool) {
        // Without a reconciler nothing depends on it.
        let _ = self.events.send(Event::LeaderConnected(led)).await;
    }

    /// Tasks that need a lease may run until this time (CLOCK_BOOTTIME, milliseconds).
    pub async fn renew(&self, until_ms: u64) {
        // As above; executors keep the time they were given.
        let _ = self.events.send(Event::Lease(until_ms)).await;
    }

    /// Sets the complete list of volumes that the cluster has released.
    pub async fn release_volumes(&self, ids: BTreeSet<VolumeId>) {
        // Without a reconciler the order comes again in the next session.
        let _ = self.events.send(Event::VolumesReleased(ids)).await;
    }

    /// These devices are plugged in, and no others: tasks that have another one are ended.
    pub async fn devices(&self, keys: BTreeSet<String>) {
        // Without a reconciler no task is started, and the next one gets the list again.
        let _ = self.events.send(Event::Devices(keys)).await;
    }

    /// Everything assigned to this agent, in the order of the task ids.
    ///
    /// # Errors
    /// When the reconciler has exited.
    pub async fn tasks(&self) -> Result<Vec<LocalTask>, ReconcileError> {
        let (reply, told) = oneshot::channel();
        self.events.send(Event::ListTasks(reply)).await.map_err(|_| ReconcileError::Gone)?;
        told.await.map_err(|_| ReconcileError::Gone)
    }

    /// Stops every task with its grace period and starts no more; resolves when all have exited and
    /// this is on disk. The assignments stay: the cluster replaces the tasks.
    ///
    /// # Errors
    /// When the reconciler has exited.
    pub async fn stop_all(&self) -> Result<(), ReconcileError> {
        let (done, all_ended) = oneshot::channel();
        self.events.send(Event::StopAll { done }).await.map_err(|_| ReconcileError::Gone)?;
        all_ended.await.map_err(|_| ReconcileError::Gone)
    }
}
