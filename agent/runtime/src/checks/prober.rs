//! Probe loops: the initial delay, interval and timeout of each kind of check.
//!
//! This module handles only timing. `Checks` interprets the results.

use super::probe::{self, Outcome};
use super::target::{self, HttpTarget, Target};
use crate::checks::CommandRunner;
use bramble_core::health::ProbeOutcome;
use bramble_core::model::{
    Assignment, Check, CheckProbe, CheckResult, HealthCheck, HealthCheckKind, ReadinessCheck,
    ReadinessResult,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Upper bound on the delay before a Marathon check's first probe, which is otherwise one interval.
const FIRST_PROBE_MS_MAX: u64 = 5_000;
/// An interval of zero would be a busy loop.
const INTERVAL_MS_MIN: u64 = 100;
/// Minimum and maximum delay between early probes: extra probes that run until a check first
/// passes, so that a starting task does not have to wait for a full interval.
const EARLY_PAUSE_MIN: Duration = Duration::from_millis(20);
const EARLY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The result of one probe.
#[derive(Debug)]
pub(super) enum ProbeResult {
    /// Result of the health check with this index.
    Health(usize, Outcome),
    /// Result of the readiness check with this index.
    Readiness(usize, ReadinessResult),
    Check(CheckResult),
}

/// State shared by all probe loops of a task.
pub(super) struct Prober<P> {
    pub driver: Arc<P>,
    pub assignment: Arc<Assignment>,
    pub ip: Option<String>,
    pub permits: Arc<Semaphore>,
    pub results: mpsc::Sender<ProbeResult>,
}

impl<P> Clone for Prober<P> {
    fn clone(&self) -> Self {
        Self {
            driver: Arc::clone(&self.driver),
            assignment: Arc::clone(&self.assignment),
            ip: self.ip.clone(),
            permits: Arc::clone(&self.permits),
            results: self.results.clone(),
        }
    }
}

impl<P: CommandRunner> Prober<P> {
    /// Spawns a probe loop for every check, except readiness checks that have already passed
    /// according to `ready` (by index).
    pub(super) fn spawn_all(self, ready: &[bool], probing: &mut JoinSet<()>) {
        let (spec, ip) = (&self.assignment.spec, self.ip.as_deref());
        for (index, check) in spec.health_checks.iter().enumerate() {
            match target::target(check, spec, ip) {
                Some(target) => {
                    probing.spawn(self.clone().health(index, check.clone(), target));
                }
                None => self.warn_without_port(index, "health"),
            }
        }
        for (index, probe) in spec.readiness.iter().enumerate() {
            if ready.get(index).copied().unwrap_or(false) {
                continue;
            }
            match target::of_readiness(probe, spec, ip) {
                Some(target) => {
                    probing.spawn(self.clone().readiness(index, probe.check.clone(), target));
                }
                None => self.warn_without_port(index, "readiness"),
            }
        }
        if let Some(check) = &spec.check {
            match target::of_check(check, spec, ip) {
                Some(target) => {
                    probing.spawn(self.clone().generic(check.clone(), target));
                }
                None => self.warn_without_port(0, "generic"),
            }
        }
    }

    fn warn_without_port(&self, index: usize, kind: &'static str) {
        tracing::warn!(
            task_id = %self.assignment.task_id,
            check = index,
            kind,
            "skipping check: it does not refer to a port of the task"
        );
    }

    async fn health(self, index: usize, check: HealthCheck, target: Target) {
        let started_at = Instant::now();
        let mut due = started_at + initial_delay(&check);
        let mut early = self.assignment.spec.probe_early;
        loop {
            let at =
                if early { due.min(Instant::now() + early_probe_delay(started_at)) } else { due };
            tokio::time::sleep_until(at).await;
            let timeout = check.timeout_ms;
            let outcome =
                self.run_with_timeout(timeout, self.probe(&target, check.ignore_http_1xx)).await;
            let timed_out = || Outcome::failure(format!("no response within {timeout} ms"));
            let outcome = outcome.unwrap_or_else(timed_out);
            early &= outcome.probed != ProbeOutcome::Success;
            // Early probes do not count as failures; only scheduled probes do.
            if early && at < due {
                continue;
            }
            if self.results.send(ProbeResult::Health(index, outcome)).await.is_err() {
                return;
            }
            due = Instant::now() + interval(check.interval_ms);
        }
    }

    /// Probes until the task is ready: Marathon runs readiness checks only during deployments, and
    /// a deployment waits until its tasks are ready.
    async fn readiness(self, index: usize, check: ReadinessCheck, target: HttpTarget) {
        let started_at = Instant::now();
        loop {
            let response = self
                .run_with_timeout(check.timeout_ms, probe::get_response(&target))
                .await
                .flatten();
            let status = response.as_ref().map(|response| response.status);
            let ready = status.is_some_and(|s| check.ready_status_codes.contains(&s));
            let last_response = response.filter(|_| check.preserve_last_response);
            let result = ReadinessResult { name: check.name.clone(), ready, last_response };
            if self.results.send(ProbeResult::Readiness(index, result)).await.is_err() || ready {
                return;
            }
            let (period, early) = (interval(check.interval_ms), self.assignment.spec.probe_early);
            tokio::time::sleep(if early {
                period.min(early_probe_delay(started_at))
            } else {
                period
            })
            .await;
        }
    }

    async fn generic(self, check: Check, target: Target) {
        tokio::time::sleep(Duration::from_millis(check.delay_ms)).await;
        loop {
            let result = self.run_with_timeout(check.timeout_ms, self.run_check(&target)).await;
            let result = result.unwrap_or(match check.probe {
                CheckProbe::Exec { .. } => CheckResult::Exit(None),
                CheckProbe::Http { .. } => CheckResult::Http(None),
                CheckProbe::Tcp { .. } => CheckResult::Tcp(false),
            });
            if self.results.send(ProbeResult::Check(result)).await.is_err() {
                return;
            }
            tokio::time::sleep(interval(check.interval_ms)).await;
        }
    }

    /// Acquires a concurrency permit, then runs the probe. Returns `None` if the probe times out.
    async fn run_with_timeout<T>(
        &self,
        timeout_ms: u64,
        probing: impl Future<Output = T>,
    ) -> Option<T> {
        // `acquire` fails only on a closed semaphore, and this semaphore is never closed.
        let _permit = self.permits.acquire().await;
        let timeout = Duration::from_millis(timeout_ms.max(1));
        tokio::time::timeout(timeout, probing).await.ok()
    }

    async fn probe(&self, target: &Target, ignore_1xx: bool) -> Outcome {
        match target {
            Target::Http(http) => probe::http(http, ignore_1xx).await,
            Target::Tcp(address) => probe::tcp(*address).await,
            Target::Command(line) => match self.run_inside(line).await {
                Ok((0, _)) => Outcome::success(),
                Ok((code, output)) => {
                    let separator = if output.is_empty() { "" } else { ": " };
                    Outcome::failure(format!(
                        "the command exited with status {code}{separator}{output}"
                    ))
                }
                Err(cause) => Outcome::failure(cause),
            },
        }
    }

    async fn run_check(&self, target: &Target) -> CheckResult {
        match target {
            Target::Http(http) => {
                CheckResult::Http(probe::get_response(http).await.map(|a| a.status))
            }
            Target::Tcp(address) => {
                CheckResult::Tcp(probe::tcp(*address).await.probed == ProbeOutcome::Success)
            }
            Target::Command(line) => {
                CheckResult::Exit(self.run_inside(line).await.ok().map(|(code, _)| code))
            }
        }
    }

    async fn run_inside(&self, line: &str) -> Result<(i32, String), String> {
        self.driver.run_inside(&self.assignment.task_id, line).await
    }
}

fn interval(interval_ms: u64) -> Duration {
    Duration::from_millis(interval_ms.max(INTERVAL_MS_MIN))
}

/// Returns the delay before the next early probe, which grows with the time since probing began.
fn early_probe_delay(started_at: Instant) -> Duration {
    (started_at.elapsed() / 8).clamp(EARLY_PAUSE_MIN, EARLY_PAUSE_MAX)
}

/// Returns the delay before the first probe. Mesos checks define their own delay.
fn initial_delay(check: &HealthCheck) -> Duration {
    use HealthCheckKind::{Command, Http, Https, MesosHttp, MesosHttps, MesosTcp, Tcp};
    Duration::from_millis(match check.kind {
        Http | Https | Tcp => check.interval_ms.min(FIRST_PROBE_MS_MAX),
        Command | MesosHttp | MesosHttps | MesosTcp => check.delay_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::check;

    #[test]
    fn the_first_probe_comes_soon() {
        let first_delay = |kind, interval_ms, delay_ms| {
            initial_delay(&HealthCheck { interval_ms, delay_ms, ..check(kind) }).as_millis()
        };
        assert_eq!(first_delay(HealthCheckKind::Http, 60_000, 15_000), 5_000);
        assert_eq!(first_delay(HealthCheckKind::Tcp, 1_000, 15_000), 1_000);
        assert_eq!(first_delay(HealthCheckKind::MesosHttp, 1_000, 15_000), 15_000);
        assert_eq!(first_delay(HealthCheckKind::Command, 1_000, 0), 0);
    }
}
