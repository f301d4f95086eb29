//! The reconciler's interface to the rest of the agent: its handle and the state of each task.

use super::event::{ApplyOutcome, Event, LocalTask, ReconcileError};
use super::outbox::Outbox;
use super::task_table::Allocated;
use bramble_core::converge::ObservedState;
use bramble_core::model::{Assignment, TaskId, VolumeId};
use bramble_protocol::message::{AssignmentSet, StatusKey};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, watch};

/// The state of each task, for streams that need to know whether a task still runs.
#[derive(Default)]
pub struct TaskStates(RwLock<TaskStatesInner>);

#[derive(Default)]
struct TaskStatesInner {
    tasks: BTreeMap<TaskId, ObservedState>,
    /// Pod containers, keyed by their own task IDs.
    containers: BTreeMap<TaskId, PodMembership>,
}

struct PodMembership {
    pod: TaskId,
    name: String,
    /// The container has exited, although the pod as a whole may run.
    exited: bool,
}

impl TaskStatesInner {
    fn state_of(&self, id: &TaskId) -> Option<ObservedState> {
        match self.containers.get(id) {
            Some(container) if container.exited => Some(ObservedState::Exited),
            Some(container) => self.tasks.get(&container.pod).copied(),
            None => self.tasks.get(id).copied(),
        }
    }
}

impl TaskStates {
    /// Returns the state of a task or pod container, or `None` if it is unknown.
    pub fn state_of(&self, id: &TaskId) -> Option<ObservedState> {
        self.read().state_of(id)
    }

    /// Returns the number of non-terminal tasks.
    pub fn active_count(&self) -> usize {
        self.snapshot().values().filter(|observed| **observed != ObservedState::Exited).count()
    }

    /// Returns the state of every task, excluding individual pod containers.
    pub(super) fn snapshot(&self) -> BTreeMap<TaskId, ObservedState> {
        self.read().tasks.clone()
    }

    /// Returns all tasks that may still write to their sandbox, including pod containers.
    pub(super) fn active_ids(&self) -> Vec<TaskId> {
        let states = self.read();
        let all = states.tasks.keys().chain(states.containers.keys());
        all.filter(|id| {
            states.state_of(id).is_some_and(|observed| observed != ObservedState::Exited)
        })
        .cloned()
        .collect()
    }

    pub(crate) fn set(&self, id: &TaskId, observed: ObservedState) {
        self.write().tasks.insert(id.clone(), observed);
    }

    /// Registers the containers of a pod; an app has none.
    pub(super) fn set_containers(&self, pod: &Assignment) {
        if pod.spec.pod.is_empty() {
            return;
        }
        let containers = pod.spec.pod.iter().map(|task| {
            let (pod, name) = (pod.task_id.clone(), task.name.clone());
            (task.task_id.clone(), PodMembership { pod, name, exited: false })
        });
        self.write().containers.extend(containers);
    }

    /// Records that these containers of a pod have exited.
    pub(super) fn mark_containers_exited<'a>(
        &self,
        pod: &TaskId,
        names: impl Iterator<Item = &'a str>,
    ) {
        let mut states = self.write();
        for name in names {
            let mut pod_containers = states.containers.values_mut().filter(|c| c.pod == *pod);
            if let Some(container) = pod_containers.find(|container| container.name == name) {
                container.exited = true;
            }
        }
    }

    pub(super) fn remove(&self, id: &TaskId) {
        let mut states = self.write();
        if states.tasks.remove(id).is_some() && !states.containers.is_empty() {
            states.containers.retain(|_, container| container.pod != *id);
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, TaskStatesInner> {
        self.0.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, TaskStatesInner> {
        self.0.write()
    }
}

/// A handle for sending events to the reconciler.
#[derive(Clone)]
pub struct ReconcilerHandle {
    pub(super) events: mpsc::Sender<Event>,
    pub outbox: Arc<Outbox>,
    pub allocated: watch::Receiver<Allocated>,
    pub task_states: Arc<TaskStates>,
    /// Released volumes whose data has been removed.
    pub removed: watch::Receiver<BTreeSet<VolumeId>>,
    /// The lease deadline. It bypasses the reconciler, which may be waiting for the disk.
    pub(super) lease: watch::Sender<u64>,
}

impl ReconcilerHandle {
    /// Applies an assignment set. Resolves once the set is persisted or rejected.
    ///
    /// # Errors
    /// The set cannot be persisted, in which case nothing changes.
    pub async fn apply_assignments(
        &self,
        set: AssignmentSet,
    ) -> Result<ApplyOutcome, ReconcileError> {
        let (reply, result) = oneshot::channel();
        let event = Event::Assignments { set, reply };
        self.events.send(event).await.map_err(|_| ReconcileError::Stopped)?;
        result.await.map_err(|_| ReconcileError::Stopped)?
    }

    /// Notifies the reconciler that the master has committed these reports.
    pub async fn acknowledge(&self, keys: Vec<StatusKey>) {
        // If the reconciler has stopped, the next agent process resends the reports.
        let _ = self.events.send(Event::Acknowledged(keys)).await;
    }

    /// Reports that a session with a leader began or ended.
    pub async fn set_connected(&self, connected: bool) {
        // The connection state is irrelevant once the reconciler has stopped.
        let _ = self.events.send(Event::LeaderConnected(connected)).await;
    }

    /// Extends the lease to `until_ms` (CLOCK_BOOTTIME). Never shortens it.
    pub fn renew(&self, until_ms: u64) {
        self.lease.send_if_modified(|current| {
            std::mem::replace(current, until_ms.max(*current)) < until_ms
        });
    }

    /// Returns whether the lease has not expired yet.
    pub fn has_lease(&self) -> bool {
        *self.lease.borrow() > crate::clock::uptime_ms()
    }

    /// Sets the complete list of volumes that the cluster has released.
    pub async fn release_volumes(&self, ids: BTreeSet<VolumeId>) {
        // If the reconciler has stopped, the list is resent in the next session.
        let _ = self.events.send(Event::VolumesReleased(ids)).await;
    }

    /// Sets the complete list of connected devices. Tasks that hold any other device are stopped.
    pub async fn devices(&self, keys: BTreeSet<String>) {
        // If the reconciler has stopped, no task can start, and the next reconciler gets the list
        // again.
        let _ = self.events.send(Event::Devices(keys)).await;
    }

    /// Returns all tasks assigned to this agent, sorted by task ID.
    ///
    /// # Errors
    /// The reconciler has stopped.
    pub async fn tasks(&self) -> Result<Vec<LocalTask>, ReconcileError> {
        let (reply, response) = oneshot::channel();
        self.events.send(Event::ListTasks(reply)).await.map_err(|_| ReconcileError::Stopped)?;
        response.await.map_err(|_| ReconcileError::Stopped)
    }

    /// Stops every task with its grace period and starts no new ones. Resolves when all exits are
    /// persisted. The assignments are retained, and the cluster replaces the tasks.
    ///
    /// # Errors
    /// The reconciler has stopped.
    pub async fn stop_all(&self) -> Result<(), ReconcileError> {
        let (done, all_stopped) = oneshot::channel();
        self.events.send(Event::StopAll { done }).await.map_err(|_| ReconcileError::Stopped)?;
        all_stopped.await.map_err(|_| ReconcileError::Stopped)
    }
}
