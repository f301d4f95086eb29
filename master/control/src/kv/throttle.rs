//! A token bucket.

use std::time::Duration;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Throttle {
    /// When all use so far is paid for.
    paid_at: Option<Instant>,
}

impl Throttle {
    /// Returns whether less than `burst` of the allowance is used in advance.
    pub(super) fn has_room(&self, burst: Duration) -> bool {
        self.paid_at.is_none_or(|at| at < Instant::now() + burst)
    }

    pub(super) fn charge(&mut self, amount: usize, per_second: u32) {
        let amount = u32::try_from(amount).unwrap_or(u32::MAX);
        let cost = Duration::from_secs(1) * amount / per_second.max(1);
        self.paid_at = Some(self.paid_at.into_iter().fold(Instant::now(), Instant::max) + cost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_followed_by_the_steady_rate() {
        let mut throttle = Throttle::default();
        let mut admitted = || {
            let attempts = (0..1000).map_while(|_| {
                throttle.has_room(Duration::from_secs(10)).then(|| throttle.charge(1, 20))
            });
            attempts.count()
        };
        assert_eq!(admitted(), 200);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(admitted(), 20);
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert_eq!(admitted(), 200, "idle time does not add to the burst");
    }
}
