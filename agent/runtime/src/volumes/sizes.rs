//! Measures the disk usage of volumes, which walks all their files.

use bramble_core::model::VolumeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// A result is reused for this many times as long as it took. Small volumes are thus always measured anew, and the
/// request after one that has timed out gets the result of that walk.
const REUSE_FACTOR: u32 = 20;
/// A quicker walk is never reused.
const SLOW_WALK: std::time::Duration = std::time::Duration::from_millis(500);

/// Each size with the time until which it is reused.
#[derive(Default)]
pub(super) struct Sizes(Mutex<BTreeMap<VolumeId, Arc<Mutex<Option<Reusable>>>>>);

type Reusable = (u64, Instant);

impl Sizes {
    /// Blocks, also while another thread measures the same volume.
    pub fn of(&self, id: &VolumeId, walk: impl FnOnce() -> u64) -> u64 {
        let is_valid = |(_, until): &Reusable| Instant::now() < *until;
        let mut all = self.0.lock();
        all.retain(|_, slot| {
            Arc::strong_count(slot) > 1 || slot.lock().as_ref().is_some_and(is_valid)
        });
        let slot = all.entry(id.clone()).or_default().clone();
        drop(all);
        let mut last = slot.lock();
        if let Some((bytes, _)) = last.filter(is_valid) {
            return bytes;
        }
        let began = Instant::now();
        let bytes = walk();
        let took = began.elapsed();
        *last = (took >= SLOW_WALK).then(|| (bytes, Instant::now() + took * REUSE_FACTOR));
        bytes
    }
}
