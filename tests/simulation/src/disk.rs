//! The speed of a node's disk, which holds its Raft log or its ledger.

use crate::determinism;
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use std::sync::Arc;
use std::time::Duration;

/// The longest sync of a fast disk, in milliseconds.
pub const FAST_SYNC_MS: u64 = 12;

/// A handle; clones are the same disk.
#[derive(Clone)]
pub struct DiskSpeed(Arc<Mutex<Speed>>);

struct Speed {
    sync_ms_max: u64,
    paused_until: Duration,
}

impl DiskSpeed {
    pub fn fast() -> Self {
        let speed = Speed { sync_ms_max: FAST_SYNC_MS, paused_until: Duration::ZERO };
        Self(Arc::new(Mutex::new(speed)))
    }

    fn speed(&self) -> MutexGuard<'_, Speed> {
        self.0.lock()
    }

    pub fn set_sync_ms_max(&self, ms: u64) {
        self.speed().sync_ms_max = ms;
    }

    /// Makes new syncs wait until `until`.
    pub fn pause(&self, until: Duration) {
        self.speed().paused_until = until;
    }

    /// Returns a function that picks the duration of a sync that begins now.
    pub fn sync_time(&self) -> impl Fn() -> Duration + Send + Sync + 'static {
        let disk = self.clone();
        move || {
            let speed = disk.speed();
            let sync = Duration::from_millis(rand::rng().random_range(0..=speed.sync_ms_max));
            speed.paused_until.saturating_sub(determinism::now()) + sync
        }
    }
}
