//! Reserves disk space for a store, so that it can still write when the disk is full. Even deleting
//! an app requires a write.
//!
//! Most of the reserve is a ballast file. The rest is headroom: blocks that are preallocated beyond
//! the end of the store's own file. When the disk is full, the ballast is converted to headroom in
//! one step, so a task that keeps writing has no time to consume the space.
//!
//! Empty files beside the ballast reserve the inodes that a restart needs.

use crate::prepare_store::prepare_store;
use crate::shadow_dir::ShadowDir;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Size of the headroom while the disk has space. It exceeds the amount written between two
/// refills.
const HEADROOM_BYTES: u64 = 2 << 20;
/// The ballast is created only if the free space exceeds this multiple of its size.
const FREE_SPACE_FACTOR: u64 = 4;
/// The smallest allocation that is tried.
const ALLOCATION_BYTES_MIN: u64 = 64 << 10;
/// Bytes of ballast that are freed for each attempt to open a store on a full disk.
const SLICE_BYTES: u64 = 256 << 10;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// The number of reserved inodes, and how many of them one start may use.
const SPARE_INODES: u64 = 48;
const INODES_PER_START: u64 = 12;

/// Returns the free and the total inodes of a file system, unless it allocates them on demand.
#[allow(clippy::unnecessary_cast, reason = "the counters are 32 bits wide on 32-bit machines")]
pub fn inodes(path: &Path) -> Option<(u64, u64)> {
    let disk = statvfs(path).ok().filter(|disk| disk.files() > 0)?;
    Some((disk.files_available() as u64, disk.files() as u64))
}

/// The reserve of one sled store.
#[derive(Clone, Debug)]
pub struct Reserve {
    store_file: PathBuf,
    ballast: PathBuf,
    ballast_bytes: u64,
}

impl Reserve {
    pub fn new(store_file: PathBuf, ballast: PathBuf, ballast_bytes: u64) -> Self {
        Self { store_file, ballast, ballast_bytes }
    }

    /// Returns the number of bytes that the store can still write on a full disk.
    pub fn available(&self) -> u64 {
        self.headroom() + self.remaining_ballast_bytes()
    }

    /// Returns the free space of the file system in bytes, or `None` if it cannot be queried.
    #[allow(clippy::unnecessary_cast, reason = "the counters are 32 bits wide on 32-bit machines")]
    pub fn free(&self) -> Option<u64> {
        let disk = statvfs(self.ballast.parent()?).ok()?;
        Some((disk.blocks_available() as u64).saturating_mul(disk.fragment_size() as u64))
    }

    /// Tops up the headroom, from the ballast if the disk is full, and recreates the ballast.
    pub fn refill(&self) {
        if self.headroom() < HEADROOM_BYTES / 2 && !self.allocate(HEADROOM_BYTES) && self.release()
        {
            self.take_free_space();
        }
        let has_enough_space =
            || self.free().is_some_and(|free| free / FREE_SPACE_FACTOR > self.ballast_bytes);
        if self.remaining_ballast_bytes() < self.ballast_bytes && has_enough_space() {
            // On a file system that cannot reserve space, the file stays empty.
            let created = File::create(&self.ballast);
            let _empty =
                created.map(|file| reserve(&file, FallocateFlags::empty(), self.ballast_bytes));
        }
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
        if self.ballast_bytes > 0
            && self.free_inodes().is_some_and(|free| free / FREE_SPACE_FACTOR > SPARE_INODES)
        {
            self.spare_inodes().for_each(|path| drop(File::create_new(path)));
        }
        Ok(store)
    }

    fn free_inodes(&self) -> Option<u64> {
        Some(inodes(self.ballast.parent()?)?.0)
    }

    fn spare_inodes(&self) -> impl Iterator<Item = PathBuf> {
        (0..SPARE_INODES).map(|number| self.ballast.with_extension(number.to_string()))
    }

    /// Creates a small file. On a full disk, the ballast is freed one slice per attempt, because a
    /// task that keeps writing may consume a freed slice first.
    ///
    /// # Errors
    /// Returns the last error from `create`.
    pub fn create<T, E>(&self, create: impl Fn() -> Result<T, E>) -> Result<T, E> {
        let lacks_inodes =
            |_: &PathBuf| self.free_inodes().is_some_and(|free| free < INODES_PER_START);
        self.spare_inodes().take_while(lacks_inodes).for_each(|path| drop(fs::remove_file(path)));
        loop {
            match create() {
                Err(_) if self.is_full() && self.release_slice() => {}
                created => return created,
            }
        }
    }

    fn release_slice(&self) -> bool {
        let (remaining, file) =
            (self.remaining_ballast_bytes(), File::options().write(true).open(&self.ballast));
        remaining > 0
            && file.and_then(|file| file.set_len(remaining.saturating_sub(SLICE_BYTES))).is_ok()
    }

    fn remaining_ballast_bytes(&self) -> u64 {
        fs::metadata(&self.ballast).map_or(0, |ballast| ballast.len())
    }

    fn is_full(&self) -> bool {
        self.free().is_some_and(|free| free < HEADROOM_BYTES)
    }

    /// Deletes the ballast if the disk is full. Returns whether it was deleted.
    fn release(&self) -> bool {
        let released = self.is_full() && fs::remove_file(&self.ballast).is_ok();
        if released {
            tracing::warn!(path = %self.ballast.display(), "the disk is full; using reserved space");
        }
        released
    }

    /// Turns the space of a released ballast into headroom.
    fn take_free_space(&self) {
        let mut extra_bytes = self.ballast_bytes.min(self.free().unwrap_or(0));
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

fn reserve(file: &File, mode: FallocateFlags, bytes: u64) -> bool {
    libc::off_t::try_from(bytes)
        .is_ok_and(|bytes| fallocate(file.as_raw_fd(), mode, 0, bytes).is_ok())
}
