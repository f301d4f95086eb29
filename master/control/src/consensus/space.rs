//! Decides which writes are still allowed when the disk is full.
//!
//! openraft stops permanently at the first write error, so a full disk must be detected before an
//! entry reaches it. That way only the proposal fails, and the master resumes once space is
//! available. Stopping and removing apps can use the log's [`Reserve`].

use bramble_core::command::DiskPriority;
use bramble_storage::{Reserve, inodes};
use nix::errno::Errno;
use nix::sys::statvfs::{FsFlags, statvfs};
use std::path::PathBuf;
use thiserror::Error;

/// Space that one more entry may need: a sled segment and its padding.
const ENTRY_BYTES: u64 = 1024 * 1024;
/// Snapshots and large entries need new files.
const FREE_INODES_MIN: u64 = 64;

#[derive(Debug, Error)]
pub(super) enum SpaceError {
    #[error(
        "the disk of {dir} is full: {free} bytes free, {reserve} reserved. Remove files, \
         images or apps on that node"
    )]
    Full { dir: PathBuf, free: u64, reserve: u64 },
    #[error("the disk of {dir} has run out of inodes. Remove files, images or apps on that node")]
    NoInodes { dir: PathBuf },
    #[error("the disk of {dir} is read-only")]
    ReadOnly { dir: PathBuf },
    #[error("failed to query free space of {dir}: {errno}")]
    Query { dir: PathBuf, errno: Errno },
}

/// Free space checks for the disk that holds a log.
#[derive(Clone)]
pub(super) struct DiskSpace {
    pub dir: PathBuf,
    /// The disk counts as full at this many free bytes.
    pub free_bytes_min: u64,
    pub reserve: Reserve,
}

impl DiskSpace {
    /// Checks that there is enough space for a write of this priority.
    #[allow(clippy::unnecessary_cast, reason = "the counters are 32 bits wide on 32-bit machines")]
    pub fn check(&self, priority: DiskPriority) -> Result<(), SpaceError> {
        let dir = || self.dir.clone();
        let stat = statvfs(&self.dir).map_err(|errno| SpaceError::Query { dir: dir(), errno })?;
        if stat.flags().contains(FsFlags::ST_RDONLY) {
            return Err(SpaceError::ReadOnly { dir: dir() });
        }
        if priority == DiskPriority::Adds
            && inodes(&self.dir).is_some_and(|(free, _)| free < FREE_INODES_MIN)
        {
            return Err(SpaceError::NoInodes { dir: dir() });
        }
        let free_bytes =
            (stat.blocks_available() as u64).saturating_mul(stat.fragment_size() as u64);
        #[cfg(feature = "simulation")]
        let free_bytes = if super::simulated::is_full(&self.dir) { 0 } else { free_bytes };
        let has_room = free_bytes > self.free_bytes_min
            || match priority {
                DiskPriority::Adds => false,
                DiskPriority::Launches => {
                    free_bytes + self.reserve.available() > self.free_bytes_min
                }
                DiskPriority::Essential => free_bytes + self.reserve.available() > ENTRY_BYTES,
            };
        if has_room {
            Ok(())
        } else {
            Err(SpaceError::Full { dir: dir(), free: free_bytes, reserve: self.free_bytes_min })
        }
    }
}
