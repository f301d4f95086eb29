//! When a task counts as working, for deployments that wait for it and for rollbacks.

use crate::labels::ready_after_ms;
use crate::model::{App, AppId, Instance, State, Task, Time};

impl State {
    /// When a ready task counts as working: at once if the app has checks, else after it has run
    /// for a while.
    pub fn proven_at(&self, app: &App, task: &Task) -> Option<Time> {
        let after_ms = if app.is_checked() { 0 } else { ready_after_ms(self, app) };
        task.started_at.map(|at| at.plus_ms(after_ms))
    }

    /// Whether an app's present configuration works on any agent.
    pub(crate) fn works(&self, app_id: &AppId) -> bool {
        let Some(record) = self.apps.get(app_id) else { return false };
        let proves = |instance: &Instance| {
            let Some(task) = &instance.task else { return false };
            record.is_current(instance.assigned_version())
                && record.app.is_ready(task)
                && self.proven_at(&record.app, task).is_some_and(|at| at <= self.now)
        };
        self.instances_of(app_id).any(proves)
    }
}
