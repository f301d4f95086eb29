//! Keeps the last snapshot of a move on its source, until the destination's copy is proven equal.

use super::VolumeError;
use super::comparison::{RETRY_MAX, Verdict, compare};
use super::store::Handover;
use super::volume::Volume;
use bramble_core::model::{Snapshot, SnapshotKind};
use std::time::Duration;

/// How long the source waits for a destination that does not respond, and is no longer the owner.
const REPLACED_DESTINATION_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// Runs until it is dropped.
pub(super) async fn prove(volume: &Volume) {
    let mut applied = volume.applied.subscribe();
    loop {
        let is_set_up = applied.borrow_and_update().is_some();
        let (true, Some(handover)) = (is_set_up, volume.store.meta().unproven) else {
            // The sender is a field of the volume, so the wait cannot fail.
            let _ = applied.changed().await;
            continue;
        };
        let gives_up = |silence| {
            let epoch = volume.applied.borrow().as_ref().map(|applied| applied.epoch);
            silence >= REPLACED_DESTINATION_TIMEOUT && epoch > Some(handover.snapshot.id.epoch + 1)
        };
        let is_obsolete = async {
            let _ = applied
                .wait_for(|_| volume.store.meta().unproven.as_ref() != Some(&handover))
                .await;
        };
        let verdict = tokio::select! {
            verdict = compare(volume, handover.snapshot, &handover.to, gives_up) => verdict,
            () = is_obsolete => continue,
        };
        if let Err(error) = conclude(volume, &handover, verdict).await {
            tracing::warn!(volume_id = %volume.id, error = error.describe(), "failed to conclude a move");
            tokio::time::sleep(RETRY_MAX).await;
        }
    }
}

async fn conclude(
    volume: &Volume,
    handover: &Handover,
    verdict: Verdict,
) -> Result<(), VolumeError> {
    let _same_role = volume.role_lock.read().await;
    let _no_transfer = volume.snapshot_lock.lock().await;
    let (store, snapshot) = (&volume.store, handover.snapshot);
    if store.meta().unproven.as_ref() != Some(handover) {
        return Ok(());
    }
    if verdict == Verdict::Equal {
        tracing::info!(volume_id = %volume.id, "the destination of the move has an exact copy");
    } else if store.path_of(&snapshot).exists() || !store.is_mounted() {
        tracing::error!(volume_id = %volume.id, ?verdict, "the copy of a move is not proven equal, keeping the original");
        // The destination's copy keeps the old ID, and a rollback must not select it.
        let id = store.new_snapshot(snapshot.id.epoch, SnapshotKind::Diverged).id;
        let diverged = Snapshot { id, kind: SnapshotKind::Diverged, ..snapshot };
        store.rename(&store.path_of(&snapshot), &store.path_of(&diverged)).await?;
    }
    store.update_meta(|meta| {
        meta.unproven = None;
        meta.only_replicated = store.has_only_scheduled_snapshots();
        // The snapshots that this node has received since are based on the original.
        meta.differs |= verdict == Verdict::Different;
    })?;
    volume.reapply.notify_one();
    Ok(())
}
