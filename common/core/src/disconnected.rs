//! Decides when a disconnected agent (one that reaches no master) restarts or stops a task.
//!
//! The rules are stateless: the caller passes times in milliseconds on the agent's boot clock. A
//! restart reuses the task, so the cluster sees no new task after the agent reconnects. The agent
//! does not restart a task if the cluster has recorded its exit or must decide whether to replace
//! it.

use crate::model::{BackoffStrategy, DisconnectPolicy, ExitPolicy, LaunchDelay, TaskState, Time};
use crate::state_machine::after_failure;

/// How long a disconnected agent waits before it restarts an exited task itself. A new leader may
/// take over in that time and would also replace the task.
pub const DISCONNECTED_GRACE_MS: u64 = 3_000;

/// The agent's view of an exited task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExitedTask {
    /// Whether the assignment requires the task to run.
    pub should_run: bool,
    /// A master has committed the exit, so the cluster decides what follows.
    pub acknowledged: bool,
    /// The agent stopped the task because the node was shut down.
    pub stopped_by_shutdown: bool,
    /// The agent stopped the task because the node was disconnected for longer than the app allows.
    pub stopped_by_partition: bool,
    /// The terminal state, and the number of earlier local restarts.
    pub state: TaskState,
    pub restarts: u32,
    /// The earliest restart time, from the backoff after earlier failures.
    pub not_before_ms: u64,
}

/// Returns when an agent disconnected since `disconnected_at_ms` should restart an exited task, or
/// `None` if it should not.
///
/// A leased task is not restarted, even while the lease lasts: a master may have recorded its exit
/// without the agent's knowledge, and a replacement may already be running. An irreplaceable task
/// can run nowhere else, so it is restarted for as long as it is assigned.
pub fn restart_at(
    policy: &DisconnectPolicy,
    exited: &ExitedTask,
    disconnected_at_ms: u64,
) -> Option<u64> {
    let is_done = match policy.after_end {
        ExitPolicy::Always => false,
        ExitPolicy::Retry { times } => {
            exited.state == TaskState::Finished || exited.restarts >= times
        }
    };
    let cluster_decides =
        (exited.acknowledged || exited.stopped_by_shutdown) && !policy.irreplaceable;
    let must_not_restart = !exited.should_run
        || cluster_decides
        || exited.stopped_by_partition
        || policy.leased
        || is_done;
    let at = disconnected_at_ms.saturating_add(DISCONNECTED_GRACE_MS).max(exited.not_before_ms);
    let stopped_before = stop_at(policy, disconnected_at_ms).is_some_and(|stop| stop <= at);
    (!must_not_restart && !stopped_before).then_some(at)
}

/// Returns when an agent disconnected since `disconnected_at_ms` must stop a task; `None` means
/// never.
pub fn stop_at(policy: &DisconnectPolicy, disconnected_at_ms: u64) -> Option<u64> {
    policy.stop_after_ms.map(|after| disconnected_at_ms.saturating_add(after))
}

/// Returns the launch delay after an exit at `now_ms`, computed as on the masters (Marathon,
/// section 8: every exit except a kill delays the next launch).
pub fn delay_after(
    previous: LaunchDelay,
    state: TaskState,
    strategy: &BackoffStrategy,
    now_ms: u64,
) -> LaunchDelay {
    if state.delays_launch() { after_failure(previous, strategy, Time(now_ms)) } else { previous }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const EXITED: ExitedTask = ExitedTask {
        should_run: true,
        acknowledged: false,
        stopped_by_shutdown: false,
        stopped_by_partition: false,
        state: TaskState::Failed,
        restarts: 0,
        not_before_ms: 0,
    };

    fn policy(leased: bool, stop_after_ms: Option<u64>) -> DisconnectPolicy {
        DisconnectPolicy { leased, stop_after_ms, ..DisconnectPolicy::default() }
    }

    fn job(times: u32) -> DisconnectPolicy {
        DisconnectPolicy { after_end: ExitPolicy::Retry { times }, ..DisconnectPolicy::default() }
    }

    #[test]
    fn a_task_is_restarted_locally_only_if_the_cluster_cannot_decide() {
        let stateless = policy(false, None);
        let stateful = DisconnectPolicy { irreplaceable: true, ..stateless };
        let shut_down = ExitedTask { stopped_by_shutdown: true, acknowledged: true, ..EXITED };
        let cases = [
            ("ended", stateless, EXITED, Some(13_000)),
            ("waits after failures", stateless, ExitedTask { not_before_ms: 50_000, ..EXITED }, {
                Some(50_000)
            }),
            (
                "a delay within the grace",
                stateless,
                ExitedTask { not_before_ms: 11_000, ..EXITED },
                { Some(13_000) },
            ),
            ("unwanted", stateless, ExitedTask { should_run: false, ..EXITED }, None),
            ("the cluster knows", stateless, ExitedTask { acknowledged: true, ..EXITED }, None),
            ("bramble down", stateless, ExitedTask { stopped_by_shutdown: true, ..EXITED }, None),
            ("a database after a shutdown", stateful, shut_down, Some(13_000)),
            (
                "a database that was cut off",
                stateful,
                ExitedTask { stopped_by_partition: true, ..EXITED },
                None,
            ),
            ("a removed database", stateful, ExitedTask { should_run: false, ..EXITED }, None),
            ("leased", policy(true, None), EXITED, None),
            ("a run of a job", job(0), EXITED, None),
            ("a run that may be tried again", job(1), EXITED, Some(13_000)),
            ("a run that was", job(1), ExitedTask { restarts: 1, ..EXITED }, None),
            (
                "a run that succeeded",
                job(1),
                ExitedTask { state: TaskState::Finished, ..EXITED },
                None,
            ),
            ("would be stopped at once", policy(false, Some(3_000)), EXITED, None),
            ("runs until it is stopped", policy(false, Some(3_001)), EXITED, Some(13_000)),
            (
                "would wait until it is stopped",
                policy(false, Some(60_000)),
                ExitedTask { not_before_ms: 70_000, ..EXITED },
                None,
            ),
        ];
        for (name, policy, exited, expected) in cases {
            assert_eq!(restart_at(&policy, &exited, 10_000), expected, "{name}");
        }
    }

    #[test]
    fn exits_back_off_as_on_the_masters() {
        let strategy = BackoffStrategy { initial_ms: 1000, factor_ppm: 2_000_000, max_ms: 3000 };
        let mut delay = LaunchDelay::default();
        let exits = [
            (TaskState::Finished, 10_000, 11_000),
            (TaskState::Failed, 12_000, 14_000),
            (TaskState::Killed, 15_000, 14_000),
            (TaskState::Failed, 14_500, 17_500),
            (TaskState::Failed, 60_000, 61_000),
        ];
        for (state, now, until) in exits {
            delay = delay_after(delay, state, &strategy, now);
            assert_eq!(delay.until, Time(until), "{state:?} at {now}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        /// A task is never restarted before the grace period and its backoff have passed, if it
        /// would be stopped immediately, or if the decision belongs to the masters.
        #[test]
        fn restarts_respect_grace_backoff_and_stop_time(
            should_run: bool, acknowledged: bool, was_shut_down: bool, leased: bool,
            not_before_ms in 0u64..1_000_000,
            stop_after_ms in proptest::option::of(0u64..1_000_000),
            disconnected_at_ms in 0u64..1_000_000,
        ) {
            let exited = ExitedTask { should_run, acknowledged, stopped_by_shutdown: was_shut_down, not_before_ms, ..EXITED };
            let policy = policy(leased, stop_after_ms);
            if let Some(at) = restart_at(&policy, &exited, disconnected_at_ms) {
                prop_assert!(should_run && !acknowledged && !was_shut_down && !leased);
                prop_assert!(at >= disconnected_at_ms + DISCONNECTED_GRACE_MS && at >= not_before_ms);
                prop_assert!(stop_at(&policy, disconnected_at_ms).is_none_or(|stop| at < stop));
            }
        }
    }
}
