//! Computes which job runs are due. This is a pure function of the state and the time, so a new
//! leader needs no handover.

pub use crate::model::calendar::{ScheduleError, parse, period_ms};

use crate::command::{Command, DueAction, DueRun};
use crate::date::DAY_MS;
use crate::model::{
    ACTIVE_RUNS_MAX, Goal, InstanceId, JobRecord, MissedRunPolicy, Owner, State, Time, Trigger,
};

/// Maximum number of runs per command. A log entry must fit into one stored value, and state
/// changes are blocked while the next starts are computed.
const RUNS_PER_COMMAND_MAX: usize = 100;

/// The result of one pass over all jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobPass {
    pub commands: Vec<Command>,
    /// The next due time, in cluster time.
    pub next: Option<Time>,
}

/// A clock that steps back by less than this only delays the next start, so that nothing starts
/// twice.
const CLOCK_STEP_BACK_MAX_MS: u64 = 24 * 3_600_000;
/// Missed starts are merged into one run if they exceed both limits, because that looks like a clock jump.
const BACKLOG_AGE_MAX_MS: u64 = 7 * DAY_MS;
const BACKLOG_RUNS_MAX: usize = 100;

/// Returns everything that is due at `wall_time`, a wall-clock time that may jump in either
/// direction; `now` is cluster time.
///
/// Once the commands are applied, another call for the same time returns none, except for jobs that
/// catch up on every missed run and for runs beyond the batch limit.
pub fn due(state: &State, wall_time: Time, now: Time) -> JobPass {
    let mut pass = JobPass::default();
    let mut runs = Vec::new();
    let clock_stepped_back = state.jobs_at > wall_time.plus_ms(CLOCK_STEP_BACK_MAX_MS);
    if clock_stepped_back {
        runs.extend(state.jobs.values().filter_map(|record| corrected(record, wall_time)));
    }
    for record in state.jobs.values().filter(|_| !clock_stepped_back) {
        let Some(at) = record.next.filter(|_| !record.job.disabled) else { continue };
        match at > wall_time {
            true => pass.next = Some(pass.next.map_or(at, |next| next.min(at))),
            // Computing the next start is slow and blocks state changes.
            false if runs.len() == RUNS_PER_COMMAND_MAX => break,
            false => match due_run(state, record, at, wall_time) {
                Some(run) => runs.push(run),
                None => {
                    // The job waits for its active runs, but only until this start is too late.
                    let skip_at = at.plus_ms(record.job.late_ms + 1);
                    let skip_at = (record.job.missed == MissedRunPolicy::Skip).then_some(skip_at);
                    pass.next = pass.next.into_iter().chain(skip_at).min();
                }
            },
        }
    }
    let chunks = runs.chunks(RUNS_PER_COMMAND_MAX);
    pass.commands.extend(chunks.map(|due| Command::StartRuns { due: due.to_vec(), at: wall_time }));
    if clock_stepped_back && runs.is_empty() {
        pass.commands.push(Command::StartRuns { due: Vec::new(), at: wall_time });
    }
    pass.next = pass.next.map(|next| now.plus_ms(next.since_ms(wall_time)));
    let stops = overdue(state, now);
    pass.next = pass.next.into_iter().chain(stops.next).min();
    pass.commands.extend(stops.commands);
    pass
}

/// Recomputes a job's next start if it was derived from a clock far in the future.
fn corrected(record: &JobRecord, wall_time: Time) -> Option<DueRun> {
    let (Trigger::Schedule(schedule), Some(due)) = (&record.job.trigger, record.next) else {
        return None;
    };
    let next = schedule.next_after(wall_time).filter(|next| *next < due)?;
    Some(DueRun { job: record.job.name.clone(), due, action: DueAction::Correct, next: Some(next) })
}

/// Decides how to handle a job that was due at `at`. `None` means that it must wait for its active
/// runs.
fn due_run(state: &State, record: &JobRecord, at: Time, now: Time) -> Option<DueRun> {
    let job = &record.job;
    let Trigger::Schedule(schedule) = &job.trigger else { return None };
    let (active_runs, max_active) = (state.runs_of(&job.name), ACTIVE_RUNS_MAX as usize);
    let is_flood = || {
        let missed = std::iter::successors(Some(at), |previous| schedule.next_after(*previous));
        now.since_ms(at) > BACKLOG_AGE_MAX_MS
            && missed.take_while(|start| *start <= now).nth(BACKLOG_RUNS_MAX).is_some()
    };
    let policy = match job.missed {
        MissedRunPolicy::All if is_flood() => MissedRunPolicy::Once,
        policy => policy,
    };
    let (start, from) = match policy {
        MissedRunPolicy::Once => (active_runs.len() < max_active, now),
        MissedRunPolicy::Skip => {
            // Skipping this start must not skip a later start that is still on time.
            let on_time_cutoff = Time(now.0.saturating_sub(job.late_ms));
            let can_start = job.concurrent || active_runs.is_empty();
            if at >= on_time_cutoff && !(can_start && active_runs.len() < max_active) {
                return None;
            }
            (at >= on_time_cutoff, on_time_cutoff.max(at))
        }
        MissedRunPolicy::All => {
            let max_active = if job.concurrent { max_active } else { 1 };
            (active_runs.len() < max_active).then_some((true, at))?
        }
    };
    let next = schedule.next_after(from);
    let action = if start { DueAction::Start } else { DueAction::Skip };
    Some(DueRun { job: job.name.clone(), due: at, action, next })
}

/// The part of [`due`] that needs no date: it stops the runs that exceeded their time limit.
pub fn overdue(state: &State, now: Time) -> JobPass {
    let (mut overdue_ids, mut next) = (Vec::new(), None::<Time>);
    for instance in
        state.instances.unsettled().filter(|run_instance| run_instance.goal == Goal::Running)
    {
        let Owner::Job(run) = &instance.owner else { continue };
        let started = run.started.or(instance.task.as_ref().and_then(|task| task.started_at));
        let Some(until) = started.zip(run.stop_after_ms).map(|(at, ms)| at.plus_ms(ms)) else {
            continue;
        };
        if until <= now {
            overdue_ids.push(instance.id.clone())
        } else {
            next = Some(next.map_or(until, |next| next.min(until)))
        }
    }
    let stop = |ids: &[InstanceId]| Command::StopRuns { ids: ids.to_vec(), overdue: true };
    JobPass { commands: overdue_ids.chunks(RUNS_PER_COMMAND_MAX).map(stop).collect(), next }
}

#[cfg(test)]
mod tests;
