//! The status of a pod and its instances, with Marathon's names (Marathon's contract, section 9).

use crate::model::{App, Goal, Instance, State, Task, TaskState, Time};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodInstanceState {
    /// Not scheduled yet.
    Pending,
    /// Starting.
    Staging,
    Stable,
    /// A container is unhealthy, or the agent is unreachable.
    Degraded,
    /// Exited or stopping.
    Terminal,
}

impl PodInstanceState {
    /// Marathon's name.
    pub fn as_str(self) -> &'static str {
        match self {
            PodInstanceState::Pending => "PENDING",
            PodInstanceState::Staging => "STAGING",
            PodInstanceState::Stable => "STABLE",
            PodInstanceState::Degraded => "DEGRADED",
            PodInstanceState::Terminal => "TERMINAL",
        }
    }
}

impl Instance {
    /// The status of this instance of `app`.
    pub fn pod_state(&self, state: &State, app: &App) -> PodInstanceState {
        if self.goal != Goal::Running {
            return PodInstanceState::Terminal;
        }
        let Some(task) = &self.task else { return PodInstanceState::Pending };
        if state.agents.get(&task.agent_id).is_some_and(|agent| !agent.reachable) {
            return PodInstanceState::Degraded;
        }
        match task.state {
            TaskState::Staging | TaskState::Starting => PodInstanceState::Staging,
            TaskState::Running if task.healthy == Some(false) => PodInstanceState::Degraded,
            TaskState::Running if app.is_ready(task) => PodInstanceState::Stable,
            // Its checks have not succeeded yet.
            TaskState::Running => PodInstanceState::Staging,
            _ => PodInstanceState::Terminal,
        }
    }

    /// Returns the best known time at which the instance entered its current status.
    pub fn pod_state_since(&self) -> Time {
        let Some(task) = &self.task else { return self.since };
        let started_at = task.started_at.unwrap_or(task.staged_at);
        task.containers.iter().map(|c| c.since).fold(started_at, Time::max)
    }
}

impl Task {
    /// Returns the best known time of the task's last change.
    pub fn changed_at(&self) -> Time {
        let started_at = self.started_at.unwrap_or(self.staged_at);
        self.containers.iter().map(|c| c.changed).fold(started_at, Time::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AgentId, AppId, Goal, HealthCheck, HealthCheckKind, InstanceId};

    fn instance(goal: Goal, task: Option<(TaskState, Option<bool>)>) -> Instance {
        let app_id = AppId::new("/p");
        let id = InstanceId::compose(&app_id, "1");
        let task = task.map(|(state, healthy)| Task {
            state,
            healthy,
            ..Task::staging(id.pod_task(1), AgentId::new("n1"), "n1", Time(5))
        });
        Instance { goal, task, ..Instance::waiting(id, app_id, Time(1), Time(2)) }
    }

    #[test]
    fn instance_state_follows_the_task() {
        use PodInstanceState::{Degraded, Pending, Stable, Staging, Terminal};
        let unchecked = App::with_defaults(AppId::new("/p"));
        let check = HealthCheck {
            kind: HealthCheckKind::Tcp,
            path: None,
            port_index: None,
            port: Some(1),
            command: None,
            grace_ms: 0,
            interval_ms: 0,
            timeout_ms: 0,
            max_consecutive_failures: 0,
            delay_ms: 0,
            ignore_http_1xx: false,
            ip_protocol: None,
        };
        let with_check = App { health_checks: vec![check], ..unchecked.clone() };
        let run = |healthy| Some((TaskState::Running, healthy));
        let rows = [
            (&unchecked, Goal::Running, None, Pending),
            (&unchecked, Goal::Running, Some((TaskState::Staging, None)), Staging),
            (&unchecked, Goal::Running, Some((TaskState::Starting, None)), Staging),
            (&unchecked, Goal::Running, run(None), Stable),
            (&with_check, Goal::Running, run(None), Staging),
            (&with_check, Goal::Running, run(Some(true)), Stable),
            (&with_check, Goal::Running, run(Some(false)), Degraded),
            (&unchecked, Goal::Running, Some((TaskState::Failed, None)), Terminal),
            (&unchecked, Goal::Decommissioned, run(None), Terminal),
        ];
        for (app, goal, task, expected) in rows {
            let found = instance(goal, task).pod_state(&State::default(), app);
            assert_eq!(found, expected, "{goal:?} {task:?}");
        }
    }
}
