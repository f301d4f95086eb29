//! Lists the agent's tasks from local state, without contacting a master.

use super::Reconciler;
use crate::clock;
use crate::reconciler::driver::Driver;
use crate::reconciler::event::LocalTask;
use bramble_core::model::TaskState;
use std::time::Duration;

impl<P: Driver> Reconciler<P> {
    /// Returns all assigned tasks, sorted by ID.
    pub(super) fn local_tasks(&self) -> Vec<LocalTask> {
        let now_ms = clock::uptime_ms();
        let tasks = self.task_table.assignments.iter().map(|(id, assignment)| {
            let record = self.task_table.records.get(id);
            let current_boot_record = record.filter(|f| f.boot_id == self.task_table.boot_id());
            let since_ms = current_boot_record.and_then(|f| f.running_since_ms);
            LocalTask {
                assignment: assignment.clone(),
                state: record.map_or(TaskState::Staging, |f| f.state),
                healthy: record.and_then(|f| f.healthy),
                ip: record.and_then(|f| f.ip.clone()),
                running_for: since_ms.map(|ms| Duration::from_millis(now_ms.saturating_sub(ms))),
                containers: record.map(|f| f.containers.clone()).unwrap_or_default(),
            }
        });
        tasks.collect()
    }
}
