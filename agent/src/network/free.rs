//! Waits for a port that was released just now.

use std::time::{Duration, Instant};

/// Maximum wait. A child process holds copies of all sockets of this one until it calls execve, so
/// a port that was released just now may be in use a little longer.
const FREE_MAX: Duration = Duration::from_secs(5);
const TRY_AGAIN: Duration = Duration::from_millis(10);

/// Retries `attempt` while `taken` says that the port is in use, for at most `FREE_MAX`.
pub(super) async fn when_free<T, E, F>(
    taken: impl Fn(&E) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let until = Instant::now() + FREE_MAX;
    loop {
        match attempt().await {
            Err(error) if taken(&error) && Instant::now() < until => {
                tokio::time::sleep(TRY_AGAIN).await;
            }
            outcome => return outcome,
        }
    }
}
