//! Tests of draining: a drained agent gets no new tasks, and its tasks migrate within the bounds of
//! their app.

use crate::harness::{TestCluster, agent, app, cases, pod, resident};
use bramble_core::command::{AppChange, Command, InstancePlacement, Rejection};
use bramble_core::deploy::{self, DrainStatus};
use bramble_core::event::{Event, RefusedAssignment};
use bramble_core::model::*;
use proptest::prelude::*;

fn drain(cluster: &mut TestCluster, agent: &str) -> Vec<Event> {
    cluster.must(Command::Drain { agent_id: AgentId::new(agent) })
}

fn undrain(cluster: &mut TestCluster, agent: &str) -> Vec<Event> {
    cluster.must(Command::Undrain { agent_id: AgentId::new(agent) })
}

fn three_agents() -> TestCluster {
    TestCluster::with(["n1", "n2", "n3"].map(|name| agent(name, 1000, 160)).to_vec())
}

fn hosts(cluster: &TestCluster, id: &str) -> Vec<String> {
    let tasks = cluster.instances(id).into_iter().filter_map(|i| i.task.as_ref());
    let mut hosts: Vec<String> = tasks.map(|t| t.host.clone()).collect();
    hosts.sort();
    hosts
}

fn running_count(state: &State, id: &str) -> u32 {
    let running =
        state.instances.values().filter(|i| i.goal == Goal::Running && i.app_id.as_str() == id);
    let tasks = running.filter_map(|i| i.task.as_ref());
    tasks.filter(|t| t.state == TaskState::Running).count() as u32
}

/// The reasons why tasks are still on an agent.
fn drain_statuses(cluster: &TestCluster, agent: &str) -> Vec<DrainStatus> {
    deploy::remaining_tasks(&cluster.state, &AgentId::new(agent))
        .into_iter()
        .map(|remaining| remaining.status)
        .collect()
}

fn app_with_upgrade(id: &str, instances: u32, min_health_ppm: u64, max_over_ppm: u64) -> App {
    let upgrade = UpgradeStrategy { min_health_ppm, max_over_ppm };
    App { upgrade, ..app(id, instances) }
}

#[test]
fn a_drained_agent_rejects_tasks_with_a_reason() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 100)]);
    let id = AgentId::new("n1");
    let emitted = drain(&mut cluster, "n1");
    assert_eq!(emitted, [Event::AgentDraining { agent_id: id.clone(), draining: true }]);
    assert_eq!(drain(&mut cluster, "n1"), [], "the agent is already drained");
    let since = cluster.state.draining[&id].since;
    cluster.clock += 5000;
    cluster.must(Command::SetReachable { agent_id: id.clone(), reachable: false });
    cluster.must(Command::RegisterAgent { agent: agent("n1", 1000, 100) });
    assert_eq!(cluster.state.draining[&id].since, since, "the drain survives a reconnect");
    cluster.create(app("/a", 1));
    cluster.settle();
    let reasons = cluster.place().refused[0].per_agent[0].1.clone();
    assert_eq!(reasons[0].as_str(), "AgentMaintenance");
    assert_eq!(reasons[0].remedy().to_string(), "bramble node undrain n1");
    // The scheduler may have chosen the agent before it was drained.
    let instance_id = cluster.instances("/a")[0].id.clone();
    let placed = InstancePlacement {
        retains_layer: false,
        instance_id: instance_id.clone(),
        agent_id: id.clone(),
        ports: vec![31_000],
        devices: vec![],
    };
    let events = cluster.must(Command::Assign { assignments: vec![placed] });
    let reason = RefusedAssignment::AgentDraining;
    assert_eq!(events, [Event::AssignmentRefused { instance_id, agent_id: id.clone(), reason }]);
    let emitted = undrain(&mut cluster, "n1");
    assert_eq!(emitted, [Event::AgentDraining { agent_id: id, draining: false }]);
    assert_eq!(undrain(&mut cluster, "n1"), []);
    cluster.finish();
    assert_eq!(hosts(&cluster, "/a"), ["n1"]);
    for command in [
        Command::Drain { agent_id: AgentId::new("n9") },
        Command::Undrain { agent_id: AgentId::new("n9") },
    ] {
        assert_eq!(cluster.apply(command), Err(Rejection::AgentUnknown(AgentId::new("n9"))));
    }
}

#[test]
fn the_upgrade_strategy_limits_concurrent_migrations() {
    // (min, over, tasks stopped, instances added) in the first pass, for 6 instances with 2 on n1
    let half = PPM / 2;
    for (min, max_over, stopped, added) in
        [(PPM, 0, 0, 1), (PPM, PPM, 0, 2), (half, 0, 2, 0), (half, half, 2, 2), (0, 0, 2, 0)]
    {
        let mut cluster = three_agents();
        cluster.create(app_with_upgrade("/a", 6, min, max_over));
        cluster.finish();
        assert_eq!(hosts(&cluster, "/a"), ["n1", "n1", "n2", "n2", "n3", "n3"]);
        drain(&mut cluster, "n1");
        let ids = |command: &Command| match command {
            Command::Decommission { ids } => (ids.len(), 0),
            Command::AddInstances { ids, .. } => (0, ids.len()),
            other => panic!("{other:?}"),
        };
        let first: Vec<_> = cluster.deployer().iter().map(ids).collect();
        let totals = first.iter().fold((0, 0), |(a, b), (c, d)| (a + c, b + d));
        assert_eq!(totals, (stopped, added), "{min} {max_over}");
        cluster.finish();
        assert_eq!(hosts(&cluster, "/a"), ["n2", "n2", "n2", "n3", "n3", "n3"]);
        assert_eq!(drain_statuses(&cluster, "n1"), []);
    }
}

#[test]
fn a_singleton_migrates_only_if_its_replacement_fits() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 100), agent("n2", 1000, 16)]);
    let singleton = |id: &str| {
        let mut app = app(id, 1);
        app.labels.insert(LABEL_SINGLE_INSTANCE.into(), "true".into());
        app
    };
    for id in ["/a", "/b"] {
        cluster.create(App {
            constraints: vec![Constraint {
                field: "hostname".into(),
                operator: Operator::Unlike,
                value: Some("n3".into()),
            }],
            ..singleton(id)
        });
    }
    // Both tasks are on n1, because n2 is unreachable.
    cluster.must(Command::SetReachable { agent_id: AgentId::new("n2"), reachable: false });
    cluster.finish();
    cluster.must(Command::RegisterAgent { agent: agent("n2", 1000, 16) });
    drain(&mut cluster, "n1");
    cluster.settle();
    let goals = |cluster: &TestCluster| {
        let all = cluster.state.instances.values();
        all.map(|i| (i.app_id.to_string(), i.goal)).collect::<Vec<_>>()
    };
    let expected = [("/a".to_string(), Goal::Decommissioned), ("/b".to_string(), Goal::Running)];
    assert_eq!(goals(&cluster), expected, "n2 has room for one of the two");
    let statuses = drain_statuses(&cluster, "n1");
    assert_eq!(statuses[0], DrainStatus::Stopping);
    let DrainStatus::NoCapacity(agents) = &statuses[1] else { panic!("{statuses:?}") };
    let n2 = agents.iter().find(|(id, _)| id.as_str() == "n2").expect("n2 is listed");
    assert_eq!(n2.1[0].as_str(), "InsufficientMemory");
    cluster.finish();
    assert_eq!(
        (hosts(&cluster, "/a"), hosts(&cluster, "/b")),
        (vec!["n2".into()], vec!["n1".into()])
    );
    cluster.must(Command::RegisterAgent { agent: agent("n2", 1000, 100) });
    cluster.finish();
    assert_eq!(hosts(&cluster, "/b"), ["n2"]);
}

#[test]
fn resident_and_unplaceable_tasks_stay() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 100)]);
    cluster.create(resident("/db", 1, 5));
    cluster.create(app("/web", 1));
    cluster.finish();
    drain(&mut cluster, "n1");
    assert_eq!(cluster.deployer(), []);
    let statuses = drain_statuses(&cluster, "n1");
    assert_eq!(statuses[0], DrainStatus::Data);
    let DrainStatus::NoCapacity(agents) = &statuses[1] else { panic!("{statuses:?}") };
    assert_eq!(agents[0].1[0].as_str(), "AgentMaintenance");
    assert!(statuses.iter().all(|status| !status.leaves_automatically()));
    // Different rules apply to the tasks of an unreachable agent.
    cluster.must(Command::SetReachable { agent_id: AgentId::new("n1"), reachable: false });
    assert_eq!(drain_statuses(&cluster, "n1"), [DrainStatus::Data, DrainStatus::Unreachable]);
}

#[test]
fn constraints_fixed_ports_and_pods_move_too() {
    let rule = |operator, value: Option<&str>| Constraint {
        field: "hostname".into(),
        operator,
        value: value.map(str::to_string),
    };
    let group_by = App { constraints: vec![rule(Operator::GroupBy, None)], ..app("/g", 4) };
    let unique = App { constraints: vec![rule(Operator::Unique, None)], ..app("/u", 2) };
    let cluster = App { constraints: vec![rule(Operator::Cluster, None)], ..app("/c", 3) };
    let mut fixed = app("/f", 2);
    fixed.require_ports = true;
    fixed.port_definitions = vec![PortDefinition {
        port: 31_005,
        protocol: Protocol::Tcp,
        name: None,
        labels: <_>::default(),
    }];
    let count_migrated = |definition: App, agents: &[&str]| {
        let id = definition.id.to_string();
        let agents = agents.iter().map(|name| agent(name, 2000, 400)).collect();
        let mut cluster = TestCluster::with(agents);
        cluster.create(definition);
        cluster.finish();
        let from = hosts(&cluster, &id)[0].clone();
        drain(&mut cluster, &from);
        cluster.finish();
        assert_eq!(drain_statuses(&cluster, &from), []);
        let mut hosts = hosts(&cluster, &id);
        hosts.retain(|host| *host != from);
        hosts.len()
    };
    // The group whose agents are drained must not prevent the other group from growing.
    assert_eq!(count_migrated(group_by, &["n1", "n2"]), 4);
    assert_eq!(count_migrated(unique, &["n1", "n2", "n3"]), 2);
    assert_eq!(count_migrated(cluster, &["n1", "n2"]), 3);
    assert_eq!(count_migrated(fixed.clone(), &["n1", "n2", "n3"]), 2);
    assert_eq!(count_migrated(pod("/p", 2, "sleep 1000", true), &["n1", "n2"]), 2);
    // A task stays if its fixed port is taken on all other agents.
    let mut cluster = TestCluster::with(vec![agent("n1", 2000, 400), agent("n2", 2000, 400)]);
    cluster.create(fixed);
    cluster.finish();
    drain(&mut cluster, "n1");
    assert_eq!(cluster.deployer(), []);
    let statuses = drain_statuses(&cluster, "n1");
    let DrainStatus::NoCapacity(agents) = &statuses[0] else { panic!("{statuses:?}") };
    assert_eq!(agents[1].1[0].as_str(), "InsufficientPorts");
}

#[test]
fn a_deployment_takes_precedence_over_a_drain() {
    let mut cluster = three_agents();
    cluster.create(app("/a", 3));
    cluster.create(app("/b", 3));
    cluster.finish();
    // Both apps change, one after the other; the second can never be placed.
    let changed = |id: &str| App { cmd: Some("sleep 2000".into()), ..app(id, 3) };
    let mut second = changed("/b");
    second.dependencies = [AppId::new("/a")].into();
    second.constraints = vec![Constraint {
        field: "rack".into(),
        operator: Operator::Is,
        value: Some("none".into()),
    }];
    let changes = vec![AppChange::Update(changed("/a")), AppChange::Update(second)];
    let deployment = cluster.change(changes, false).expect("both change");
    drain(&mut cluster, "n1");
    let blocked = DrainStatus::Deployments(vec![deployment.clone()]);
    assert_eq!(drain_statuses(&cluster, "n1"), [blocked.clone(), blocked.clone()]);
    for _ in 0..10 {
        cluster.settle();
        cluster.place();
        cluster.obey();
        cluster.clock += 10_000;
    }
    assert_eq!(cluster.state.deployments[&deployment].current_step, 1, "it waits for /b");
    assert_eq!(drain_statuses(&cluster, "n1"), [blocked], "/a migrated; /b reports its blocker");
    assert!(!hosts(&cluster, "/a").contains(&"n1".to_string()));
    // The tasks of an app whose step is done move although its deployment continues.
    undrain(&mut cluster, "n1");
    drain(&mut cluster, "n2");
    for _ in 0..10 {
        cluster.settle();
        cluster.place();
        cluster.obey();
    }
    assert_eq!(hosts(&cluster, "/a").iter().filter(|host| *host == "n2").count(), 0);
    assert_eq!(cluster.instances("/a").len(), 3);
    cluster.must(Command::CancelDeployment { id: deployment });
    let version = cluster.stored("/b").versions.last().expect("an earlier version").clone();
    cluster.update((*version).clone());
    cluster.finish();
    assert_eq!(hosts(&cluster, "/b").iter().filter(|host| *host == "n2").count(), 0);
}

/// A cancelled deployment leaves two configurations running. A drain cannot wait for the user to
/// finish the change.
#[test]
fn both_versions_of_a_cancelled_deployment_migrate() {
    let mut cluster = three_agents();
    cluster.create(app_with_upgrade("/a", 6, PPM, 0));
    cluster.finish();
    let mut changed = app_with_upgrade("/a", 6, PPM, 0);
    changed.cmd = Some("sleep 2000".into());
    let deployment = cluster.update(changed);
    while cluster.instances("/a").iter().filter(|i| cluster.state.is_current(i)).count() < 4 {
        cluster.settle();
        cluster.place();
        cluster.obey();
    }
    cluster.must(Command::CancelDeployment { id: deployment });
    cluster.finish();
    let current = |cluster: &TestCluster| {
        let all = cluster.instances("/a");
        (all.len(), all.iter().filter(|i| cluster.state.is_current(i)).count())
    };
    let before = current(&cluster);
    assert!(before.0 == 6 && before.1 < 6, "{before:?}");
    for name in ["n1", "n2"] {
        drain(&mut cluster, name);
        assert!(drain_statuses(&cluster, name).iter().all(DrainStatus::leaves_automatically));
        cluster.finish();
        assert_eq!(drain_statuses(&cluster, name), []);
        undrain(&mut cluster, name);
    }
    assert_eq!(current(&cluster).0, 6);
    assert!(current(&cluster).1 >= before.1);
}

#[test]
fn an_undrained_agent_keeps_tasks_that_have_not_migrated() {
    let mut cluster = three_agents();
    cluster.create(app_with_upgrade("/a", 3, PPM, 0));
    cluster.finish();
    let before = cluster.state.instances.clone();
    drain(&mut cluster, "n1");
    cluster.settle();
    assert_eq!(cluster.instances("/a").len(), 4, "a replacement is pending");
    undrain(&mut cluster, "n1");
    cluster.settle();
    assert_eq!(cluster.state.instances, before);
}

/// Tasks that are stopping for another reason count toward the maximum until they have exited.
#[test]
fn migrations_never_exceed_the_maximum_capacity() {
    let mut cluster = three_agents();
    cluster.create(app_with_upgrade("/a", 2, PPM / 2, PPM / 2));
    cluster.finish();
    let [failed, running] = cluster.instances("/a")[..] else { panic!("expected two instances") };
    let (failed, running) =
        (failed.id.clone(), running.task.clone().expect("the task is running").agent_id);
    cluster.report(&failed, TaskState::Failed, None);
    drain(&mut cluster, running.as_str());
    cluster.settle();
    undrain(&mut cluster, running.as_str());
    assert_eq!(
        cluster.instances("/a").len(),
        3,
        "a replacement and the failed instance are pending"
    );
    cluster.clock += 60_000;
    cluster.place();
    cluster.settle();
    let starting = |i: &&Instance| {
        i.goal == Goal::Running && i.task.as_ref().is_some_and(|t| t.state == TaskState::Staging)
    };
    let staging_agent =
        cluster.instances("/a").into_iter().find(starting).expect("a task is staging");
    let staging_agent = staging_agent.task.clone().expect("the instance has a task").agent_id;
    drain(&mut cluster, staging_agent.as_str());
    cluster.settle();
    assert_eq!(
        cluster.instances("/a").len(),
        3,
        "two are stopping and one is running, so none is added until they exit"
    );
    cluster.finish();
    assert_eq!(cluster.instances("/a").len(), 2);
    assert!(!hosts(&cluster, "/a").contains(&staging_agent.as_str().to_string()));
}

#[derive(Clone, Debug)]
enum Action {
    Drain(usize),
    Undrain(usize),
    Deploy,
    Place,
    Obey,
    Fail(usize),
    Scale(u32),
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        2 => (0..3usize).prop_map(Action::Drain),
        2 => (0..3usize).prop_map(Action::Undrain),
        5 => Just(Action::Deploy),
        4 => Just(Action::Place),
        3 => Just(Action::Obey),
        1 => any::<usize>().prop_map(Action::Fail),
        1 => (1..6u32).prop_map(Action::Scale),
    ]
}

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

/// The app's own bounds, from its upgrade strategy, changed where needed so that moving is always
/// possible.
fn capacity_bounds(app: &App) -> (u32, u32) {
    let n = u64::from(app.instances);
    let min = (n * app.upgrade.min_health_ppm).div_ceil(PPM) as u32;
    let max = (n * (PPM + app.upgrade.max_over_ppm) / PPM) as u32;
    (min, if min < max { max } else { max + 1 })
}

proptest! {
    #![proptest_config(cases(150))]

    /// Whichever agents are drained and undrained, in any order: no app falls below its minimum or
    /// grows above its maximum because of that, nothing is placed on a drained agent, and in the
    /// end drained agents are empty if others have room.
    #[test]
    fn draining_keeps_the_bounds_and_empties_agents(
        count in 1..6u32,
        min_ppm in prop_oneof![Just(PPM), Just(PPM / 2), Just(0)],
        over_ppm in prop_oneof![Just(0), Just(PPM / 2), Just(PPM)],
        has_singleton in any::<bool>(),
        actions in prop::collection::vec(action(), 0..80),
    ) {
        let mut cluster = TestCluster::with(NAMES.map(|name| agent(name, 1200, 4096)).to_vec());
        let mut singleton = app("/s", 1);
        singleton.labels.insert(LABEL_SINGLE_INSTANCE.into(), "true".into());
        cluster.create(app_with_upgrade("/a", count, min_ppm, over_ppm));
        if has_singleton {
            cluster.create(singleton);
        }
        cluster.finish();
        for step in &actions {
            cluster.clock += 1000;
            match step {
                Action::Drain(at) => drop(drain(&mut cluster, NAMES[*at])),
                Action::Undrain(at) => drop(undrain(&mut cluster, NAMES[*at])),
                Action::Deploy => cluster.settle_with(|before, command, after| {
                    let app = &after.apps[&AppId::new("/a")].app;
                    let (min, max) = capacity_bounds(app);
                    if matches!(command, Command::Decommission { .. }) {
                        let (count_before, working_after) =
                            (running_count(before, "/a"), running_count(after, "/a"));
                        assert!(
                            working_after >= min.min(count_before),
                            "{count_before} -> {working_after}, at least {min}"
                        );
                    }
                    let app_id = AppId::new("/a");
                    if let (Command::AddInstances { app_id: grown, .. }, true) =
                        (command, before.deployments.is_empty())
                        && *grown == app_id
                    {
                        let all = after.instances_of(&app_id).count() as u32;
                        let count_before = before.instances_of(&app_id).count() as u32;
                        assert!(
                            all <= max.max(count_before),
                            "{count_before} -> {all}, at most {max}"
                        );
                    }
                }),
                Action::Place => {
                    for placed in cluster.place().decisions {
                        prop_assert!(!cluster.state.is_draining(&placed.agent_id));
                    }
                }
                Action::Obey => cluster.obey(),
                Action::Fail(n) => {
                    let ids: Vec<InstanceId> = cluster.state.instances.values()
                        .filter(|i| i.task.is_some()).map(|i| i.id.clone()).collect();
                    if !ids.is_empty() {
                        cluster.report(&ids[n % ids.len()], TaskState::Failed, None);
                    }
                }
                Action::Scale(count) => {
                    let app = app_with_upgrade("/a", *count, min_ppm, over_ppm);
                    let _ = cluster.change(vec![AppChange::Update(app)], false);
                }
            }
            let singleton = cluster.instances("/s");
            prop_assert!(singleton.iter().filter(|i| i.task.is_some()).count() <= 1, "never two");
        }
        undrain(&mut cluster, "n3");
        cluster.finish();
        for task in cluster.state.instances.values().filter_map(|i| i.task.as_ref()) {
            prop_assert!(!cluster.state.is_draining(&task.agent_id));
            prop_assert_eq!(&task.misplaced, &None);
        }
        prop_assert_eq!(cluster.instances("/s").len(), usize::from(has_singleton));
    }
}
