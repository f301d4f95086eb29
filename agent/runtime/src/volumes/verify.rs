//! Decides when a copy is verified, and records the result.

use super::comparison::{Verdict, compare};
use super::disk::Pace;
use super::store::wall_clock;
use super::volume::Volume;
use bramble_core::model::{Time, VolumeAssignment, VolumeFault, VolumeRole};
use bramble_storage::Timer;
use std::time::Duration;

/// How often each copy is verified in the background.
const INTERVAL: Timer = Timer::new("volume-verification", Duration::from_secs(7 * 24 * 60 * 60));
/// How often the node checks whether that is due. A corrupt copy is read again at each check, because
/// the damaged file may have been replaced.
const POLL: Duration = Duration::from_secs(60 * 60);

/// Runs until it is dropped.
pub(super) async fn run(volume: &Volume) {
    tokio::join!(periodically(volume), before_moves(volume));
}

async fn periodically(volume: &Volume) {
    let interval = INTERVAL.duration();
    loop {
        tokio::time::sleep(POLL.min(interval)).await;
        let (meta, now) = (volume.store.meta(), wall_clock());
        // A time in the future comes from a wrong clock.
        let is_recent = |at: Time| at <= now && Duration::from_millis(now.since_ms(at)) < interval;
        if volume.applied.borrow().is_none() {
            continue;
        }
        if meta.corrupt || !meta.verified_at.is_some_and(is_recent) {
            verify(volume, Pace::Background).await;
        }
        if !meta.compared_at.is_some_and(is_recent) && !volume.store.meta().needs_repair() {
            compare_with_owner(volume).await;
        }
    }
}

/// Makes the owner send the whole volume again if this replica differs. Without a verdict, the next check tries again.
async fn compare_with_owner(volume: &Volume) {
    let Some(VolumeAssignment { role: VolumeRole::Replica { owner }, peer_hashes: true, .. }) =
        volume.applied.borrow().clone()
    else {
        return;
    };
    let Some(snapshot) = volume.store.newest() else { return };
    // An idle volume keeps its snapshot, whose hash from the last comparison says nothing about the disk now.
    let forgotten =
        volume.store.update_meta(|meta| meta.hashes.retain(|(hashed, _)| *hashed != snapshot));
    let verdict = compare(volume, snapshot, &owner, |_| true).await;
    let recorded = volume.store.update_meta(|meta| match verdict {
        Verdict::Equal => meta.compared_at = Some(wall_clock()),
        Verdict::Different if !meta.primary => {
            tracing::error!(volume_id = %volume.id, "this node's copy of the volume differs from the owner's");
            meta.differs = true;
        }
        Verdict::Different | Verdict::Unknown => {}
    });
    volume.report_fault();
    if let Err(error) = forgotten.and(recorded) {
        tracing::warn!(volume_id = %volume.id, error = error.describe(), "failed to record a comparison");
    }
}

async fn before_moves(volume: &Volume) {
    let requested = |applied: &Option<VolumeAssignment>| applied.as_ref()?.verify;
    let mut applied = volume.applied.subscribe();
    loop {
        let operation = requested(&applied.borrow_and_update());
        let work = async {
            if operation.is_some() {
                verify(volume, Pace::Full).await;
                volume.report(|report| report.verified = operation);
            }
            std::future::pending().await
        };
        tokio::select! {
            () = work => {}
            _ = applied.wait_for(|current| requested(current) != operation) => {}
        }
    }
}

async fn verify(volume: &Volume, pace: Pace) {
    if !volume.store.is_btrfs() || volume.store.newest().is_none() {
        return;
    }
    let store = volume.store.clone();
    let newest = Box::new(move || Some(store.path_of(&store.newest()?)));
    let Ok(damaged) = volume.store.disk.find_damage(newest, pace).await else { return };
    if let Some(path) = &damaged {
        tracing::error!(volume_id = %volume.id, ?path, "this node's copy of the volume is corrupt");
    }
    let recorded = volume.store.update_meta(|meta| {
        (meta.corrupt, meta.verified_at) = (damaged.is_some(), Some(wall_clock()));
    });
    volume.report_fault();
    if let Err(error) = recorded {
        tracing::warn!(volume_id = %volume.id, error = error.describe(), "failed to record a verification");
        volume
            .report(|report| report.fault = report.fault.or(damaged.map(|_| VolumeFault::Corrupt)));
    }
}
