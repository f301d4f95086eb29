//! Determines when a task counts as healthy for deployments and rollbacks.

use crate::model::{App, AppId, Deployment, Goal, GroupId, Instance, ReadyWhen, State, Task, Time};
use crate::replay;

/// How long a new instance without checks must run before it counts as healthy. Most broken apps
/// exit within their first few seconds.
const READY_AFTER_MS: u64 = 5000;

impl State {
    /// Returns when a deployment goes on to the apps that depend on `app`.
    pub fn ready_when(&self, app: &App) -> ReadyWhen {
        if self.follows(replay::VOLUMES) { app.policy().ready_when() } else { ReadyWhen::Healthy }
    }

    /// Returns when a ready task counts as healthy: immediately if the app has checks, otherwise
    /// after a minimum run time.
    pub fn proven_at(&self, app: &App, task: &Task) -> Option<Time> {
        let after_ms = if app.is_checked()
            || task.probes.awaits_image_check
            || !self.follows(replay::READY_AFTER)
        {
            0
        } else {
            app.policy().ready_after_ms().unwrap_or(READY_AFTER_MS)
        };
        task.started_at.map(|at| at.plus_ms(after_ms))
    }

    /// Returns whether a deployment has replaced the containers of services, and only waits for their health.
    /// In Docker, that never blocks the next command.
    pub(crate) fn only_awaits_health(&self, deployment: &Deployment) -> bool {
        let affected = deployment.affected();
        let group = |id: &AppId| GroupId::parent_of(id.as_str());
        // The next change may be that of a user who has no permission for other groups.
        let is_one_project =
            affected.iter().all(|id| group(id) == affected.first().and_then(group));
        let is_service = |id: &AppId| {
            self.apps.get(id).is_some_and(|record| record.app.policy().has_docker_lifecycle())
        };
        let instances = || {
            deployment.current_actions().iter().flat_map(|action| self.instances_of(&action.app_id))
        };
        let is_failing = |instance: &Instance| {
            instance.has_failed()
                || self.delay_of(instance).until > self.now
                || instance.task.as_ref().is_some_and(|task| task.healthy == Some(false))
        };
        let is_last_step = deployment.current_step as usize + 1 >= deployment.plan.steps.len();
        self.follows(replay::PROJECTS)
            && deployment.rollouts.is_empty()
            && is_one_project
            && affected.iter().all(is_service)
            && instances()
                .all(|instance| instance.goal != Goal::Running || self.is_current(instance))
            && (is_last_step || instances().any(is_failing))
    }

    /// Returns whether any task of an app's current configuration counts as healthy.
    pub(crate) fn has_healthy_task(&self, app_id: &AppId) -> bool {
        let Some(record) = self.apps.get(app_id) else { return false };
        let is_healthy = |instance: &Instance| {
            let Some(task) = &instance.task else {
                return instance.has_succeeded() && record.is_current(instance.version);
            };
            record.is_current(instance.assigned_version())
                && record.app.is_ready(task)
                && self.proven_at(&record.app, task).is_some_and(|at| at <= self.now)
        };
        self.instances_of(app_id).any(is_healthy)
    }
}
