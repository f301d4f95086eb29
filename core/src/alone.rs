//! What an agent decides by itself while no master can be reached: when a task that ended is
//! started again, and when one is stopped.
//!
//! This module owns the rules and keeps no state: the caller passes times, as milliseconds on the
//! clock of the agent's boot. A restart keeps the same task, so that the cluster sees nothing new
//! when masters are back. A task whose end the cluster knows, or must decide on, is never touched.

use crate::labels::duration_ms;
use crate::machine::after_failure;
use crate::model::{
    AfterEnd, AlonePolicy, App, BackoffStrategy, LABEL_ON_PARTITION, LaunchDelay, TaskState, Time,
};

/// How long an agent without a session leaves the decision about an ended task to the masters, in
/// milliseconds: meanwhile another leader may take over, and would replace the task too.
pub const ALONE_AFTER_MS: u64 = 3_000;

/// What the agent knows of a task that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// Its assignment says that it is to run.
    pub wanted: bool,
    /// A master has committed the end: the cluster decides what follows.
    pub acknowledged: bool,
    /// The agent stopped it because the node was shut down.
    pub went_down: bool,
    /// The agent stopped it because the node was disconnected for longer than the app allows.
    pub cut_off: bool,
    /// How it ended, and how often the agent has started it again before.
    pub state: TaskState,
    pub restarts: u32,
    /// Not to be started again before this moment, because the task failed before.
    pub not_before_ms: u64,
}

/// When an ended task is to be started again by an agent without a session since `without_ms`;
/// `None`: never, in the present situation.
///
/// A task under a lease is not started again, even while the lease lasts: a master may have
/// recorded its end without the agent's knowledge, and another task may run already. An
/// irreplaceable task can run nowhere else, so it is restarted for as long as it is assigned.
pub fn restart_at(policy: &AlonePolicy, ended: &Ended, without_ms: u64) -> Option<u64> {
    let over = match policy.after_end {
        AfterEnd::Again => false,
        AfterEnd::Retry { times } => ended.state == TaskState::Finished || ended.restarts >= times,
    };
    let cluster_decides = (ended.acknowledged || ended.went_down) && !policy.irreplaceable;
    let no = !ended.wanted || cluster_decides || ended.cut_off || policy.leased || over;
    let at = without_ms.saturating_add(ALONE_AFTER_MS).max(ended.not_before_ms);
    let stopped_before = stop_at(policy, without_ms).is_some_and(|stop| stop <= at);
    (!no && !stopped_before).then_some(at)
}

/// When a task is to be stopped by an agent without a session since `without_ms`; `None`: never.
pub fn stop_at(policy: &AlonePolicy, without_ms: u64) -> Option<u64> {
    policy.stop_after_ms.map(|after| without_ms.saturating_add(after))
}

/// The delay that follows an end at `now_ms`, computed as the masters do (Marathon, section 8:
/// every ending but a kill makes the next launch wait).
pub fn delay_after(
    earlier: LaunchDelay,
    state: TaskState,
    strategy: &BackoffStrategy,
    now_ms: u64,
) -> LaunchDelay {
    match state.delays_launch() {
        true => after_failure(earlier, strategy, Time(now_ms)),
        false => earlier,
    }
}

/// Read from an app's label after how many milliseconds without masters its tasks stop; `None` =
/// keep running.
///
/// # Errors
/// The correct form of the label.
pub fn on_partition(app: &App) -> Result<Option<u64>, String> {
    let Some(value) = app.labels.get(LABEL_ON_PARTITION).map(|value| value.trim()) else {
        return Ok(None);
    };
    if value == "keep" {
        return Ok(None);
    }
    let after = value.strip_prefix("stop:").and_then(|time| duration_ms(time.trim()).ok());
    after.map(Some).ok_or_else(|| {
        "must be keep, or stop: and a time from 1s to 7d, for example stop:60s".to_string()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::AppId;
    use proptest::prelude::*;

    const ENDED: Ended = Ended {
        wanted: true,
        acknowledged: false,
        went_down: false,
        cut_off: false,
        state: TaskState::Failed,
        restarts: 0,
        not_before_ms: 0,
    };

    fn policy(leased: bool, stop_after_ms: Option<u64>) -> AlonePolicy {
        AlonePolicy { leased, stop_after_ms, ..AlonePolicy::default() }
    }

    fn job(times: u32) -> AlonePolicy {
        AlonePolicy { after_end: AfterEnd::Retry { times }, ..AlonePolicy::default() }
    }

    #[test]
    fn a_task_is_restarted_only_where_nobody_else_can_decide() {
        let plain = policy(false, None);
        let stateful = AlonePolicy { irreplaceable: true, ..plain };
        let shut_down = Ended { went_down: true, acknowledged: true, ..ENDED };
        let cases = [
            ("ended", plain, ENDED, Some(13_000)),
            ("waits after failures", plain, Ended { not_before_ms: 50_000, ..ENDED }, {
                Some(50_000)
            }),
            ("a delay within the grace", plain, Ended { not_before_ms: 11_000, ..ENDED }, {
                Some(13_000)
            }),
            ("unwanted", plain, Ended { wanted: false, ..ENDED }, None),
            ("the cluster knows", plain, Ended { acknowledged: true, ..ENDED }, None),
            ("bramble down", plain, Ended { went_down: true, ..ENDED }, None),
            ("a database after a shutdown", stateful, shut_down, Some(13_000)),
            ("a database that was cut off", stateful, Ended { cut_off: true, ..ENDED }, None),
            ("a removed database", stateful, Ended { wanted: false, ..ENDED }, None),
            ("leased", policy(true, None), ENDED, None),
            ("a run of a job", job(0), ENDED, None),
            ("a run that may be tried again", job(1), ENDED, Some(13_000)),
            ("a run that was", job(1), Ended { restarts: 1, ..ENDED }, None),
            ("a run that succeeded", job(1), Ended { state: TaskState::Finished, ..ENDED }, None),
            ("would be stopped at once", policy(false, Some(3_000)), ENDED, None),
            ("runs until it is stopped", policy(false, Some(3_001)), ENDED, Some(13_000)),
            (
                "would wait until it is stopped",
                policy(false, Some(60_000)),
                Ended { not_before_ms: 70_000, ..ENDED },
                None,
            ),
        ];
        for (name, policy, ended, expected) in cases {
            assert_eq!(restart_at(&policy, &ended, 10_000), expected, "{name}");
        }
    }

    #[test]
    fn ends_delay_as_the_masters_would_have_it() {
        let strategy = BackoffStrategy { initial_ms: 1000, factor_ppm: 2_000_000, max_ms: 3000 };
        let mut delay = LaunchDelay::default();
        let ends = [
            (TaskState::Finished, 10_000, 11_000),
            (TaskState::Failed, 12_000, 14_000),
            (TaskState::Killed, 15_000, 14_000),
            (TaskState::Failed, 14_500, 17_500),
            (TaskState::Failed, 60_000, 61_000),
        ];
        for (state, now, until) in ends {
            delay = delay_after(delay, state, &strategy, now);
            assert_eq!(delay.until, Time(until), "{state:?} at {now}");
        }
    }

    #[test]
    fn the_label_is_keep_or_a_time() {
        let read = |value: &str| {
            let mut app = App::with_defaults(AppId::new("/a"));
            app.labels.insert(LABEL_ON_PARTITION.into(), value.into());
            on_partition(&app)
        };
        assert_eq!(on_partition(&App::with_defaults(AppId::new("/a"))), Ok(None));
        assert_eq!(read("keep"), Ok(None));
        assert_eq!(read("stop:60s"), Ok(Some(60_000)));
        assert_eq!(read(" stop: 5m "), Ok(Some(300_000)));
        for bad in ["", "stop", "stop:", "stop:0s", "stop:60", "stop:8d", "Keep", "60s"] {
            assert!(read(bad).is_err_and(|told| told.contains("stop:60s")), "{bad}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        /// In no case is a task started before the grace time or its delay is over, or only to be
        /// stopped at once; and no task is started whose restart this agent may not decide.
        #[test]
        fn restarts_are_late_enough_and_last(
            wanted: bool, acknowledged: bool, went_down: bool, leased: bool,
            not_before_ms in 0u64..1_000_000,
            stop_after_ms in proptest::option::of(0u64..1_000_000),
            without_ms in 0u64..1_000_000,
        ) {
            let ended = Ended { wanted, acknowledged, went_down, not_before_ms, ..ENDED };
            let policy = policy(leased, stop_after_ms);
            if let Some(at) = restart_at(&policy, &ended, without_ms) {
                prop_assert!(wanted && !acknowledged && !went_down && !leased);
                prop_assert!(at >= without_ms + ALONE_AFTER_MS && at >= not_before_ms);
                prop_assert!(stop_at(&policy, without_ms).is_none_or(|stop| at < stop));
            }
        }
    }
}
