//! Applies task status updates, and decides what happens to an instance when its task exits.

use super::old_levels;
use super::{backoff, framework_tasks, images, instances, resize, runs};
use crate::event::Event;
use crate::model::{
    AgentId, App, AppId, BackoffStrategy, ExitReason, Goal, HealthCheck, HealthResult, Instance,
    InstanceId, MesosState, ReadyWhen, RestartPolicy, State, Task, TaskContainer, TaskExit,
    TaskFailure, TaskId, TaskState, TaskStatus, Time,
};
use crate::replay;

pub(super) fn record(state: &mut State, statuses: &[TaskStatus]) -> Vec<Event> {
    let mut events = Vec::new();
    for status in statuses {
        let (now, status) = (state.now, old_levels::stored_status(state, status));
        let status = &*status;
        // A task that is no longer in the state has already terminated. Its agent learns this from
        // its next assignment set, not from a rejection.
        let Some(instance) = find(state, status) else {
            events.extend(unknown_task_exit(state, status));
            continue;
        };
        let Some(task) = instance.task.as_mut() else { continue };
        if status.sequence <= task.last_sequence {
            continue;
        }
        let (was, was_healthy) = (task.state, task.healthy);
        let was_failing: Vec<bool> = task.probes.health.iter().map(is_failing).collect();
        let changed_containers = update(task, status, now);
        if task.started_at.is_none() {
            // A report on a task that is still starting resets its launch timeout.
            instance.since = now;
        }
        if let Some(size) = &status.size {
            resize::settle(instance, size);
        }
        let Some(task) = instance.task.as_ref() else { continue };
        let (task_id, new_state, healthy) = (task.id.clone(), task.state, task.healthy);
        let changed = Box::new(instance.clone());
        let exited = if new_state.is_terminal() { instance.task.take() } else { None };
        let failed_checks = newly_failing_checks(state, &changed, &was_failing);
        let id = changed.id.clone();
        if let Some(task) = changed.task.as_ref().filter(|task| task.started_at.is_some()) {
            super::volumes::record_files_applied(state, task);
        }
        images::record_first_pulls(
            state,
            (&changed.app_id, changed.version),
            &status.image_digests,
        );
        framework_tasks::container_changed(state, &changed, (was, was_healthy));
        events.push(Event::TaskStatusChanged {
            task_id,
            app_id: changed.app_id.clone(),
            state: new_state,
            healthy,
            was,
            was_healthy,
            instance: changed,
            failed_checks,
            changed_containers,
        });
        if let Some(task) = exited {
            handle_exit(state, &id, &task, status, &mut events);
        }
    }
    events
}

fn is_failing(result: &HealthResult) -> bool {
    result.alive == Some(false)
}

/// The health checks that fail now and did not fail before.
fn newly_failing_checks(
    state: &State,
    instance: &Instance,
    was_failing: &[bool],
) -> Vec<HealthCheck> {
    let (Some(app), Some(task)) = (state.app_of(instance), &instance.task) else {
        return Vec::new();
    };
    let results = task.probes.health.iter().enumerate();
    let newly_failing = results.filter(|(at, result)| {
        is_failing(result) && !was_failing.get(*at).is_some_and(|failing| *failing)
    });
    newly_failing.filter_map(|(at, _)| app.health_checks.get(at).cloned()).collect()
}

/// Returns the event for the exit of a task whose instance has already been removed.
fn unknown_task_exit(state: &State, status: &TaskStatus) -> Option<Event> {
    let is_removed = !state.instances.contains_key(&status.task_id.instance()?);
    let (task_id, state) = (status.task_id.clone(), status.state);
    (is_removed && state.is_terminal()).then_some(Event::UnknownTaskEnded { task_id, state })
}

fn find<'a>(state: &'a mut State, status: &TaskStatus) -> Option<&'a mut Instance> {
    let instance = state.instances.get_mut(&status.task_id.instance()?)?;
    let is_current = instance.task.as_ref().is_some_and(|t| t.id == status.task_id);
    is_current.then_some(instance)
}

/// Applies a report to a task and returns the names of the containers whose state changed.
fn update(task: &mut Task, status: &TaskStatus, now: Time) -> Vec<String> {
    task.last_sequence = status.sequence;
    // A restarted agent may report an earlier state again, but a task's state only moves forward.
    task.state = task.state.max(status.state);
    task.healthy = status.healthy;
    task.message.clone_from(&status.message);
    if let Some(report) = &status.probes {
        task.probes.apply_report(report, now);
    }
    if status.ip.is_some() {
        task.ip.clone_from(&status.ip);
    }
    if task.state == TaskState::Running && task.started_at.is_none() {
        task.started_at = Some(now);
    }
    let mut changed = Vec::new();
    if status.restarts > task.restarts {
        task.restarts = status.restarts;
        for container in &mut task.containers {
            let name = container.status.name.clone();
            *container = TaskContainer::staging(&name, now);
        }
    }
    for reported in &status.containers {
        let existing = task.containers.iter_mut().find(|c| c.status.name == reported.name);
        if existing.is_some_and(|existing| existing.apply_status(reported, now)) {
            changed.push(reported.name.clone());
        }
    }
    changed
}

/// Handles a task exit. The instance either waits for its next task, or is parked or removed.
fn handle_exit(
    state: &mut State,
    id: &InstanceId,
    task: &Task,
    status: &TaskStatus,
    events: &mut Vec<Event>,
) {
    let now = state.now;
    state.inactive.remove(id);
    let Some(instance) = state.instances.get_mut(id) else { return };
    instance.since = now;
    let restarts = instance.incarnation.saturating_sub(1).saturating_add(task.restarts);
    instance.incarnation = instance.incarnation.saturating_add(1);
    if instance.owner.framework().is_some() {
        framework_tasks::container_exited(state, id, task, status);
        return instances::remove(state, id, events);
    }
    let (is_app, app_id, version, goal) =
        (instance.owner.is_app(), instance.app_id.clone(), instance.version, instance.goal);
    if let Some(ended) = MesosState::parse(task.state.as_str()) {
        framework_tasks::count_ended(state, ended);
    }
    if !is_app {
        return events.extend(runs::task_terminated(state, id, task, status));
    }
    record_failure(state, id, task, status, events);
    if let Some(record) = state.apps.get_mut(&app_id)
        && replay::DOCKER_LIFECYCLE.applies_at(state.level)
        && record.app.policy().has_docker_lifecycle()
    {
        record.last_task = Some((task.id.clone(), task.agent_id.clone()));
        if let Some(instance) = state.instances.get_mut(id) {
            instance.exit_code = status.exit_code;
        }
    }
    let later_restart = state.awaits_restart(&app_id);
    let stable = state.stable_version(&app_id).map(|stable| stable.version);
    let Some(record) = state.apps.get(&app_id) else {
        return instances::remove(state, id, events);
    };
    // An old configuration is relaunched only while its restart step is still pending, or while it
    // is the stable version.
    let is_stable = stable.is_some_and(|stable| record.same_config(version, stable));
    let outdated = !record.is_current(version) && !later_restart && !is_stable;
    let Some(app) = record.at_version(version).filter(|_| goal == Goal::Running && !outdated)
    else {
        return instances::retire(state, id, events);
    };
    let has_failed_for_good = task.state == TaskState::Failed
        && matches!(
            status.reason,
            Some(ExitReason::Exited | ExitReason::Signaled | ExitReason::OutOfMemory)
        )
        && app.policy().restarts_max().is_some_and(|max| restarts >= max)
        && state.follows(replay::PROJECTS);
    if has_failed_for_good {
        if let Some(instance) = state.instances.get_mut(id) {
            instance.completed = true;
            instance.exit_code = status.exit_code.or(Some(1));
        }
    } else if task.state == TaskState::Finished && completes(state, app) {
        if let Some(instance) = state.instances.get_mut(id) {
            instance.completed = true;
            instance.exit_code.take_if(|code| *code != 0);
        }
    } else if task.state.delays_launch() {
        let (strategy, is_stable_version) = (app.backoff, is_stable && !record.is_current(version));
        delay_launch(state, &app_id, &strategy, is_stable_version);
    }
}

fn completes(state: &State, app: &App) -> bool {
    // Earlier versions ignore `never`.
    let is_known = app.policy().restart() != RestartPolicy::Never
        || state.follows(replay::PROJECTS)
        || app.policy().ready_when() == ReadyWhen::Completed;
    state.follows(replay::VOLUMES) && app.policy().runs_to_completion() && is_known
}

/// Delays the next launch. With `is_stable_version`, only launches of the stable version are delayed.
fn delay_launch(
    state: &mut State,
    app_id: &AppId,
    strategy: &BackoffStrategy,
    is_stable_version: bool,
) {
    let now = state.now;
    let delay = if is_stable_version {
        state.stable_delay_mut(app_id)
    } else {
        state.apps.get_mut(app_id).map(|record| &mut record.delay)
    };
    if let Some(delay) = delay {
        *delay = backoff::after_failure(*delay, strategy, now);
    }
}

/// Records a task failure for users. Marathon's `lastTaskFailure` is not set for tasks that
/// finished or that a user stopped.
fn record_failure(
    state: &mut State,
    id: &InstanceId,
    task: &Task,
    status: &TaskStatus,
    events: &mut Vec<Event>,
) {
    let (now, has_history) = (state.now, state.follows(replay::HISTORY));
    let Some(instance) = state.instances.get(id) else { return };
    // A task with goal Running is killed only by its agent, and only for failing health checks.
    let unhealthy = has_history
        && (task.state, task.healthy, instance.goal)
            == (TaskState::Killed, Some(false), Goal::Running);
    let failed = matches!(task.state, TaskState::Failed | TaskState::Error | TaskState::Lost);
    let may_finish = state.app_of(instance).is_some_and(|app| completes(state, app));
    let exited = failed || unhealthy || (task.state == TaskState::Finished && !may_finish);
    if !exited || !(failed || has_history) {
        return;
    }
    let message = if unhealthy { unhealthy_text(task) } else { task.message.clone() };
    let exit = TaskExit {
        task_id: task.id.clone(),
        agent_id: task.agent_id.clone(),
        host: task.host.clone(),
        state: task.state,
        message: message.clone(),
        exit_code: status.exit_code,
        started_at: task.started_at,
        at: now,
        restarts: task.restarts,
        last_output: status.last_output.clone(),
        reason: old_levels::stored_reason(
            state,
            unhealthy.then_some(ExitReason::HealthCheckFailed).or(status.reason),
        ),
    };
    let should_run = instance.goal == Goal::Running;
    let record = match state.apps.get_mut(&instance.app_id) {
        Some(record) => Some(record),
        None => state.terminating.get_mut(&instance.app_id),
    };
    let Some(record) = record else { return };
    if has_history && should_run {
        events.push(Event::TaskExited {
            app_id: instance.app_id.clone(),
            exit: Box::new(exit.clone()),
        });
        record.record_exit(exit);
    }
    if !failed && !unhealthy {
        return;
    }
    record.last_failure = Some(TaskFailure {
        task_id: task.id.clone(),
        agent_id: task.agent_id.clone(),
        host: task.advertised_host().to_string(),
        state: task.state,
        message,
        at: now,
        version: instance.version,
    });
}

/// Records a failed pull like the failure of a task that never ran, and delays the next attempt.
pub(super) fn fail_prefetch(
    state: &mut State,
    (app_id, version): (&AppId, Time),
    task_id: &TaskId,
    agent_id: &AgentId,
    message: &str,
) {
    let (now, host) = (state.now, state.agent_name(agent_id));
    let Some(record) = state.apps.get_mut(app_id).filter(|record| record.is_current(version))
    else {
        return;
    };
    let exit = TaskExit {
        task_id: task_id.clone(),
        agent_id: agent_id.clone(),
        host,
        state: TaskState::Failed,
        message: message.into(),
        exit_code: None,
        started_at: None,
        at: now,
        restarts: 0,
        last_output: String::new(),
        reason: Some(ExitReason::ImagePullFailed),
    };
    record.record_exit(exit.clone());
    let TaskExit { task_id, agent_id, host, state: task_state, message, at, .. } = exit;
    record.last_failure =
        Some(TaskFailure { task_id, agent_id, host, state: task_state, message, at, version });
    record.delay = backoff::after_failure(record.delay, &record.app.backoff, now);
}

/// Marathon's text for an unhealthy task, with the cause that the check found.
fn unhealthy_text(task: &Task) -> String {
    let unhealthy = task.containers.iter().find(|c| c.status.healthy == Some(false));
    let cause = task.probes.health.iter().find_map(|h| h.last_failure_cause.clone());
    let cause = cause.or_else(|| unhealthy.map(|c| format!("container {}", c.status.name)));
    let cause = cause.unwrap_or_else(|| task.message.clone());
    format!("Task was killed since health check failed. Reason: {cause}")
}
