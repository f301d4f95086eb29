//! Job runs: starting them, handling task exits, and recording their history.

use super::old_levels;
use super::{backoff, instances};
use crate::command::{Rejection, RunReport};
use crate::event::Event;
use crate::model::{
    ACTIVE_RUNS_MAX, App, Cause, ExitReason, FailedAttempt, Goal, Instance, InstanceId, Job,
    JobName, LaunchDelay, Outcome, Owner, PastRun, Run, RunCounts, State, TIME_LIMIT_MESSAGE, Task,
    TaskId, TaskState, TaskStatus, Time, Trigger,
};
use crate::replay;
use std::sync::Arc;

/// The message of a run whose node was lost.
const NODE_LOST: &str = "the node became unreachable, so the outcome is unknown";
/// The message of a queued run that was dropped.
const DISABLED: &str = "its job was disabled before it started";

/// How a run ended.
struct RunResult {
    outcome: Outcome,
    exit_code: Option<i32>,
    reason: Option<ExitReason>,
    message: String,
}

impl RunResult {
    /// A result without an exit code.
    fn new(outcome: Outcome, reason: ExitReason, message: &str) -> Self {
        Self { outcome, exit_code: None, reason: Some(reason), message: message.into() }
    }

    fn stopped(message: &str) -> Self {
        Self::new(Outcome::Killed, ExitReason::Stopped, message)
    }

    fn overdue() -> Self {
        Self::new(Outcome::Failed, ExitReason::TimeLimitExceeded, TIME_LIMIT_MESSAGE)
    }

    /// The result that an `async` run reported through the API.
    fn reported(code: i32) -> Self {
        let outcome = if code == 0 { Outcome::Succeeded } else { Outcome::Failed };
        let message = format!("status {code} was reported");
        Self { outcome, exit_code: Some(code), reason: None, message }
    }
}

/// Adds a run. If the job is not concurrent, the run is queued behind the others, and a scheduled
/// or parent-triggered start is merged into an already queued run.
pub(super) fn add(
    state: &mut State,
    name: &JobName,
    app: Arc<App>,
    (cause, due): (Cause, Time),
) -> Vec<Event> {
    let Some(record) = state.jobs.get(name) else { return Vec::new() };
    let job = &record.job;
    if let Some(waiting) = mergeable_run(state, name).filter(|_| cause != Cause::Request) {
        return vec![Event::RunAdded { job: name.clone(), instance_id: waiting }];
    }
    if state.runs_of(name).len() >= ACTIVE_RUNS_MAX as usize {
        return Vec::new();
    }
    let run = Run {
        job: name.clone(),
        app,
        owner: job.owner.clone(),
        cause,
        due,
        started: None,
        retries: job.retries,
        delay: LaunchDelay::default(),
        stop_after_ms: job.stop_after_ms,
        overdue: false,
        failed: None,
        reported: None,
        processed: 0,
    };
    let (path, now) = (name.path(), state.now);
    let id = state.unused_instance_id(&path);
    let mut instance = Instance::waiting(id.clone(), path, run.app.version, now);
    instance.owner = Owner::Job(Arc::new(run));
    state.instances.insert(id.clone(), instance);
    if let Some(record) = state.jobs.get_mut(name).map(Arc::make_mut) {
        record.succeeded_parents.clear();
    }
    if state.follows(replay::JOB_QUEUE) {
        // Dependent jobs must wait for this run instead of starting on the success of an earlier
        // run.
        for child in state.jobs.values_mut().filter(|child| child.succeeded_parents.contains(name))
        {
            Arc::make_mut(child).succeeded_parents.remove(name);
        }
    }
    vec![Event::RunAdded { job: name.clone(), instance_id: id }]
}

/// The runs of a job that have never had a task.
pub(super) fn queued(state: &State, name: &JobName) -> Vec<InstanceId> {
    let queued = state
        .runs_of(name)
        .into_iter()
        .filter(|instance| instance.task.is_none() && instance.incarnation == 1);
    queued.map(|instance| instance.id.clone()).collect()
}

/// Returns the queued run into which another start of a non-concurrent job is merged.
pub(super) fn mergeable_run(state: &State, name: &JobName) -> Option<InstanceId> {
    let exclusive = state.jobs.get(name).is_some_and(|record| !record.job.concurrent);
    queued(state, name).into_iter().next().filter(|_| exclusive)
}

/// Applies a job change to its queued runs. They get the new definition, or are dropped if the job
/// was disabled and they were not started on demand.
pub(super) fn requeue(state: &mut State, before: &Job) -> Vec<Event> {
    let Some(record) = state.jobs.get(&before.name).cloned() else { return Vec::new() };
    let (job, mut events) = (&record.job, Vec::new());
    for id in queued(state, &job.name) {
        let Some(instance) = state.instances.get_mut(&id) else { continue };
        let Owner::Job(run) = &mut instance.owner else { continue };
        if job.disabled && !before.disabled && run.cause != Cause::Request {
            let scheduled = run.cause == Cause::Schedule;
            events.extend(finish(state, &id, None, RunResult::stopped(DISABLED)));
            if let Some(record) = state.jobs.get_mut(&job.name).filter(|_| scheduled) {
                let remaining = &mut Arc::make_mut(record).left;
                *remaining = remaining.map(|remaining| remaining.saturating_add(1));
            }
            continue;
        }
        let (run, mut app) = (Arc::make_mut(run), (*job.app).clone());
        // A run that was requested with other arguments keeps its command.
        if (&run.app.cmd, &run.app.args) != (&before.app.cmd, &before.app.args) {
            (app.cmd, app.args) = (run.app.cmd.clone(), run.app.args.clone());
        }
        instance.version = app.version;
        (run.app, run.retries, run.stop_after_ms) = (Arc::new(app), job.retries, job.stop_after_ms);
        run.owner.clone_from(&job.owner);
    }
    events
}

/// Retries or finishes a run whose task has exited.
pub(super) fn task_terminated(
    state: &mut State,
    id: &InstanceId,
    task: &Task,
    status: &TaskStatus,
) -> Vec<Event> {
    let now = state.now;
    let Some(instance) = state.instances.get_mut(id) else { return Vec::new() };
    let Owner::Job(run) = &mut instance.owner else { return Vec::new() };
    let run = Arc::make_mut(run);
    run.started = run.started.or(task.started_at);
    // Local retries by a disconnected agent count too.
    instance.incarnation = instance.incarnation.saturating_add(task.restarts);
    let should_run = instance.goal == Goal::Running;
    let finished = task.state == TaskState::Finished;
    let awaits_report =
        finished && state.jobs.get(&run.job).is_some_and(|record| record.job.reports_end);
    // The task may have run without its exit being observed, for example during a power failure.
    let may_have_run = task.started_at.is_some() || task.state == TaskState::Killed;
    let result_with = |outcome| RunResult {
        outcome,
        exit_code: status.exit_code,
        reason: status.reason,
        message: exit_message(task, status),
    };
    let result = match run.reported.take() {
        Some(code) if awaits_report => RunResult::reported(code),
        None if awaits_report => RunResult {
            outcome: Outcome::Unreported,
            exit_code: None,
            reason: None,
            message: String::new(),
        },
        _ if finished => result_with(Outcome::Succeeded),
        _ if run.overdue => RunResult { exit_code: status.exit_code, ..RunResult::overdue() },
        _ if !should_run => result_with(Outcome::Killed),
        _ if may_have_run && status.exit_code.is_none() => result_with(Outcome::Unknown),
        _ => result_with(Outcome::Failed),
    };
    let retry = should_run && instance.incarnation <= run.retries.saturating_add(1);
    match result {
        RunResult { outcome: Outcome::Failed | Outcome::Unknown, message, .. } if retry => {
            run.delay = backoff::after_failure(run.delay, &run.app.backoff, now);
            run.failed = Some(failed_attempt(task, message));
            Vec::new()
        }
        result => finish(state, id, Some(task), result),
    }
}

/// Records a report from a run. A reported completion counts only once, and only if the job expects
/// it.
pub(super) fn report(
    state: &mut State,
    name: &JobName,
    task_id: &TaskId,
    report: RunReport,
) -> Result<Vec<Event>, Rejection> {
    let instance = task_id.instance().and_then(|id| state.instances.get_mut(&id));
    if let Some(Instance { task: Some(task), owner: Owner::Job(run), .. }) = instance
        && (&task.id, &run.job) == (task_id, name)
    {
        let run = Arc::make_mut(run);
        match report {
            RunReport::Progress(delta) => run.processed = run.processed.saturating_add(delta),
            RunReport::End(code) => run.reported = run.reported.or(Some(code)),
        }
        return Ok(Vec::new());
    }
    let mut runs =
        state.jobs.get_mut(name).into_iter().flat_map(|record| &mut Arc::make_mut(record).runs);
    let past_run = runs.find(|run| run.last.as_ref().is_some_and(|(last, ..)| last == task_id));
    let past_run = past_run.ok_or_else(|| Rejection::RunUnknown(task_id.clone()))?;
    match report {
        RunReport::Progress(delta) => past_run.processed = past_run.processed.saturating_add(delta),
        RunReport::End(code) if past_run.outcome == Outcome::Unreported => {
            let RunResult { outcome, exit_code, message, .. } = RunResult::reported(code);
            (past_run.outcome, past_run.exit_code, past_run.message) =
                (outcome, exit_code, message);
            past_run.ended = state.now;
            let past_run = past_run.clone();
            return Ok(record_outcome(state, name, past_run));
        }
        RunReport::End(_) => {}
    }
    Ok(Vec::new())
}

fn failed_attempt(task: &Task, message: String) -> FailedAttempt {
    let (task_id, agent_id, host) = (task.id.clone(), task.agent_id.clone(), task.host.clone());
    FailedAttempt { task_id, agent_id, host, message }
}

fn exit_message(task: &Task, status: &TaskStatus) -> String {
    let last_line = status.last_output.trim().lines().last().unwrap_or_default();
    if last_line.is_empty() {
        task.message.clone()
    } else {
        format!("{}: {last_line}", task.message)
    }
}

/// Handles a run whose task has an unknown outcome: retries it if allowed, otherwise finishes it.
pub(super) fn lost(state: &mut State, id: &InstanceId) -> Vec<Event> {
    let now = state.now;
    let message = old_levels::node_lost_message(state).unwrap_or(NODE_LOST);
    let Some(instance) = state.instances.get_mut(id) else { return Vec::new() };
    let task = instance.task.take();
    let Owner::Job(run) = &mut instance.owner else { return Vec::new() };
    let run = Arc::make_mut(run);
    run.started = run.started.or(task.as_ref().and_then(|task| task.started_at));
    run.reported = None;
    instance.incarnation = instance.incarnation.saturating_add(1);
    if instance.goal == Goal::Running && instance.incarnation <= run.retries.saturating_add(1) {
        instance.since = now;
        run.failed = task.as_ref().map(|task| failed_attempt(task, message.into()));
        return Vec::new();
    }
    finish(
        state,
        id,
        task.as_ref(),
        RunResult::new(Outcome::Unknown, ExitReason::NodeLost, message),
    )
}

/// Stops runs. A run without a task finishes immediately.
pub(super) fn stop(state: &mut State, ids: &[InstanceId], overdue: bool) -> Vec<Event> {
    let mut events = Vec::new();
    for id in ids {
        let Some(instance) = state.instances.get_mut(id) else { continue };
        let Owner::Job(run) = &mut instance.owner else { continue };
        if instance.goal != Goal::Running {
            continue;
        }
        instance.goal = Goal::Decommissioned;
        Arc::make_mut(run).overdue = overdue;
        if instance.task.is_none() {
            let result = if overdue { RunResult::overdue() } else { RunResult::stopped("") };
            events.extend(finish(state, id, None, result));
        }
    }
    events
}

/// Removes a run, records its result, and starts dependent jobs.
fn finish(
    state: &mut State,
    id: &InstanceId,
    task: Option<&Task>,
    RunResult { outcome, exit_code, reason, message }: RunResult,
) -> Vec<Event> {
    let mut events = Vec::new();
    let Some(instance) = state.instances.get(id).cloned() else { return events };
    let Owner::Job(run) = &instance.owner else { return events };
    let past_run = PastRun {
        instance_id: id.clone(),
        cause: run.cause,
        due: run.due,
        started: run.started,
        ended: state.now,
        outcome,
        tries: instance.incarnation.saturating_sub(1),
        processed: run.processed,
        exit_code,
        message,
        reason: old_levels::stored_reason(state, reason),
        last: task.map(|task| (task.id.clone(), task.agent_id.clone(), task.host.clone())).or_else(
            || run.failed.clone().map(|attempt| (attempt.task_id, attempt.agent_id, attempt.host)),
        ),
    };
    let name = run.job.clone();
    instances::remove(state, id, &mut events);
    state.record_run(&name, past_run.clone());
    events.extend(record_outcome(state, &name, past_run));
    events
}

/// Updates a job's counts with a run's outcome, and starts dependent jobs.
fn record_outcome(state: &mut State, name: &JobName, past_run: PastRun) -> Vec<Event> {
    let (now, outcome) = (state.now, past_run.outcome);
    let mut events = vec![Event::RunEnded { job: name.clone(), run: Box::new(past_run) }];
    let Some(record) = state.jobs.get_mut(name).map(Arc::make_mut) else { return events };
    let starts_dependents = match outcome {
        Outcome::Succeeded => {
            count_success(&mut record.counts, now);
            // As in Chronos, a job with no scheduled starts left is shown as disabled.
            record.job.disabled |= record.left == Some(0);
            true
        }
        Outcome::Killed | Outcome::Unreported => false,
        Outcome::Failed | Outcome::Unknown => {
            let counts = &mut record.counts;
            counts.errors = counts.errors.saturating_add(1);
            counts.errors_since_success = counts.errors_since_success.saturating_add(1);
            counts.last_error = Some(now);
            record.job.soft_error
        }
    };
    if starts_dependents {
        events.extend(start_ready_dependents(state, name));
    }
    events
}

pub(super) fn count_success(counts: &mut RunCounts, now: Time) {
    counts.successes = counts.successes.saturating_add(1);
    counts.errors_since_success = 0;
    counts.last_success = Some(now);
}

/// Records the success of `parent` in its dependents, and starts those whose parents have all
/// succeeded.
pub(super) fn start_ready_dependents(state: &mut State, parent: &JobName) -> Vec<Event> {
    let mut ready = Vec::new();
    for (name, record) in &mut state.jobs {
        let Trigger::Parents(parents) = &record.job.trigger else { continue };
        if !parents.contains(parent) || record.job.disabled {
            continue;
        }
        let record = Arc::make_mut(record);
        record.succeeded_parents.insert(parent.clone());
        let Trigger::Parents(parents) = &record.job.trigger else { continue };
        if record.succeeded_parents.is_superset(parents) {
            ready.push((name.clone(), record.job.app.clone()));
        }
    }
    let now = state.now;
    let start = |(name, app): (JobName, _)| add(state, &name, app, (Cause::Parents, now));
    ready.into_iter().flat_map(start).collect()
}
