//! Probe results, as reported by the agent and as stored in the state.
//!
//! To keep the log small, an agent reports only when a check's result changes. Counters and times
//! therefore refer to the last change, and the times are cluster time.

use crate::model::Time;
use serde::{Deserialize, Serialize};

/// An agent's report on all probes of one task. Lists follow the definitions' order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeReport {
    pub health: Vec<HealthReport>,
    pub readiness: Vec<ReadinessResult>,
    pub check: Option<CheckResult>,
    /// Whether the task is ready only while it is healthy, although only its image defines a check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_image_check: bool,
}

/// The status of a health check when its result last changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// `None` until a probe has counted.
    pub alive: Option<bool>,
    pub consecutive_failures: u32,
    /// The cause, if the result changed to a failure. With Docker's rules, also the cause of the first
    /// failure, which does not count yet.
    pub cause: Option<String>,
}

/// One readiness check (Marathon's `readinessCheckResults`). Once ready, it stays ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadinessResult {
    pub name: String,
    pub ready: bool,
    /// Set only if the check has `preserveLastResponse`.
    pub last_response: Option<ProbeResponse>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeResponse {
    pub status: u16,
    pub content_type: String,
    /// Truncated to a bounded length.
    pub body: String,
}

/// The last result of a generic check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckResult {
    /// The exit code; `None` if the command timed out or could not be run.
    Exit(Option<i32>),
    /// `None`: no response.
    Http(Option<u16>),
    Tcp(bool),
}

/// The results of a task's probes, as the state stores them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskProbes {
    pub health: Vec<HealthResult>,
    pub readiness: Vec<ReadinessResult>,
    pub check: Option<CheckResult>,
    /// Whether the task is ready only while it is healthy, although only its image defines a check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_image_check: bool,
}

/// Marathon's `healthCheckResults`, one for each definition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthResult {
    pub alive: Option<bool>,
    pub consecutive_failures: u32,
    pub first_success: Option<Time>,
    pub last_success: Option<Time>,
    pub last_failure: Option<Time>,
    pub last_failure_cause: Option<String>,
}

impl TaskProbes {
    /// Applies an agent's report at `now`.
    pub fn apply_report(&mut self, report: &ProbeReport, now: Time) {
        self.health.resize_with(report.health.len(), HealthResult::default);
        for (current, reported) in self.health.iter_mut().zip(&report.health) {
            current.apply_report(reported, now);
        }
        self.readiness.clone_from(&report.readiness);
        self.check = report.check;
        self.awaits_image_check = report.awaits_image_check;
    }

    /// Whether all `required` readiness checks have succeeded.
    pub fn are_ready(&self, required: usize) -> bool {
        self.readiness.iter().filter(|result| result.ready).count() >= required
    }
}

impl HealthResult {
    fn apply_report(&mut self, report: &HealthReport, now: Time) {
        let changed = self.alive != report.alive;
        self.alive = report.alive;
        self.consecutive_failures = report.consecutive_failures;
        match report.alive {
            Some(true) if changed => {
                self.first_success = self.first_success.or(Some(now));
                self.last_success = Some(now);
            }
            Some(false) if changed => {
                self.last_failure = Some(now);
                self.last_failure_cause.clone_from(&report.cause);
            }
            None if report.cause.is_some() => self.last_failure_cause.clone_from(&report.cause),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(alive: Option<bool>, failures: u32, cause: Option<&str>) -> ProbeReport {
        let cause = cause.map(str::to_string);
        let health = vec![HealthReport { alive, consecutive_failures: failures, cause }];
        ProbeReport { health, ..ProbeReport::default() }
    }

    #[test]
    fn times_record_transitions() {
        let mut probes = TaskProbes::default();
        let steps = [
            (report(None, 0, None), 1),
            (report(Some(true), 0, None), 2),
            (report(Some(true), 0, None), 3),
            (report(Some(false), 1, Some("refused")), 4),
            (report(Some(false), 2, Some("timed out")), 5),
            (report(Some(true), 0, None), 6),
        ];
        for (report, at) in steps {
            probes.apply_report(&report, Time(at));
        }
        let expected = HealthResult {
            alive: Some(true),
            consecutive_failures: 0,
            first_success: Some(Time(2)),
            last_success: Some(Time(6)),
            last_failure: Some(Time(4)),
            last_failure_cause: Some("refused".into()),
        };
        assert_eq!(probes.health, [expected]);
    }

    #[test]
    fn readiness_needs_every_check() {
        let result = |ready| ReadinessResult { name: "r".into(), ready, last_response: None };
        let probes = |readiness| TaskProbes { readiness, ..TaskProbes::default() };
        assert!(probes(vec![]).are_ready(0));
        assert!(!probes(vec![]).are_ready(1));
        assert!(!probes(vec![result(false)]).are_ready(1));
        assert!(probes(vec![result(true)]).are_ready(1));
    }
}
