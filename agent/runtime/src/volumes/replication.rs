//! An owner's replication rounds, and the free space that their snapshots need.

use super::freshness::Freshness;
use super::transfer::Sender;
use super::volume::{LastRound, Volume};
use super::{VolumeError, headroom};
use bramble_core::model::{
    AgentId, OperationKind, Primary, ReplicaReport, Snapshot, VolumeAssignment, VolumeFault,
    VolumeRole,
};
use futures_util::future::join_all;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// How often free space is checked.
const SPACE_POLL: Duration = Duration::from_millis(500);
/// Below this share of free space, a round starts early so that the previous snapshot can go.
const EARLY_ROUND_FREE_PERCENT: u64 = 20;
/// Below this share, all scheduled snapshots that no operation needs are deleted, at the cost of a
/// full transfer later.
const EMERGENCY_FREE_PERCENT: u64 = 5;
/// The minimum time between failed attempts to enlarge the loop file.
const EXTENSION_PAUSE: Duration = Duration::from_secs(30);
/// The minimum time between rounds that start early.
const EARLY_ROUND_PAUSE: Duration = Duration::from_secs(5);
/// The first and the maximum delay before a failed transfer is repeated.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// A transfer waits this long for another reader of its snapshot, or for half of the interval.
const LOCK_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// A snapshot, and the time at which it was last seen to equal the live data.
type Round = Option<(Snapshot, Instant)>;

/// Runs until it is dropped, unless there is nothing to replicate. The destination of a move gets rounds once
/// `prepared` is notified.
pub(super) async fn run(
    volume: &Volume,
    assignment: &VolumeAssignment,
    primary: &Primary,
    prepared: &Notify,
) {
    let rounds = watch::Sender::new(None);
    // Once the tasks have stopped, nothing may delay or disturb the operation.
    let is_exclusive = primary.operation.as_ref().is_some_and(|operation| operation.exclusive);
    let interval_ms = primary.interval_ms.filter(|_| volume.store.is_btrfs() && !is_exclusive);
    let interval = interval_ms.map(Duration::from_millis);
    volume.freshness.lock().retain(|(epoch, added, replica), _| {
        interval.is_some()
            && *epoch == assignment.epoch
            && primary.replicas.get(replica) == Some(added)
    });
    let Some(interval) = interval else { return };
    let destination = match primary.operation.as_ref().map(|operation| &operation.kind) {
        Some(OperationKind::Move { to }) => Some(to),
        _ => None,
    };
    let followers = primary.replicas.iter().map(|(replica, added)| {
        // The preparation sends its own rounds. The move may then wait long for the verification.
        let start = (Some(replica) == destination).then_some(prepared);
        follow(
            Sender::new(volume, assignment.epoch, replica)
                .with_lock_timeout((interval / 2).min(LOCK_TIMEOUT_MAX)),
            *added,
            interval,
            rounds.subscribe(),
            start,
        )
    });
    tokio::join!(
        take_snapshots(volume, assignment.epoch, primary, interval, &rounds),
        watch_space(volume),
        join_all(followers),
    );
}

/// Returns the last round, if nothing but the operation has changed since. An extra round at each
/// step of a rollback would make its target expire as soon as the rollback fails or is cancelled.
fn resumed_round(volume: &Volume, epoch: u64, settings: &Primary) -> Round {
    let newest = volume.store.newest().filter(|newest| newest.id.epoch == epoch)?;
    let last = volume.last_round.lock();
    let last =
        last.as_ref().filter(|sent| sent.snapshot == newest && sent.settings == *settings)?;
    Some((last.snapshot, last.started))
}

async fn take_snapshots(
    volume: &Volume,
    epoch: u64,
    primary: &Primary,
    interval: Duration,
    rounds: &watch::Sender<Round>,
) {
    let settings = Primary { operation: None, ..primary.clone() };
    let mut resumed =
        resumed_round(volume, epoch, &settings).filter(|(_, at)| at.elapsed() < interval);
    loop {
        let (started, taken) = match resumed.take() {
            Some((snapshot, started)) => (started, Ok(snapshot)),
            None => (Instant::now(), volume.snapshot_if_changed(epoch).await),
        };
        match taken {
            Ok(snapshot) => {
                let round = LastRound { settings: settings.clone(), snapshot, started };
                *volume.last_round.lock() = Some(round);
                rounds.send_replace(Some((snapshot, started)));
            }
            Err(error) => {
                tracing::warn!(volume_id = %volume.id, error = error.describe(), "failed to take a snapshot");
            }
        }
        tokio::select! {
            () = sleep_until(started + interval) => {}
            () = volume.early_round.notified() => sleep_until(started + EARLY_ROUND_PAUSE.min(interval)).await,
        }
    }
}

/// Deletes snapshots before the tasks run out of space. It writes nothing while there is enough.
async fn watch_space(volume: &Volume) {
    let store = &volume.store;
    let (mut previous_bytes, mut next_extension) = (u64::MAX, Instant::now());
    loop {
        if store.is_read_only() {
            volume.report(|report| report.fault = Some(VolumeFault::Unusable));
        }
        let check = async {
            volume.prune().await?;
            let space = store.space()?;
            let is_shrinking = space.free_bytes < previous_bytes;
            previous_bytes = space.free_bytes;
            // Measuring the data reads all directories, so a refusal stands for a while.
            if headroom::is_low(volume) && is_shrinking && next_extension <= Instant::now() {
                if headroom::extend_for_tasks(volume).await? {
                    previous_bytes = u64::MAX;
                    return Ok((store.space()?.free_percent(), Ok(())));
                }
                next_extension = Instant::now() + EXTENSION_PAUSE;
            }
            if space.free_percent() < EMERGENCY_FREE_PERCENT && is_shrinking {
                for snapshot in store.snapshots().into_iter().filter(Snapshot::is_scheduled) {
                    volume.delete_unless_input(snapshot).await?;
                }
            } else if space.free_percent() < EARLY_ROUND_FREE_PERCENT && is_shrinking {
                volume.early_round.notify_one();
            }
            Ok::<_, VolumeError>((space.free_percent(), store.check_snapshots_complete()))
        };
        match check.await {
            Ok((free_percent, completeness)) => volume.report(|report| {
                report.has_subvolumes = completeness.is_err();
                let almost_full = (free_percent < EARLY_ROUND_FREE_PERCENT).then(|| {
                    "it is almost full; enlarge it with `bramble volume update --size`, or remove \
                     snapshots"
                        .to_string()
                });
                report.error = if volume.is_undersized.load(Ordering::Relaxed) {
                    report.error.take()
                } else {
                    completeness.err().map(|error| error.describe()).or(almost_full)
                };
            }),
            // A snapshot cannot be deleted while it is being sent.
            Err(error) => tracing::debug!(error = error.describe(), "failed to delete a snapshot"),
        }
        sleep(SPACE_POLL).await;
    }
}

/// Keeps one replica up to date once `start` is notified, and reports whether it is.
async fn follow(
    mut sender: Sender<'_>,
    added: u64,
    interval: Duration,
    mut rounds: watch::Receiver<Round>,
    start: Option<&Notify>,
) {
    let (volume, replica) = (sender.volume, sender.to);
    let key = (sender.epoch, added, replica.clone());
    let freshness = volume
        .freshness
        .lock()
        .entry(key)
        .or_insert_with(|| watch::Sender::new(Freshness::unknown()))
        .clone();
    let deliver = async {
        if let Some(start) = start {
            start.notified().await;
        }
        let (mut delivered, mut delay) = (None, RETRY_MIN);
        loop {
            let round = *rounds.borrow_and_update();
            if let Some((snapshot, checked_at)) = round {
                // A replica's disk can go back in time too, which an idle volume would never show.
                if let Some(current) = delivered.filter(|delivered| *delivered >= snapshot)
                    && let Ok(Ok(theirs)) = tokio::time::timeout(interval / 2, sender.probe()).await
                    && !theirs.contains(&current)
                {
                    delivered = None;
                }
                if delivered < Some(snapshot) {
                    set_replica(volume, replica, |report| report.has_newest = false);
                    match sender.send_snapshot(snapshot, |_| {}).await {
                        Ok(sent) => (delivered, delay) = (Some(sent), RETRY_MIN),
                        Err(error) => {
                            set_replica(volume, replica, |report| {
                                report.error = Some(error.describe())
                            });
                            freshness.send_modify(Freshness::record_failure);
                            sleep(delay).await;
                            delay = (delay * 2).min(interval).min(RETRY_MAX);
                            continue;
                        }
                    }
                    set_replica(volume, replica, |report| {
                        (report.has_newest, report.error) = (true, None)
                    });
                }
                freshness.send_replace(Freshness::delivered(checked_at));
            }
            if rounds.changed().await.is_err() {
                return;
            }
        }
    };
    let assess = async {
        let mut changes = freshness.subscribe();
        loop {
            let current = *changes.borrow_and_update();
            let stale_at = current.stale_at(interval);
            let is_stale = stale_at <= Instant::now();
            if is_stale || current.is_delivered() {
                set_replica(volume, replica, |report| report.in_sync = Some(!is_stale));
            }
            tokio::select! {
                // The sender outlives this loop.
                _ = changes.changed() => {}
                () = sleep_until(stale_at), if !is_stale => {}
            }
        }
    };
    tokio::join!(deliver, assess);
}

pub(super) fn set_replica(
    volume: &Volume,
    replica: &AgentId,
    change: impl FnOnce(&mut ReplicaReport),
) {
    volume.report(|report| change(report.replicas.entry(replica.clone()).or_default()));
}

/// Sends the last changes before the node shuts down. A replica that does not get them is reported
/// as stale, so that a planned stop never ends in an automatic failover that loses writes.
pub(super) async fn last_round(volume: &Volume, timeout: Duration) {
    let Some(VolumeAssignment { epoch, role: VolumeRole::Primary(primary), .. }) =
        volume.applied.borrow().clone()
    else {
        return;
    };
    volume.require_snapshot();
    let rounds = primary.replicas.keys().map(|replica| async move {
        let round = async {
            let snapshot = volume.snapshot_if_changed(epoch).await?;
            Sender::new(volume, epoch, replica).send_snapshot(snapshot, |_| {}).await
        };
        if !matches!(tokio::time::timeout(timeout, round).await, Ok(Ok(_))) {
            set_replica(volume, replica, |report| report.in_sync = Some(false));
        }
    });
    join_all(rounds).await;
}
