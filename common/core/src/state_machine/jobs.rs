//! Jobs: creating, changing and removing them, and starting their runs.

use super::runs;
use crate::command::{DueAction, DueRun, Rejection};
use crate::event::Event;
use crate::model::{
    ACTIVE_RUNS_MAX, App, Cause, JOBS_MAX, Job, JobName, JobRecord, ONE_OFF_JOBS_RETAINED_MAX,
    RunCounts, State, Time, Trigger,
};
use crate::replay;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of skipped starts retained per job.
const SKIPS_RETAINED: usize = 10;

/// Creates a job or replaces its definition.
pub(super) fn put(
    state: &mut State,
    job: &Job,
    (next, remaining): (Option<Time>, Option<u32>),
    counts: RunCounts,
) -> Result<Vec<Event>, Rejection> {
    if !state.follows(replay::JOBS) {
        return Err(Rejection::JobsTooEarly);
    }
    if job.trigger == Trigger::Single {
        prune_one_off_jobs(state);
    }
    if !state.jobs.contains_key(&job.name) && state.jobs.len() >= JOBS_MAX as usize {
        return Err(Rejection::JobsFull { max: JOBS_MAX });
    }
    if let Trigger::Parents(parents) = &job.trigger {
        let unknown = |parent: &&JobName| **parent != job.name && !state.jobs.contains_key(*parent);
        if let Some(parent) = parents.iter().find(unknown) {
            return Err(Rejection::ParentUnknown { job: job.name.clone(), parent: parent.clone() });
        }
        if depends_on(state, parents, &job.name) {
            return Err(Rejection::JobCycle(job.name.clone()));
        }
    }
    let mut job = job.clone();
    let existing = state.jobs.get(&job.name);
    let version =
        existing.map_or(Time(0), |existing| existing.job.app.version.plus_ms(1)).max(state.now);
    Arc::make_mut(&mut job.app).version = version;
    let name = job.name.clone();
    let before =
        existing.map(|existing| existing.job.clone()).filter(|_| state.follows(replay::JOB_QUEUE));
    let has_run = state.has_run(&name);
    match state.jobs.get_mut(&name).map(Arc::make_mut) {
        Some(record) => {
            let same_trigger = record.job.trigger == job.trigger;
            if !same_trigger {
                record.succeeded_parents.clear();
            }
            // Resubmitting a job must not repeat a start.
            let keeps_schedule = same_trigger && (!record.job.disabled || record.left == Some(0));
            record.job = job;
            (record.next, record.left) = match before {
                Some(_) if record.left == Some(0) && !has_run => (next, remaining),
                _ if keeps_schedule => (record.next, record.left),
                // A re-enabled job keeps its remaining repeats.
                Some(_) if same_trigger => (next, record.left),
                _ => (next, remaining),
            };
        }
        None => {
            let (succeeded_parents, runs) = Default::default();
            let record = JobRecord {
                job,
                next,
                left: remaining,
                counts,
                succeeded_parents,
                runs,
                skips: <_>::default(),
            };
            state.jobs.insert(name.clone(), Arc::new(record));
        }
    }
    let mut events = before.map(|before| runs::requeue(state, &before)).unwrap_or_default();
    events.push(Event::JobChanged { job: name });
    Ok(events)
}

/// Returns whether one of `parents` is `name` or depends on it.
fn depends_on(state: &State, parents: &BTreeSet<JobName>, name: &JobName) -> bool {
    let mut visited = BTreeSet::new();
    let mut pending: Vec<&JobName> = parents.iter().collect();
    while let Some(next) = pending.pop() {
        if next == name {
            return true;
        }
        if !visited.insert(next) {
            continue;
        }
        if let Some(Trigger::Parents(ancestors)) = state.jobs.get(next).map(|r| &r.job.trigger) {
            pending.extend(ancestors);
        }
    }
    false
}

/// Prunes finished one-off jobs to make room for another.
fn prune_one_off_jobs(state: &mut State) {
    let finished_entry = |(name, record): (&JobName, &Arc<JobRecord>)| {
        let is_one_off = record.job.trigger == Trigger::Single && !record.runs.is_empty();
        (is_one_off && state.runs_of(name).is_empty())
            .then(|| (record.job.app.version, name.clone()))
    };
    let finished: BTreeSet<(Time, JobName)> =
        state.jobs.iter().filter_map(finished_entry).collect();
    let excess = (finished.len() + 1).saturating_sub(ONE_OFF_JOBS_RETAINED_MAX as usize);
    for (_, name) in finished.into_iter().take(excess) {
        state.jobs.remove(&name);
    }
}

/// Removes a job. Its dependents inherit its parents, or its schedule if they have no parent left.
/// If it was disabled, they are disabled too.
pub(super) fn remove(state: &mut State, name: &JobName) -> Result<Vec<Event>, Rejection> {
    let Some(removed) = state.jobs.remove(name) else {
        return Err(Rejection::JobUnknown(name.clone()));
    };
    let disables = removed.job.disabled && state.follows(replay::JOB_QUEUE);
    for record in state.jobs.values_mut() {
        let Trigger::Parents(parents) = &record.job.trigger else { continue };
        if !parents.contains(name) {
            continue;
        }
        let mut parents = parents.clone();
        parents.remove(name);
        let record = Arc::make_mut(record);
        record.succeeded_parents.remove(name);
        record.job.disabled |= disables;
        match &removed.job.trigger {
            Trigger::Parents(inherited) => {
                parents.extend(inherited.iter().cloned());
                record.job.trigger = Trigger::Parents(parents);
            }
            _ if !parents.is_empty() => record.job.trigger = Trigger::Parents(parents),
            trigger => {
                record.job.trigger = trigger.clone();
                (record.next, record.left) = (removed.next, removed.left);
            }
        }
    }
    let ids: Vec<_> = state.runs_of(name).into_iter().map(|run| run.id.clone()).collect();
    let mut events = runs::stop(state, &ids, false);
    events.push(Event::JobChanged { job: name.clone() });
    Ok(events)
}

/// Starts the jobs that are due. Each due time is consumed once, even across leader changes.
pub(super) fn start_due(state: &mut State, due_runs: &[DueRun], at: Time) -> Vec<Event> {
    state.jobs_at = at;
    let mut events = Vec::new();
    for DueRun { job: name, due, action, next } in due_runs {
        let already_ran = has_run_for_due_time(state, name, *due);
        let has_queue = state.follows(replay::JOB_QUEUE);
        let merged = has_queue
            && *action == DueAction::Start
            && !already_ran
            && runs::mergeable_run(state, name).is_some();
        let Some(record) = state.jobs.get_mut(name).filter(|r| r.next == Some(*due)) else {
            continue;
        };
        let record = Arc::make_mut(record);
        record.next = *next;
        match if merged { &DueAction::Skip } else { action } {
            DueAction::Start if already_ran => continue,
            DueAction::Start => {}
            DueAction::Skip => {
                record.counts.skipped = record.counts.skipped.saturating_add(1);
                record.skips.extend(has_queue.then_some(*due));
                record.skips.drain(..record.skips.len().saturating_sub(SKIPS_RETAINED));
                continue;
            }
            DueAction::Correct => continue,
        }
        if let Some(remaining) = &mut record.left {
            *remaining = remaining.saturating_sub(1);
            if *remaining == 0 {
                record.next = None;
            }
        }
        let app = record.job.app.clone();
        events.extend(runs::add(state, name, app, (Cause::Schedule, *due)));
    }
    events
}

/// Returns whether a due time already had a run. A due time can recur if a clock steps far back or
/// the schedule is changed at that moment.
fn has_run_for_due_time(state: &State, name: &JobName, due: Time) -> bool {
    let active = state.runs_of(name).into_iter().filter_map(|instance| instance.owner.run());
    let history = state.jobs.get(name).into_iter().flat_map(|record| &record.runs);
    let mut all =
        active.map(|run| (run.cause, run.due)).chain(history.map(|run| (run.cause, run.due)));
    all.any(|run| run == (Cause::Schedule, due))
}

/// Starts a job on demand.
pub(super) fn run_now(
    state: &mut State,
    name: &JobName,
    app: Option<&App>,
) -> Result<Vec<Event>, Rejection> {
    let Some(record) = state.jobs.get(name) else {
        return Err(Rejection::JobUnknown(name.clone()));
    };
    if state.runs_of(name).len() >= ACTIVE_RUNS_MAX as usize {
        return Err(Rejection::RunsFull { name: name.clone(), max: ACTIVE_RUNS_MAX });
    }
    let app = app.map_or_else(|| record.job.app.clone(), |app| Arc::new(app.clone()));
    let now = state.now;
    Ok(runs::add(state, name, app, (Cause::Request, now)))
}

/// Marks a job as successful without running it.
pub(super) fn succeed(state: &mut State, name: &JobName) -> Result<Vec<Event>, Rejection> {
    let now = state.now;
    let Some(record) = state.jobs.get_mut(name).map(Arc::make_mut) else {
        return Err(Rejection::JobUnknown(name.clone()));
    };
    record.succeeded_parents.clear();
    runs::count_success(&mut record.counts, now);
    Ok(runs::start_ready_dependents(state, name))
}
