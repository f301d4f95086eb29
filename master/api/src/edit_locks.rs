//! Locks that make a request's read-modify-write atomic.
//!
//! Locking one app does not block the others, so changes to many apps can share a log entry and its
//! fsync. With a single lock, each change would wait for its own disk write.

use bramble_core::model::AppId;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use tokio::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Number of lock stripes, selected by a hash of the app id. A collision only makes two apps wait
/// for each other.
const STRIPES: usize = 256;

/// A global lock and striped per-app locks for changes to definitions.
pub(crate) struct EditLocks {
    all: RwLock<()>,
    apps: Vec<Mutex<()>>,
}

/// Holds a lock until dropped.
pub(crate) enum EditGuard<'a> {
    One { _others: RwLockReadGuard<'a, ()>, _app: MutexGuard<'a, ()> },
    All { _everything: RwLockWriteGuard<'a, ()> },
}

impl Default for EditLocks {
    fn default() -> Self {
        Self { all: RwLock::new(()), apps: (0..STRIPES).map(|_| Mutex::new(())).collect() }
    }
}

impl EditLocks {
    /// Locks one app or pod.
    pub(crate) async fn lock_app(&self, id: &AppId) -> EditGuard<'_> {
        let shared_guard = self.all.read().await;
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(id.as_str());
        let app = self.apps[(hash % STRIPES as u64) as usize].lock().await;
        EditGuard::One { _others: shared_guard, _app: app }
    }

    /// Locks all apps, pods and groups.
    pub(crate) async fn lock_all(&self) -> EditGuard<'_> {
        EditGuard::All { _everything: self.all.write().await }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn is_ready<F: Future>(future: F) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        matches!(pin!(future).poll(&mut context), Poll::Ready(_))
    }

    #[tokio::test]
    async fn an_app_lock_conflicts_only_with_itself_and_the_global_lock() {
        let locks = EditLocks::default();
        let (first, other) = (AppId::new("/one"), AppId::new("/other"));
        let guard = locks.lock_app(&first).await;
        assert!(!is_ready(locks.lock_app(&first)));
        assert!(is_ready(locks.lock_app(&other)));
        assert!(!is_ready(locks.lock_all()));
        drop(guard);
        let guard = locks.lock_all().await;
        assert!(!is_ready(locks.lock_app(&other)) && !is_ready(locks.lock_all()));
        drop(guard);
        assert!(is_ready(locks.lock_app(&first)));
    }
}
