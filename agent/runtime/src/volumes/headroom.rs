//! Enlarges a loop file that is running out of space although the data is within the volume's size.
//!
//! Twice the size is not always enough. btrfs keeps a whole extent until all of it is overwritten, and
//! an import or a full transfer needs room beside the previous data.

use super::VolumeError;
use super::programs::blocking;
use super::volume::Volume;
use bramble_core::model::{BYTES_PER_MIB, GROWN_FILE_BYTES_MIN, loop_file_bytes};
use std::time::Duration;

/// A file system with less than this share of free space grows by half.
const LOW_FREE_PERCENT: u64 = 25;
/// A volume without a size also grows with less free space than this, which a task can fill between two checks.
const FREE_BYTES_MIN: u64 = 384 * BYTES_PER_MIB;
const GROWTH_STEP_BYTES: u64 = 32 * BYTES_PER_MIB;
/// The largest loop file, in multiples of the usual one. It holds two copies with partly overwritten
/// extents, and the changes of one round.
const FILE_FACTOR_MAX: u64 = 3;
/// The scheduler has not reserved this space, so growth leaves the host's disk this much.
const HOST_RESERVE_BYTES: u64 = 512 * BYTES_PER_MIB;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Makes room for data that the agent itself writes.
pub struct Headroom<'a> {
    volume: &'a Volume,
    /// The bytes that certainly fit before the free space is checked again.
    budget: u64,
}

impl<'a> Headroom<'a> {
    pub(super) fn new(volume: &'a Volume) -> Self {
        Self { volume, budget: 0 }
    }

    /// Call this before writing. If the file system cannot grow, the write itself reports the failure.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub async fn reserve(&mut self, bytes: usize) -> Result<(), VolumeError> {
        let store = &self.volume.store;
        self.budget = self.budget.saturating_sub(bytes as u64);
        if self.budget == 0 && store.is_btrfs() {
            // The free space does not reflect cached writes.
            store.disk.sync(&store.mount_point).await?;
            extend(self.volume).await;
            self.budget = store.space()?.free_bytes / 4;
        }
        Ok(())
    }
}

/// Makes room while a backup task restores files. Runs until it is dropped.
pub(super) async fn follow(volume: &Volume) {
    while volume.store.is_btrfs() {
        extend(volume).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    std::future::pending().await
}

/// Makes room for tasks, unless they have stored more than the size that the user has given.
pub(super) async fn extend_for_tasks(volume: &Volume) -> Result<bool, VolumeError> {
    let live = volume.store.live();
    let fits = larger_size(volume).is_some()
        && (grows(volume)
            || blocking(move || Ok(crate::sandboxes::bytes_in(&live))).await? <= size_of(volume));
    Ok(fits && extend(volume).await)
}

fn size_of(volume: &Volume) -> u64 {
    volume.assignment.borrow().as_ref().map_or(0, |assignment| assignment.size_bytes)
}

fn grows(volume: &Volume) -> bool {
    volume.assignment.borrow().as_ref().is_some_and(|assignment| assignment.grows)
}

/// Returns whether the file system should grow.
pub(super) fn is_low(volume: &Volume) -> bool {
    volume.store.space().is_ok_and(|space| {
        space.free_percent() < LOW_FREE_PERCENT
            || (grows(volume) && space.free_bytes < FREE_BYTES_MIN)
    })
}

/// Returns the size to which the loop file should grow, if it is low on space and can grow.
fn larger_size(volume: &Volume) -> Option<u64> {
    let (store, usual) = (&volume.store, loop_file_bytes(size_of(volume)));
    let current = store.file_bytes().max(store.space().ok()?.total_bytes);
    let spare = store.disk.space(&store.data).ok()?.free_bytes.saturating_sub(HOST_RESERVE_BYTES);
    let bytes = if grows(volume) {
        // Near the end of the disk, it takes half of the rest at a time.
        let step = (current / 2).max(FREE_BYTES_MIN).min(spare / 2);
        current + step / GROWTH_STEP_BYTES * GROWTH_STEP_BYTES
    } else {
        (current / 2 * 3).min(usual.saturating_mul(FILE_FACTOR_MAX)).max(GROWN_FILE_BYTES_MIN)
    };
    (is_low(volume) && bytes > current && bytes - current <= spare).then_some(bytes)
}

/// Returns whether the file system has grown.
async fn extend(volume: &Volume) -> bool {
    let Some(bytes) = larger_size(volume) else { return false };
    let grown = async {
        volume
            .store
            .update_meta(|meta| meta.unpadded_bytes = Some(loop_file_bytes(size_of(volume))))?;
        volume.grow_file(bytes).await
    };
    let error = grown.await.err().map(|error| error.describe());
    tracing::info!(volume_id = %volume.id, bytes, error, "enlarging a loop file that is low on space");
    error.is_none()
}
