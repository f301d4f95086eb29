//! Tests of canaries, blue/green deployments, automatic rollback, and user requests during a
//! rollout. `rolling` checks the bounds under random events.

use crate::bench::{TestCluster, agent, app, health_check};
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::event::Event;
use bramble_core::model::*;

const CANARY: (&str, &str) = (LABEL_CANARY, "10%");
const BLUE_GREEN: (&str, &str) = (LABEL_BLUE_GREEN, "true");
const MINUTE: (&str, &str) = (LABEL_ROLLBACK_AFTER, "60s");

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
    let mut bench = TestCluster::with(vec![agent("n1", 10_000, 4096), agent("n2", 10_000, 4096)]);
    bench.create(version(instances, "one", &[]));
    bench.finish();
    bench
}

/// Run the loops, with tasks that follow their assignments, for less time than any deadline.
fn run(bench: &mut TestCluster) {
    for _ in 0..30 {
        bench.settle();
        bench.place();
        bench.obey();
        bench.clock += 10;
    }
    bench.settle();
}

/// Run the loops, but no instance of the new version becomes healthy.
fn run_unhealthy(bench: &mut TestCluster) {
    for _ in 0..10 {
        bench.settle();
        bench.place();
        let all: Vec<Instance> = bench.state.instances.values().cloned().collect();
        for instance in all.iter().filter(|i| i.task.is_some()) {
            match instance.goal {
                Goal::Decommissioned | Goal::Stopped => {
                    bench.report(&instance.id, TaskState::Killed, None);
                }
                Goal::Running if bench.state.is_current(instance) => {
                    bench.report(&instance.id, TaskState::Running, Some(false));
                }
                Goal::Running => {}
            }
        }
        bench.clock += 10;
    }
    bench.settle();
}

/// Counts the instances with the commands "one", "two" and "three", in any state.
fn version_counts(bench: &TestCluster) -> [usize; 3] {
    let count_running = |cmd: &str| {
        let has_command =
            |i: &&&Instance| bench.state.app_of(i).and_then(|app| app.cmd.as_deref()) == Some(cmd);
        bench.instances("/a").iter().filter(has_command).count()
    };
    ["one", "two", "three"].map(count_running)
}

fn ids(bench: &TestCluster) -> Vec<InstanceId> {
    bench.instances("/a").iter().map(|i| i.id.clone()).collect()
}

fn phase(bench: &TestCluster) -> Option<RolloutPhase> {
    bench.state.rollout(&id()).map(|rollout| rollout.phase)
}

fn deployment(bench: &TestCluster) -> DeploymentId {
    bench.state.deployments.keys().next().expect("a deployment").clone()
}

fn withdraw(bench: &mut TestCluster) {
    let under_way = deployment(bench);
    bench.roll_back(&under_way, RollbackReason::Withdrawn).expect("withdraws");
}

fn force(bench: &mut TestCluster, app: App) {
    bench.change(vec![AppChange::Update(app)], true).expect("force overrides");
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
        let mut bench = running(instances);
        let mut v2 = version(instances, "two", &[(LABEL_CANARY, label)]);
        v2.upgrade = UpgradeStrategy { min_health_ppm, max_over_ppm };
        let deployment = bench.update(v2);
        run(&mut bench);
        let name = format!("{label} of {instances}, {min_health_ppm} {max_over_ppm}");
        assert_eq!(version_counts(&bench), [stable, canaries, 0], "{name}");
        assert_eq!(phase(&bench), Some(RolloutPhase::Waiting), "{name}");
        // The canary waits indefinitely.
        bench.clock += 1_000_000_000;
        run(&mut bench);
        assert_eq!(version_counts(&bench), [stable, canaries, 0], "{name}");
        bench.must(Command::Promote { id: deployment });
        run(&mut bench);
        assert_eq!(version_counts(&bench), [0, instances as usize, 0], "{name}");
        assert!(bench.state.deployments.is_empty(), "{name}");
    }
}

#[test]
fn blue_green_runs_both_versions_until_promotion() {
    // (old count, new count): the stable set keeps its own count until the new one is promoted.
    for (old, new) in [(3, 3), (2, 4), (4, 1)] {
        let mut bench = running(old);
        let mut v2 = version(new, "two", &[BLUE_GREEN]);
        v2.upgrade = UpgradeStrategy { min_health_ppm: PPM, max_over_ppm: 0 };
        let deployment = bench.update(v2);
        run(&mut bench);
        assert_eq!(version_counts(&bench), [old as usize, new as usize, 0]);
        assert_eq!(phase(&bench), Some(RolloutPhase::Waiting));
        bench.must(Command::Promote { id: deployment });
        run(&mut bench);
        assert_eq!(version_counts(&bench), [0, new as usize, 0]);
        assert!(bench.state.deployments.is_empty());
    }
}

#[test]
fn withdrawing_does_not_touch_the_old_tasks() {
    for label in [CANARY, BLUE_GREEN] {
        let mut bench = running(3);
        let before = ids(&bench);
        bench.update(version(5, "two", &[label]));
        run(&mut bench);
        let started = bench.events.len();
        withdraw(&mut bench);
        let undone = bench.events[started..].iter().find_map(|event| match event {
            Event::DeploymentRolledBack { reason, .. } => Some(reason.clone()),
            _ => None,
        });
        assert_eq!(undone, Some(RollbackReason::Withdrawn));
        run(&mut bench);
        assert_eq!(ids(&bench), before, "{label:?}: the same instances, none started anew");
        assert!(bench.state.deployments.is_empty());
        let stored = &bench.stored("/a").app;
        assert_eq!((stored.cmd.as_deref(), stored.instances), (Some("one"), 3));
        // The app is unlocked for the next rollout, which has its own version.
        let next = bench.update(version(3, "two", &[label]));
        run(&mut bench);
        bench.must(Command::Promote { id: next });
        run(&mut bench);
        assert_eq!(version_counts(&bench), [0, 3, 0]);
    }
}

#[test]
fn only_waiting_rollouts_are_promoted_and_only_staged_ones_withdrawn() {
    let mut bench = running(2);
    let unknown_id = DeploymentId::new("none");
    let unknown = Err(Rejection::DeploymentUnknown(unknown_id.clone()));
    assert_eq!(bench.apply(Command::Promote { id: unknown_id.clone() }), unknown);
    assert_eq!(bench.apply(Command::ReviewRollouts { id: unknown_id.clone() }), unknown);
    let withdrawn = bench.roll_back(&unknown_id, RollbackReason::Withdrawn);
    assert_eq!(withdrawn, Err(Rejection::DeploymentUnknown(unknown_id)));

    let rolling = bench.update(version(2, "two", &[MINUTE]));
    let not_staged = bench.roll_back(&rolling, RollbackReason::Withdrawn);
    assert_eq!(not_staged, Err(Rejection::NotStaged(rolling.clone())));
    let not_waiting = Rejection::NotWaiting { id: rolling.clone(), still: vec![] };
    assert_eq!(bench.apply(Command::Promote { id: rolling.clone() }), Err(not_waiting));
    let overdue = RollbackReason::Overdue { app_id: id(), after_ms: 60_000 };
    assert_eq!(bench.roll_back(&rolling, overdue), Err(Rejection::NotOverdue(rolling)));
    run(&mut bench);

    let canary = bench.update(version(2, "three", &[CANARY]));
    bench.settle();
    let still = Rejection::NotWaiting { id: canary.clone(), still: vec![id()] };
    assert!(still.to_string().contains("/a"), "{still}");
    assert_eq!(bench.apply(Command::Promote { id: canary.clone() }), Err(still));
    run(&mut bench);
    bench.must(Command::Promote { id: canary.clone() });
    let twice = Rejection::NotWaiting { id: canary.clone(), still: vec![] };
    assert_eq!(bench.apply(Command::Promote { id: canary.clone() }), Err(twice));
    // A promoted version can still be withdrawn while it replaces the old one.
    withdraw(&mut bench);
    run(&mut bench);
    assert_eq!(version_counts(&bench), [0, 2, 0]);
}

#[test]
fn a_version_that_never_becomes_healthy_is_rolled_back() {
    for labels in [&[MINUTE][..], &[MINUTE, CANARY], &[MINUTE, BLUE_GREEN]] {
        let mut bench = running(3);
        let before = ids(&bench);
        let failed = bench.update(version(3, "two", labels));
        let deadline = Time(bench.clock + 60_000);
        run_unhealthy(&mut bench);
        assert_eq!(bramble_core::deploy::next_deadline(&bench.state), Some(deadline));
        assert!(bench.state.deployments.contains_key(&failed), "it still has time");
        bench.clock = deadline.0 - 1;
        bench.settle();
        assert!(bench.state.deployments.contains_key(&failed), "it still has time");
        bench.clock = deadline.0;
        bench.settle();
        let rollback = bench.state.deployments.values().next().expect("the way back");
        let reason = RollbackReason::Overdue { app_id: id(), after_ms: 60_000 };
        assert_eq!(
            reason.to_string(),
            "The new version of /a was not healthy within 60 s",
            "what users read"
        );
        assert_eq!(
            rollback.rollback_of,
            Some(RollbackOf { id: failed.clone(), reason: reason.clone() })
        );
        let emitted = bench.events.iter().any(|event| {
            matches!(event, Event::DeploymentRolledBack { id, reason: r, .. }
                if *id == failed && *r == reason)
        });
        assert!(emitted, "the rollback emits an event");
        run(&mut bench);
        assert_eq!(ids(&bench), before, "{labels:?}: the old instances were never touched");
        assert!(bench.state.deployments.is_empty());
        assert_eq!(bench.stored("/a").app.cmd.as_deref(), Some("one"));
        let event_count = bench.events.len();
        bench.clock += 1_000_000;
        run(&mut bench);
        assert_eq!(bench.events.len(), event_count, "nothing follows");
    }
}

#[test]
fn a_partial_rolling_update_is_rolled_back() {
    let mut bench = running(4);
    let mut v2 = version(4, "two", &[MINUTE]);
    v2.upgrade = UpgradeStrategy { min_health_ppm: PPM / 2, max_over_ppm: 0 };
    bench.update(v2);
    bench.settle();
    bench.place();
    bench.obey();
    bench.settle();
    bench.place();
    // Two old instances were stopped, and their replacements do not work.
    run_unhealthy(&mut bench);
    assert_eq!(version_counts(&bench), [2, 2, 0]);
    let retained: Vec<InstanceId> = bench
        .instances("/a")
        .iter()
        .filter(|i| !bench.state.is_current(i))
        .map(|i| i.id.clone())
        .collect();
    bench.clock += 60_000;
    run(&mut bench);
    assert_eq!(version_counts(&bench), [4, 0, 0]);
    assert!(retained.iter().all(|id| bench.state.instances.contains_key(id)));
}

#[test]
fn rollout_deadlines_pause_and_restart() {
    // A deployment that is healthy in time is not rolled back at its deadline, whatever happens
    // after that.
    let mut bench = running(2);
    bench.update(version(2, "two", &[MINUTE]));
    run(&mut bench);
    assert!(bench.state.deployments.is_empty());

    // Waiting uses no time; after a failure while waiting, a canary gets the full time again.
    let canary = bench.update(version(2, "three", &[MINUTE, CANARY]));
    run(&mut bench);
    bench.clock += 10_000_000;
    bench.settle();
    assert_eq!(phase(&bench), Some(RolloutPhase::Waiting));
    let unhealthy =
        bench.instances("/a").iter().find(|i| bench.state.is_current(i)).map(|i| i.id.clone());
    let unhealthy = unhealthy.expect("a canary");
    bench.report(&unhealthy, TaskState::Running, Some(false));
    bench.settle();
    assert_eq!(phase(&bench), Some(RolloutPhase::Trying));
    bench.clock += 59_999;
    bench.report(&unhealthy, TaskState::Running, Some(true));
    bench.settle();
    assert_eq!(phase(&bench), Some(RolloutPhase::Waiting));
    bench.report(&unhealthy, TaskState::Running, Some(false));
    bench.settle();
    bench.clock += 60_000;
    bench.settle();
    assert!(!bench.state.deployments.contains_key(&canary), "it withdrew itself");
    run(&mut bench);
    assert_eq!(version_counts(&bench), [0, 2, 0]);

    // After the promotion, the other instances have a deadline of their own.
    let second_id = bench.update(version(2, "three", &[MINUTE, CANARY]));
    run(&mut bench);
    bench.clock += 10_000_000;
    bench.must(Command::Promote { id: second_id.clone() });
    run_unhealthy(&mut bench);
    assert!(bench.state.deployments.contains_key(&second_id));
    bench.clock += 60_000;
    run(&mut bench);
    assert_eq!(version_counts(&bench), [0, 2, 0]);
}

#[test]
fn only_a_new_version_starts_a_rollout() {
    let labels = [MINUTE, CANARY];
    let mut bench = TestCluster::with(vec![agent("n1", 10_000, 4096)]);
    let no_rollouts =
        |bench: &TestCluster| bench.state.deployments.values().all(|d| d.rollouts.is_empty());
    // A new app has no earlier version: it stays, and its failure stays visible.
    bench.create(version(2, "one", &labels));
    assert!(no_rollouts(&bench));
    bench.clock += 10_000_000;
    run_unhealthy(&mut bench);
    assert_eq!(version_counts(&bench), [2, 0, 0]);
    run(&mut bench);
    bench.update(version(3, "one", &labels));
    assert!(no_rollouts(&bench), "scaled");
    run(&mut bench);
    bench.change(vec![AppChange::Restart(id())], false).expect("restarts");
    assert!(no_rollouts(&bench), "restarted");
    run(&mut bench);
    bench.update(version(0, "two", &labels));
    assert!(no_rollouts(&bench), "suspended");
    run(&mut bench);
    assert_eq!(version_counts(&bench), [0, 0, 0]);
    // No old instance runs, so there are no canaries; a rollback is still possible.
    bench.update(version(2, "three", &labels));
    let rollout = bench.state.rollout(&id()).expect("a way back");
    assert_eq!((rollout.kind, rollout.phase), (RolloutKind::Rolling, RolloutPhase::Rolling));
    run(&mut bench);
    assert_eq!(version_counts(&bench), [0, 0, 2]);
    // Only the label of the new version counts.
    bench.update(version(2, "one", &[]));
    assert!(no_rollouts(&bench), "its labels ask for nothing");
}

/// Covers the requests that users can make while a rollout awaits promotion.
#[test]
fn a_rollout_locks_its_app_and_force_starts_from_the_stable_version() {
    for label in [CANARY, BLUE_GREEN] {
        let new_count = if label == CANARY { 1 } else { 4 };
        let mut bench = running(4);
        let before = ids(&bench);
        let rollout = bench.update(version(4, "two", &[label]));
        run(&mut bench);
        let update = AppChange::Update(version(4, "three", &[label]));
        let locked = Err(Rejection::Locked(vec![rollout.clone()]));
        assert_eq!(bench.change(vec![update], false), locked);
        assert_eq!(bench.change(vec![AppChange::Remove(id())], false), locked);
        let scaled = AppChange::Update(version(6, "two", &[label]));
        assert_eq!(bench.change(vec![scaled], false), locked);

        // Another version replaces the unpromoted version, not the stable one.
        force(&mut bench, version(4, "three", &[label]));
        run(&mut bench);
        assert_eq!(version_counts(&bench), [4, 0, new_count]);
        assert!(before.iter().all(|id| bench.state.instances.contains_key(id)));
        withdraw(&mut bench);
        run(&mut bench);
        assert_eq!(ids(&bench), before, "withdrawn, the stable version is back");
        assert_eq!(bench.stored("/a").app.cmd.as_deref(), Some("one"));

        // After forced scaling, the stable version has the new count and the rollout continues.
        bench.update(version(4, "two", &[label]));
        run(&mut bench);
        force(&mut bench, version(6, "two", &[label]));
        run(&mut bench);
        let new_count = if label == CANARY { 1 } else { 6 };
        assert_eq!(version_counts(&bench), [6, new_count, 0], "{label:?}");
        withdraw(&mut bench);
        run(&mut bench);
        assert_eq!(version_counts(&bench), [6, 0, 0]);
        assert!(before.iter().all(|id| bench.state.instances.contains_key(id)));

        // A version without rollout labels is deployed directly.
        bench.update(version(4, "two", &[label]));
        run(&mut bench);
        force(&mut bench, version(4, "three", &[]));
        run(&mut bench);
        assert_eq!(version_counts(&bench), [0, 0, 4]);
    }
}

#[test]
fn a_rollout_ends_with_its_deployment_or_its_app() {
    for label in [CANARY, BLUE_GREEN] {
        // Cancelled with force: running instances stay, up to the count.
        let mut bench = running(4);
        let rollout = bench.update(version(4, "two", &[label]));
        run(&mut bench);
        bench.must(Command::CancelDeployment { id: rollout });
        run(&mut bench);
        let expected = if label == CANARY { [3, 1, 0] } else { [0, 4, 0] };
        assert_eq!(version_counts(&bench), expected, "{label:?}");
        // The next change finishes it.
        bench.update(version(3, "two", &[label]));
        run(&mut bench);
        assert_eq!(version_counts(&bench)[1], 3);

        // Rolled back like any other deployment.
        let mut bench = running(4);
        let before = ids(&bench);
        let rollout = bench.update(version(4, "two", &[label]));
        run(&mut bench);
        bench.roll_back(&rollout, RollbackReason::Requested).expect("rolls back");
        run(&mut bench);
        assert_eq!(ids(&bench), before);

        // The app is removed: both versions are stopped.
        bench.update(version(4, "two", &[label]));
        run(&mut bench);
        bench.change(vec![AppChange::Remove(id())], true).expect("removes");
        run(&mut bench);
        assert!(bench.state.instances.is_empty() && bench.state.deployments.is_empty());

        // Suspending the app with force ends the rollout.
        let mut bench = running(4);
        bench.update(version(4, "two", &[label]));
        run(&mut bench);
        force(&mut bench, version(0, "two", &[label]));
        run(&mut bench);
        assert!(bench.state.instances.is_empty() && bench.state.deployments.is_empty());
    }
}

#[test]
fn the_stable_version_is_maintained_during_a_rollout() {
    let mut bench = running(2);
    bench.update(version(2, "two", &[BLUE_GREEN]));
    run(&mut bench);
    let stable = |bench: &TestCluster| {
        let old = bench.instances("/a").into_iter().filter(|i| !bench.state.is_current(i));
        old.map(|i| i.id.clone()).collect::<Vec<_>>()
    };
    let (failing, killed) = (stable(&bench)[0].clone(), stable(&bench)[1].clone());
    // Tasks of the stable version start again, with their own delay.
    bench.report(&failing, TaskState::Failed, None);
    let delay =
        |bench: &TestCluster, id: &InstanceId| bench.state.delay_of(&bench.state.instances[id]);
    assert_eq!(delay(&bench, &failing).delay_ms, 1000);
    assert_eq!(bench.stored("/a").delay, LaunchDelay::default(), "the new one is not to blame");
    bench.must(Command::ResetDelay { app_id: id() });
    assert_eq!(delay(&bench, &failing), LaunchDelay::default());
    // A killed instance is replaced by one of the same version.
    bench.must(Command::Decommission { ids: vec![killed.clone()] });
    run(&mut bench);
    assert_eq!(version_counts(&bench), [2, 2, 0]);
    assert!(stable(&bench).contains(&failing) && !stable(&bench).contains(&killed));
    assert_eq!(phase(&bench), Some(RolloutPhase::Waiting));
    // Stable instances never exceed their earlier count, and none are added after promotion.
    let add = |name: &str| Command::AddStable {
        app_id: id(),
        ids: vec![InstanceId::compose(&id(), name)],
    };
    assert_eq!(bench.must(add("x")), []);
    let under_way = deployment(&bench);
    bench.must(Command::Promote { id: under_way });
    assert_eq!(bench.must(add("y")), []);
    let unknown_app = Command::AddStable { app_id: AppId::new("/b"), ids: vec![] };
    assert_eq!(bench.apply(unknown_app), Err(Rejection::AppUnknown(AppId::new("/b"))));
}

/// Each dependency layer has its own rollout, which begins when its step is reached.
#[test]
fn dependency_layers_roll_out_in_order() {
    let mut bench = TestCluster::with(vec![agent("n1", 10_000, 4096)]);
    let make_app = |id: &str, cmd: &str, dependencies: &[&str]| {
        let mut app = version(2, cmd, &[CANARY, MINUTE]);
        app.id = AppId::new(id);
        app.dependencies = dependencies.iter().map(|id| AppId::new(*id)).collect();
        app
    };
    let both_apps = |cmd: &str| vec![make_app("/a", cmd, &[]), make_app("/b", cmd, &["/a"])];
    let create = both_apps("one").into_iter().map(AppChange::Create).collect();
    bench.change(create, false).expect("creates");
    bench.finish();
    let update = both_apps("two").into_iter().map(AppChange::Update).collect();
    let deployment_id = bench.change(update, false).expect("updates");
    let phases = |bench: &TestCluster| {
        let rollouts = bench.state.deployments[&deployment_id].rollouts.values();
        rollouts.map(|r| (r.phase, r.deadline.is_some())).collect::<Vec<_>>()
    };
    assert_eq!(phases(&bench), [(RolloutPhase::Trying, true), (RolloutPhase::Pending, false)]);
    run(&mut bench);
    bench.clock += 10_000_000;
    bench.must(Command::Promote { id: deployment_id.clone() });
    run(&mut bench);
    assert_eq!(phases(&bench), [(RolloutPhase::Proven, false), (RolloutPhase::Waiting, false)]);
    // Withdrawing the second layer also rolls back the first, because both are one deployment.
    withdraw(&mut bench);
    run(&mut bench);
    assert!(bench.state.deployments.is_empty());
    assert!(bench.state.instances.values().all(|i| bench.state.is_current(i)));
    for app in ["/a", "/b"] {
        assert_eq!(bench.stored(app).app.cmd.as_deref(), Some("one"));
    }
}

/// Snapshots from earlier versions have no rollout data.
#[test]
fn deployments_of_earlier_snapshots_are_read() {
    let mut bench = running(1);
    bench.update(version(1, "two", &[]));
    let mut value = serde_cbor::value::to_value(&bench.state).expect("encodes");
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
    assert!(serde_cbor::from_slice::<State>(&bytes).expect("decodes") == bench.state);
}

#[test]
fn the_rollback_target_survives_any_number_of_rollouts() {
    let mut bench = running(1);
    // With no over-capacity allowed, no old instance runs during the rollouts.
    for number in 0..APP_VERSIONS_MAX + 5 {
        let mut canary = version(1, &format!("trial {number}"), &[(LABEL_CANARY, "100%")]);
        canary.upgrade = UpgradeStrategy { min_health_ppm: 0, max_over_ppm: 0 };
        force(&mut bench, canary);
        run(&mut bench);
    }
    assert_eq!(version_counts(&bench), [0, 0, 0]);
    withdraw(&mut bench);
    run(&mut bench);
    assert_eq!(version_counts(&bench), [1, 0, 0]);
}
