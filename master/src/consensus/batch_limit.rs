//! Adapts the number of entries per append request to each follower.
//!
//! openraft abandons a request after one heartbeat interval and resends the same entries. A batch
//! that a slow SD card or link cannot handle in that time would be resent forever, and a new master
//! would never catch up on a long log. The batch size therefore depends on which requests completed
//! in time.

use std::time::Duration;

/// Initial batch size in entries.
const INITIAL_LIMIT: usize = 64;
/// The limit doubles if a full batch completes within the timeout divided by this number.
const FAST_RESPONSE_DIVISOR: u32 = 4;

/// The maximum batch size for one follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchLimit {
    max: usize,
    /// Unacknowledged entries; 0 for a heartbeat.
    in_flight: usize,
}

impl Default for BatchLimit {
    fn default() -> Self {
        Self { max: INITIAL_LIMIT, in_flight: 0 }
    }
}

impl BatchLimit {
    /// Returns how many of `entries` to send now. Halves the limit if the last request got no
    /// response.
    pub fn next_batch(&mut self, entries: usize) -> usize {
        if self.in_flight > 0 {
            self.max = (self.in_flight / 2).max(1);
        }
        let sent = entries.min(self.max);
        self.in_flight = sent;
        sent
    }

    /// Records that the last request completed after `took`, with a timeout of `allowed`.
    pub fn record_response(&mut self, took: Duration, allowed: Duration) {
        if self.in_flight == self.max && took <= allowed / FAST_RESPONSE_DIVISOR {
            self.max = self.max.saturating_mul(2);
        }
        self.in_flight = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWED: Duration = Duration::from_millis(50);

    #[test]
    fn batch_size_adapts_to_response_time() {
        let mut limit = BatchLimit::default();
        let quick = Duration::from_millis(5);
        assert_eq!(limit.next_batch(1000), 64);
        limit.record_response(quick, ALLOWED);
        assert_eq!(limit.next_batch(1000), 128);
        // A response just within the timeout does not raise the limit.
        limit.record_response(Duration::from_millis(40), ALLOWED);
        assert_eq!(limit.next_batch(1000), 128);
        // Each missing response halves the limit.
        assert_eq!((limit.next_batch(1000), limit.next_batch(1000)), (64, 32));
        limit.record_response(quick, ALLOWED);
        // A heartbeat changes nothing, with or without a response.
        assert_eq!((limit.next_batch(0), limit.next_batch(0)), (0, 0));
        limit.record_response(quick, ALLOWED);
        assert_eq!(limit.next_batch(1000), 64);
        for _ in 0..20 {
            limit.next_batch(1000);
        }
        assert_eq!(limit.next_batch(1000), 1);
    }
}
