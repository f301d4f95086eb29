//! Retries until a recently released port becomes available.

use std::time::{Duration, Instant};

/// Maximum wait. A forked child holds copies of this process's sockets until it calls execve, so a
/// port can stay in use briefly after it is released.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Retries `attempt` while `is_in_use` says that the port is in use, for at most
/// `PORT_RELEASE_TIMEOUT`.
pub(super) async fn retry_while_in_use<T, E, F>(
    is_in_use: impl Fn(&E) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let deadline = Instant::now() + PORT_RELEASE_TIMEOUT;
    loop {
        match attempt().await {
            Err(error) if is_in_use(&error) && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            outcome => return outcome,
        }
    }
}
