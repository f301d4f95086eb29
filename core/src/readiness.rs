//! Determines when a task counts as healthy for deployments and rollbacks.

use crate::labels::ready_after_ms;
use crate::model::{App, AppId, Instance, State, Task, Time};

impl State {
    /// Returns when a ready task counts as healthy: immediately if the app has checks, otherwise
    /// after a minimum run time.
    pub fn proven_at(&self, app: &App, task: &Task) -> Option<Time> {
        let after_ms = if app.is_checked() { 0 } else { ready_after_ms(self, app) };
        task.started_at.map(|at| at.plus_ms(after_ms))
    }

    /// Returns whether any task of an app's current configuration counts as healthy.
    pub(crate) fn has_healthy_task(&self, app_id: &AppId) -> bool {
        let Some(record) = self.apps.get(app_id) else { return false };
        let is_healthy = |instance: &Instance| {
            let Some(task) = &instance.task else {
                return instance.completed && record.is_current(instance.version);
            };
            record.is_current(instance.assigned_version())
                && record.app.is_ready(task)
                && self.proven_at(&record.app, task).is_some_and(|at| at <= self.now)
        };
        self.instances_of(app_id).any(is_healthy)
    }
}
