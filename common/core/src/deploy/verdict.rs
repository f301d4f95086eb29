//! Decides whether a deployment has worked. `--wait` and the stored outcomes of projects both use this.

use crate::model::{
    AppId, AppRecord, DeploymentFailure, DeploymentId, ExitReason, Instance, ReadyWhen, State,
    Task, TaskFailure, TaskState, Time,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use thiserror::Error;

/// How long a new task without health checks must run. Most broken commands fail within the first second.
pub const SETTLE_MS: u64 = 1_000;

/// The state of the apps at which waiting ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Until {
    /// Healthy, or else running for a second.
    #[default]
    Settled,
    /// Healthy, or else running.
    Healthy,
    /// Running, or has run.
    Started,
    /// The condition that their dependents wait for.
    Depended,
    /// Stopped, or on an unreachable node.
    Stopped,
    /// The leader has accepted or rejected their new images.
    Updated,
}

#[derive(Clone, Copy)]
pub struct Watch<'a> {
    pub deployment: &'a DeploymentId,
    pub version: Time,
    pub apps: &'a BTreeSet<AppId>,
    pub until: Until,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Has the services that have already exited.
    Succeeded(Vec<(AppId, String)>),
    Failed(DeploymentFailure),
    AwaitsPromotion,
    Pending(Pending),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    pub shortfalls: Vec<Shortfall>,
    /// The apps that wait out the backoff of a failure from before the deployment.
    pub delayed: Vec<AppId>,
    /// When the verdict changes without a change of the state.
    pub settles_at: Option<Time>,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Shortfall {
    #[error("{app}: {running}/{desired} running")]
    Running { app: AppId, running: u32, desired: u32 },
    #[error("{app}: {running}/{desired} running, {healthy} healthy")]
    Healthy { app: AppId, running: u32, desired: u32, healthy: u32 },
}

/// Returns the tasks of these apps that are on unreachable nodes.
pub fn stranded_tasks<'a>(
    state: &'a State,
    apps: impl IntoIterator<Item = &'a AppId>,
) -> impl Iterator<Item = (&'a AppId, &'a Task)> {
    let instances = apps.into_iter().flat_map(|id| state.instances_of(id));
    let tasks = instances.filter_map(|it| Some((&it.app_id, it.task.as_ref()?)));
    tasks.filter(|(_, task)| state.is_unreachable(task))
}

impl Watch<'_> {
    pub fn verdict(self, state: &State, now: Time) -> Verdict {
        let deployment = state.deployments.get(self.deployment);
        let records = Vec::from_iter(self.apps.iter().filter_map(|id| state.apps.get(id)));
        let unless = |is_pending: bool| {
            if is_pending {
                Verdict::Pending(Pending::default())
            } else {
                Verdict::Succeeded(Vec::new())
            }
        };
        if self.until == Until::Updated {
            let mut watches = records.iter().filter_map(|record| record.updates.watched());
            return unless(watches.any(|(_, watch)| watch.deployment_id == *self.deployment));
        }
        if deployment.is_some_and(|deployment| deployment.can_be_promoted()) {
            return Verdict::AwaitsPromotion;
        }
        if let Some(failure) = self.rollback(state, &records) {
            return Verdict::Failed(failure);
        }
        if self.until == Until::Stopped {
            return unless(deployment.is_some() && !self.blocked_by_lost_node(state));
        }
        let (mut pending, mut exited) = (Pending::default(), Vec::new());
        let mut have_started = !records.is_empty();
        let mut is_stopping = false;
        for record in &records {
            let service = Service { watch: self, state, record };
            let only_starts = service.needs_only_start(&records);
            let shortfall = service.shortfall();
            if !only_starts && let Some(failure) = service.unhealthy() {
                return Verdict::Failed(failure);
            }
            if let Some(failure) = service.failure(shortfall.is_some()) {
                let (app, message) = (record.app.id.clone(), failure.message.clone());
                if only_starts && service.has_run() {
                    exited.push((app, message));
                    continue;
                }
                let agent = state.agents.get(&failure.agent_id);
                let node = agent.map_or(&failure.host, |agent| &agent.name).clone();
                return Verdict::Failed(DeploymentFailure::TaskFailed { app, node, message });
            }
            if deployment.is_none() && record.app.last_config_change > self.version {
                return Verdict::Failed(DeploymentFailure::Superseded(record.app.id.clone()));
            }
            have_started &= (service.has_started()
                && (only_starts || self.until == Until::Started))
                || (shortfall.is_none() && !service.is_deploying());
            if shortfall.is_some() && record.delay.until > now {
                pending.delayed.push(record.app.id.clone());
            }
            pending.shortfalls.extend(shortfall);
            if self.until == Until::Settled {
                pending.settles_at = pending.settles_at.max(service.settles_at(now));
                // A repeated stop has nothing to deploy, although the first one has not finished.
                is_stopping |= record.app.instances == 0 && service.tasks().next().is_some();
            }
        }
        let is_done = deployment.is_none() && !is_stopping && pending == Pending::default();
        if is_done || (have_started && matches!(self.until, Until::Started | Until::Depended)) {
            Verdict::Succeeded(exited)
        } else {
            Verdict::Pending(pending)
        }
    }

    fn rollback(self, state: &State, records: &[&AppRecord]) -> Option<DeploymentFailure> {
        let running = state.deployments.values().filter_map(|it| it.rollback_of.as_ref());
        let running = running.filter(|undo| undo.id == *self.deployment).map(|undo| &undo.reason);
        let finished = records.iter().filter_map(|record| record.last_rollback.as_ref());
        let finished = finished.filter(|it| it.version == self.version).map(|it| &it.reason);
        running.chain(finished).next().cloned().map(DeploymentFailure::RolledBack)
    }

    /// Returns whether all tasks that the deployment still has to stop are on unreachable nodes.
    fn blocked_by_lost_node(self, state: &State) -> bool {
        let Some(deployment) = state.deployments.get(self.deployment) else { return false };
        let mut stopping = super::progress(deployment, state);
        stopping.retain(|app| app.stopping > 0);
        !stopping.is_empty()
            && stopping
                .iter()
                .all(|app| stranded_tasks(state, [app.app_id]).count() >= app.stopping as usize)
    }
}

/// One of the watched apps.
#[derive(Clone, Copy)]
struct Service<'a> {
    watch: Watch<'a>,
    state: &'a State,
    record: &'a AppRecord,
}

impl<'a> Service<'a> {
    fn instances(self) -> impl Iterator<Item = &'a Instance> {
        self.state.instances_of(&self.record.app.id)
    }

    fn tasks(self) -> impl Iterator<Item = (&'a Instance, &'a Task)> {
        let tasks = self.instances().filter_map(|it| Some((it, it.task.as_ref()?)));
        tasks.filter(|(_, task)| !task.state.is_terminal())
    }

    fn is_deploying(self) -> bool {
        self.state.deployments_touching(&self.record.app.id).next().is_some()
    }

    /// Returns whether nothing waits for the app's health or success.
    fn needs_only_start(self, all: &[&AppRecord]) -> bool {
        let app = &self.record.app;
        let is_awaited =
            self.is_deploying() && all.iter().any(|other| other.app.dependencies.contains(&app.id));
        let start_suffices = self.state.ready_when(app) == ReadyWhen::Started;
        match self.watch.until {
            Until::Started => start_suffices || !is_awaited,
            Until::Depended => start_suffices,
            Until::Settled | Until::Healthy | Until::Stopped | Until::Updated => false,
        }
    }

    /// Returns whether all instances run. If the deployment only starts the app, they may run the previous
    /// configuration, which they do until the current image has been pulled.
    fn has_started(self) -> bool {
        let (app, version) = (&self.record.app, self.watch.version);
        let only_starts = app.last_scaling == version && app.last_config_change != version;
        let runs = |(instance, task): (&Instance, &Task)| {
            task.state == TaskState::Running
                && !self.state.is_unreachable(task)
                && (only_starts || self.state.is_current(instance))
        };
        self.tasks().count() == app.instances as usize && self.tasks().all(runs)
    }

    /// Returns why a task is unhealthy, if nothing is going to replace it.
    fn unhealthy(self) -> Option<DeploymentFailure> {
        let app = &self.record.app;
        if !app.policy().only_reports_health() {
            return None;
        }
        let (_, task) = self.tasks().find(|(instance, task)| {
            self.state.is_current(instance) && task.healthy == Some(false)
        })?;
        let cause = task.probes.health.iter().find_map(|it| it.last_failure_cause.clone());
        Some(DeploymentFailure::Unhealthy { app: app.id.clone(), cause })
    }

    fn shortfall(self) -> Option<Shortfall> {
        let count = |matches: fn(&Task) -> bool| {
            let tasks = self.tasks().filter(|(_, task)| !self.state.is_unreachable(task));
            let completed = self.instances().filter(|instance| instance.has_succeeded());
            (tasks.filter(|(_, task)| matches(task)).count() + completed.count()) as u32
        };
        let running = count(|task| task.state == TaskState::Running);
        let healthy = count(|task| task.healthy == Some(true));
        let (app, desired) = (self.record.app.id.clone(), self.record.app.instances);
        if running < desired {
            Some(Shortfall::Running { app, running, desired })
        } else if !self.record.app.health_checks.is_empty() && healthy < desired {
            Some(Shortfall::Healthy { app, running, desired, healthy })
        } else {
            None
        }
    }

    /// A failure from before the deployment counts only if no attempt follows, because its cause may be gone.
    fn failure(self, has_shortfall: bool) -> Option<&'a TaskFailure> {
        let (failure, version) = (self.record.last_failure.as_ref()?, self.watch.version);
        let is_final = self.instances().any(Instance::has_failed);
        let is_of_unchanged_app = has_shortfall
            && failure.version >= self.record.app.version
            && (failure.at >= version || is_final);
        (failure.version >= version || is_of_unchanged_app).then_some(failure)
    }

    /// Returns whether a container has failed after its program had started.
    fn has_run(self) -> bool {
        use ExitReason::{Exited, OutOfMemory, Signaled};
        let reason = self.record.exits.last().and_then(|exit| exit.reason);
        self.record.app.policy().has_docker_lifecycle()
            && matches!(reason, Some(Exited | Signaled | OutOfMemory))
    }

    fn settles_at(self, now: Time) -> Option<Time> {
        let (app, version) = (&self.record.app, self.watch.version);
        let starts = self.tasks().filter_map(|(instance, task)| {
            task.started_at.filter(|at| *at >= version || instance.version >= version)
        });
        let at = starts.max()?.plus_ms(SETTLE_MS);
        (!app.has_health_checks() && at > now).then_some(at)
    }
}
