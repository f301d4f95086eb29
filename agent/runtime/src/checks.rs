//! Runs the checks of a running task, each at its own interval, and reports only changes.
//!
//! `core::health` tallies health check results, `target` resolves the address, `probe` runs one
//! probe and `prober` schedules probes. A check never stops its task; it only signals that the task
//! should be killed.

mod probe;
mod prober;
mod response;
mod target;

use crate::clock::uptime_ms;
use bramble_core::health::{CheckHealth, observe, observe_as_docker, overall};
use bramble_core::model::{
    Assignment, HealthCheck, HealthReport, ProbeReport, ReadinessResult, TaskSpec,
};
use probe::Outcome;
use prober::{ProbeResult, Prober};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

/// Capacity of the result queue. A probe blocks while the queue is full.
const RESULTS_MAX: usize = 4;

/// Check state to resume from when a task's checks start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCheckState {
    /// The task's health before the agent restarted.
    pub healthy: Option<bool>,
    /// The state of all probes before the agent restarted.
    pub probes: Option<ProbeReport>,
    /// [`uptime_ms`] when the task started running.
    pub running_since_ms: u64,
}

/// An event produced by a task's checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckEvent {
    /// A result changed: the state of all probes, and the task's health (`None`: not known yet).
    Changed { healthy: Option<bool>, probes: ProbeReport },
    /// A check has exceeded its maximum number of consecutive failures.
    Kill,
}

/// The running checks of one task. Dropping this value stops them.
pub struct Checks {
    definitions: Vec<HealthCheck>,
    /// Whether results count by Docker's rules.
    only_reports: bool,
    health: Vec<CheckHealth>,
    /// The last reported state.
    reported: ProbeReport,
    running_since_ms: u64,
    results: mpsc::Receiver<ProbeResult>,
    probing: JoinSet<()>,
}

/// Runs commands in a task, for COMMAND checks.
pub trait CommandRunner: Send + Sync + 'static {
    /// Runs a shell command inside the task. Returns its exit code and its last error message, or why it
    /// could not be run.
    fn run_inside(
        &self,
        task_id: &bramble_core::model::TaskId,
        line: &str,
    ) -> impl Future<Output = Result<(i32, String), String>> + Send;
}

impl Checks {
    /// Starts probing every check of a running task.
    pub fn start<P: CommandRunner>(
        driver: Arc<P>,
        assignment: Arc<Assignment>,
        ip: Option<String>,
        resumed: InitialCheckState,
        permits: Arc<Semaphore>,
    ) -> Self {
        let (sender, results) = mpsc::channel(RESULTS_MAX);
        let mut checks = Self::resume(&assignment.spec, resumed, results);
        let ready: Vec<bool> = checks.reported.readiness.iter().map(|r| r.ready).collect();
        let prober = Prober { driver, assignment, ip, permits, results: sender };
        prober.spawn_all(&ready, &mut checks.probing);
        checks
    }

    fn resume(
        spec: &TaskSpec,
        resumed: InitialCheckState,
        results: mpsc::Receiver<ProbeResult>,
    ) -> Self {
        let definitions = spec.health_checks.clone();
        let reported = match resumed.probes {
            Some(reported)
                if reported.health.len() == definitions.len()
                    && reported.readiness.len() == spec.readiness.len() =>
            {
                reported
            }
            _ => initial_report(spec, resumed.healthy),
        };
        let resumed_health =
            |h: &HealthReport| CheckHealth::resumed(h.alive, h.consecutive_failures);
        let healths = reported.health.iter().map(resumed_health).collect();
        let running_since_ms = resumed.running_since_ms;
        Self {
            definitions,
            only_reports: spec.only_reports_health,
            health: healths,
            reported,
            running_since_ms,
            results,
            probing: JoinSet::new(),
        }
    }

    /// Returns the state of the probes as of the last change.
    pub fn reported(&self) -> &ProbeReport {
        &self.reported
    }

    /// Stops probing. `next` yields no further events.
    pub fn stop(&mut self) {
        self.probing.abort_all();
        self.results.close();
        while self.results.try_recv().is_ok() {}
    }

    /// Waits for the next event. Never resolves if the task has no checks. Cancel-safe.
    pub async fn next(&mut self) -> CheckEvent {
        loop {
            let Some(result) = self.results.recv().await else {
                return std::future::pending().await;
            };
            let running_ms = uptime_ms().saturating_sub(self.running_since_ms);
            if let Some(event) = self.count(result, running_ms) {
                return event;
            }
        }
    }

    fn count(&mut self, probe_result: ProbeResult, running_ms: u64) -> Option<CheckEvent> {
        let changed = match probe_result {
            ProbeResult::Health(index, outcome) => {
                match self.count_health(index, outcome, running_ms) {
                    None => return Some(CheckEvent::Kill),
                    Some(changed) => changed,
                }
            }
            ProbeResult::Readiness(index, result) => {
                let reported = &mut self.reported.readiness[index];
                let changed = readiness_changed(reported, &result);
                if changed {
                    *reported = result;
                }
                changed
            }
            ProbeResult::Check(result) => self.reported.check.replace(result) != Some(result),
        };
        let healthy = overall(&self.health);
        changed.then(|| CheckEvent::Changed { healthy, probes: self.reported.clone() })
    }

    /// Returns whether the health check's state changed, or `None` if the task must be killed.
    fn count_health(&mut self, index: usize, outcome: Outcome, running_ms: u64) -> Option<bool> {
        let (health, check) = (self.health[index], &self.definitions[index]);
        let observe = if self.only_reports { observe_as_docker } else { observe };
        let observed = observe(health, check, running_ms, outcome.probed);
        self.health[index] = observed.health;
        if observed.kill {
            return None;
        }
        let alive = observed.health.alive;
        let reported = &self.reported.health[index];
        // A mistake in the check would otherwise show only after all retries.
        let is_first_failure = self.only_reports
            && alive.is_none()
            && reported.cause.is_none()
            && outcome.cause.is_some();
        if reported.alive == alive && !is_first_failure {
            return Some(false);
        }
        let consecutive_failures = observed.health.consecutive_failures;
        self.reported.health[index] =
            HealthReport { alive, consecutive_failures, cause: outcome.cause };
        Some(true)
    }
}

/// Returns the report with which a task starts if it is not ready before its image's check has passed.
pub fn awaiting_image_check(spec: &TaskSpec) -> ProbeReport {
    ProbeReport {
        health: vec![HealthReport::default()],
        awaits_image_check: true,
        ..initial_report(spec, None)
    }
}

/// Returns the state before the first probe, with the task's previous health if known.
fn initial_report(spec: &TaskSpec, healthy: Option<bool>) -> ProbeReport {
    let health = HealthReport { alive: healthy, ..HealthReport::default() };
    let not_ready =
        |name: &str| ReadinessResult { name: name.to_string(), ready: false, last_response: None };
    ProbeReport {
        health: vec![health; spec.health_checks.len()],
        readiness: spec.readiness.iter().map(|probe| not_ready(&probe.check.name)).collect(),
        check: None,
        awaits_image_check: false,
    }
}

/// Returns whether the readiness or HTTP status changed. The body is ignored, because it may
/// contain a timestamp.
fn readiness_changed(reported: &ReadinessResult, current: &ReadinessResult) -> bool {
    let status = |result: &ReadinessResult| result.last_response.as_ref().map(|r| r.status);
    reported.ready != current.ready || status(reported) != status(current)
}

#[cfg(test)]
mod tests;
