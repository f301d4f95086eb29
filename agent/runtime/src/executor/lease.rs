//! Enforces the lease of a container that must not run twice. The timer that stops the container
//! uses a clock that advances during suspend, so a laptop that wakes up does not resume a task that
//! another node has since taken over.

use super::error::ExecutorError;
use crate::clock::{Alarm, uptime_ms};
use bramble_core::lease;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

/// A container's lease deadline and the timer that enforces it.
pub struct Lease {
    /// Deadline in CLOCK_BOOTTIME milliseconds, or 0 if no lease has been granted.
    until_ms: u64,
    alarm: Alarm,
    /// Set once expiry has begun stopping the container. A renewal does not clear it.
    expired: bool,
}

impl Lease {
    /// Creates a lease that has not been granted yet.
    ///
    /// # Errors
    /// The kernel cannot create a timer.
    pub fn open() -> Result<Self, ExecutorError> {
        let step = "failed to create the lease timer";
        let alarm = Alarm::new().map_err(|source| ExecutorError::Process { step, source })?;
        Ok(Self { until_ms: 0, alarm, expired: false })
    }

    /// Returns a descriptor that becomes readable when [`Lease::due`] must be called.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.alarm.as_fd()
    }

    /// Extends the lease to `until_ms`; never shortens it.
    pub fn extend(&mut self, until_ms: u64) {
        if until_ms <= self.until_ms || self.expired {
            return;
        }
        self.until_ms = until_ms;
        self.alarm.set(Some(lease::stop_and_kill_times(until_ms).0));
    }

    /// Returns whether the container may start.
    pub fn may_start(&self) -> bool {
        !self.expired && lease::may_start(self.until_ms, uptime_ms())
    }

    /// Returns whether lease expiry has triggered a stop of the container.
    pub fn is_expired(&self) -> bool {
        self.expired
    }

    /// Returns the remaining grace period once the lease is expiring (zero if the container must be
    /// killed), or `None` before that.
    pub fn due(&mut self) -> Option<Duration> {
        let (stop_ms, kill_ms) = lease::stop_and_kill_times(self.until_ms);
        let now = uptime_ms();
        if now < stop_ms {
            return None;
        }
        self.expired = true;
        self.alarm.set((now < kill_ms).then_some(kill_ms));
        Some(Duration::from_millis(kill_ms.saturating_sub(now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

    fn fires(lease: &Lease, within_ms: u16) -> bool {
        let mut poll_fds = [PollFd::new(lease.descriptor(), PollFlags::POLLIN)];
        poll(&mut poll_fds, PollTimeout::from(within_ms)).expect("polls") > 0
    }

    #[test]
    fn expiry_stops_then_kills_and_ignores_late_renewals() {
        let mut lease = Lease::open().expect("opens");
        assert!(!lease.may_start() && !fires(&lease, 0));
        let now = uptime_ms();
        lease.extend(now + 3_600_000);
        lease.extend(now + 1_000);
        assert!(lease.may_start() && !fires(&lease, 0), "an earlier deadline changes nothing");
        assert_eq!(lease.due(), None);

        let mut lease = Lease::open().expect("opens");
        lease.extend(uptime_ms() + lease::LEASE_GRACE_MS + 300);
        assert!(fires(&lease, 20_000), "the stop timer fires");
        let remaining = lease.due().expect("due");
        assert!(
            remaining > Duration::ZERO && remaining <= Duration::from_millis(lease::LEASE_GRACE_MS)
        );
        lease.extend(uptime_ms() + 3_600_000);
        assert!(lease.is_expired() && !lease.may_start());
        assert!(fires(&lease, 20_000), "the kill timer fires");
        assert_eq!(lease.due(), Some(Duration::ZERO));
        assert!(!fires(&lease, 0), "the timer is disarmed");
    }
}
