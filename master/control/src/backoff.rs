//! The delay before a loop repeats a proposal that has failed.

use crate::propose::ProposeError;
use std::time::Duration;

/// Keeps a loop from spinning while the log is unavailable, for example on a full disk.
pub const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A rejected command is still written to every master's log, so its delay doubles up to this limit. The loop's
/// other work waits as long.
const REJECTED_DELAY_MAX: Duration = Duration::from_secs(16);

#[derive(Debug, Default)]
pub struct Backoff {
    rejections: u32,
}

impl Backoff {
    pub fn after(&mut self, error: &ProposeError) -> Duration {
        match error {
            ProposeError::Rejected(_) => self.next(RETRY_DELAY),
            _ => RETRY_DELAY,
        }
    }

    /// Counts a rejection. The delay after the first one is `first`.
    pub fn next(&mut self, first: Duration) -> Duration {
        let delay = first.saturating_mul(2_u32.saturating_pow(self.rejections));
        self.rejections = self.rejections.saturating_add(1);
        delay.min(REJECTED_DELAY_MAX)
    }

    /// The loop has committed a command, or has none left to propose.
    pub fn reset(&mut self) {
        self.rejections = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::command::Rejection;

    #[test]
    fn only_consecutive_rejections_lengthen_the_delay() {
        let (mut backoff, rejected) = (Backoff::default(), Rejection::OtherDataKey.into());
        let delays = Vec::from_iter((0..100).map(|_| backoff.after(&rejected)));
        assert_eq!(delays[..3], [RETRY_DELAY, RETRY_DELAY * 2, RETRY_DELAY * 4]);
        assert_eq!(delays[99], REJECTED_DELAY_MAX);
        assert_eq!(backoff.after(&ProposeError::NotLeader), RETRY_DELAY);
        backoff.reset();
        assert_eq!(backoff.after(&rejected), RETRY_DELAY);
    }
}
