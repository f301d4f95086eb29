//! The in-memory state of one volume, which its worker and the request handlers share.

use super::freshness::Freshness;
use super::read_locks::ReadLocks;
use super::store::Store;
use super::streams::Stream;
use super::{Node, VolumeError};
use bramble_core::model::{
    AgentId, OperationKind, Primary, Snapshot, SnapshotId, SnapshotKind, VolumeAssignment,
    VolumeFault, VolumeId, VolumeReport, VolumeRole, expired_snapshots, loop_file_bytes,
};
use bramble_protocol::volume::HashStatus;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use tokio::sync::{Notify, RwLock, watch};
use tokio::time::Instant;

/// Older scheduled snapshots are deleted while less than this share of the file system is free, so
/// that tasks can always rewrite data of the volume's size.
const HISTORY_FREE_PERCENT: u64 = 45;

pub(super) struct Volume {
    pub id: VolumeId,
    pub node: Arc<Node>,
    pub store: Store,
    /// `None` if the leader does not assign the volume to this node, or has not been reached yet.
    pub assignment: watch::Sender<Option<VolumeAssignment>>,
    /// The assignment that the data on disk matches.
    pub applied: watch::Sender<Option<VolumeAssignment>>,
    /// Held exclusively while the role changes, and shared by requests that use the data.
    pub role_lock: RwLock<()>,
    /// Held while a snapshot is named and created, or received.
    pub snapshot_lock: tokio::sync::Mutex<()>,
    /// Held from the check that a snapshot is unused until it is deleted, and while an input is
    /// pinned. It is taken before `snapshot_lock`, except by a replica that receives a snapshot.
    pub deletion_lock: tokio::sync::Mutex<()>,
    /// Held while the file system grows, which the kernel does only for one caller at a time.
    growth_lock: tokio::sync::Mutex<()>,
    /// Whether the file system has failed to grow to the assigned size. The report has the reason.
    pub is_undersized: AtomicBool,
    /// How many consecutive attempts to apply the role have found no valid file system.
    pub failed_mounts: AtomicU32,
    /// See [`super::reversion::record_start`].
    pub has_recorded_start: AtomicBool,
    /// Makes the worker apply the role again.
    pub reapply: Notify,
    /// Makes the owner start a replication round before its interval has passed.
    pub early_round: Notify,
    /// Counts the calls of [`Volume::require_snapshot`], and those that a snapshot has followed.
    snapshots_required: AtomicU32,
    snapshots_provided: AtomicU32,
    /// Wakes the worker that hashes snapshots, which then notifies `hashed`.
    pub hash_requested: Notify,
    pub hashed: watch::Sender<()>,
    pub last_round: Mutex<Option<LastRound>>,
    /// How current each replica is, by epoch and [`Primary::replicas`] entry. This outlasts
    /// a change of the assignment, which must not postpone the moment at which a replica is stale.
    pub freshness: Mutex<BTreeMap<(u64, u64, AgentId), watch::Sender<Freshness>>>,
    pub read_locks: ReadLocks,
    pins: Mutex<Vec<(Snapshot, Purpose)>>,
}

/// The owner's last replication round.
pub(super) struct LastRound {
    /// The role in which the round was taken, without its operation.
    pub settings: Primary,
    pub snapshot: Snapshot,
    pub started: Instant,
}

/// Why a snapshot is pinned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Replication can do without the snapshot, at the cost of a full transfer.
    Replication,
    /// An export or a move reads the snapshot, so nothing may delete it.
    Input,
}

/// Keeps a snapshot from expiring until dropped.
pub(super) struct Pin<'a>(&'a Volume, pub Snapshot, Purpose);

impl Drop for Pin<'_> {
    fn drop(&mut self) {
        let mut pins = self.0.pins.lock();
        if let Some(at) = pins.iter().position(|pinned| *pinned == (self.1, self.2)) {
            pins.swap_remove(at);
        }
    }
}

impl Volume {
    pub fn new(id: VolumeId, node: Arc<Node>, store: Store) -> Self {
        Self {
            id,
            node,
            store,
            assignment: watch::Sender::default(),
            applied: watch::Sender::default(),
            role_lock: RwLock::default(),
            snapshot_lock: <_>::default(),
            deletion_lock: <_>::default(),
            growth_lock: <_>::default(),
            is_undersized: AtomicBool::default(),
            failed_mounts: AtomicU32::default(),
            has_recorded_start: AtomicBool::default(),
            reapply: Notify::new(),
            early_round: Notify::new(),
            // The file system may just have recovered writes after a power cut, which looks like no change.
            snapshots_required: AtomicU32::new(1),
            snapshots_provided: AtomicU32::new(0),
            hash_requested: Notify::new(),
            hashed: watch::Sender::default(),
            last_round: Mutex::default(),
            freshness: Mutex::default(),
            read_locks: ReadLocks::default(),
            pins: Mutex::default(),
        }
    }

    fn pin_for(&self, snapshot: Snapshot, purpose: Purpose) -> Pin<'_> {
        self.pins.lock().push((snapshot, purpose));
        Pin(self, snapshot, purpose)
    }

    fn is_pinned(&self, snapshot: Snapshot, purpose: Purpose) -> bool {
        self.pins.lock().contains(&(snapshot, purpose))
    }

    /// Pins a snapshot for replication. It is still deleted if the file system is about to fill up.
    pub fn pin(&self, snapshot: Snapshot) -> Pin<'_> {
        self.pin_for(snapshot, Purpose::Replication)
    }

    /// Pins a snapshot that is about to be read.
    pub async fn pin_input(&self, id: SnapshotId) -> Result<Pin<'_>, VolumeError> {
        let _no_deletion = self.deletion_lock.lock().await;
        Ok(self.pin_for(self.store.snapshot(id)?, Purpose::Input))
    }

    /// Like [`Self::pin_input`], for a snapshot of the live data.
    pub async fn pin_current(&self, epoch: u64) -> Result<Pin<'_>, VolumeError> {
        let _no_deletion = self.deletion_lock.lock().await;
        Ok(self.pin_for(self.snapshot_if_changed(epoch).await?, Purpose::Input))
    }

    /// Fails while an export or a move reads the snapshot.
    pub fn check_unread(&self, snapshot: Snapshot) -> Result<(), VolumeError> {
        if self.is_pinned(snapshot, Purpose::Input) {
            Err(VolumeError::SnapshotInUse(snapshot.id))
        } else {
            Ok(())
        }
    }

    /// Whether an operation depends on a snapshot. The target of a rollback is pinned by the
    /// assignment itself, which covers all steps of the rollback and a restart of the agent.
    fn is_input(&self, snapshot: Snapshot) -> bool {
        let rollback = OperationKind::Rollback { snapshot: snapshot.id };
        let is_target = match self.assignment.borrow().as_ref().map(|assignment| &assignment.role) {
            Some(VolumeRole::Primary(Primary { operation: Some(operation), .. })) => {
                operation.kind == rollback
            }
            _ => false,
        };
        let is_original =
            self.store.meta().unproven.is_some_and(|moved| moved.snapshot == snapshot);
        is_target || is_original || self.is_pinned(snapshot, Purpose::Input)
    }

    /// Deletes a snapshot, unless an operation depends on it. Returns whether it is gone.
    pub async fn delete_unless_input(&self, snapshot: Snapshot) -> Result<bool, VolumeError> {
        let _exclusive = self.deletion_lock.lock().await;
        if self.is_input(snapshot) {
            return Ok(false);
        }
        self.store.delete(&self.store.path_of(&snapshot)).await?;
        self.report_data();
        Ok(true)
    }

    /// Changes the report for the leader.
    pub fn report(&self, change: impl FnOnce(&mut VolumeReport)) {
        self.node.reports.send_if_modified(|reports| {
            let report = reports.entry(self.id.clone()).or_default();
            let before = report.clone();
            change(report);
            *report != before
        });
    }

    /// Reports the data and the snapshots that are on disk now.
    pub fn report_data(&self) {
        let (data, snapshots) = (self.store.stored(), self.store.snapshots());
        self.report(|report| (report.data, report.snapshots) = (data, snapshots));
    }

    /// Returns the fault of a copy whose role is applied.
    pub fn fault(&self) -> Option<VolumeFault> {
        if self.store.is_read_only() || self.store.is_reverted() {
            Some(VolumeFault::Unusable)
        } else {
            self.store.meta().needs_repair().then_some(VolumeFault::Corrupt)
        }
    }

    pub fn report_fault(&self) {
        let is_applied = self.applied.borrow().is_some();
        let fault = if is_applied { self.fault() } else { Some(VolumeFault::Unusable) };
        self.report(|report| report.fault = fault);
    }

    /// Makes the file system large enough for a volume of `size_bytes`, or with `dry_run` only
    /// checks that the disk has room. A directory needs no change.
    pub async fn grow(&self, size_bytes: u64, dry_run: bool) -> Result<(), VolumeError> {
        let (store, bytes) = (&self.store, loop_file_bytes(size_bytes));
        match (store.is_btrfs(), dry_run) {
            (false, _) => Ok(()),
            (_, true) => store.plan_growth(bytes).map(drop),
            (_, false) => self.grow_file(bytes).await,
        }
    }

    pub async fn grow_file(&self, bytes: u64) -> Result<(), VolumeError> {
        let _exclusive = self.growth_lock.lock().await;
        let Some(bytes) = self.store.plan_growth(bytes)? else { return Ok(()) };
        self.store.disk.resize(&self.store.data, &self.store.mount_point, bytes).await
    }

    /// Returns the current epoch if this node is the owner.
    pub fn owned_epoch(&self) -> Result<u64, VolumeError> {
        match &*self.applied.borrow() {
            Some(VolumeAssignment { epoch, role: VolumeRole::Primary(_), .. }) => Ok(*epoch),
            _ => Err(VolumeError::NotOwner),
        }
    }

    /// Resolves when the owner changes or the volume is no longer assigned.
    pub async fn epoch_ended(&self, epoch: u64) {
        let has_ended = |current: &Option<VolumeAssignment>| {
            current.as_ref().is_none_or(|assignment| assignment.epoch != epoch)
        };
        // The sender is a field of `self`, so the wait cannot fail.
        let _ = self.assignment.subscribe().wait_for(has_ended).await;
    }

    pub async fn dial(&self, peer: &AgentId) -> Result<Stream, VolumeError> {
        let peers = self.node.peers.get();
        peers.ok_or_else(|| VolumeError::transfer("the agent is not running"))?.dial(peer).await
    }

    /// Makes [`Self::snapshot_if_changed`] take one snapshot, even if the data seems unchanged.
    pub fn require_snapshot(&self) {
        self.snapshots_required.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a scheduled snapshot of the live data, and takes one only if the data has changed or one is required.
    pub async fn snapshot_if_changed(&self, epoch: u64) -> Result<Snapshot, VolumeError> {
        let _exclusive = self.snapshot_lock.lock().await;
        let required = self.snapshots_required.load(Ordering::Relaxed);
        // Each epoch starts with a snapshot, which is newer than any that a previous owner kept.
        if self.snapshots_provided.load(Ordering::Relaxed) == required
            && let Some(current) = self.store.current_snapshot().await?
            && current.id.epoch == epoch
        {
            return Ok(current);
        }
        let snapshot = self.store.take_snapshot(epoch, SnapshotKind::Scheduled).await?;
        self.snapshots_provided.store(required, Ordering::Relaxed);
        self.report_data();
        Ok(snapshot)
    }

    /// Deletes the expired snapshots. While space is short, it also deletes all scheduled snapshots
    /// except the newest and those in use.
    pub async fn prune(&self) -> Result<(), VolumeError> {
        let mut snapshots = self.store.snapshots();
        snapshots.retain(Snapshot::is_scheduled);
        let free_percent = self.store.space()?.free_percent();
        let doomed = match snapshots.split_last() {
            Some((_, older)) if free_percent < HISTORY_FREE_PERCENT => older.to_vec(),
            _ => expired_snapshots(&snapshots),
        };
        for snapshot in doomed {
            let awaits_hash = self.store.meta().hash_status(snapshot) == Some(HashStatus::Pending);
            if !awaits_hash && !self.is_pinned(snapshot, Purpose::Replication) {
                self.delete_unless_input(snapshot).await?;
            }
        }
        Ok(())
    }
}
