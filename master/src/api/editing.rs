//! Locks that make a request's read-modify-write atomic.
//!
//! Locking one app does not block the others, so changes to many apps can share a log entry and its
//! fsync. With a single lock, each change would wait for its own disk write.

use bramble_core::model::AppId;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use tokio::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Number of lock stripes, selected by a hash of the app id. A collision only makes two apps wait
/// for each other.
const TURNS: usize = 256;

/// The locks for changes.
pub(crate) struct Editing {
    all: RwLock<()>,
    apps: Vec<Mutex<()>>,
}

/// Holds a lock until dropped.
pub(crate) enum Turn<'a> {
    One { _others: RwLockReadGuard<'a, ()>, _app: MutexGuard<'a, ()> },
    All { _everything: RwLockWriteGuard<'a, ()> },
}

impl Default for Editing {
    fn default() -> Self {
        Self { all: RwLock::new(()), apps: (0..TURNS).map(|_| Mutex::new(())).collect() }
    }
}

impl Editing {
    /// Locks one app or pod.
    pub(crate) async fn one(&self, id: &AppId) -> Turn<'_> {
        let others = self.all.read().await;
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(id.as_str());
        let app = self.apps[(hash % TURNS as u64) as usize].lock().await;
        Turn::One { _others: others, _app: app }
    }

    /// Locks all apps, pods and groups.
    pub(crate) async fn all(&self) -> Turn<'_> {
        Turn::All { _everything: self.all.write().await }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn comes_now<F: Future>(turn: F) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        matches!(pin!(turn).poll(&mut context), Poll::Ready(_))
    }

    #[tokio::test]
    async fn an_app_waits_for_itself_and_for_all_and_for_no_other() {
        let editing = Editing::default();
        let (one, other) = (AppId::new("/one"), AppId::new("/other"));
        let turn = editing.one(&one).await;
        assert!(!comes_now(editing.one(&one)));
        assert!(comes_now(editing.one(&other)));
        assert!(!comes_now(editing.all()));
        drop(turn);
        let turn = editing.all().await;
        assert!(!comes_now(editing.one(&other)) && !comes_now(editing.all()));
        drop(turn);
        assert!(comes_now(editing.one(&one)));
    }
}
