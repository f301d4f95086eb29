//! Lists the agent's tasks from local state, without contacting a master.

use super::{Driver, Reconciler};
use crate::clock;
use bramble_core::model::{Assignment, ContainerStatus, TaskState};
use std::sync::Arc;
use std::time::Duration;

/// A task of this agent, from its ledger.
#[derive(Clone, Debug)]
pub struct LocalTask {
    pub assignment: Arc<Assignment>,
    pub state: TaskState,
    pub healthy: Option<bool>,
    pub ip: Option<String>,
    /// `None` if the task has not started running during the current boot.
    pub running_for: Option<Duration>,
    /// The containers of a pod; empty for an app.
    pub containers: Vec<ContainerStatus>,
}

impl<P: Driver> Reconciler<P> {
    /// Returns all assigned tasks, sorted by ID.
    pub(super) fn local_tasks(&self) -> Vec<LocalTask> {
        let now_ms = clock::uptime_ms();
        let told = self.task_table.assignments.iter().map(|(id, assignment)| {
            let facts = self.task_table.records.get(id);
            let since = facts.filter(|f| f.boot_id == self.task_table.boot_id());
            let since_ms = since.and_then(|f| f.running_since_ms);
            LocalTask {
                assignment: assignment.clone(),
                state: facts.map_or(TaskState::Staging, |f| f.state),
                healthy: facts.and_then(|f| f.healthy),
                ip: facts.and_then(|f| f.ip.clone()),
                running_for: since_ms.map(|ms| Duration::from_millis(now_ms.saturating_sub(ms))),
                containers: facts.map(|f| f.containers.clone()).unwrap_or_default(),
            }
        });
        told.collect()
    }
}
