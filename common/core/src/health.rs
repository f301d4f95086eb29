//! Computes how each probe result changes a task's health.
//!
//! This module implements only the counting rules of health checks (Marathon's contract,
//! section 5.2). The agent schedules and runs the probes and acts on the result.

use crate::model::HealthCheck;

/// The outcome of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    Success,
    Failure,
    /// Neither success nor failure (an informational HTTP response that the check ignores).
    Ignored,
}

/// The result of a check's probes so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckHealth {
    /// `None` until a probe has counted.
    pub alive: Option<bool>,
    /// The number of counted failures since the last success.
    pub consecutive_failures: u32,
    /// Whether a probe has ever succeeded, which ends the grace period.
    pub had_success: bool,
}

impl CheckHealth {
    /// Restores the state of a check for an adopted task. If any probe has counted, the grace
    /// period is over: either a success ended it, or the failure came after it.
    pub fn resumed(alive: Option<bool>, consecutive_failures: u32) -> Self {
        Self { alive, consecutive_failures, had_success: alive.is_some() }
    }
}

/// A check's health after a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthUpdate {
    pub health: CheckHealth,
    /// Whether the task has exceeded the allowed number of failures and must be killed.
    pub kill: bool,
}

/// Records a probe result for a task that has been running for `running_ms` milliseconds.
///
/// Failures within the grace period and before the first success are not counted. As in Marathon,
/// the task is killed on failure number `max_consecutive_failures + 1`, one later than the name
/// suggests.
pub fn observe(
    health: CheckHealth,
    check: &HealthCheck,
    running_ms: u64,
    outcome: ProbeOutcome,
) -> HealthUpdate {
    match outcome {
        ProbeOutcome::Ignored => HealthUpdate { health, kill: false },
        ProbeOutcome::Success => HealthUpdate {
            health: CheckHealth { alive: Some(true), consecutive_failures: 0, had_success: true },
            kill: false,
        },
        ProbeOutcome::Failure if !health.had_success && running_ms < check.grace_ms => {
            HealthUpdate { health, kill: false }
        }
        ProbeOutcome::Failure => {
            let max = check.max_consecutive_failures;
            let kill = max > 0 && health.consecutive_failures >= max;
            let consecutive_failures = health.consecutive_failures.saturating_add(1);
            let health = CheckHealth { alive: Some(false), consecutive_failures, ..health };
            HealthUpdate { health, kill }
        }
    }
}

/// Like [`observe`], with Docker's rules: the task is unhealthy from failure number
/// `max_consecutive_failures` on, and is never killed.
pub fn observe_as_docker(
    health: CheckHealth,
    check: &HealthCheck,
    running_ms: u64,
    outcome: ProbeOutcome,
) -> HealthUpdate {
    let mut next = observe(health, check, running_ms, outcome).health;
    if outcome == ProbeOutcome::Failure
        && next.consecutive_failures < check.max_consecutive_failures
    {
        next.alive = health.alive;
    }
    HealthUpdate { health: next, kill: false }
}

/// Combines a task's checks: unhealthy if any check is unhealthy, healthy if all are healthy, and
/// unknown otherwise.
pub fn overall(checks: &[CheckHealth]) -> Option<bool> {
    if checks.iter().any(|c| c.alive == Some(false)) {
        return Some(false);
    }
    (!checks.is_empty() && checks.iter().all(|c| c.alive == Some(true))).then_some(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::HealthCheckKind;

    fn check(grace_ms: u64, max: u32) -> HealthCheck {
        HealthCheck {
            kind: HealthCheckKind::Http,
            path: None,
            port_index: Some(0),
            port: None,
            command: None,
            grace_ms,
            interval_ms: 1000,
            timeout_ms: 1000,
            max_consecutive_failures: max,
            delay_ms: 0,
            ignore_http_1xx: false,
            ip_protocol: None,
        }
    }

    /// Applies the probes `(running_ms, probed)` and returns `(alive, consecutive failures, kill)`
    /// after each.
    fn run(
        check: &HealthCheck,
        start: CheckHealth,
        probes: &[(u64, ProbeOutcome)],
    ) -> Vec<(Option<bool>, u32, bool)> {
        let mut health = start;
        let mut results = Vec::new();
        for &(running_ms, outcome) in probes {
            let observed = observe(health, check, running_ms, outcome);
            health = observed.health;
            results.push((health.alive, health.consecutive_failures, observed.kill));
        }
        results
    }

    #[test]
    fn probes_count_as_marathon_counts_them() {
        use ProbeOutcome::{Failure, Ignored, Success};
        let fresh = CheckHealth::default();
        let (up, down, unknown) = (Some(true), Some(false), None);
        let cases = [
            ("first success", check(0, 3), fresh, vec![(1, Success)], vec![(up, 0, false)]),
            (
                "failures within grace are not shown",
                check(10, 1),
                fresh,
                vec![(1, Failure), (9, Failure), (10, Failure), (11, Failure)],
                vec![(unknown, 0, false), (unknown, 0, false), (down, 1, false), (down, 2, true)],
            ),
            (
                "a success ends the grace",
                check(100, 1),
                fresh,
                vec![(1, Success), (2, Failure), (3, Failure)],
                vec![(up, 0, false), (down, 1, false), (down, 2, true)],
            ),
            (
                "killed on the failure after the allowed ones",
                check(0, 2),
                fresh,
                vec![(1, Failure), (2, Failure), (3, Failure)],
                vec![(down, 1, false), (down, 2, false), (down, 3, true)],
            ),
            (
                "zero never kills",
                check(0, 0),
                fresh,
                vec![(1, Failure), (2, Failure), (3, Failure)],
                vec![(down, 1, false), (down, 2, false), (down, 3, false)],
            ),
            (
                "success resets, nothing changes nothing",
                check(0, 1),
                fresh,
                vec![(1, Failure), (2, Ignored), (3, Success), (4, Failure)],
                vec![(down, 1, false), (down, 1, false), (up, 0, false), (down, 1, false)],
            ),
            (
                "an adopted healthy task has no grace left",
                check(1000, 1),
                CheckHealth::resumed(up, 0),
                vec![(1, Failure), (2, Failure)],
                vec![(down, 1, false), (down, 2, true)],
            ),
        ];
        for (name, check, start, probes, expected) in cases {
            assert_eq!(run(&check, start, &probes), expected, "{name}");
        }
    }

    #[test]
    fn docker_reports_only_after_the_retries() {
        use ProbeOutcome::{Failure, Success};
        let mut health = CheckHealth::default();
        let (up, down) = (Some(true), Some(false));
        for (outcome, alive) in [
            (Failure, None),
            (Success, up),
            (Failure, up),
            (Failure, down),
            (Failure, down),
            (Success, up),
        ] {
            let update = observe_as_docker(health, &check(0, 2), 1, outcome);
            assert_eq!((update.health.alive, update.kill), (alive, false));
            health = update.health;
        }
    }

    #[test]
    fn overall_health_needs_every_check() {
        let health = |alive| CheckHealth { alive, ..CheckHealth::default() };
        let cases = [
            (vec![], None),
            (vec![None], None),
            (vec![Some(true), None], None),
            (vec![Some(true), Some(true)], Some(true)),
            (vec![Some(true), Some(false)], Some(false)),
            (vec![None, Some(false)], Some(false)),
        ];
        for (alive, expected) in cases {
            let checks: Vec<_> = alive.iter().copied().map(health).collect();
            assert_eq!(overall(&checks), expected, "{alive:?}");
        }
    }
}
