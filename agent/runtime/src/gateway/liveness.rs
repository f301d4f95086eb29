//! Detects a gateway that is running but has stopped responding.

use bramble_storage::Timer;
use tokio::sync::Notify;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};

const PROBE_INTERVAL: Timer = Timer::new("gateway-probe", std::time::Duration::from_secs(15));
/// A replacement drops open connections, so a gateway that waits for a slow disk gets this many
/// intervals.
const SILENT_INTERVALS_MAX: u32 = 4;

/// Returns the times at which the agent sends a request, so that an idle gateway responds too.
pub(super) fn probes() -> Interval {
    let period = PROBE_INTERVAL.duration();
    let mut probes = interval_at(Instant::now() + period, period);
    probes.set_missed_tick_behavior(MissedTickBehavior::Delay);
    probes
}

/// Returns when the gateway has been silent for too long. `heard` is notified for each message.
///
/// Intervals are counted, so that a pause of the agent itself counts only once.
pub(super) async fn silence(heard: &Notify) {
    let mut silent_intervals = 0;
    while silent_intervals < SILENT_INTERVALS_MAX {
        let has_responded = timeout(PROBE_INTERVAL.duration(), heard.notified()).await.is_ok();
        silent_intervals = if has_responded { 0 } else { silent_intervals + 1 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::poll;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn only_consecutive_silent_intervals_count() {
        let (heard, interval) = (Notify::new(), PROBE_INTERVAL.duration());
        let mut silence = std::pin::pin!(silence(&heard));
        assert!(poll!(&mut silence).is_pending());
        // The agent is paused for a long time.
        advance(interval * 100).await;
        assert!(poll!(&mut silence).is_pending());
        heard.notify_one();
        for _ in 0..SILENT_INTERVALS_MAX {
            assert!(poll!(&mut silence).is_pending());
            advance(interval).await;
        }
        assert!(poll!(&mut silence).is_ready());
    }
}
