//! Tests of autoscaling and its audit records.

use crate::bench::{TestCluster, agent, app};
use bramble_core::command::{Command, Rejection};
use bramble_core::model::*;
use bramble_core::scaling::{has_manual_override, was_autoscaled};

fn scale(bench: &mut TestCluster, version: Time, instances: u32) -> Result<(), Rejection> {
    let deployment_id = DeploymentId::new(format!("scale-{}", bench.entries.len()));
    let (app_id, reason) = (AppId::new("/a"), "a reason".to_string());
    bench.apply(Command::Scale { deployment_id, app_id, version, instances, reason })?;
    Ok(())
}

fn present(bench: &TestCluster) -> (Time, u32) {
    let app = &bench.stored("/a").app;
    (app.version, app.instances)
}

fn started() -> TestCluster {
    let mut bench = TestCluster::with(vec![agent("n1", 4000, 4000)]);
    bench.create(app("/a", 1));
    bench.finish();
    bench.clock += 1000;
    bench
}

#[test]
fn only_the_observed_version_is_scaled() {
    let mut bench = started();
    let (old, _) = present(&bench);
    let mut updated = app("/a", 1);
    updated.cmd = Some("sleep 2000".into());
    bench.update(updated);
    let (version, _) = present(&bench);
    scale(&mut bench, old, 3).expect("nothing happens");
    assert_eq!(present(&bench), (version, 1));
    // A deployment that the autoscaler did not start is in progress.
    let result = scale(&mut bench, version, 3);
    assert!(matches!(result, Err(Rejection::Locked(_))), "{result:?}");
    bench.finish();
    scale(&mut bench, version, 3).expect("it is scaled");
    assert_eq!(present(&bench).1, 3);
    let (scaled, _) = present(&bench);
    // The autoscaler may override its own deployment with another count.
    bench.clock += 1000;
    scale(&mut bench, scaled, 4).expect("it is scaled");
    bench.finish();
    assert_eq!(bench.instances("/a").len(), 4);
    let deeds = bench.stored("/a").notes.iter().map(|note| note.entry.clone());
    let scaled_entry =
        |before, instances| AuditEntry::Scaled { before, instances, reason: "a reason".into() };
    assert_eq!(deeds.collect::<Vec<_>>(), [scaled_entry(1, 3), scaled_entry(3, 4)]);
}

#[test]
fn a_manual_count_overrides_autoscaling_for_a_while() {
    let mut bench = started();
    let is_overridden = |bench: &TestCluster, after_ms| {
        let record = bench.stored("/a");
        has_manual_override(record, record.app.version.plus_ms(after_ms))
    };
    assert!(!is_overridden(&bench, 0), "a new app has no manual override");
    bench.update(app("/a", 2));
    bench.finish();
    assert!(is_overridden(&bench, 60_000) && !is_overridden(&bench, 600_000));
    let (version, _) = present(&bench);
    bench.clock += 1000;
    scale(&mut bench, version, 3).expect("it is scaled");
    assert!(was_autoscaled(bench.stored("/a")) && !is_overridden(&bench, 0));
}

#[test]
fn frequent_autoscaling_does_not_evict_configurations() {
    let mut bench = started();
    let first = bench.stored("/a").app.last_config_change;
    for round in 0..200 {
        let (version, _) = present(&bench);
        scale(&mut bench, version, 1 + round % 2 + 1).expect("it is scaled");
        bench.finish();
        if round == 100 {
            let mut updated = app("/a", 1);
            updated.cmd = Some("sleep 2000".into());
            bench.update(updated);
            bench.finish();
        }
        bench.clock += 1000;
    }
    let record = bench.stored("/a");
    assert!(record.versions.len() <= APP_VERSIONS_MAX as usize);
    assert!(record.versions.iter().any(|app| app.last_config_change == first));
    assert!(record.notes.len() <= 20, "{}", record.notes.len());
}

#[test]
fn changing_autoscale_labels_does_not_restart_tasks() {
    let mut bench = started();
    let task =
        |bench: &TestCluster| bench.instances("/a")[0].task.as_ref().map(|task| task.id.clone());
    let before = task(&bench);
    let mut updated = app("/a", 1);
    updated.labels.insert("BRAMBLE_AUTOSCALE_IDLE".into(), "5m".into());
    bench.update(updated.clone());
    bench.finish();
    assert_eq!((task(&bench), bench.instances("/a").len()), (before.clone(), 1));
    updated.labels.insert("TIER".into(), "front".into());
    bench.update(updated);
    bench.finish();
    assert_ne!(task(&bench), before);
}

#[test]
fn an_app_stays_scaled_to_zero_until_a_request_or_a_user_intervenes() {
    let mut bench = started();
    let sleeps = |bench: &TestCluster| bench.stored("/a").scaled_to_zero;
    let (version, _) = present(&bench);
    scale(&mut bench, version, 0).expect("nobody is in the way");
    bench.finish();
    assert!(sleeps(&bench));
    // The same definition again does not wake it.
    let mut updated = app("/a", 0);
    bench.update(updated.clone());
    bench.finish();
    assert!(sleeps(&bench));
    bench.must(Command::StayStopped { app_id: AppId::new("/a") });
    assert!(!sleeps(&bench));
    updated.instances = 1;
    bench.update(updated.clone());
    bench.finish();
    updated.instances = 0;
    bench.update(updated);
    assert!(!sleeps(&bench), "a person has stopped it");
}

/// Returns an app that has scaled to zero, and its definition with another command.
fn scaled_to_zero() -> (TestCluster, App) {
    let mut bench = started();
    let mut idle = app("/a", 1);
    for (name, value) in [("IDLE", "5s"), ("MAX", "5"), ("RPS", "10")] {
        idle.labels.insert(format!("BRAMBLE_AUTOSCALE_{name}"), value.into());
    }
    bench.update(idle.clone());
    bench.finish();
    let (version, _) = present(&bench);
    scale(&mut bench, version, 0).expect("nobody is in the way");
    bench.finish();
    (bench, App { instances: 0, cmd: Some("another one".into()), ..idle })
}

#[test]
fn a_canary_of_an_app_scaled_to_zero_runs_beside_the_old_version() {
    let (mut bench, mut updated) = scaled_to_zero();
    let old = bench.stored("/a").app.cmd.clone();
    updated.labels.insert("BRAMBLE_CANARY".into(), "1".into());
    let id = bench.update(updated.clone());
    for _ in 0..5 {
        bench.settle();
        bench.place();
        bench.obey();
    }
    let commands = |bench: &TestCluster| {
        let summarize = |instance: &Instance| {
            bench.stored("/a").at_version(instance.version).unwrap().cmd.clone()
        };
        let mut all: Vec<_> = bench.instances("/a").into_iter().map(summarize).collect();
        all.sort();
        all
    };
    assert_eq!(commands(&bench), [updated.cmd, old.clone()]);
    bench.roll_back(&id, RollbackReason::Withdrawn).expect("it is a canary");
    bench.finish();
    assert_eq!(commands(&bench), [old]);
}

#[test]
fn a_rollback_keeps_the_autoscaled_count() {
    let (mut bench, updated) = scaled_to_zero();
    let slept = App::clone(&bench.stored("/a").app);
    bench.update(updated);
    bench.finish();
    let (version, instances) = present(&bench);
    assert_eq!(instances, 1, "a new version starts");
    scale(&mut bench, version, 4).expect("it is scaled");
    // The autoscaler's deployment is in progress but does not lock the app.
    assert_eq!(bench.state.deployments.len(), 1);
    bench.update(slept.clone());
    bench.finish();
    assert_eq!((&bench.stored("/a").app.cmd, bench.instances("/a").len()), (&slept.cmd, 4));
}
