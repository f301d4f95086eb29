//! Edge cases of deployments, each from a row of Marathon's contract (section 8); and constraints,
//! which hold for every task of a configuration at every moment of a change.

use crate::harness::{TestCluster, agent, app, cases, health_check};
use crate::scheduling::holds;
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::event::Event;
use bramble_core::model::*;
use bramble_core::state_machine::DEPLOYMENTS_MAX;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn version(id: &str, instances: u32, cmd: &str) -> App {
    App { cmd: Some(cmd.into()), ..app(id, instances) }
}

fn running(apps: &[App]) -> TestCluster {
    let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096)]);
    let create = apps.iter().cloned().map(AppChange::Create).collect();
    cluster.change(create, false).expect("creates");
    cluster.finish();
    cluster
}

#[test]
fn unhealthy_tasks_are_replaced_first() {
    let mut v1 = version("/a", 4, "one");
    v1.health_checks = vec![health_check()];
    v1.upgrade = UpgradeStrategy { min_health_ppm: PPM / 2, max_over_ppm: 0 };
    let mut cluster = running(&[v1.clone()]);
    let ids: Vec<InstanceId> = cluster.instances("/a").iter().map(|i| i.id.clone()).collect();
    let unhealthy: BTreeSet<InstanceId> = [ids[1].clone(), ids[3].clone()].into();
    for id in &unhealthy {
        cluster.report(id, TaskState::Running, Some(false));
    }
    cluster.update(App { cmd: Some("two".into()), ..v1 });
    cluster.settle();
    let stopping = cluster.instances("/a").into_iter().filter(|i| i.goal == Goal::Decommissioned);
    assert_eq!(stopping.map(|i| i.id.clone()).collect::<BTreeSet<_>>(), unhealthy);
}

#[test]
fn a_hundred_deployments_run_at_once() {
    let mut cluster = TestCluster::empty();
    let deployments: Vec<DeploymentId> =
        (0..DEPLOYMENTS_MAX).map(|n| cluster.create(app(&format!("/a{n}"), 1))).collect();
    let one_more = AppChange::Create(app("/more", 1));
    let full = Err(Rejection::DeploymentsFull { max: DEPLOYMENTS_MAX });
    assert_eq!(cluster.change(vec![one_more.clone()], false), full);
    assert_eq!(cluster.change(vec![one_more.clone()], true), full, "force only overrides locks");
    // A deployment that replaces another one is always allowed.
    cluster.change(vec![AppChange::Update(app("/a0", 2))], true).expect("replaces a deployment");
    cluster.roll_back(&deployments[1], RollbackReason::Requested).expect("replaces a deployment");
    assert_eq!(cluster.change(vec![one_more.clone()], false), full);
    cluster.must(Command::CancelDeployment { id: deployments[2].clone() });
    cluster.change(vec![one_more], false).expect("there is room again");
}

#[test]
fn a_rollback_restores_only_what_the_deployment_changed() {
    let mut cluster = running(&[version("/a", 2, "one"), version("/b", 1, "one")]);
    let mut web = version("/a", 2, "two");
    web.resources.cpus_milli = 1_000_000;
    let new = AppChange::Create(version("/c", 1, "one"));
    let stuck = cluster.change(vec![AppChange::Update(web), new], false).expect("starts");
    cluster.update(version("/b", 3, "two"));
    cluster.settle();
    cluster.roll_back(&stuck, RollbackReason::Requested).expect("rolls back");
    cluster.finish();
    let cmd = |id: &str| cluster.stored(id).app.cmd.clone();
    assert_eq!((cmd("/a").as_deref(), cmd("/b").as_deref()), (Some("one"), Some("two")));
    assert_eq!(cluster.instances("/b").len(), 3);
    assert!(
        !cluster.state.apps.contains_key(&AppId::new("/c")),
        "an app that the deployment created is removed"
    );
    // Rolling back a change of only the instance count just scales the app back.
    let before: BTreeSet<InstanceId> =
        cluster.instances("/a").iter().map(|i| i.id.clone()).collect();
    let scaled = cluster.update(version("/a", 5, "one"));
    cluster.settle();
    cluster.roll_back(&scaled, RollbackReason::Requested).expect("rolls back");
    cluster.finish();
    let after: BTreeSet<InstanceId> =
        cluster.instances("/a").iter().map(|i| i.id.clone()).collect();
    assert_eq!(after, before);
}

#[test]
fn force_cancels_and_restores_nothing() {
    let mut v1 = version("/a", 2, "one");
    v1.upgrade = UpgradeStrategy { min_health_ppm: PPM / 2, max_over_ppm: 0 };
    let mut cluster = running(&[v1.clone()]);
    let second = cluster.update(App { cmd: Some("two".into()), ..v1.clone() });
    cluster.settle();
    cluster.place();
    cluster.obey();
    let started = cluster.events.len();
    let third = App { cmd: Some("three".into()), ..v1 };
    cluster.change(vec![AppChange::Update(third)], true).expect("force overrides");
    let events: Vec<&Event> = cluster.events[started..].iter().collect();
    let cancelled =
        |e: &&&Event| matches!(e, Event::DeploymentCancelled { id, .. } if *id == second);
    assert_eq!(events.iter().filter(cancelled).count(), 1);
    assert!(!events.iter().any(|e| matches!(e, Event::DeploymentRolledBack { .. })));
    assert_eq!(cluster.stored("/a").app.cmd.as_deref(), Some("three"));
    cluster.finish();
    assert!(cluster.instances("/a").iter().all(|i| cluster.state.is_current(i)));
}

#[test]
fn a_task_that_does_not_start_is_replaced() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    cluster.create(app("/a", 1));
    cluster.settle();
    cluster.place();
    let first = cluster.instances("/a")[0].id.clone();
    let start = cluster.clock;
    cluster.clock += 299_000;
    cluster.settle();
    assert_eq!(cluster.instances("/a").len(), 1, "the start timeout has not expired");
    // As long as its agent sends reports, the task counts as starting: an image may take long to
    // pull.
    cluster.report(&first, TaskState::Staging, None);
    cluster.clock = start + 300_000;
    cluster.settle();
    assert_eq!(cluster.instances("/a").len(), 1);
    let wake = bramble_core::deploy::next_stuck(&cluster.state);
    assert_eq!(wake, Some(Time(start + 299_000 + 300_000)));
    cluster.report(&first, TaskState::Starting, None);
    cluster.clock += 300_000;
    cluster.settle();
    let goals: Vec<Goal> = cluster.instances("/a").iter().map(|i| i.goal).collect();
    assert_eq!(goals.iter().filter(|g| **g == Goal::Decommissioned).count(), 1);
    assert_eq!(goals.len(), 2, "a replacement is added");
    cluster.report(&first, TaskState::Killed, None);
    assert_eq!(cluster.stored("/a").delay, LaunchDelay::default(), "a kill is not a failure");
    cluster.finish();
    // A running task needs no reports.
    cluster.clock += 10_000_000;
    assert_eq!(cluster.deployer(), []);
    assert_eq!(bramble_core::deploy::next_stuck(&cluster.state), None);
}

fn rule() -> impl proptest::strategy::Strategy<Value = Constraint> {
    use Operator::*;
    let field = prop_oneof![Just("hostname"), Just("rack")];
    let rule = prop_oneof![
        Just((Unique, None)),
        Just((Cluster, None)),
        Just((GroupBy, None)),
        Just((GroupBy, Some("2".to_string()))),
        (1..3u8).prop_map(|n| (MaxPer, Some(n.to_string()))),
        Just((Like, Some("r1|n1".to_string()))),
        Just((Unlike, Some("r1|n1".to_string()))),
    ];
    (field, rule).prop_map(|(field, (operator, value))| Constraint {
        field: field.into(),
        operator,
        value,
    })
}

/// Check every placement against the existing tasks of its own configuration.
fn place(cluster: &mut TestCluster) {
    let before = cluster.state.clone();
    let decisions = cluster.place().decisions;
    let mut placed: Vec<(Time, u64, TaskPlacement)> = Vec::new();
    let placement_on = |id: &AgentId| {
        let agent = &before.agents[id];
        (agent.name.clone(), agent.attributes.clone())
    };
    let config = |i: &Instance| before.app_of(i).expect("its definition").last_config_change;
    for instance in before.instances.values() {
        if let Some(task) = &instance.task {
            placed.push((config(instance), task.staged_at.0, placement_on(&task.agent_id)));
        }
    }
    placed.sort_by_key(|(_, at, _)| *at);
    for decision in decisions {
        let instance = &before.instances[&decision.instance_id];
        let app = before.app_of(instance).expect("its definition");
        let instance_config = config(instance);
        let same_config: Vec<TaskPlacement> = placed
            .iter()
            .filter(|(c, _, _)| *c == instance_config)
            .map(|(_, _, p)| p.clone())
            .collect();
        let placement = placement_on(&decision.agent_id);
        for rule in &app.constraints {
            assert!(
                holds(rule, &placement, &same_config),
                "{rule:?} at {placement:?} beside {same_config:?}"
            );
        }
        placed.push((instance_config, u64::MAX, placement));
    }
}

proptest! {
    #![proptest_config(cases(150))]

    #[test]
    fn constraints_hold_at_every_moment_of_a_change(
        rules in prop::collection::vec(rule(), 1..3),
        counts in (1..5u32, 1..5u32),
        label in prop::option::of(prop_oneof![
            Just((LABEL_CANARY, "50%")), Just((LABEL_BLUE_GREEN, "true"))
        ]),
        exits in prop::collection::vec((any::<usize>(), any::<bool>()), 0..20),
        intervene in any::<bool>(),
    ) {
        let agent_in_rack = |name: &str, rack: &str| {
            let mut agent = agent(name, 10_000, 4096);
            agent.attributes = [("rack".to_string(), rack.to_string())].into();
            agent
        };
        let mut cluster =
            TestCluster::with(vec![agent_in_rack("n1", "r1"), agent_in_rack("n2", "r1"), agent_in_rack("n3", "r2")]);
        let mut v1 = version("/a", counts.0, "one");
        v1.constraints = rules;
        cluster.create(v1.clone());
        let mut v2 = App { cmd: Some("two".into()), instances: counts.1, ..v1 };
        v2.labels = label.into_iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        for (at, (nth, killed)) in exits.iter().enumerate() {
            if at == 5 {
                cluster.change(vec![AppChange::Update(v2.clone())], true).expect("updates");
            }
            if at == 15 && intervene {
                cluster.promote_all();
            } else if at == 15 && let Some(id) = cluster.state.deployments.keys().next().cloned() {
                cluster.roll_back(&id, RollbackReason::Requested).expect("rolls back");
            }
            cluster.settle();
            place(&mut cluster);
            cluster.obey();
            let tasks: Vec<InstanceId> = cluster.state.instances.values()
                .filter(|i| i.task.is_some()).map(|i| i.id.clone()).collect();
            if let Some(id) = tasks.get(nth % tasks.len().max(1)) {
                match killed {
                    true => { cluster.must(Command::Decommission { ids: vec![id.clone()] }); }
                    false => cluster.report(id, TaskState::Failed, None),
                }
            }
            cluster.clock += 400_000;
        }
    }
}
