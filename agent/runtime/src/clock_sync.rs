//! Delays an HTTPS download until the system clock is set. A Raspberry Pi has no hardware clock, so
//! every certificate appears not yet valid until NTP has synchronized.

use bramble_core::model::Time;
use bramble_protocol::timestamp;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of polls before the caller retries anyway. The certificate may have been
/// replaced, and the master gives up on a task that reports no progress.
const POLLS_MAX: u32 = 30;

/// Reports why `subject` cannot be downloaded, then waits until the clock reaches `valid_from`
/// (Unix seconds) or it is time to retry.
pub(crate) async fn wait_for_clock(
    valid_from: u64,
    subject: &str,
    progress: &(dyn Fn(String) + Send + Sync),
) {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let date = |seconds: u64| timestamp::format(Time(seconds.saturating_mul(1000)));
    progress(format!(
        "{subject}: waiting for the system clock to be set. It reads {}, but the server's certificate \
         is valid from {}. Check that the node can reach an NTP server",
        date(now()),
        date(valid_from)
    ));
    for _ in 0..POLLS_MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
        if now() >= valid_from {
            return;
        }
    }
}
