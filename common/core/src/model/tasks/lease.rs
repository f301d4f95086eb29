//! Leases for tasks that must not run twice: their duration, and when they have certainly expired.
//!
//! An agent requests the lease and notes the time on its own clock. The leader confirms its
//! leadership after receiving the request, then responds with a time to live. The deadline is the
//! request time plus that time to live, so a late response does not extend the lease. The task's
//! executor enforces the deadline, with or without an agent.
//!
//! Replacement is safe because a leader has no session with an agent when it records the agent as
//! unreachable, and the previous leader last confirmed its leadership before this one was elected.
//! Every deadline is therefore earlier than that record plus [`LEASE_MS`] if all clocks run at the
//! same rate. The margin covers clock drift and the time that a kill takes.

use crate::model::Time;

/// How long a task may run without contact to a leader, in milliseconds.
pub const LEASE_MS: u64 = 10_000;
/// How long to wait after a lease expires before the task is replaced, in milliseconds.
pub const LEASE_MARGIN_MS: u64 = 5_000;
/// The interval at which an agent renews its lease, in milliseconds. Three consecutive renewals may
/// be lost.
pub const LEASE_RENEW_MS: u64 = 2_000;
/// The grace period at the end of a lease during which the task must stop, in milliseconds.
pub const LEASE_GRACE_MS: u64 = 2_000;

/// The minimum time that a task runs without a master before it is asked to stop. The last renewal
/// may be a full renewal interval old.
pub const GUARANTEED_RUNTIME_MS: u64 = LEASE_MS - LEASE_RENEW_MS - LEASE_GRACE_MS;

/// Returns when all leases have certainly expired on an agent that has been unreachable since
/// `unreachable_at`.
pub fn certainly_expired_at(unreachable_at: Time) -> Time {
    unreachable_at.plus_ms(LEASE_MS + LEASE_MARGIN_MS)
}

/// Returns whether a task may start at `now_ms` under a lease that expires at `until_ms`. It may
/// not if it would have to stop immediately.
pub fn may_start(until_ms: u64, now_ms: u64) -> bool {
    until_ms.saturating_sub(LEASE_GRACE_MS) > now_ms
}

/// Returns when a task is asked to stop and when it is killed, under a lease that expires at
/// `until_ms`.
pub fn stop_and_kill_times(until_ms: u64) -> (u64, u64) {
    (until_ms.saturating_sub(LEASE_GRACE_MS), until_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_task_starts_only_with_enough_lease_left() {
        for (until, now, allowed) in
            [(0, 0, false), (0, 5, false), (2_000, 0, false), (2_001, 0, true)]
        {
            assert_eq!(may_start(until, now), allowed, "{until} {now}");
        }
        assert_eq!(stop_and_kill_times(10_000), (8_000, 10_000));
        assert_eq!(stop_and_kill_times(1_000), (0, 1_000));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        /// All events are on one true timeline. An agent requests a lease, and a leader confirms
        /// its leadership. A later leader records the agent as unreachable after its timeout. Clock
        /// rates differ by up to 5 %. The old task must be dead before its replacement may start.
        #[test]
        fn a_lease_expires_before_the_replacement_starts(
            requested_at in 0u64..1_000_000,
            confirmed_after in 0u64..10_000_000,
            elected_after in 0u64..10_000,
            timeout in 0u64..100_000,
            // Rates of the agent's and of the new leader's clock, in thousandths.
            agent_rate in 950u64..=1050,
            leader_rate in 950u64..=1050,
        ) {
            let elected = requested_at + confirmed_after + elected_after;
            let killed = requested_at + LEASE_MS * 1000 / agent_rate;
            let unreachable_at = elected + timeout;
            let waited = certainly_expired_at(Time(0)).0;
            let replaced = unreachable_at + waited * 1000 / leader_rate;
            prop_assert!(killed < replaced, "{killed} {replaced}");
        }
    }
}
