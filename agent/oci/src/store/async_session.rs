//! Async wrapper for a session that runs its work on blocking threads.
//!
//! Tracks outstanding work, including work whose caller was dropped, because the session's
//! directory can be removed only after all of it has finished.

use super::{Session, Store, StoreError};
use std::sync::Arc;
use tokio::sync::watch;

/// The runtime is shutting down, and the work was not done.
pub(crate) struct Stopped;

#[derive(Clone)]
pub(crate) struct AsyncSession {
    session: Arc<Session>,
    /// Each blocking operation holds a receiver. With a lock, a waiting caller would delay new
    /// operations, on which a running one may depend.
    busy: watch::Sender<()>,
}

impl AsyncSession {
    pub(crate) async fn begin<E>(store: &Arc<Store>) -> Result<AsyncSession, E>
    where
        E: From<Stopped> + From<StoreError> + Send + 'static,
    {
        let store = Arc::clone(store);
        let session = blocking(move || Ok::<_, E>(Arc::new(Session::begin(&store)?))).await?;
        Ok(AsyncSession { session, busy: watch::Sender::new(()) })
    }

    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    /// Runs `work` with the session on a blocking thread.
    pub(crate) async fn run_blocking<T, E>(
        &self,
        work: impl FnOnce(&Session) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<Stopped> + Send + 'static,
    {
        let guard = self.busy.subscribe();
        let session = Arc::clone(&self.session);
        blocking(move || {
            let result = work(&session);
            drop(session);
            drop(guard);
            result
        })
        .await
    }

    /// Waits for all outstanding work to finish.
    pub(crate) async fn idle(&self) {
        self.busy.closed().await;
    }

    /// Waits for outstanding work, then removes uncommitted content.
    pub(crate) async fn close(self) -> Result<(), Stopped> {
        self.idle().await;
        blocking(move || {
            drop(self);
            Ok(())
        })
        .await
    }
}

pub(crate) async fn blocking<T, E>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E>
where
    T: Send + 'static,
    E: From<Stopped> + Send + 'static,
{
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|_| Err(Stopped.into()))
}
