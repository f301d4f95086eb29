//! Keeps all other readers away from a snapshot while `btrfs send` reads it.
//!
//! A send evicts the data that it has read from the page cache. On a kernel that caches btrfs files in large folios, it
//! zeroes a part of the folio first, and a concurrent reader gets those zeros without an error.

use bramble_core::model::Snapshot;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

/// Shared with the sending process, which outlives a transfer that is cancelled.
pub type SendLock = Arc<OwnedRwLockWriteGuard<()>>;

#[derive(Default)]
pub(super) struct ReadLocks(Mutex<BTreeMap<Snapshot, Weak<RwLock<()>>>>);

impl ReadLocks {
    pub async fn for_files(&self, snapshot: Snapshot) -> OwnedRwLockReadGuard<()> {
        self.of(snapshot).read_owned().await
    }

    pub async fn for_send(&self, snapshot: Snapshot) -> SendLock {
        self.of(snapshot).write_owned().await.into()
    }

    fn of(&self, snapshot: Snapshot) -> Arc<RwLock<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&snapshot).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(snapshot, Arc::downgrade(&lock));
        lock
    }
}
