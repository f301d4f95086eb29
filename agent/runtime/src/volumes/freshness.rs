//! Decides whether a replica is in sync.

use bramble_core::model::FAILOVER_AFTER_MIN_MS;
use std::time::Duration;
use tokio::time::Instant;

/// A replica may be this many intervals behind, or this many durations of its rounds.
const STALE_FACTOR: u32 = 3;
/// While its rounds succeed, a replica may be at least this far behind. Short intervals would otherwise let each
/// pause of a disk prevent a failover.
const STALE_AFTER_MIN: Duration = Duration::from_millis(FAILOVER_AFTER_MIN_MS);

#[derive(Clone, Copy, Debug)]
pub(super) struct Freshness {
    /// When the replica last had the live data.
    current_at: Instant,
    /// How old the copy was when its round ended. `None` after a failed attempt.
    lag: Option<Duration>,
}

impl Freshness {
    /// The owner knows nothing about the replica yet.
    pub fn unknown() -> Self {
        Self { current_at: Instant::now(), lag: None }
    }

    /// The replica has just received the data of the time `current_at`.
    pub fn delivered(current_at: Instant) -> Self {
        Self { current_at, lag: Some(current_at.elapsed()) }
    }

    pub fn is_delivered(self) -> bool {
        self.lag.is_some()
    }

    pub fn record_failure(&mut self) {
        self.lag = None;
    }

    /// Rounds that succeed back to back keep a replica in sync, even if they take longer than the interval.
    pub fn stale_at(self, interval: Duration) -> Instant {
        self.current_at
            + match self.lag {
                Some(lag) => (interval.max(lag) * STALE_FACTOR).max(STALE_AFTER_MIN),
                None => interval * STALE_FACTOR,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn only_rounds_that_fail_or_hang_make_a_replica_stale() {
        let interval = Duration::from_secs(2);
        let mut last: Option<Freshness> = None;
        for seconds in [1, 4, 9, 14, 25, 40, 3] {
            let started = Instant::now();
            advance(Duration::from_secs(seconds)).await;
            let is_in_sync = last.is_none_or(|last| Instant::now() < last.stale_at(interval));
            assert!(is_in_sync, "during a round of {seconds} s");
            last = Some(Freshness::delivered(started));
        }
        let mut last = last.unwrap();
        assert_eq!(last.stale_at(interval), last.current_at + STALE_AFTER_MIN);
        last.record_failure();
        assert_eq!(last.stale_at(interval), last.current_at + interval * 3);
    }
}
