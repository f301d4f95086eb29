//! Tests of canaries, blue/green deployments, automatic rollback, and user requests during a
//! rollout. `rolling` checks the bounds under random events.

use crate::harness::{TestCluster, agent, app, health_check};
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::event::Event;
use bramble_core::model::*;

const CANARY: (&str, &str) = (LABEL_CANARY, "10%");
const BLUE_GREEN: (&str, &str) = (LABEL_BLUE_GREEN, "true");
const ROLLBACK_AFTER_MINUTE: (&str, &str) = (LABEL_ROLLBACK_AFTER, "60s");

fn id() -> AppId {
    AppId::new("/a")
}

fn version(instances: u32, cmd: &str, labels: &[(&str, &str)]) -> App {
    let mut app = app("/a", instances);
    app.cmd = Some(cmd.into());
    app.health_checks = vec![health_check()];
    app.labels = labels.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
    app
}

/// A cluster on which `instances` of version one run.
fn running(instances: u32) -> TestCluster {
    let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096), agent("n2", 10_000, 4096)]);
    cluster.create(version(instances, "one", &[]));
    cluster.finish();
    cluster
}

/// Run the loops, with tasks that follow their assignments, for less time than any deadline.
fn run(cluster: &mut TestCluster) {
    for _ in 0..30 {
        cluster.settle();
        cluster.place();
        cluster.obey();
        cluster.clock += 10;
    }
    cluster.settle();
}

/// Run the loops, but no instance of the new version becomes healthy.
fn run_unhealthy(cluster: &mut TestCluster) {
    for _ in 0..10 {
        cluster.settle();
        cluster.place();
        let all: Vec<Instance> = cluster.state.instances.values().cloned().collect();
        for instance in all.iter().filter(|i| i.task.is_some()) {
            match instance.goal {
                Goal::Decommissioned | Goal::Stopped => {
                    cluster.report(&instance.id, TaskState::Killed, None);
                }
                Goal::Running if cluster.state.is_current(instance) => {
                    cluster.report(&instance.id, TaskState::Running, Some(false));
                }
                Goal::Running => {}
            }
        }
        cluster.clock += 10;
    }
    cluster.settle();
}

/// Counts the instances with the commands "one", "two" and "three", in any state.
fn version_counts(cluster: &TestCluster) -> [usize; 3] {
    let count_running = |cmd: &str| {
        let has_command = |i: &&&Instance| {
            cluster.state.app_of(i).and_then(|app| app.cmd.as_deref()) == Some(cmd)
        };
        cluster.instances("/a").iter().filter(has_command).count()
    };
    ["one", "two", "three"].map(count_running)
}

fn ids(cluster: &TestCluster) -> Vec<InstanceId> {
    cluster.instances("/a").iter().map(|i| i.id.clone()).collect()
}

fn phase(cluster: &TestCluster) -> Option<RolloutPhase> {
    cluster.state.rollout(&id()).map(|rollout| rollout.phase)
}

fn deployment(cluster: &TestCluster) -> DeploymentId {
    cluster.state.deployments.keys().next().expect("a deployment").clone()
}

fn withdraw(cluster: &mut TestCluster) {
    let deployment_id = deployment(cluster);
    cluster.roll_back(&deployment_id, RollbackReason::Withdrawn).expect("withdraws");
}

fn force(cluster: &mut TestCluster, app: App) {
    cluster.change(vec![AppChange::Update(app)], true).expect("force overrides");
}

#[test]
fn canaries_wait_for_promotion() {
    // (instances, label, canaries, old ones beside them, min, over)
    let rows = [
        (10, "10%", 1, 10, PPM, PPM),
        (10, "15%", 2, 10, PPM, PPM),
        (10, "3", 3, 10, PPM, PPM),
        (1, "10%", 1, 1, PPM, PPM),
        (4, "100%", 4, 4, PPM, PPM),
        (4, "30", 4, 4, PPM, PPM),
        // No room for additional instances: canaries replace some, as far as the minimum allows.
        (4, "50%", 2, 3, PPM, 0),
        (4, "25%", 1, 3, PPM / 2, 0),
        (4, "1", 1, 3, 0, 0),
        (1, "1", 1, 0, 0, 0),
    ];
    for (instances, label, canaries, stable, min_health_ppm, max_over_ppm) in rows {
        let mut cluster = running(instances);
        let mut v2 = version(instances, "two", &[(LABEL_CANARY, label)]);
        v2.upgrade = UpgradeStrategy { min_health_ppm, max_over_ppm };
        let deployment = cluster.update(v2);
        run(&mut cluster);
        let name = format!("{label} of {instances}, {min_health_ppm} {max_over_ppm}");
        assert_eq!(version_counts(&cluster), [stable, canaries, 0], "{name}");
        assert_eq!(phase(&cluster), Some(RolloutPhase::Waiting), "{name}");
        // The canary waits indefinitely.
        cluster.clock += 1_000_000_000;
        run(&mut cluster);
        assert_eq!(version_counts(&cluster), [stable, canaries, 0], "{name}");
        cluster.must(Command::Promote { id: deployment });
        run(&mut cluster);
        assert_eq!(version_counts(&cluster), [0, instances as usize, 0], "{name}");
        assert!(cluster.state.deployments.is_empty(), "{name}");
    }
}

#[test]
fn blue_green_runs_both_versions_until_promotion() {
    // (old count, new count): the stable set keeps its own count until the new one is promoted.
    for (old, new) in [(3, 3), (2, 4), (4, 1)] {
        let mut cluster = running(old);
        let mut v2 = version(new, "two", &[BLUE_GREEN]);
        v2.upgrade = UpgradeStrategy { min_health_ppm: PPM, max_over_ppm: 0 };
        let deployment = cluster.update(v2);
        run(&mut cluster);
        assert_eq!(version_counts(&cluster), [old as usize, new as usize, 0]);
        assert_eq!(phase(&cluster), Some(RolloutPhase::Waiting));
        cluster.must(Command::Promote { id: deployment });
        run(&mut cluster);
        assert_eq!(version_counts(&cluster), [0, new as usize, 0]);
        assert!(cluster.state.deployments.is_empty());
    }
}

#[test]
fn withdrawing_does_not_touch_the_old_tasks() {
    for label in [CANARY, BLUE_GREEN] {
        let mut cluster = running(3);
        let before = ids(&cluster);
        cluster.update(version(5, "two", &[label]));
        run(&mut cluster);
        let started = cluster.events.len();
        withdraw(&mut cluster);
        let rollback_reason = cluster.events[started..].iter().find_map(|event| match event {
            Event::DeploymentRolledBack { reason, .. } => Some(reason.clone()),
            _ => None,
        });
        assert_eq!(rollback_reason, Some(RollbackReason::Withdrawn));
        run(&mut cluster);
        assert_eq!(ids(&cluster), before, "{label:?}: the same instances, none restarted");
        assert!(cluster.state.deployments.is_empty());
        let stored = &cluster.stored("/a").app;
        assert_eq!((stored.cmd.as_deref(), stored.instances), (Some("one"), 3));
        // The app is unlocked for the next rollout, which has its own version.
        let next = cluster.update(version(3, "two", &[label]));
        run(&mut cluster);
        cluster.must(Command::Promote { id: next });
        run(&mut cluster);
        assert_eq!(version_counts(&cluster), [0, 3, 0]);
    }
}

#[test]
fn only_waiting_rollouts_are_promoted_and_only_staged_ones_withdrawn() {
    let mut cluster = running(2);
    let unknown_id = DeploymentId::new("none");
    let unknown = Err(Rejection::DeploymentUnknown(unknown_id.clone()));
    assert_eq!(cluster.apply(Command::Promote { id: unknown_id.clone() }), unknown);
    assert_eq!(cluster.apply(Command::ReviewRollouts { id: unknown_id.clone() }), unknown);
    let withdrawn = cluster.roll_back(&unknown_id, RollbackReason::Withdrawn);
    assert_eq!(withdrawn, Err(Rejection::DeploymentUnknown(unknown_id)));

    let rolling = cluster.update(version(2, "two", &[ROLLBACK_AFTER_MINUTE]));
    let not_staged = cluster.roll_back(&rolling, RollbackReason::Withdrawn);
    assert_eq!(not_staged, Err(Rejection::NotStaged(rolling.clone())));
    let not_waiting = Rejection::NotWaiting { id: rolling.clone(), still: vec![] };
    assert_eq!(cluster.apply(Command::Promote { id: rolling.clone() }), Err(not_waiting));
    let overdue = RollbackReason::Overdue { app_id: id(), after_ms: 60_000 };
    assert_eq!(cluster.roll_back(&rolling, overdue), Err(Rejection::NotOverdue(rolling)));
    run(&mut cluster);

    let canary = cluster.update(version(2, "three", &[CANARY]));
    cluster.settle();
    let still = Rejection::NotWaiting { id: canary.clone(), still: vec![id()] };
    assert!(still.to_string().contains("/a"), "{still}");
    assert_eq!(cluster.apply(Command::Promote { id: canary.clone() }), Err(still));
    run(&mut cluster);
    cluster.must(Command::Promote { id: canary.clone() });
    let twice = Rejection::NotWaiting { id: canary.clone(), still: vec![] };
    assert_eq!(cluster.apply(Command::Promote { id: canary.clone() }), Err(twice));
    // A promoted version can still be withdrawn while it replaces the old one.
    withdraw(&mut cluster);
    run(&mut cluster);
    assert_eq!(version_counts(&cluster), [0, 2, 0]);
}

#[test]
fn a_version_that_never_becomes_healthy_is_rolled_back() {
    for labels in [
        &[ROLLBACK_AFTER_MINUTE][..],
        &[ROLLBACK_AFTER_MINUTE, CANARY],
        &[ROLLBACK_AFTER_MINUTE, BLUE_GREEN],
    ] {
        let mut cluster = running(3);
        let before = ids(&cluster);
        let failed = cluster.update(version(3, "two", labels));
        let deadline = Time(cluster.clock + 60_000);
        run_unhealthy(&mut cluster);
        assert_eq!(bramble_core::deploy::next_deadline(&cluster.state), Some(deadline));
        assert!(cluster.state.deployments.contains_key(&failed), "the deadline has not passed");
        cluster.clock = deadline.0 - 1;
        cluster.settle();
        assert!(cluster.state.deployments.contains_key(&failed), "the deadline has not passed");
        cluster.clock = deadline.0;
        cluster.settle();
        let rollback = cluster.state.deployments.values().next().expect("the rollback deployment");
        let reason = RollbackReason::Overdue { app_id: id(), after_ms: 60_000 };
        assert_eq!(
            reason.to_string(),
            "The new version of /a was not healthy within 60 s",
            "the user-facing message"
        );
        assert_eq!(
            rollback.rollback_of,
            Some(RollbackOf { id: failed.clone(), reason: reason.clone() })
        );
        let emitted = cluster.events.iter().any(|event| {
            matches!(event, Event::DeploymentRolledBack { id, reason: r, .. }
                if *id == failed && *r == reason)
        });
        assert!(emitted, "the rollback emits an event");
        run(&mut cluster);
        assert_eq!(ids(&cluster), before, "{labels:?}: the old instances were never touched");
        assert!(cluster.state.deployments.is_empty());
        assert_eq!(cluster.stored("/a").app.cmd.as_deref(), Some("one"));
        let event_count = cluster.events.len();
        cluster.clock += 1_000_000;
        run(&mut cluster);
        assert_eq!(cluster.events.len(), event_count, "no further events");
    }
}

#[test]
fn a_partial_rolling_update_is_rolled_back() {
    let mut cluster = running(4);
    let mut v2 = version(4, "two", &[ROLLBACK_AFTER_MINUTE]);
    v2.upgrade = UpgradeStrategy { min_health_ppm: PPM / 2, max_over_ppm: 0 };
    cluster.update(v2);
    cluster.settle();
    cluster.place();
    cluster.obey();
    cluster.settle();
    cluster.place();
    // Two old instances were stopped, and their replacements do not work.
    run_unhealthy(&mut cluster);
    assert_eq!(version_counts(&cluster), [2, 2, 0]);
    let retained: Vec<InstanceId> = cluster
        .instances("/a")
        .iter()
        .filter(|i| !cluster.state.is_current(i))
        .map(|i| i.id.clone())
        .collect();
    cluster.clock += 60_000;
    run(&mut cluster);
    assert_eq!(version_counts(&cluster), [4, 0, 0]);
    assert!(retained.iter().all(|id| cluster.state.instances.contains_key(id)));
}

#[test]
fn rollout_deadlines_pause_and_restart() {
    // A deployment that is healthy in time is not rolled back at its deadline, whatever happens
    // after that.
    let mut cluster = running(2);
    cluster.update(version(2, "two", &[ROLLBACK_AFTER_MINUTE]));
    run(&mut cluster);
    assert!(cluster.state.deployments.is_empty());

    // The deadline is suspended while a canary awaits promotion, and restarts if the canary fails.
    let canary = cluster.update(version(2, "three", &[ROLLBACK_AFTER_MINUTE, CANARY]));
    run(&mut cluster);
    cluster.clock += 10_000_000;
    cluster.settle();
    assert_eq!(phase(&cluster), Some(RolloutPhase::Waiting));
    let unhealthy =
        cluster.instances("/a").iter().find(|i| cluster.state.is_current(i)).map(|i| i.id.clone());
    let unhealthy = unhealthy.expect("a canary");
    cluster.report(&unhealthy, TaskState::Running, Some(false));
    cluster.settle();
    assert_eq!(phase(&cluster), Some(RolloutPhase::Trying));
    cluster.clock += 59_999;
    cluster.report(&unhealthy, TaskState::Running, Some(true));
    cluster.settle();
    assert_eq!(phase(&cluster), Some(RolloutPhase::Waiting));
    cluster.report(&unhealthy, TaskState::Running, Some(false));
    cluster.settle();
    cluster.clock += 60_000;
    cluster.settle();
    assert!(!cluster.state.deployments.contains_key(&canary), "the canary was rolled back");
    run(&mut cluster);
    assert_eq!(version_counts(&cluster), [0, 2, 0]);

    // After the promotion, the other instances have a deadline of their own.
    let second_id = cluster.update(version(2, "three", &[ROLLBACK_AFTER_MINUTE, CANARY]));
    run(&mut cluster);
    cluster.clock += 10_000_000;
    cluster.must(Command::Promote { id: second_id.clone() });
    run_unhealthy(&mut cluster);
    assert!(cluster.state.deployments.contains_key(&second_id));
    cluster.clock += 60_000;
    run(&mut cluster);
    assert_eq!(version_counts(&cluster), [0, 2, 0]);
}

#[test]
fn only_a_new_version_starts_a_rollout() {
    let labels = [ROLLBACK_AFTER_MINUTE, CANARY];
    let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096)]);
    let no_rollouts =
        |cluster: &TestCluster| cluster.state.deployments.values().all(|d| d.rollouts.is_empty());
    // A new app has no earlier version: it stays, and its failure stays visible.
    cluster.create(version(2, "one", &labels));
    assert!(no_rollouts(&cluster));
    cluster.clock += 10_000_000;
    run_unhealthy(&mut cluster);
    assert_eq!(version_counts(&cluster), [2, 0, 0]);
    run(&mut cluster);
    cluster.update(version(3, "one", &labels));
    assert!(no_rollouts(&cluster), "scaled");
    run(&mut cluster);
    cluster.change(vec![AppChange::Restart(id())], false).expect("restarts");
    assert!(no_rollouts(&cluster), "restarted");
    run(&mut cluster);
    cluster.update(version(0, "two", &labels));
    assert!(no_rollouts(&cluster), "suspended");
    run(&mut cluster);
    assert_eq!(version_counts(&cluster), [0, 0, 0]);
    // No old instance runs, so there are no canaries; a rollback is still possible.
    cluster.update(version(2, "three", &labels));
    let rollout = cluster.state.rollout(&id()).expect("a rollout exists");
    assert_eq!((rollout.kind, rollout.phase), (RolloutKind::Rolling, RolloutPhase::Rolling));
    run(&mut cluster);
    assert_eq!(version_counts(&cluster), [0, 0, 2]);
    // Only the label of the new version counts.
    cluster.update(version(2, "one", &[]));
    assert!(no_rollouts(&cluster), "the new version has no rollout labels");
}

/// Covers the requests that users can make while a rollout awaits promotion.
#[test]
fn a_rollout_locks_its_app_and_force_starts_from_the_stable_version() {
    for label in [CANARY, BLUE_GREEN] {
        let new_count = if label == CANARY { 1 } else { 4 };
        let mut cluster = running(4);
        let before = ids(&cluster);
        let rollout = cluster.update(version(4, "two", &[label]));
        run(&mut cluster);
        let update = AppChange::Update(version(4, "three", &[label]));
        let locked = Err(Rejection::Locked(vec![rollout.clone()]));
        assert_eq!(cluster.change(vec![update], false), locked);
        assert_eq!(cluster.change(vec![AppChange::Remove(id())], false), locked);
        let scaled = AppChange::Update(version(6, "two", &[label]));
        assert_eq!(cluster.change(vec![scaled], false), locked);

        // Another version replaces the unpromoted version, not the stable one.
        force(&mut cluster, version(4, "three", &[label]));
        run(&mut cluster);
        assert_eq!(version_counts(&cluster), [4, 0, new_count]);
        assert!(before.iter().all(|id| cluster.state.instances.contains_key(id)));
        withdraw(&mut cluster);
        run(&mut cluster);
        assert_eq!(ids(&cluster), before, "withdrawn, the stable version is back");
        assert_eq!(cluster.stored("/a").app.cmd.as_deref(), Some("one"));

        // After forced scaling, the stable version has the new count and the rollout continues.
        cluster.update(version(4, "two", &[label]));
        run(&mut cluster);
        force(&mut cluster, version(6, "two", &[label]));
        run(&mut cluster);
        let new_count = if label == CANARY { 1 } else { 6 };
        assert_eq!(version_counts(&cluster), [6, new_count, 0], "{label:?}");
        withdraw(&mut cluster);
        run(&mut cluster);
        assert_eq!(version_counts(&cluster), [6, 0, 0]);
        assert!(before.iter().all(|id| cluster.state.instances.contains_key(id)));

        // A version without rollout labels is deployed directly.
        cluster.update(version(4, "two", &[label]));
        run(&mut cluster);
        force(&mut cluster, version(4, "three", &[]));
        run(&mut cluster);
        assert_eq!(version_counts(&cluster), [0, 0, 4]);
    }
}

#[test]
fn a_rollout_ends_with_its_deployment_or_its_app() {
    for label in [CANARY, BLUE_GREEN] {
        // Cancelled with force: running instances stay, up to the count.
        let mut cluster = running(4);
        let rollout = cluster.update(version(4, "two", &[label]));
        run(&mut cluster);
        cluster.must(Command::CancelDeployment { id: rollout });
        run(&mut cluster);
        let expected = if label == CANARY { [3, 1, 0] } else { [0, 4, 0] };
        assert_eq!(version_counts(&cluster), expected, "{label:?}");
        // The next change finishes it.
        cluster.update(version(3, "two", &[label]));
        run(&mut cluster);
        assert_eq!(version_counts(&cluster)[1], 3);

        // Rolled back like any other deployment.
        let mut cluster = running(4);
        let before = ids(&cluster);
        let rollout = cluster.update(version(4, "two", &[label]));
        run(&mut cluster);
        cluster.roll_back(&rollout, RollbackReason::Requested).expect("rolls back");
        run(&mut cluster);
        assert_eq!(ids(&cluster), before);

        // The app is removed: both versions are stopped.
        cluster.update(version(4, "two", &[label]));
        run(&mut cluster);
        cluster.change(vec![AppChange::Remove(id())], true).expect("removes");
        run(&mut cluster);
        assert!(cluster.state.instances.is_empty() && cluster.state.deployments.is_empty());

        // Suspending the app with force ends the rollout.
        let mut cluster = running(4);
        cluster.update(version(4, "two", &[label]));
        run(&mut cluster);
        force(&mut cluster, version(0, "two", &[label]));
        run(&mut cluster);
        assert!(cluster.state.instances.is_empty() && cluster.state.deployments.is_empty());
    }
}

#[test]
fn the_stable_version_is_maintained_during_a_rollout() {
    let mut cluster = running(2);
    cluster.update(version(2, "two", &[BLUE_GREEN]));
    run(&mut cluster);
    let stable = |cluster: &TestCluster| {
        let old = cluster.instances("/a").into_iter().filter(|i| !cluster.state.is_current(i));
        old.map(|i| i.id.clone()).collect::<Vec<_>>()
    };
    let (failing, killed) = (stable(&cluster)[0].clone(), stable(&cluster)[1].clone());
    // Tasks of the stable version start again, with their own delay.
    cluster.report(&failing, TaskState::Failed, None);
    let delay = |cluster: &TestCluster, id: &InstanceId| {
        cluster.state.delay_of(&cluster.state.instances[id])
    };
    assert_eq!(delay(&cluster, &failing).delay_ms, 1000);
    assert_eq!(cluster.stored("/a").delay, LaunchDelay::default(), "the new version has no delay");
    cluster.must(Command::ResetDelay { app_id: id() });
    assert_eq!(delay(&cluster, &failing), LaunchDelay::default());
    // A killed instance is replaced by one of the same version.
    cluster.must(Command::Decommission { ids: vec![killed.clone()] });
    run(&mut cluster);
    assert_eq!(version_counts(&cluster), [2, 2, 0]);
    assert!(stable(&cluster).contains(&failing) && !stable(&cluster).contains(&killed));
    assert_eq!(phase(&cluster), Some(RolloutPhase::Waiting));
    // Stable instances never exceed their earlier count, and none are added after promotion.
    let add = |name: &str| Command::AddStable {
        app_id: id(),
        ids: vec![InstanceId::compose(&id(), name)],
    };
    assert_eq!(cluster.must(add("x")), []);
    let deployment_id = deployment(&cluster);
    cluster.must(Command::Promote { id: deployment_id });
    assert_eq!(cluster.must(add("y")), []);
    let unknown_app = Command::AddStable { app_id: AppId::new("/b"), ids: vec![] };
    assert_eq!(cluster.apply(unknown_app), Err(Rejection::AppUnknown(AppId::new("/b"))));
}

/// Each dependency layer has its own rollout, which begins when its step is reached.
#[test]
fn dependency_layers_roll_out_in_order() {
    let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096)]);
    let make_app = |id: &str, cmd: &str, dependencies: &[&str]| {
        let mut app = version(2, cmd, &[CANARY, ROLLBACK_AFTER_MINUTE]);
        app.id = AppId::new(id);
        app.dependencies = dependencies.iter().map(|id| AppId::new(*id)).collect();
        app
    };
    let both_apps = |cmd: &str| vec![make_app("/a", cmd, &[]), make_app("/b", cmd, &["/a"])];
    let create = both_apps("one").into_iter().map(AppChange::Create).collect();
    cluster.change(create, false).expect("creates");
    cluster.finish();
    let update = both_apps("two").into_iter().map(AppChange::Update).collect();
    let deployment_id = cluster.change(update, false).expect("updates");
    let phases = |cluster: &TestCluster| {
        let rollouts = cluster.state.deployments[&deployment_id].rollouts.values();
        rollouts.map(|r| (r.phase, r.deadline.is_some())).collect::<Vec<_>>()
    };
    assert_eq!(phases(&cluster), [(RolloutPhase::Trying, true), (RolloutPhase::Pending, false)]);
    run(&mut cluster);
    cluster.clock += 10_000_000;
    cluster.must(Command::Promote { id: deployment_id.clone() });
    run(&mut cluster);
    assert_eq!(phases(&cluster), [(RolloutPhase::Proven, false), (RolloutPhase::Waiting, false)]);
    // Withdrawing the second layer also rolls back the first, because both are one deployment.
    withdraw(&mut cluster);
    run(&mut cluster);
    assert!(cluster.state.deployments.is_empty());
    assert!(cluster.state.instances.values().all(|i| cluster.state.is_current(i)));
    for app in ["/a", "/b"] {
        assert_eq!(cluster.stored(app).app.cmd.as_deref(), Some("one"));
    }
}

/// Snapshots from earlier versions have no rollout data.
#[test]
fn deployments_of_earlier_snapshots_are_read() {
    let mut cluster = running(1);
    cluster.update(version(1, "two", &[]));
    let mut value = serde_cbor::value::to_value(&cluster.state).expect("encodes");
    let serde_cbor::Value::Map(state) = &mut value else { panic!("a map") };
    let key = |name: &str| serde_cbor::Value::Text(name.into());
    let Some(serde_cbor::Value::Map(all)) = state.get_mut(&key("deployments")) else {
        panic!("deployments")
    };
    for deployment in all.values_mut() {
        let serde_cbor::Value::Map(fields) = deployment else { panic!("a map") };
        assert!(fields.remove(&key("rollouts")).is_some());
        assert!(fields.remove(&key("undoes")).is_some());
    }
    let bytes = serde_cbor::to_vec(&value).expect("encodes");
    assert!(serde_cbor::from_slice::<State>(&bytes).expect("decodes") == cluster.state);
}

#[test]
fn the_rollback_target_survives_any_number_of_rollouts() {
    let mut cluster = running(1);
    // With no over-capacity allowed, no old instance runs during the rollouts.
    for number in 0..APP_VERSIONS_MAX + 5 {
        let mut canary = version(1, &format!("trial {number}"), &[(LABEL_CANARY, "100%")]);
        canary.upgrade = UpgradeStrategy { min_health_ppm: 0, max_over_ppm: 0 };
        force(&mut cluster, canary);
        run(&mut cluster);
    }
    assert_eq!(version_counts(&cluster), [0, 0, 0]);
    withdraw(&mut cluster);
    run(&mut cluster);
    assert_eq!(version_counts(&cluster), [1, 0, 0]);
}
