//! The duties of a volume's owner: replication rounds, watching free space, and operations.

use super::disk::copy_tree;
use super::layout::{self, MODE_PRIVATE};
use super::programs::blocking;
use super::store::Store;
use super::transfer::Sender;
use super::volume::{LastRound, Volume};
use super::{VolumeError, headroom};
use bramble_core::model::{
    AgentId, AssignedOperation, OperationKind, OperationReport, OperationStage, Primary,
    ReplicaReport, STALE_AFTER_INTERVALS, Snapshot, SnapshotId, SnapshotKind, VolumeAssignment,
    VolumeFault, VolumeRole, loop_file_bytes,
};
use futures_util::future::join_all;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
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
/// A move stops the tasks after a round that took less than this, or after the last round.
const SHORT_ROUND: Duration = Duration::from_secs(1);
const PREPARATION_ROUNDS_MAX: u32 = 5;
/// Progress is reported whenever this many more bytes have been copied.
const PROGRESS_BYTES: u64 = 4 * 1024 * 1024;

/// A snapshot, and the time at which it was last seen to equal the live data.
type Round = Option<(Snapshot, Instant)>;

pub(super) fn has_duties(primary: &Primary) -> bool {
    primary.interval_ms.is_some() || primary.operation.is_some()
}

/// Runs until it is dropped.
pub(super) async fn serve(volume: &Volume, assignment: &VolumeAssignment, primary: &Primary) {
    volume.report(|report| {
        report.replicas.retain(|id, _| primary.replicas.contains_key(id));
        for (id, added) in &primary.replicas {
            let known = report.replicas.entry(id.clone()).or_default();
            if known.added != Some(*added) {
                *known = ReplicaReport {
                    added: Some(*added),
                    sent_bytes: known.sent_bytes,
                    uncompared: super::reversion::uncompared(volume, assignment.epoch, id),
                    ..<_>::default()
                };
            }
        }
    });
    let (rounds, prepared) = (watch::Sender::new(None), Notify::new());
    let operation = async {
        let Some(operation) = &primary.operation else { return };
        if let Err(error) = Box::pin(operate(volume, assignment, operation)).await {
            report_failure(volume, operation.id, &error);
        }
        prepared.notify_one();
    };
    let replication = async {
        // Once the tasks have stopped, nothing may delay or disturb the operation.
        let is_exclusive = primary.operation.as_ref().is_some_and(|operation| operation.exclusive);
        let interval_ms = primary.interval_ms.filter(|_| volume.store.is_btrfs() && !is_exclusive);
        let interval = interval_ms.map(Duration::from_millis);
        volume.current_at.lock().retain(|(epoch, added, replica), _| {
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
            let start = (Some(replica) == destination).then_some(&prepared);
            follow(
                Sender::new(volume, assignment.epoch, replica),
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
    };
    tokio::join!(operation, replication, std::future::pending::<()>());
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
            if space.free_percent() < headroom::LOW_FREE_PERCENT
                && is_shrinking
                && next_extension <= Instant::now()
            {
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
    let current_at = volume
        .current_at
        .lock()
        .entry(key)
        .or_insert_with(|| watch::Sender::new(Instant::now()))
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
                if delivered == Some(snapshot)
                    && let Ok(Ok(theirs)) = tokio::time::timeout(interval / 2, sender.probe()).await
                    && !theirs.contains(&snapshot)
                {
                    delivered = None;
                }
                if delivered != Some(snapshot) {
                    set_replica(volume, replica, |report| report.has_newest = false);
                    if let Err(error) = sender.send_snapshot(snapshot, |_| {}).await {
                        set_replica(volume, replica, |report| {
                            report.error = Some(error.describe())
                        });
                        sleep(delay).await;
                        delay = (delay * 2).min(interval).min(RETRY_MAX);
                        continue;
                    }
                    (delivered, delay) = (Some(snapshot), RETRY_MIN);
                    set_replica(volume, replica, |report| {
                        (report.has_newest, report.error) = (true, None)
                    });
                }
                current_at.send_replace(checked_at);
            }
            if rounds.changed().await.is_err() {
                return;
            }
        }
    };
    let assess = async {
        let mut changes = current_at.subscribe();
        loop {
            let stale_at = *changes.borrow_and_update() + interval * STALE_AFTER_INTERVALS;
            if tokio::time::timeout_at(stale_at, changes.changed()).await.is_err() {
                set_replica(volume, replica, |report| report.in_sync = Some(false));
                // The sender outlives this loop.
                let _ = changes.changed().await;
            }
            let is_recent = changes.borrow().elapsed() < interval * STALE_AFTER_INTERVALS;
            set_replica(volume, replica, |report| report.in_sync = Some(is_recent));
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

/// Reports an operation's stage and progress.
struct Progress<'a> {
    volume: &'a Volume,
    id: u64,
    copied_bytes: AtomicU64,
}

impl Progress<'_> {
    fn update(&self, change: impl FnOnce(&mut OperationReport)) {
        self.volume.report(|report| {
            let current = report.operation.take().filter(|operation| operation.id == self.id);
            let (id, stage) = (self.id, OperationStage::Preparing);
            let initial = OperationReport { id, stage, copied_bytes: 0, total_bytes: 0 };
            change(report.operation.insert(current.unwrap_or(initial)));
        });
    }

    fn add(&self, bytes: u64) {
        let before = self.copied_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before / PROGRESS_BYTES != (before + bytes) / PROGRESS_BYTES {
            self.update(|report| report.copied_bytes = before + bytes);
        }
    }

    /// Reports the size of a directory as the amount to copy, and returns it.
    async fn measure(&self, directory: PathBuf) -> Result<u64, VolumeError> {
        let bytes = blocking(move || Ok(crate::sandboxes::bytes_in(&directory))).await?;
        self.update(|report| report.total_bytes = bytes);
        Ok(bytes)
    }
}

pub(super) fn report_failure(volume: &Volume, id: u64, error: &VolumeError) {
    let progress = Progress { volume, id, copied_bytes: AtomicU64::new(0) };
    progress.update(|report| report.stage = OperationStage::Failed(error.describe()));
}

async fn operate(
    volume: &Volume,
    assignment: &VolumeAssignment,
    operation: &AssignedOperation,
) -> Result<(), VolumeError> {
    let progress = Progress { volume, id: operation.id, copied_bytes: AtomicU64::new(0) };
    let (store, epoch) = (&volume.store, assignment.epoch);
    if !operation.exclusive {
        prepare(volume, assignment, &operation.kind, &progress).await?;
        progress.update(|report| report.stage = OperationStage::Prepared);
        return Ok(());
    }
    volume.node.users.wait_until_unused(&volume.id).await;
    match &operation.kind {
        OperationKind::Move { to } => {
            let mut sender = Sender::new(volume, epoch, to);
            if store.is_btrfs() {
                store.check_snapshots_complete()?;
                let snapshot = volume.snapshot_if_changed(epoch).await?;
                sender.send_snapshot(snapshot, |bytes| progress.add(bytes)).await?;
            } else {
                progress.measure(store.live()).await?;
                sender.send_directory(|bytes| progress.add(bytes)).await?;
            }
            store.update_meta(|meta| meta.handed_over = Some(operation.id))?;
        }
        OperationKind::Failover | OperationKind::Pause => return Err(VolumeError::NotOwner),
        _ if store.meta().completed == Some(operation.id) => {}
        OperationKind::Rollback { snapshot } => {
            roll_back(volume, epoch, *snapshot, operation.id).await?;
        }
        OperationKind::Convert => {
            convert(store, assignment.size_bytes, &progress).await?;
            store.update_meta(|meta| meta.completed = Some(operation.id))?;
        }
    }
    progress.update(|report| report.stage = OperationStage::Done);
    Ok(())
}

/// Does as much as possible, and finds as many errors as possible, while the tasks still run.
async fn prepare(
    volume: &Volume,
    assignment: &VolumeAssignment,
    kind: &OperationKind,
    progress: &Progress<'_>,
) -> Result<(), VolumeError> {
    let store = &volume.store;
    match kind {
        OperationKind::Move { to } if store.is_btrfs() => {
            store.check_snapshots_complete()?;
            let mut sender = Sender::new(volume, assignment.epoch, to);
            if sender.probe().await?.is_empty() {
                progress.measure(store.live()).await?;
            }
            for _ in 0..PREPARATION_ROUNDS_MAX {
                let started = Instant::now();
                let input = volume.pin_current(assignment.epoch).await?;
                sender.send_snapshot(input.1, |bytes| progress.add(bytes)).await?;
                // These rounds replace the regular ones, so the destination is not falling behind.
                for ((epoch, _, replica), current_at) in &*volume.current_at.lock() {
                    if *epoch == assignment.epoch && replica == to {
                        current_at.send_replace(started);
                    }
                }
                if started.elapsed() < SHORT_ROUND {
                    break;
                }
            }
        }
        OperationKind::Move { to } => {
            super::programs::find("tar")?;
            Sender::new(volume, assignment.epoch, to).probe().await?;
        }
        OperationKind::Failover | OperationKind::Pause => return Err(VolumeError::NotOwner),
        OperationKind::Rollback { snapshot } => {
            consumed_by_rollback(volume, store.snapshot(*snapshot)?)?;
        }
        OperationKind::Convert => {
            let used_bytes = progress.measure(store.live()).await?;
            if used_bytes > assignment.size_bytes {
                let mib = used_bytes.div_ceil(bramble_core::model::BYTES_PER_MIB);
                return Err(VolumeError::TooLarge { mib });
            }
            if let Some(snapshot) = store.snapshots().first() {
                return Err(VolumeError::HasSnapshot(snapshot.id));
            }
        }
    }
    Ok(())
}

/// Copies a directory into a new loop file, which replaces the directory once the
/// leader has committed the conversion.
async fn convert(
    store: &Store,
    size_bytes: u64,
    progress: &Progress<'_>,
) -> Result<(), VolumeError> {
    let new = store.converted();
    store.disk.unmount(&new.mount_point).await;
    layout::create(&store.state, MODE_PRIVATE)?;
    store.disk.create_file(&new.data, loop_file_bytes(size_bytes)).await?;
    new.mount().await?;
    progress.measure(store.live()).await?;
    store.disk.create_subvolume(&new.live()).await?;
    copy_tree(&*store.disk, (&store.live(), &new.live()), &|bytes| progress.add(bytes)).await?;
    store.disk.sync(&new.mount_point).await?;
    store.disk.unmount(&new.mount_point).await;
    Ok(())
}

/// Returns the snapshots that cease to exist in a rollback to `target`, and fails if one of them is
/// being exported.
fn consumed_by_rollback(volume: &Volume, target: Snapshot) -> Result<Vec<Snapshot>, VolumeError> {
    let mut consumed = Vec::new();
    if target.kind == SnapshotKind::Imported {
        // Imported data is unrelated to earlier snapshots, so none can be a transfer's parent.
        consumed.extend(volume.store.snapshots().into_iter().filter(Snapshot::is_scheduled));
    }
    if target.kind == SnapshotKind::Imported || !volume.store.is_btrfs() {
        consumed.push(target);
    }
    consumed.iter().try_for_each(|snapshot| volume.check_unread(*snapshot))?;
    Ok(consumed)
}

async fn roll_back(
    volume: &Volume,
    epoch: u64,
    id: SnapshotId,
    operation: u64,
) -> Result<(), VolumeError> {
    let _exclusive = (volume.deletion_lock.lock().await, volume.snapshot_lock.lock().await);
    let (store, target) = (&volume.store, volume.store.snapshot(id)?);
    let (path, consumed) = (store.path_of(&target), consumed_by_rollback(volume, target)?);
    *volume.last_round.lock() = None;
    if store.is_btrfs() {
        store.disk.writable_snapshot(&path, &store.next()).await?
    } else {
        store.rename(&path, &store.next()).await?
    }
    for snapshot in consumed.iter().filter(|other| **other != target) {
        store.delete(&store.path_of(snapshot)).await?;
    }
    store.update_meta(|meta| meta.completed = Some(operation))?;
    // Until the rollback is recorded, an interrupted attempt starts again from the target.
    if store.is_btrfs() && consumed.contains(&target) {
        store.delete(&path).await?;
    }
    activate_next(volume, epoch).await?;
    volume.report_data();
    Ok(())
}

/// Makes the prepared data live, if there is any, and keeps the data that it replaces.
pub(super) async fn activate_next(volume: &Volume, epoch: u64) -> Result<(), VolumeError> {
    let store = &volume.store;
    let (next, live) = (store.next(), store.live());
    if !next.exists() {
        return Ok(());
    }
    match std::fs::read_dir(&live).map(|mut entries| entries.next().is_some()) {
        Ok(true) => store.set_live_aside(epoch, SnapshotKind::Replaced).await?,
        Ok(false) => store.delete(&live).await?,
        Err(_) => {}
    }
    store.rename(&next, &live).await
}

/// Sends the last changes before the node shuts down. A replica that does not get them is reported
/// as stale, so that a planned stop never ends in an automatic failover that loses writes.
pub(super) async fn last_round(volume: &Volume, timeout: Duration) {
    let Some(VolumeAssignment { epoch, role: VolumeRole::Primary(primary), .. }) =
        volume.applied.borrow().clone()
    else {
        return;
    };
    let rounds = primary.replicas.keys().map(|replica| async move {
        let round = async {
            let snapshot = volume.snapshot_if_changed(epoch).await?;
            Sender::new(volume, epoch, replica).send_snapshot(snapshot, |_| {}).await
        };
        if !matches!(tokio::time::timeout(timeout, round).await, Ok(Ok(()))) {
            set_replica(volume, replica, |report| report.in_sync = Some(false));
        }
    });
    join_all(rounds).await;
}
