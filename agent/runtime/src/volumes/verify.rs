//! Decides when a copy is verified, and records the result.

use super::store::wall_clock;
use super::volume::Volume;
use bramble_core::model::{VolumeAssignment, VolumeFault};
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
        let is_recent = meta
            .verified_at
            .is_some_and(|at| at <= now && Duration::from_millis(now.since_ms(at)) < interval);
        if volume.applied.borrow().is_some() && (meta.corrupt || !is_recent) {
            verify(volume, true).await;
        }
    }
}

async fn before_moves(volume: &Volume) {
    let requested = |applied: &Option<VolumeAssignment>| applied.as_ref()?.verify;
    let mut applied = volume.applied.subscribe();
    loop {
        let operation = requested(&applied.borrow_and_update());
        let work = async {
            if operation.is_some() {
                verify(volume, false).await;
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

async fn verify(volume: &Volume, is_paced: bool) {
    if !volume.store.is_btrfs() || volume.store.newest().is_none() {
        return;
    }
    let store = volume.store.clone();
    let newest = Box::new(move || Some(store.path_of(&store.newest()?)));
    let Ok(damaged) = volume.store.disk.find_damage(newest, is_paced).await else { return };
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
