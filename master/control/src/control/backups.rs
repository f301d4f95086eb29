//! Takes the scheduled backup when it is due or requested, and completes restores. A new leader repeats what was
//! interrupted.

use super::{Control, sleep_or_never};
use crate::backoff::Backoff;
use crate::backup::{complete_restores, offsite};
use crate::leader::Leader;
use bramble_core::command::{BackupChange, Command};
use bramble_core::model::{Agent, BackupSchedule, Time};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum interval between passes, so that clock adjustments are noticed.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// A date further back than the last backup by this many milliseconds means that the clock was wrong then.
const CLOCK_STEP_BACK_MAX_MS: u64 = 24 * 60 * 60 * 1000;

/// How long a new leader waits for its agents to connect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// A check after each new session would take quadratic time in a large cluster.
const RECONNECT_POLL: Duration = Duration::from_millis(250);
/// How long a new leader puts off a backup that is already due. After a power cut, nodes and databases
/// are still starting.
const CATCH_UP_DELAY: Duration = Duration::from_secs(10 * 60);

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let (leader, inherited) = (&control.leader(), control.store.read(|state| state.applied_index));
    let work = async {
        if let Err(error) = offsite::stop_runs(leader).await {
            tracing::warn!(%error, "failed to stop the backup tasks of an earlier leader");
        }
        tokio::join!(
            take_backups(control, leader),
            complete_restores(leader, inherited),
            leader.classify_paths()
        )
    };
    stop.run_until_cancelled(Box::pin(work)).await;
}

async fn take_backups(control: &Control, leader: &Leader) {
    let (mut changes, mut activity) = (control.store.watch(), control.leader_state.backup.watch());
    let began = Instant::now();
    let was_due = control
        .store
        .read(|state| state.backups.as_ref()?.due())
        .is_some_and(|due| due <= control.store.date());
    let mut not_before = if was_due { began + CATCH_UP_DELAY } else { began };
    let all_connected = || {
        let connected = control.streams.connected();
        let is_back =
            |agent: &Agent| !agent.reachable || connected.binary_search(&agent.id).is_ok();
        control.store.read(|state| state.agents.values().all(is_back))
    };
    while !all_connected() && began.elapsed() < RECONNECT_TIMEOUT {
        tokio::time::sleep(RECONNECT_POLL).await;
    }
    loop {
        changes.mark_unchanged();
        let (schedule, date) =
            (control.store.read(|state| state.backups.clone()), control.store.date());
        let wait = schedule.as_ref().and_then(|schedule| match schedule.request {
            Some(_) => Some(Duration::ZERO),
            None => Some(
                time_until_due(schedule, date)?
                    .max(not_before.saturating_duration_since(Instant::now())),
            ),
        });
        if let Some(schedule) = schedule.filter(|_| wait == Some(Duration::ZERO)) {
            activity.mark_unchanged();
            if !take_backup(control, leader, &schedule, date).await {
                let _sender_outlives_the_loop = activity.changed().await;
            }
            not_before = began;
            continue;
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = sleep_or_never(wait.map(|wait| wait.min(POLL_INTERVAL_MAX))) => {}
        }
    }
}

fn time_until_due(schedule: &BackupSchedule, date: Time) -> Option<Duration> {
    let has_stepped_back = schedule.handled_until > date.plus_ms(CLOCK_STEP_BACK_MAX_MS);
    let due = if has_stepped_back { Some(date) } else { schedule.due() };
    due.filter(|_| !schedule.settings.paused).map(|due| Duration::from_millis(due.since_ms(date)))
}

/// Returns false if another backup is running.
async fn take_backup(
    control: &Control,
    leader: &Leader,
    schedule: &BackupSchedule,
    started_at: Time,
) -> bool {
    let Some(activity) = control.leader_state.backup.begin() else { return false };
    let taking = offsite::take_backup(
        leader,
        (&control.vault, &control.backup),
        &activity,
        schedule,
        started_at,
    );
    let repository = &schedule.settings.repository;
    let replaced = leader.store.wait_for(Duration::MAX, |state| {
        state
            .backups
            .as_ref()
            .is_none_or(|current| current.settings.repository != *repository)
            .then_some(())
    });
    let (volumes, error) = tokio::select! {
        outcome = taking => (outcome.volumes, (!outcome.errors.is_empty()).then(|| outcome.errors.join("; "))),
        _ = replaced => return true,
    };
    drop(activity);
    tracing::info!(complete = volumes.is_some(), error, "scheduled backup finished");
    let finish = BackupChange::Finish { started_at, request: schedule.request, volumes, error };
    let mut backoff = Backoff::default();
    while let Err(error) = control.propose.propose(Command::ChangeBackups(finish.clone())).await
        && control.store.read(|state| state.backups.is_some())
    {
        tracing::warn!(%error, "failed to record a backup, will retry");
        tokio::time::sleep(backoff.after(&error)).await;
    }
    true
}
