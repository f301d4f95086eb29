//! Delays work whose cost grows with the cluster, so that one run covers a burst of changes.

use std::time::Duration;
use tokio::time::Instant;

/// The resolution of the runtime's timers. A shorter delay is skipped.
const DELAY_MIN: Duration = Duration::from_millis(1);

/// The delay is a multiple of the time that the last run took, so a small cluster has none.
pub struct Debounce {
    factor: u32,
    delay_max: Duration,
    delay: Duration,
    due: Option<Instant>,
}

impl Debounce {
    pub fn new(factor: u32, delay_max: Duration) -> Self {
        Self { factor, delay_max, delay: Duration::ZERO, due: None }
    }

    /// Runs `work` if it is due.
    ///
    /// # Errors
    /// Returns the time after which to call this again.
    pub fn run<R>(&mut self, work: impl FnOnce() -> R) -> Result<R, Duration> {
        let now = Instant::now();
        let due = *self.due.get_or_insert(now + self.delay);
        if due >= now + DELAY_MIN {
            return Err(due - now);
        }
        let result = work();
        (self.delay, self.due) = ((now.elapsed() * self.factor).min(self.delay_max), None);
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn further_requests_do_not_postpone_a_run() {
        let second = Duration::from_secs(1);
        let mut debounce = Debounce { delay: second * 3, ..Debounce::new(10, second * 5) };
        for remaining in [3, 2, 1] {
            assert_eq!(debounce.run(|| ()), Err(second * remaining));
            tokio::time::advance(second).await;
        }
        assert_eq!([debounce.run(|| 1), debounce.run(|| 2)], [Ok(1), Ok(2)]);
    }
}
