//! Detects that an owner's disk went back in time (docs/internals/volumes.md, "Reverted disks").

use super::VolumeError;
use super::volume::Volume;
use bramble_core::model::{AgentId, Primary, Snapshot, newest_scheduled};
use std::sync::atomic::Ordering;

/// Records the owner's last snapshot for each replica, before this process takes another.
pub(super) fn record_start(volume: &Volume, primary: &Primary) -> Result<(), VolumeError> {
    if volume.has_recorded_start.load(Ordering::Relaxed) {
        return Ok(());
    }
    let last = volume.store.last_snapshot();
    volume.store.update_meta(|meta| {
        meta.uncompared.retain(|replica, _| primary.replicas.contains_key(replica));
        for replica in primary.replicas.keys() {
            meta.uncompared.entry(replica.clone()).or_insert(last);
        }
    })?;
    volume.has_recorded_start.store(true, Ordering::Relaxed);
    Ok(())
}

/// Fails if this or an earlier receiver has a snapshot that the owner must have taken, but does not remember.
pub(super) fn compare(
    volume: &Volume,
    epoch: u64,
    (receiver, theirs): (&AgentId, &[Snapshot]),
) -> Result<(), VolumeError> {
    let store = &volume.store;
    let last =
        store.meta().uncompared.get(receiver).copied().unwrap_or_else(|| store.last_snapshot());
    let forgotten = newest_scheduled(theirs).filter(|newest| {
        newest.id.epoch == epoch && Some(newest.id) > last && !store.snapshots().contains(newest)
    });
    store.update_meta(|meta| {
        meta.uncompared.remove(receiver);
        if let Some(snapshot) = forgotten {
            meta.reverted_in = Some(epoch);
            // The snapshot that keeps this node's data must not get the same ID.
            meta.last_snapshot = meta.last_snapshot.max(Some(snapshot.id));
        }
    })?;
    if !store.is_reverted() {
        return Ok(());
    }
    volume.report(|report| report.is_reverted = true);
    volume.report_fault();
    Err(VolumeError::Reverted)
}
