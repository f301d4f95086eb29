use super::*;
use crate::samples::{assignment, check, readiness};
use bramble_core::health::ProbeOutcome::{self, Failure, Success};
use bramble_core::model::{CheckResult, HealthCheckKind, ProbeResponse};

fn spec(health: Vec<HealthCheck>) -> TaskSpec {
    TaskSpec { health_checks: health, readiness: vec![readiness(80)], ..assignment("a", true).spec }
}

fn resumed(probes: Option<ProbeReport>) -> InitialCheckState {
    InitialCheckState { healthy: None, probes, running_since_ms: 0 }
}

fn checks(health: Vec<HealthCheck>) -> Checks {
    Checks::resume(&spec(health), resumed(None), mpsc::channel(1).1)
}

fn health(index: usize, probed: ProbeOutcome) -> ProbeResult {
    let cause = (probed == Failure).then(|| "refused".to_string());
    ProbeResult::Health(index, Outcome { probed, cause })
}

/// The task's health, plus `alive` and the consecutive failure count of each check.
type HealthSummary = (Option<bool>, Vec<(Option<bool>, u32)>);

fn summarize(event: Option<CheckEvent>) -> Option<HealthSummary> {
    match event? {
        CheckEvent::Kill => Some((None, vec![])),
        CheckEvent::Changed { healthy, probes } => {
            let per_check = probes.health.iter().map(|h| (h.alive, h.consecutive_failures));
            Some((healthy, per_check.collect()))
        }
    }
}

#[test]
fn only_transitions_are_reported_and_every_check_counts() {
    let mut checks = checks(vec![check(HealthCheckKind::Http), check(HealthCheckKind::Tcp)]);
    let (up, down) = (Some(true), Some(false));
    let steps = [
        (0, Success, Some((None, vec![(up, 0), (None, 0)]))),
        (1, Success, Some((up, vec![(up, 0), (up, 0)]))),
        (0, Success, None),
        (1, Failure, Some((down, vec![(up, 0), (down, 1)]))),
        (1, Failure, None),
        (1, Failure, None),
        (1, Failure, Some((None, vec![]))),
        (1, Success, Some((up, vec![(up, 0), (up, 0)]))),
    ];
    for (step, (index, probed, expected)) in steps.into_iter().enumerate() {
        assert_eq!(summarize(checks.count(health(index, probed), 0)), expected, "step {step}");
    }
}

#[test]
fn a_failure_has_its_cause() {
    let mut checks = checks(vec![check(HealthCheckKind::Http)]);
    let Some(CheckEvent::Changed { probes, .. }) = checks.count(health(0, Failure), 0) else {
        panic!("expected a health transition");
    };
    assert_eq!(probes.health[0].cause.as_deref(), Some("refused"));
}

fn readiness_result(ready: bool, status: u16, body: &str) -> ProbeResult {
    let last_response =
        Some(ProbeResponse { status, content_type: String::new(), body: body.to_string() });
    ProbeResult::Readiness(0, ReadinessResult { name: "r".into(), ready, last_response })
}

#[test]
fn readiness_and_generic_checks_report_transitions() {
    let mut checks = checks(vec![]);
    let steps = [
        (readiness_result(false, 503, "1"), true),
        (readiness_result(false, 503, "2"), false),
        (readiness_result(false, 404, "2"), true),
        (ProbeResult::Check(CheckResult::Exit(Some(1))), true),
        (ProbeResult::Check(CheckResult::Exit(Some(1))), false),
        (ProbeResult::Check(CheckResult::Exit(None)), true),
        (readiness_result(true, 200, "up"), true),
    ];
    let mut last = ProbeReport::default();
    for (step, (result, expect_report)) in steps.into_iter().enumerate() {
        let event = checks.count(result, 0);
        assert_eq!(event.is_some(), expect_report, "step {step}");
        if let Some(CheckEvent::Changed { healthy, probes }) = event {
            assert_eq!(healthy, None, "readiness is not health");
            last = probes;
        }
    }
    assert!(last.readiness[0].ready);
    assert_eq!(last.check, Some(CheckResult::Exit(None)));
}

#[test]
fn a_restarted_agent_resumes_its_checks() {
    let reported = ProbeReport {
        awaits_image_check: false,
        health: vec![HealthReport { alive: Some(false), consecutive_failures: 1, cause: None }],
        readiness: vec![ReadinessResult { name: "r".into(), ready: true, last_response: None }],
        check: None,
    };
    let spec = spec(vec![check(HealthCheckKind::Http)]);
    let checks = Checks::resume(&spec, resumed(Some(reported.clone())), mpsc::channel(1).1);
    assert_eq!(checks.reported, reported);
    assert_eq!(checks.health[0].consecutive_failures, 1);
    // Probes that do not match the definitions are ignored.
    let other = ProbeReport { readiness: vec![], ..reported };
    let checks = Checks::resume(&spec, resumed(Some(other)), mpsc::channel(1).1);
    assert!(!checks.reported.readiness[0].ready);
    assert_eq!(checks.health[0].alive, None);
}
