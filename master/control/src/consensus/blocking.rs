//! Runs blocking file I/O off the async runtime's threads.
//!
//! The simulation has a single thread and a virtual clock, so it runs the I/O inline.

use std::error::Error;
use std::io;
use tokio::task::JoinError;

/// Runs `work` on the blocking thread pool.
///
/// # Errors
/// `work` panicked.
pub(super) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "simulation")]
    if super::simulated::is_active() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}

/// Like [`run`], with a panic as one more I/O error.
pub(super) async fn io<T: Send + 'static, E: Error + Send + Sync + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> io::Result<T> {
    run(work).await?.map_err(io::Error::other)
}
