//! The duties of a volume's owner, and its part in moves, rollbacks and conversions.

use super::disk::{Pace, copy_tree};
use super::freshness::Freshness;
use super::layout::{self, MODE_PRIVATE};
use super::programs::blocking;
use super::store::{Handover, Store};
use super::transfer::Sender;
use super::volume::Volume;
use super::{VolumeError, replication};
use bramble_core::model::{
    AssignedOperation, OperationKind, OperationReport, OperationStage, Primary, ReplicaReport,
    Snapshot, SnapshotId, SnapshotKind, VolumeAssignment, loop_file_bytes,
};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A move stops the tasks after a round that took less than this, or after the last round.
const SHORT_ROUND: Duration = Duration::from_secs(1);
const PREPARATION_ROUNDS_MAX: u32 = 5;
/// Progress is reported whenever this many more bytes have been copied.
const PROGRESS_BYTES: u64 = 4 * 1024 * 1024;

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
    let prepared = Notify::new();
    let operation = async {
        let Some(operation) = &primary.operation else { return };
        if let Err(error) = Box::pin(operate(volume, assignment, operation)).await {
            report_failure(volume, operation.id, &error);
        }
        prepared.notify_one();
    };
    let replication = replication::run(volume, assignment, primary, &prepared);
    tokio::join!(operation, replication, std::future::pending::<()>());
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
            let mut handover = None;
            if store.is_btrfs() {
                store.check_snapshots_complete()?;
                // The live data will be deleted, so no heuristic may decide that it is unchanged.
                volume.require_snapshot();
                let snapshot = volume.snapshot_if_changed(epoch).await?;
                let snapshot = sender.send_snapshot(snapshot, |bytes| progress.add(bytes)).await?;
                handover = assignment.peer_hashes.then(|| Handover { to: to.clone(), snapshot });
            } else {
                progress.measure(store.live()).await?;
                sender.send_directory(assignment.peer_hashes, |bytes| progress.add(bytes)).await?;
            }
            store.update_meta(|meta| {
                meta.handed_over = Some(operation.id);
                meta.handover = handover;
            })?;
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
                for ((epoch, _, replica), freshness) in &*volume.freshness.lock() {
                    if *epoch == assignment.epoch && replica == to {
                        freshness.send_replace(Freshness::delivered(started));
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
    let (original, copy) = (store.live(), new.live());
    if store.disk.hash(&original, Pace::Full).await? != store.disk.hash(&copy, Pace::Full).await? {
        return Err(VolumeError::CopyDiffers);
    }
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
