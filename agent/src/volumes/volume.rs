//! The in-memory state of one volume, which its worker and the request handlers share.

use super::store::Store;
use super::{Node, VolumeError};
use bramble_core::model::{
    Snapshot, SnapshotKind, VolumeAssignment, VolumeId, VolumeReport, VolumeRole, expired_snapshots,
};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{RwLock, watch};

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
    /// The snapshots that transfers and exports need.
    pins: Mutex<Vec<Snapshot>>,
}

/// Keeps a snapshot from expiring until dropped.
pub(super) struct Pin<'a>(&'a Volume, pub Snapshot);

impl Drop for Pin<'_> {
    fn drop(&mut self) {
        let mut pins = self.0.pins.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(at) = pins.iter().position(|pinned| *pinned == self.1) {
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
            pins: Mutex::default(),
        }
    }

    pub fn pin(&self, snapshot: Snapshot) -> Pin<'_> {
        self.pins.lock().unwrap_or_else(PoisonError::into_inner).push(snapshot);
        Pin(self, snapshot)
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

    /// Returns the current epoch if this node is the owner.
    pub fn owned_epoch(&self) -> Result<u64, VolumeError> {
        match &*self.applied.borrow() {
            Some(VolumeAssignment { epoch, role: VolumeRole::Primary(_), .. }) => Ok(*epoch),
            _ => Err(VolumeError::NotOwner),
        }
    }

    /// Resolves when the owner changes or the volume is no longer assigned.
    pub async fn epoch_ended(&self, epoch: u64) {
        let has_ended =
            |it: &Option<VolumeAssignment>| it.as_ref().is_none_or(|it| it.epoch != epoch);
        // The sender is a field of `self`, so the wait cannot fail.
        let _ = self.assignment.subscribe().wait_for(has_ended).await;
    }

    /// Returns a scheduled snapshot of the live data, and takes one only if the data has changed.
    pub async fn snapshot_if_changed(&self, epoch: u64) -> Result<Snapshot, VolumeError> {
        let _exclusive = self.snapshot_lock.lock().await;
        // Each epoch starts with a snapshot, which is newer than any that a previous owner kept.
        if let Some(current) = self.store.current_snapshot().await?
            && current.id.epoch == epoch
        {
            return Ok(current);
        }
        let snapshot = self.store.take_snapshot(epoch, SnapshotKind::Scheduled).await?;
        self.report_data();
        Ok(snapshot)
    }

    /// Deletes the expired snapshots. While space is short, it also deletes all scheduled snapshots
    /// except the newest and those in use.
    pub async fn prune(&self) -> Result<(), VolumeError> {
        let mut snapshots = self.store.snapshots();
        snapshots.retain(Snapshot::is_scheduled);
        let free_percent = super::btrfs::space(&self.store.mount_point)?.free_percent();
        let doomed = match snapshots.split_last() {
            Some((_, older)) if free_percent < HISTORY_FREE_PERCENT => older.to_vec(),
            _ => expired_snapshots(&snapshots),
        };
        for snapshot in doomed {
            if !self.pins.lock().unwrap_or_else(PoisonError::into_inner).contains(&snapshot) {
                self.store.delete(&self.store.path_of(&snapshot)).await?;
                self.report_data();
            }
        }
        Ok(())
    }
}
