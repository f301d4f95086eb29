//! Rate-limits failed logins by client address, so that an attacker cannot lock out other clients.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;
use tokio::time::Instant;

/// Failed attempts from one address before delays begin.
const FREE_ATTEMPTS: u32 = 5;
const DELAY_MAX: Duration = Duration::from_secs(60);
/// Time without a failure after which an address's count resets.
const RESET_AFTER: Duration = Duration::from_secs(15 * 60);
/// Maximum number of tracked addresses. The least recently failed are evicted first.
const ADDRESSES_MAX: usize = 10_000;

/// Failed login attempts by client address.
#[derive(Default)]
pub(super) struct LoginThrottle(Mutex<HashMap<IpAddr, Failures>>);

struct Failures {
    times: u32,
    last: Instant,
}

impl Failures {
    fn until(&self) -> Instant {
        let excess = self.times.saturating_sub(FREE_ATTEMPTS);
        let wait = match excess {
            0 => Duration::ZERO,
            excess => Duration::from_secs(1 << excess.min(6)).min(DELAY_MAX),
        };
        self.last + wait
    }
}

impl LoginThrottle {
    /// Returns the seconds until an address may try again, if it is rate-limited.
    pub fn retry_after(&self, address: IpAddr) -> Option<u64> {
        let failed = self.0.lock();
        let until = failed.get(&network(address))?.until();
        let remaining = until.saturating_duration_since(Instant::now());
        (!remaining.is_zero()).then(|| remaining.as_secs() + 1)
    }

    /// Records the result of a login attempt.
    pub fn record(&self, address: IpAddr, success: bool) {
        let (address, now) = (network(address), Instant::now());
        let mut failed = self.0.lock();
        if success {
            failed.remove(&address);
            return;
        }
        if failed.len() >= ADDRESSES_MAX {
            failed.retain(|_, entry| now.duration_since(entry.last) < RESET_AFTER);
            let oldest =
                failed.iter().min_by_key(|(_, entry)| entry.last).map(|(address, _)| *address);
            if failed.len() >= ADDRESSES_MAX {
                oldest.map(|address| failed.remove(&address));
            }
        }
        let entry = failed.entry(address).or_insert(Failures { times: 0, last: now });
        if now.duration_since(entry.last) >= RESET_AFTER {
            entry.times = 0;
        }
        (entry.times, entry.last) = (entry.times.saturating_add(1), now);
    }
}

/// Returns the rate-limit key: the IPv4 address, or the IPv6 /64, in which one client can use any
/// address.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & !u128::from(u64::MAX)).into(),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_failing_address_is_rate_limited() {
        let throttle = LoginThrottle::default();
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        let (guesser, other) = (ip("2001:db8::1"), ip("2001:db8:1::1"));
        for _ in 0..FREE_ATTEMPTS {
            throttle.record(guesser, false);
            assert_eq!(throttle.retry_after(guesser), None);
        }
        throttle.record(ip("2001:db8::ffff"), false);
        assert!(throttle.retry_after(guesser).is_some_and(|wait| wait <= 3));
        assert_eq!(throttle.retry_after(other), None);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(throttle.retry_after(guesser), None);
        for _ in 0..20 {
            throttle.record(guesser, false);
        }
        assert!(throttle.retry_after(guesser).is_some_and(|wait| wait <= 61));
        throttle.record(guesser, true);
        assert_eq!(throttle.retry_after(guesser), None);
        for number in 0..=ADDRESSES_MAX as u32 {
            throttle.record(std::net::Ipv4Addr::from_bits(number).into(), false);
        }
        assert!(throttle.0.lock().len() <= ADDRESSES_MAX);
    }
}
