//! Determines the condition of each app, and the cause if it is not healthy.

use crate::model::{
    AgentId, AppId, AppRecord, Goal, Instance, RolloutPhase, State, Task, TaskState, Time,
};
use std::collections::BTreeSet;

/// How long a task may run without passing its health check before that counts as a problem.
const FIRST_CHECK_MS: u64 = 30_000;
/// How long an instance may stay unscheduled before that counts as a problem.
const PENDING_MS: u64 = 10_000;
/// The window in which repeated failures count.
const FAILURE_WINDOW_MS: u64 = 5 * 60_000;

/// The condition of an app, from the worst to the least important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Down,
    Failing,
    Unhealthy,
    /// Some instances are missing, and others serve.
    Degraded,
    Deploying,
    Starting,
    Running,
    Completed,
    ScaledToZero,
    Suspended,
}

/// The condition of one instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// It waits for a restart after a failure.
    Failed,
    Unhealthy,
    Unreachable,
    Pending,
    Starting,
    Stopping,
    Healthy,
    /// It runs and has no health check.
    Running,
    Completed,
    /// It keeps its volumes while the app is scaled down.
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Problem<'a> {
    Crashing,
    NodeOffline { node: &'a AgentId, holds_data: bool },
    Unhealthy(&'a Task),
    Unschedulable,
    AwaitingPromotion,
}

pub struct Health<'a> {
    pub record: &'a AppRecord,
    pub condition: Condition,
    pub problem: Option<Problem<'a>>,
    /// The number of instances that serve, or that have completed.
    pub ready: u32,
}

pub fn of_all(state: &State, now: Time) -> Vec<Health<'_>> {
    let deploying: BTreeSet<AppId> =
        state.deployments.values().flat_map(|deployment| deployment.affected()).collect();
    let of = |(id, record)| of_app(state, record, deploying.contains(id), now);
    state.apps.iter().map(of).collect()
}

pub fn phase(state: &State, instance: &Instance, now: Time) -> Phase {
    let Some(task) = &instance.task else {
        return match () {
            () if instance.has_failed() => Phase::Failed,
            () if instance.completed => Phase::Completed,
            () if !instance.is_waiting() => Phase::Stopped,
            () if state.delay_of(instance).until > now => Phase::Failed,
            () => Phase::Pending,
        };
    };
    let is_checked = || state.app_of(instance).is_some_and(|app| app.has_health_checks());
    match (task.state, task.healthy) {
        _ if state.is_unreachable(task) => Phase::Unreachable,
        _ if instance.goal != Goal::Running => Phase::Stopping,
        (TaskState::Running, Some(true)) => Phase::Healthy,
        (TaskState::Running, Some(false)) => Phase::Unhealthy,
        (TaskState::Running, None) if !is_checked() => Phase::Running,
        (TaskState::Running, None)
            if now.since_ms(task.started_at.unwrap_or(task.staged_at)) > FIRST_CHECK_MS =>
        {
            Phase::Unhealthy
        }
        (TaskState::Running | TaskState::Staging | TaskState::Starting, _) => Phase::Starting,
        _ => Phase::Stopping,
    }
}

fn of_app<'a>(state: &'a State, record: &'a AppRecord, deploying: bool, now: Time) -> Health<'a> {
    let app = &*record.app;
    let (mut ready, mut completed, mut unhealthy, mut offline) = (0, 0, None, None);
    for instance in state.instances_of(&app.id) {
        let task = instance.task.as_ref();
        match phase(state, instance, now) {
            Phase::Healthy | Phase::Running => ready += 1,
            Phase::Completed => completed += 1,
            Phase::Unhealthy => unhealthy = task,
            Phase::Unreachable => offline = task.map(|task| &task.agent_id),
            Phase::Pending | Phase::Failed => {
                offline = offline.or(offline_data(state, record, instance))
            }
            Phase::Starting | Phase::Stopping | Phase::Stopped => {}
        }
    }
    let is_complete = ready + completed >= app.instances;
    let offline = offline.filter(|_| !is_complete);
    let problem = match (offline, launch_problem(state, record, now), unhealthy) {
        _ if app.instances == 0 || completed >= app.instances => None,
        (Some(node), ..) => Some(Problem::NodeOffline { node, holds_data: app.has_local_data() }),
        (_, Some(Problem::Crashing), _) => Some(Problem::Crashing),
        (.., Some(task)) => Some(Problem::Unhealthy(task)),
        (None, problem, None) => problem,
    };
    let condition = match problem {
        Some(Problem::Crashing) => Condition::Failing,
        Some(Problem::Unhealthy(_)) => Condition::Unhealthy,
        Some(Problem::AwaitingPromotion) => Condition::Deploying,
        Some(_) if ready == 0 => Condition::Down,
        Some(_) => Condition::Degraded,
        None if state.instances_of(&app.id).any(Instance::has_failed) => Condition::Failing,
        None if deploying => Condition::Deploying,
        None if record.scaled_to_zero && app.instances == 0 => Condition::ScaledToZero,
        None if app.instances == 0 => Condition::Suspended,
        None if completed >= app.instances => Condition::Completed,
        None if is_complete => Condition::Running,
        None => Condition::Starting,
    };
    Health { record, condition, problem, ready: ready + completed }
}

/// Returns what keeps an app from launching its instances.
pub(crate) fn launch_problem(
    state: &State,
    record: &AppRecord,
    now: Time,
) -> Option<Problem<'static>> {
    let (id, failures) = (&record.app.id, || record.failures.values());
    // A crash-looping task may run briefly between two failures.
    let crash_looping = failures().map(|failures| failures.count).sum::<u32>() > 1
        && failures().any(|failures| now.since_ms(failures.last) < FAILURE_WINDOW_MS);
    // The previous configuration can still fail during an update. That is over once its instances are gone.
    let is_previous = |version: Time| version < record.app.last_config_change;
    let is_resolved = record.last_failure.as_ref().is_some_and(|it| is_previous(it.version))
        && state.instances_of(id).all(|instance| !is_previous(instance.version));
    let is_delayed = record.delay.until > now && record.last_failure.is_some();
    if (crash_looping || is_delayed) && !is_resolved {
        return Some(Problem::Crashing);
    }
    if state.staged_rollout(id).is_some_and(|rollout| rollout.phase == RolloutPhase::Waiting) {
        return Some(Problem::AwaitingPromotion);
    }
    let is_overdue =
        |instance: &Instance| instance.is_waiting() && now.since_ms(instance.since) > PENDING_MS;
    state.instances_of(id).any(is_overdue).then_some(Problem::Unschedulable)
}

/// Returns the offline node that has the volumes of an instance without a task.
fn offline_data<'a>(
    state: &'a State,
    record: &AppRecord,
    instance: &'a Instance,
) -> Option<&'a AgentId> {
    let reserved = instance.reservation.iter().filter_map(|reservation| state.node_of(reservation));
    let named = state.named_volumes_of(&record.app).into_iter();
    let owners = named.filter_map(|id| state.volumes.get(id)?.node.as_ref());
    reserved.chain(owners).find(|node| !state.is_reachable(node))
}
