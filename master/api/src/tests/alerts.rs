//! Every kind of alert reaches every output.

use crate::testing::state::{AGENT, add_agent, add_app, running};
use crate::testing::{Node, Setup};
use bramble_core::alerts::{Alert, AlertKind, AlertScope, AlertSubject};
use bramble_core::model::{AgentId, AppId, GroupId, JobName, Role};
use bramble_master::notifications::{AlertTracker, delay};
use serde_json::{Value, json};
use std::fmt::Write;
use tokio::time::Instant;

const HOST: &str = "shop.example.com";

fn subject(kind: AlertKind) -> AlertSubject {
    match (kind, kind.scope()) {
        (
            AlertKind::NoQuorum
            | AlertKind::ClusterAddress
            | AlertKind::BackupFailed
            | AlertKind::BackupOverdue
            | AlertKind::BackupUndecided
            | AlertKind::RestoreFailed
            | AlertKind::RestoreUnconfirmed,
            _,
        ) => AlertSubject::Cluster,
        (AlertKind::Certificate, _) => AlertSubject::Host(HOST.into()),
        (
            AlertKind::VolumeDegraded
            | AlertKind::VolumeUnavailable
            | AlertKind::VolumeDiverged
            | AlertKind::DrainFailed
            | AlertKind::FailoverBlocked,
            _,
        ) => AlertSubject::Volume("db".into()),
        (AlertKind::ImageSingleCopy, _) => AlertSubject::Image("docker.io/library/db:1".into()),
        (AlertKind::JobFailed | AlertKind::JobPending, _) => AlertSubject::Job(JobName::new("etl")),
        (AlertKind::PathMissing | AlertKind::PortUnserved, _) | (_, AlertScope::Workload) => {
            AlertSubject::App(AppId::new("/shop/web"))
        }
        (_, AlertScope::Cluster) => {
            AlertSubject::Node { id: AgentId::new(AGENT), name: "node1".into() }
        }
    }
}

async fn node_with_app(setup: Setup) -> Node {
    let node = Node::set_up(setup).await;
    let app = json!({
        "id": "/shop/web", "cmd": "true", "labels": {"HAPROXY_0_VHOST": HOST},
        "container": {"type": "DOCKER", "docker": {"image": "db:1"}, "volumes": [{
            "containerPath": "/data", "mode": "RW",
            "external": {"name": "db", "provider": "dvdi", "options": {"dvdi/driver": "local"}}}]},
    });
    node.edit(add_agent);
    let response = node.request("POST", "/v2/apps", &app.to_string()).await;
    assert_eq!(response.status, 201, "{}", response.text);
    node.edit(|state| drop(running(state, "/shop/web", "1")));
    node
}

async fn assert_in_every_output(node: &Node, alert: &Alert) {
    let (kind, subject) = (alert.kind.name(), alert.subject.name());
    let view = json!({"kind": kind, "subject": subject, "what": alert.what,
        "remedy": alert.remedy.to_string(), "steps": alert.remedy});
    let has = |list: &Value| list.as_array().is_some_and(|list| list.contains(&view));
    assert!(has(&node.get("/v1/bramble/status").await.json()["attention"]), "status: {kind}");
    let why = node.get("/v1/bramble/why/shop/web").await.json();
    assert_eq!(has(&why["alerts"]), !matches!(alert.subject, AlertSubject::Job(_)), "why: {kind}");
    let page = node.get("/ui/alerts").await.text;
    assert!(page.contains(&format!("data-kind=\"{kind}\"")), "web UI: {kind}");
    let metrics = node.get("/metrics/prometheus").await.text;
    for line in [
        format!("bramble_problems{{kind=\"{kind}\"}} 1"),
        format!("bramble_problem{{kind=\"{kind}\",subject=\"{subject}\"}} 1"),
    ] {
        assert_eq!(metrics.lines().filter(|other| *other == line).count(), 1, "{line}");
    }
    let (mut tracker, now) = (AlertTracker::default(), Instant::now());
    let (active, journal) =
        (node.api.alerts_to_report().await.unwrap(), &node.api.master().unwrap().journal);
    tracker.update(journal, active.clone(), |_| None, now);
    assert!(
        tracker.update(journal, active, |_| None, now + delay(alert.kind)).firing.contains(alert),
        "webhook: {kind}"
    );
    assert!(
        node.get("/v1/bramble/events").await.text.contains(&format!("alert {kind}:")),
        "journal: {kind}"
    );
}

#[tokio::test]
async fn every_kind_reaches_every_output() {
    let node = node_with_app(Setup::default()).await;
    for &kind in AlertKind::ALL {
        let alerts = ["one", "two"].map(|what| {
            subject(kind).alert(kind, what, bramble_core::remedy::Remedy::outside("fix it"))
        });
        node.api.leader_state().alerts.set(kind, alerts.to_vec());
        assert_in_every_output(&node, &alerts[1]).await;
        node.api.leader_state().alerts.set(kind, Vec::new());
    }
}

#[tokio::test]
async fn a_master_without_a_leader_reports_only_that() {
    let node = Node::set_up(Setup { follows: true, ..Setup::default() }).await;
    node.edit(|state| add_app(state, "/shop/web", 1));
    node.edit(add_agent);
    let alerts = node.api.alerts_to_report().await.unwrap();
    assert_eq!(alerts.iter().map(|alert| alert.kind).collect::<Vec<_>>(), [AlertKind::NoQuorum]);
    assert_in_every_output(&node, &alerts[0]).await;
}

#[tokio::test]
async fn users_see_only_the_alerts_of_their_groups() {
    let node = node_with_app(Setup::default()).await;
    for kind in [AlertKind::Certificate, AlertKind::ImageSingleCopy, AlertKind::AppFails] {
        for (group, is_visible) in [("/shop", true), ("/blog", false)] {
            let permissions = [(GroupId::new(group), Role::View)].into();
            let state = node.store.read(|state| state.filtered_for(&permissions));
            assert_eq!(subject(kind).is_visible_in(&state), is_visible, "{kind:?} in {group}");
        }
    }
}

#[test]
fn the_reference_is_current() {
    let mut page = "# Alerts

<!-- Generated from common/core/src/alerts/kinds.rs by a test. -->

[Monitoring](../guides/monitoring.md#alerts) lists where alerts appear. The journal and the webhook receive an alert once it has been
active for its delay.
"
    .to_string();
    for (scope, heading) in [
        (AlertScope::Cluster, "Cluster\n\nThese alerts make `bramble doctor` exit with 1."),
        (
            AlertScope::Workload,
            "Apps and jobs\n\n`bramble doctor` lists these alerts, but exits with 0.",
        ),
    ] {
        write!(page, "\n## {heading}\n\n| Kind | Condition | Webhook delay |\n|---|---|---|\n")
            .unwrap();
        for kind in AlertKind::ALL.iter().filter(|kind| kind.scope() == scope) {
            let seconds = delay(*kind).as_secs();
            writeln!(page, "| `{}` | {} | {seconds} s |", kind.name(), kind.condition()).unwrap();
        }
    }
    bramble_golden::check_generated("docs/reference/alerts.md", &page);
}
