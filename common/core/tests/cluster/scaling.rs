//! Tests of autoscaling and its audit records.

use crate::harness::{TestCluster, agent, app};
use bramble_core::command::{Command, Rejection};
use bramble_core::model::*;
use bramble_core::scaling::{has_manual_override, was_autoscaled};

fn scale(cluster: &mut TestCluster, version: Time, instances: u32) -> Result<(), Rejection> {
    let deployment_id = DeploymentId::new(format!("scale-{}", cluster.entries.len()));
    let (app_id, reason) = (AppId::new("/a"), "a reason".to_string());
    cluster.apply(Command::Scale { deployment_id, app_id, version, instances, reason })?;
    Ok(())
}

fn version_and_count(cluster: &TestCluster) -> (Time, u32) {
    let app = &cluster.stored("/a").app;
    (app.version, app.instances)
}

fn started() -> TestCluster {
    let mut cluster = TestCluster::with(vec![agent("n1", 4000, 4000)]);
    cluster.create(app("/a", 1));
    cluster.finish();
    cluster.clock += 1000;
    cluster
}

#[test]
fn only_the_observed_version_is_scaled() {
    let mut cluster = started();
    let (old, _) = version_and_count(&cluster);
    let mut updated = app("/a", 1);
    updated.cmd = Some("sleep 2000".into());
    cluster.update(updated);
    let (version, _) = version_and_count(&cluster);
    scale(&mut cluster, old, 3).expect("nothing happens");
    assert_eq!(version_and_count(&cluster), (version, 1));
    // A deployment that the autoscaler did not start is in progress.
    let result = scale(&mut cluster, version, 3);
    assert!(matches!(result, Err(Rejection::Locked(_))), "{result:?}");
    cluster.finish();
    scale(&mut cluster, version, 3).expect("the app is scaled");
    assert_eq!(version_and_count(&cluster).1, 3);
    let (scaled, _) = version_and_count(&cluster);
    // The autoscaler may override its own deployment with another count.
    cluster.clock += 1000;
    scale(&mut cluster, scaled, 4).expect("the app is scaled");
    cluster.finish();
    assert_eq!(cluster.instances("/a").len(), 4);
    let audit_entries = cluster.stored("/a").notes.iter().map(|note| note.entry.clone());
    let scaled_entry =
        |before, instances| AuditEntry::Scaled { before, instances, reason: "a reason".into() };
    assert_eq!(audit_entries.collect::<Vec<_>>(), [scaled_entry(1, 3), scaled_entry(3, 4)]);
}

#[test]
fn a_manual_count_overrides_autoscaling_for_a_while() {
    let mut cluster = started();
    let is_overridden = |cluster: &TestCluster, after_ms| {
        let record = cluster.stored("/a");
        has_manual_override(record, record.app.version.plus_ms(after_ms))
    };
    assert!(!is_overridden(&cluster, 0), "a new app has no manual override");
    cluster.update(app("/a", 2));
    cluster.finish();
    assert!(is_overridden(&cluster, 60_000) && !is_overridden(&cluster, 600_000));
    let (version, _) = version_and_count(&cluster);
    cluster.clock += 1000;
    scale(&mut cluster, version, 3).expect("the app is scaled");
    assert!(was_autoscaled(cluster.stored("/a")) && !is_overridden(&cluster, 0));
}

#[test]
fn frequent_autoscaling_does_not_evict_configurations() {
    let mut cluster = started();
    let first = cluster.stored("/a").app.last_config_change;
    for round in 0..200 {
        let (version, _) = version_and_count(&cluster);
        scale(&mut cluster, version, 1 + round % 2 + 1).expect("the app is scaled");
        cluster.finish();
        if round == 100 {
            let mut updated = app("/a", 1);
            updated.cmd = Some("sleep 2000".into());
            cluster.update(updated);
            cluster.finish();
        }
        cluster.clock += 1000;
    }
    let record = cluster.stored("/a");
    assert!(record.versions.len() <= APP_VERSIONS_MAX as usize);
    assert!(record.versions.iter().any(|app| app.last_config_change == first));
    assert!(record.notes.len() <= 20, "{}", record.notes.len());
}

#[test]
fn changing_autoscale_labels_does_not_restart_tasks() {
    let mut cluster = started();
    let task = |cluster: &TestCluster| {
        cluster.instances("/a")[0].task.as_ref().map(|task| task.id.clone())
    };
    let before = task(&cluster);
    let mut updated = app("/a", 1);
    updated.labels.insert("BRAMBLE_AUTOSCALE_IDLE".into(), "5m".into());
    cluster.update(updated.clone());
    cluster.finish();
    assert_eq!((task(&cluster), cluster.instances("/a").len()), (before.clone(), 1));
    updated.labels.insert("TIER".into(), "front".into());
    cluster.update(updated);
    cluster.finish();
    assert_ne!(task(&cluster), before);
}

#[test]
fn an_app_stays_scaled_to_zero_until_a_request_or_a_user_intervenes() {
    let mut cluster = started();
    let is_scaled_to_zero = |cluster: &TestCluster| cluster.stored("/a").scaled_to_zero;
    let (version, _) = version_and_count(&cluster);
    scale(&mut cluster, version, 0).expect("the app is not locked");
    cluster.finish();
    assert!(is_scaled_to_zero(&cluster));
    // The same definition again does not wake it.
    let mut updated = app("/a", 0);
    cluster.update(updated.clone());
    cluster.finish();
    assert!(is_scaled_to_zero(&cluster));
    cluster.must(Command::StayStopped { app_id: AppId::new("/a") });
    assert!(!is_scaled_to_zero(&cluster));
    updated.instances = 1;
    cluster.update(updated.clone());
    cluster.finish();
    updated.instances = 0;
    cluster.update(updated);
    assert!(!is_scaled_to_zero(&cluster), "a user stopped the app");
}

/// Returns an app that has scaled to zero, and its definition with another command.
fn scaled_to_zero() -> (TestCluster, App) {
    let mut cluster = started();
    let mut idle = app("/a", 1);
    for (name, value) in [("IDLE", "5s"), ("MAX", "5"), ("RPS", "10")] {
        idle.labels.insert(format!("BRAMBLE_AUTOSCALE_{name}"), value.into());
    }
    cluster.update(idle.clone());
    cluster.finish();
    let (version, _) = version_and_count(&cluster);
    scale(&mut cluster, version, 0).expect("the app is not locked");
    cluster.finish();
    (cluster, App { instances: 0, cmd: Some("another one".into()), ..idle })
}

#[test]
fn a_canary_of_an_app_scaled_to_zero_runs_beside_the_old_version() {
    let (mut cluster, mut updated) = scaled_to_zero();
    let old = cluster.stored("/a").app.cmd.clone();
    updated.labels.insert("BRAMBLE_CANARY".into(), "1".into());
    let id = cluster.update(updated.clone());
    for _ in 0..5 {
        cluster.settle();
        cluster.place();
        cluster.obey();
    }
    let commands = |cluster: &TestCluster| {
        let summarize = |instance: &Instance| {
            cluster.stored("/a").at_version(instance.version).unwrap().cmd.clone()
        };
        let mut all: Vec<_> = cluster.instances("/a").into_iter().map(summarize).collect();
        all.sort();
        all
    };
    assert_eq!(commands(&cluster), [updated.cmd, old.clone()]);
    cluster.roll_back(&id, RollbackReason::Withdrawn).expect("it is a canary");
    cluster.finish();
    assert_eq!(commands(&cluster), [old]);
}

#[test]
fn a_rollback_keeps_the_autoscaled_count() {
    let (mut cluster, updated) = scaled_to_zero();
    let idle_version = App::clone(&cluster.stored("/a").app);
    cluster.update(updated);
    cluster.finish();
    let (version, instances) = version_and_count(&cluster);
    assert_eq!(instances, 1, "a new version starts");
    scale(&mut cluster, version, 4).expect("the app is scaled");
    // The autoscaler's deployment is in progress but does not lock the app.
    assert_eq!(cluster.state.deployments.len(), 1);
    cluster.update(idle_version.clone());
    cluster.finish();
    assert_eq!(
        (&cluster.stored("/a").app.cmd, cluster.instances("/a").len()),
        (&idle_version.cmd, 4)
    );
}
