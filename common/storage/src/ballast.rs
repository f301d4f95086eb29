//! A file that occupies space, and empty files that occupy inodes, until a full file system needs them.

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The ballast is created only if the free space exceeds this multiple of its size.
const FREE_SPACE_FACTOR: u64 = 4;
/// Bytes of ballast that are freed at a time.
const SLICE_BYTES: u64 = 256 << 10;
/// The number of reserved inodes, and how many of them one start may use.
const SPARE_INODES: u64 = 48;
const INODES_PER_START: u64 = 12;

/// Returns the free and the total inodes of a file system, unless it allocates them on demand.
#[allow(clippy::unnecessary_cast, reason = "the counters are 32 bits wide on 32-bit machines")]
pub fn inodes(path: &Path) -> Option<(u64, u64)> {
    let disk = statvfs(path).ok().filter(|disk| disk.files() > 0)?;
    Some((disk.files_available() as u64, disk.files() as u64))
}

#[derive(Clone, Debug)]
pub struct Ballast {
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

impl Ballast {
    pub fn new(path: PathBuf, bytes: u64) -> Self {
        Self { path, bytes }
    }

    /// Occupies what the file system can spare, or frees enough for one start if it is full.
    pub fn prepare_start(&self) {
        self.refill();
        self.reserve_inodes();
        self.release_inodes();
        if self.free().is_some_and(|free| free < SLICE_BYTES / 2) {
            self.release_slice();
        }
    }

    pub(crate) fn refill(&self) {
        let has_enough_space =
            || self.free().is_some_and(|free| free / FREE_SPACE_FACTOR > self.bytes);
        if self.remaining_bytes() < self.bytes && has_enough_space() {
            // On a file system that cannot reserve space, the file stays empty.
            let _empty = File::create(&self.path)
                .map(|file| reserve(&file, FallocateFlags::empty(), self.bytes));
        }
    }

    pub(crate) fn reserve_inodes(&self) {
        if self.bytes > 0
            && self.free_inodes().is_some_and(|free| free / FREE_SPACE_FACTOR > SPARE_INODES)
        {
            self.spare_inodes().for_each(|path| drop(File::create_new(path)));
        }
    }

    pub(crate) fn release_inodes(&self) {
        let lacks_inodes =
            |_: &PathBuf| self.free_inodes().is_some_and(|free| free < INODES_PER_START);
        self.spare_inodes().take_while(lacks_inodes).for_each(|path| drop(fs::remove_file(path)));
    }

    /// Returns the free space of the file system in bytes, or `None` if it cannot be queried.
    #[allow(clippy::unnecessary_cast, reason = "the counters are 32 bits wide on 32-bit machines")]
    pub(crate) fn free(&self) -> Option<u64> {
        let disk = statvfs(self.path.parent()?).ok()?;
        Some((disk.blocks_available() as u64).saturating_mul(disk.fragment_size() as u64))
    }

    fn free_inodes(&self) -> Option<u64> {
        Some(inodes(self.path.parent()?)?.0)
    }

    fn spare_inodes(&self) -> impl Iterator<Item = PathBuf> {
        (0..SPARE_INODES).map(|number| self.path.with_extension(number.to_string()))
    }

    pub(crate) fn release_slice(&self) -> bool {
        let (remaining, file) =
            (self.remaining_bytes(), File::options().write(true).open(&self.path));
        remaining > 0
            && file.and_then(|file| file.set_len(remaining.saturating_sub(SLICE_BYTES))).is_ok()
    }

    pub(crate) fn remaining_bytes(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |ballast| ballast.len())
    }
}

pub(crate) fn reserve(file: &File, mode: FallocateFlags, bytes: u64) -> bool {
    libc::off_t::try_from(bytes).is_ok_and(|bytes| fallocate(file, mode, 0, bytes).is_ok())
}
