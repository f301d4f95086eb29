//! Adapts the number of entries per append request to each follower.
//!
//! openraft abandons a request after one heartbeat interval and resends the same entries. A batch
//! that a slow SD card or link cannot handle in that time would be resent forever, and a new master
//! would never catch up on a long log. The batch size therefore depends on which requests completed
//! in time.

use std::time::Duration;

/// Initial batch size in entries.
const FIRST: usize = 64;
/// The limit doubles if a full batch completes within the timeout divided by this number.
const QUICK: u32 = 4;

/// The largest number of entries for one follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Portion {
    most: usize,
    /// Unacknowledged entries; 0 for a heartbeat.
    on_the_way: usize,
}

impl Default for Portion {
    fn default() -> Self {
        Self { most: FIRST, on_the_way: 0 }
    }
}

impl Portion {
    /// Returns how many of `entries` to send now. Halves the limit if the last request got no
    /// response.
    pub fn of(&mut self, entries: usize) -> usize {
        if self.on_the_way > 0 {
            self.most = (self.on_the_way / 2).max(1);
        }
        let sent = entries.min(self.most);
        self.on_the_way = sent;
        sent
    }

    /// Records that the last request completed after `took`, with a timeout of `allowed`.
    pub fn answered(&mut self, took: Duration, allowed: Duration) {
        if self.on_the_way == self.most && took <= allowed / QUICK {
            self.most = self.most.saturating_mul(2);
        }
        self.on_the_way = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWED: Duration = Duration::from_millis(50);

    #[test]
    fn portions_follow_what_is_answered_in_time() {
        let mut portion = Portion::default();
        let quick = Duration::from_millis(5);
        assert_eq!(portion.of(1000), 64);
        portion.answered(quick, ALLOWED);
        assert_eq!(portion.of(1000), 128);
        // A response just within the timeout does not raise the limit.
        portion.answered(Duration::from_millis(40), ALLOWED);
        assert_eq!(portion.of(1000), 128);
        // Each missing response halves the limit.
        assert_eq!((portion.of(1000), portion.of(1000)), (64, 32));
        portion.answered(quick, ALLOWED);
        // A heartbeat changes nothing, with or without a response.
        assert_eq!((portion.of(0), portion.of(0)), (0, 0));
        portion.answered(quick, ALLOWED);
        assert_eq!(portion.of(1000), 64);
        for _ in 0..20 {
            portion.of(1000);
        }
        assert_eq!(portion.of(1000), 1);
    }
}
