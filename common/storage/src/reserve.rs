//! Reserves disk space for a store, so that it can still write when the disk is full. Even deleting
//! an app requires a write.
//!
//! Most of the reserve is a ballast file. The rest is headroom: blocks that are preallocated beyond
//! the end of the store's own file. When the disk is full, the ballast is converted to headroom in
//! one step, so a task that keeps writing has no time to consume the space.

use crate::ballast::{Ballast, reserve};
use crate::prepare_store::prepare_store;
use crate::shadow_dir::ShadowDir;
use nix::fcntl::FallocateFlags;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Size of the headroom while the disk has space. It exceeds the amount written between two
/// refills.
const HEADROOM_BYTES: u64 = 2 << 20;
/// The smallest allocation that is tried.
const ALLOCATION_BYTES_MIN: u64 = 64 << 10;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// The reserve of one sled store.
#[derive(Clone, Debug)]
pub struct Reserve {
    store_file: PathBuf,
    ballast: Ballast,
}

impl Reserve {
    pub fn new(store_file: PathBuf, ballast: PathBuf, ballast_bytes: u64) -> Self {
        Self { store_file, ballast: Ballast::new(ballast, ballast_bytes) }
    }

    /// Returns the number of bytes that the store can still write on a full disk.
    pub fn available(&self) -> u64 {
        self.headroom() + self.ballast.remaining_bytes()
    }

    /// Returns the free space of the file system in bytes, or `None` if it cannot be queried.
    pub fn free(&self) -> Option<u64> {
        self.ballast.free()
    }

    /// Tops up the headroom, from the ballast if the disk is full, and recreates the ballast.
    pub fn refill(&self) {
        if self.headroom() < HEADROOM_BYTES / 2 && !self.allocate(HEADROOM_BYTES) && self.release()
        {
            self.take_free_space();
        }
        self.ballast.refill();
    }

    /// Prepares and opens the store in `dir`, and fills the reserve. `open` receives the path to
    /// give to sled.
    ///
    /// # Errors
    /// Returns the last error from `open`.
    pub fn open<T, E: From<io::Error>>(
        &self,
        dir: &Path,
        open: impl Fn(&Path) -> Result<T, E>,
    ) -> Result<T, E> {
        let attempt = || {
            prepare_store(dir)?;
            match self.is_full().then(|| ShadowDir::new(dir)) {
                Some(Ok(shadow)) => {
                    let store = open(shadow.path());
                    shadow.finish()?;
                    store
                }
                _ => open(dir),
            }
        };
        let store = self.create(attempt)?;
        self.refill();
        self.ballast.reserve_inodes();
        Ok(store)
    }

    /// Creates a small file. On a full disk, the ballast is freed one slice per attempt, because a
    /// task that keeps writing may consume a freed slice first.
    ///
    /// # Errors
    /// Returns the last error from `create`.
    pub fn create<T, E>(&self, create: impl Fn() -> Result<T, E>) -> Result<T, E> {
        self.ballast.release_inodes();
        loop {
            match create() {
                Err(_) if self.is_full() && self.ballast.release_slice() => {}
                created => return created,
            }
        }
    }

    fn is_full(&self) -> bool {
        self.free().is_some_and(|free| free < HEADROOM_BYTES)
    }

    /// Deletes the ballast if the disk is full. Returns whether it was deleted.
    fn release(&self) -> bool {
        let released = self.is_full() && fs::remove_file(&self.ballast.path).is_ok();
        if released {
            tracing::warn!(path = %self.ballast.path.display(), "the disk is full; using reserved space");
        }
        released
    }

    /// Turns the space of a released ballast into headroom.
    fn take_free_space(&self) {
        let mut extra_bytes = self.ballast.bytes.min(self.free().unwrap_or(0));
        while extra_bytes >= ALLOCATION_BYTES_MIN && !self.allocate(self.headroom() + extra_bytes) {
            extra_bytes /= 2;
        }
    }

    fn headroom(&self) -> u64 {
        let file = fs::metadata(&self.store_file);
        file.map_or(0, |file| (file.blocks() * BLOCK_BYTES).saturating_sub(file.len()))
    }

    /// Preallocates any holes in the store's file, plus `headroom` bytes beyond its end.
    fn allocate(&self, headroom: u64) -> bool {
        let Ok(file) = File::options().write(true).open(&self.store_file) else { return false };
        let length = file.metadata().map_or(0, |file| file.len());
        reserve(&file, FallocateFlags::FALLOC_FL_KEEP_SIZE, length + headroom)
    }
}
