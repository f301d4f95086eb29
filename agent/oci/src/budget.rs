//! Limits the disk space that one load, pull or fetch may use, to protect against decompression
//! bombs.
//!
//! A budget reads the free disk space once, when it is created, and then only counts bytes.

use crate::writeback::Writeback;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum bytes that one load or pull may write, however large the disk is.
pub(crate) const LOAD_BYTES_MAX: u64 = 64 * 1024 * 1024 * 1024;
/// Bytes reserved on the disk for logs, the ledger and the Raft log.
const DISK_RESERVE_BYTES: u64 = 64 * 1024 * 1024;
/// Overhead charged per file for its inode and name, so that empty files also use up the budget.
const ENTRY_BYTES: u64 = 1024;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not enough disk space: more than the {} MB available in {} is needed ({} MB is \
     reserved for the node)",
    limit_bytes / 1_000_000,
    dir.display(),
    DISK_RESERVE_BYTES / 1_000_000
)]
pub struct BudgetError {
    pub limit_bytes: u64,
    /// The destination directory.
    pub dir: PathBuf,
}

pub(crate) struct Budget {
    remaining: AtomicU64,
    limit: u64,
    dir: PathBuf,
    /// Paces all writes of this load, pull or fetch.
    pub writeback: Writeback,
    /// Counts the bytes that are written, together with other budgets.
    pub written: Arc<AtomicU64>,
}

impl Budget {
    pub(crate) fn new(limit: u64, dir: &Path) -> Budget {
        let (writeback, written) = Default::default();
        Budget { remaining: AtomicU64::new(limit), limit, dir: dir.to_owned(), writeback, written }
    }

    /// Creates a budget from the free space on the disk of `dir`, minus the reserve.
    pub(crate) fn from_free_space(dir: &Path) -> std::io::Result<Budget> {
        let disk = rustix::fs::statvfs(dir)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        Ok(Budget::new(free.saturating_sub(DISK_RESERVE_BYTES).min(LOAD_BYTES_MAX), dir))
    }

    /// Returns the initial budget in bytes.
    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    /// Deducts bytes from the budget. Call this before writing them.
    pub(crate) fn take(&self, bytes: u64) -> Result<(), BudgetError> {
        self.remaining
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |remaining| {
                remaining.checked_sub(bytes)
            })
            .map(drop)
            .map_err(|_| self.exceeded())
    }

    /// Checks that these bytes would still fit, without deducting them.
    pub(crate) fn check(&self, bytes: u64) -> Result<(), BudgetError> {
        if bytes <= self.remaining.load(Ordering::Relaxed) { Ok(()) } else { Err(self.exceeded()) }
    }

    fn exceeded(&self) -> BudgetError {
        BudgetError { limit_bytes: self.limit, dir: self.dir.clone() }
    }

    /// Reports bytes that have just been written.
    pub(crate) fn record_progress(&self, bytes: usize) {
        self.written.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn take_entry(&self, size: u64) -> Result<(), BudgetError> {
        self.take(size.saturating_add(ENTRY_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_writes_over_the_budget() {
        let budget = Budget::new(10_000_000, Path::new("/data"));
        assert!(budget.take(6_000_000).is_ok());
        let error = budget.take(5_000_000).unwrap_err().to_string();
        assert_eq!(
            error,
            "not enough disk space: more than the 10 MB available in /data is needed (67 MB \
             is reserved for the node)"
        );
        assert!(budget.take(4_000_000).is_ok());
        assert!(Budget::new(u64::MAX, Path::new("/data")).take_entry(u64::MAX).is_ok());
    }
}
