//! Detects that an owner's disk went back in time (docs/internals/volumes.md, "Reverted disks").

use super::VolumeError;
use super::replication::set_replica;
use super::volume::Volume;
use bramble_core::model::{AgentId, Primary, Snapshot, SnapshotId, SnapshotKind, newest_scheduled};
use std::sync::atomic::Ordering;

/// Records the owner's last snapshot for each replica, before this process takes another.
pub(super) fn record_start(volume: &Volume, primary: &Primary) -> Result<(), VolumeError> {
    if volume.has_recorded_start.load(Ordering::Relaxed) {
        return Ok(());
    }
    let last = volume.store.last_snapshot();
    volume.store.update_meta(|meta| {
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
            // The entry also tells the leader which replica has the newer data.
            meta.uncompared.insert(receiver.clone(), last);
            meta.reverted_in = Some(epoch);
            // The snapshot that keeps this node's data must not get the same ID.
            meta.last_snapshot = meta.last_snapshot.max(Some(snapshot.id));
        }
    })?;
    let remembered = uncompared(volume, epoch, receiver);
    set_replica(volume, receiver, |report| report.uncompared = remembered);
    if !store.is_reverted() {
        return Ok(());
    }
    volume.report(|report| report.is_reverted = true);
    volume.report_fault();
    Err(VolumeError::Reverted)
}

/// Returns the value for [`bramble_core::model::ReplicaReport::uncompared`].
pub(super) fn uncompared(volume: &Volume, epoch: u64, replica: &AgentId) -> Option<SnapshotId> {
    let last = *volume.store.meta().uncompared.get(replica)?;
    last.max(Some(SnapshotId { epoch, sequence: 0 }))
}

/// Keeps a replica's data as a diverged snapshot if it is newer than the last that its owner remembered.
pub(super) async fn keep_forgotten(
    volume: &Volume,
    remembered: SnapshotId,
) -> Result<(), VolumeError> {
    let store = &volume.store;
    let mut forgotten = store.snapshots();
    forgotten
        .retain(|it| it.is_scheduled() && it.id.epoch == remembered.epoch && it.id > remembered);
    let Some(newest) = forgotten.pop() else { return Ok(()) };
    tracing::warn!(volume_id = %volume.id, "the owner went back in time, keeping the newer data");
    for older in forgotten {
        store.delete(&store.path_of(&older)).await?;
    }
    let id = SnapshotId { sequence: SnapshotId::FORGOTTEN, ..newest.id };
    let diverged = Snapshot { id, kind: SnapshotKind::Diverged, ..newest };
    store.rename(&store.path_of(&newest), &store.path_of(&diverged)).await
}
