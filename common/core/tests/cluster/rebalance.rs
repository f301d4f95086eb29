//! Tests of rebalancing after an agent arrives. Tasks migrate gradually, only for a clear
//! improvement, and only for a limited time.

use crate::harness::{TestCluster, agent, app, cases, resident};
use bramble_core::command::{AppChange, Command};
use bramble_core::deploy::{
    self, REBALANCE_AFTER_MS, REBALANCE_FOR_MS, REBALANCE_MOVE_TIMEOUT_MS, REBALANCE_MOVES_MAX,
    REBALANCE_PAUSE_MS,
};
use bramble_core::model::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Returns a cluster whose last agent was unreachable while `apps` started and has just
/// reconnected.
fn after_reconnect(names: &[&str], apps: &[App]) -> TestCluster {
    let mut cluster = TestCluster::with(names.iter().map(|name| agent(name, 1000, 1000)).collect());
    let last = AgentId::new(*names.last().expect("a name"));
    cluster.must(Command::SetReachable { agent_id: last.clone(), reachable: false });
    for app in apps {
        cluster.create(app.clone());
    }
    cluster.finish();
    cluster.clock += REBALANCE_FOR_MS;
    cluster.must(Command::SetReachable { agent_id: last, reachable: true });
    cluster.rebalances = true;
    cluster
}

fn proposed_move(cluster: &TestCluster) -> Option<Command> {
    deploy::rebalance(&cluster.state, Time(cluster.clock))
}

fn moving(state: &State) -> Vec<&AppId> {
    let is_migrating = |i: &&Instance| i.task.as_ref().is_some_and(|t| t.rebalanced.is_some());
    state.instances.values().filter(is_migrating).map(|i| &i.app_id).collect()
}

/// Advance the clock by `seconds`, one second at a time.
fn run(cluster: &mut TestCluster, seconds: u64) {
    for _ in 0..seconds {
        cluster.settle_with(|before, command, _| {
            if let Command::Decommission { ids } = command {
                for id in ids {
                    let app_id = &before.instances[id].app_id;
                    let ready = before
                        .instances_of(app_id)
                        .filter(|i| i.task.as_ref().is_some_and(|t| t.healthy == Some(true)));
                    let desired = before.apps[app_id].app.instances as usize;
                    assert!(ready.count() > desired, "the replacement is healthy first");
                }
            }
        });
        cluster.place();
        cluster.obey();
        let moving = moving(&cluster.state);
        assert!(moving.len() <= REBALANCE_MOVES_MAX, "{moving:?}");
        assert!(moving.windows(2).all(|pair| pair[0] != pair[1]), "one move per app: {moving:?}");
        cluster.clock += 1000;
    }
}

fn per_host(cluster: &TestCluster, id: &str) -> BTreeMap<String, u32> {
    let mut hosts = BTreeMap::new();
    for task in cluster.instances(id).into_iter().filter_map(|i| i.task.as_ref()) {
        *hosts.entry(task.host.clone()).or_default() += 1;
    }
    hosts
}

fn total(cluster: &TestCluster, host: &str) -> usize {
    cluster.state.tasks_on(&AgentId::new(host)).count()
}

#[test]
fn an_app_spreads_onto_the_agent_that_returned() {
    let mut cluster = after_reconnect(&["n1", "n2", "n3"], &[app("/a", 3)]);
    assert_eq!(proposed_move(&cluster), None, "the agent has only just reconnected");
    let after = Time(cluster.clock + REBALANCE_AFTER_MS);
    assert_eq!(deploy::next_rebalance(&cluster.state, Time(cluster.clock)), Some(after));
    run(&mut cluster, REBALANCE_AFTER_MS / 1000);
    assert_eq!(total(&cluster, "n3"), 0);
    run(&mut cluster, 10);
    assert_eq!(per_host(&cluster, "/a").values().copied().collect::<Vec<_>>(), [1, 1, 1]);
    run(&mut cluster, 60);
    assert_eq!(per_host(&cluster, "/a").len(), 3);
    assert_eq!(proposed_move(&cluster), None);
}

#[test]
fn tasks_leave_a_much_fuller_agent_with_pauses() {
    let apps: Vec<App> = (0..8).map(|n| app(&format!("/a{n}"), 1)).collect();
    let mut cluster = after_reconnect(&["n1", "n2"], &apps);
    assert_eq!((total(&cluster, "n1"), total(&cluster, "n2")), (8, 0));
    cluster.clock += REBALANCE_AFTER_MS;
    cluster.settle();
    assert_eq!(moving(&cluster.state).len(), 1);
    assert_eq!(proposed_move(&cluster), None, "there is a pause between moves");
    cluster.clock += REBALANCE_PAUSE_MS;
    cluster.settle();
    assert_eq!(moving(&cluster.state).len(), 2);
    cluster.clock += REBALANCE_PAUSE_MS;
    cluster.settle();
    assert_eq!(moving(&cluster.state).len(), REBALANCE_MOVES_MAX, "concurrent moves are limited");
    run(&mut cluster, 120);
    // The agents do not end up equal, because tasks move only while the difference is large.
    assert_eq!((total(&cluster, "n1"), total(&cluster, "n2")), (5, 3));
    assert_eq!(proposed_move(&cluster), None);
}

#[test]
fn ineligible_tasks_are_not_rebalanced() {
    let mut opted_out = app("/never", 3);
    opted_out.labels.insert(LABEL_REBALANCE.into(), "never".into());
    let mut singleton = app("/single", 1);
    singleton.labels.insert(LABEL_SINGLE_INSTANCE.into(), "true".into());
    let mut tight = app("/tight", 3);
    tight.upgrade = UpgradeStrategy { min_health_ppm: PPM / 2, max_over_ppm: 0 };
    let mut pinned = app("/bound", 3);
    pinned.constraints = vec![Constraint {
        field: "hostname".into(),
        operator: Operator::Unlike,
        value: Some("n2".into()),
    }];
    for definition in [opted_out, singleton, tight, pinned, resident("/data", 3, 1)] {
        let mut cluster = after_reconnect(&["n1", "n2"], std::slice::from_ref(&definition));
        let before = cluster.state.instances.clone();
        run(&mut cluster, 120);
        assert_eq!(cluster.state.instances, before, "{}", definition.id);
    }
    // No moves of unhealthy apps, during a deployment, or to a drained agent.
    let mut cluster = after_reconnect(&["n1", "n2"], &[app("/a", 3)]);
    cluster.clock += REBALANCE_AFTER_MS;
    assert!(proposed_move(&cluster).is_some());
    let mut unhealthy = cluster.state.clone();
    unhealthy.apps.get_mut(&AppId::new("/a")).expect("the app exists").app_mut().health_checks =
        vec![crate::harness::health_check()];
    let instance = unhealthy.instances.values_mut().next().expect("one");
    instance.task.as_mut().expect("a task").healthy = Some(false);
    assert_eq!(deploy::rebalance(&unhealthy, Time(cluster.clock)), None);
    let mut after_window = cluster.state.clone();
    after_window.now = Time(cluster.clock + REBALANCE_FOR_MS);
    assert_eq!(deploy::rebalance(&after_window, after_window.now), None, "the window has closed");
    cluster.must(Command::Drain { agent_id: AgentId::new("n2") });
    assert_eq!(proposed_move(&cluster), None);
    cluster.must(Command::Undrain { agent_id: AgentId::new("n2") });
    assert_eq!(proposed_move(&cluster), None);
    cluster.clock += REBALANCE_AFTER_MS;
    assert!(proposed_move(&cluster).is_some(), "undraining counts as an arrival");
    let scaled_up = App { instances: 4, ..app("/a", 3) };
    cluster.change(vec![AppChange::Update(scaled_up)], false).expect("the app is scaled up");
    assert_eq!(proposed_move(&cluster), None);
}

#[test]
fn a_move_with_an_unhealthy_replacement_is_abandoned() {
    let mut definition = app("/a", 2);
    definition.health_checks = vec![crate::harness::health_check()];
    let mut cluster = after_reconnect(&["n1", "n2"], &[definition]);
    let before = cluster.state.instances.clone();
    cluster.clock += REBALANCE_AFTER_MS;
    cluster.settle();
    cluster.place();
    let started = cluster.instances("/a").into_iter().find(|i| !before.contains_key(&i.id));
    let started = started.expect("a replacement").id.clone();
    assert_eq!(per_host(&cluster, "/a")["n2"], 1);
    cluster.report(&started, TaskState::Running, Some(false));
    cluster.settle();
    assert_eq!(cluster.instances("/a").len(), 3, "the old task keeps running");
    cluster.clock += REBALANCE_MOVE_TIMEOUT_MS;
    cluster.rebalances = false;
    cluster.settle();
    cluster.obey();
    assert_eq!(cluster.state.instances, before);
}

#[test]
fn an_app_update_cancels_a_move() {
    let mut cluster = after_reconnect(&["n1", "n2"], &[app("/a", 2)]);
    cluster.clock += REBALANCE_AFTER_MS;
    cluster.settle();
    assert_eq!(moving(&cluster.state).len(), 1);
    cluster.update(App { cmd: Some("sleep 2000".into()), ..app("/a", 2) });
    cluster.settle();
    assert_eq!(moving(&cluster.state).len(), 0);
    cluster.finish();
    assert_eq!(cluster.instances("/a").len(), 2);
}

proptest! {
    #![proptest_config(cases(60))]

    /// Rebalancing terminates, and further passes move nothing.
    #[test]
    fn rebalancing_terminates(
        sizes in prop::collection::vec((500..4000u64, 100..2000u64), 2..5),
        apps in prop::collection::vec((1..5u32, 20..400u64, 5..200u64), 1..8),
        unreachable in 1..4usize,
    ) {
        let names: Vec<String> = (0..sizes.len()).map(|n| format!("n{n}")).collect();
        let agents = names.iter().zip(&sizes);
        let agents: Vec<Agent> = agents.map(|(n, (cpus, mem))| agent(n, *cpus, *mem)).collect();
        let mut cluster = TestCluster::with(agents);
        let unreachable: Vec<AgentId> = names.iter().skip(1).take(unreachable).map(AgentId::new).collect();
        for id in &unreachable {
            cluster.must(Command::SetReachable { agent_id: id.clone(), reachable: false });
        }
        for (at, (instances, cpus_milli, mib)) in apps.iter().enumerate() {
            let resources = Resources {
                cpus_milli: *cpus_milli,
                mem_bytes: mib * BYTES_PER_MIB,
                ..Resources::default()
            };
            cluster.create(App { resources, ..app(&format!("/a{at}"), *instances) });
            for _ in 0..4 {
                cluster.settle();
                cluster.place();
                cluster.obey();
            }
        }
        for id in &unreachable {
            cluster.must(Command::SetReachable { agent_id: id.clone(), reachable: true });
        }
        let mut moves = 0;
        let mut idle = 0;
        // As if the agents returned again and again: the end must not come from the time limit
        // after an arrival.
        for _ in 0..2000 {
            let now = cluster.clock;
            let arrived: Vec<AgentId> = cluster.state.arrived.keys().cloned().collect();
            for id in arrived {
                cluster.state.arrived.insert(id, Time(now.saturating_sub(REBALANCE_AFTER_MS)));
            }
            let proposal = proposed_move(&cluster);
            idle = if proposal.is_some() || !moving(&cluster.state).is_empty() { 0 } else { idle + 1 };
            if let Some(command) = proposal {
                moves += 1;
                cluster.must(command);
            }
            cluster.settle();
            cluster.place();
            cluster.obey();
            cluster.clock += REBALANCE_PAUSE_MS;
            if idle > 20 {
                break;
            }
        }
        prop_assert!(idle > 20, "not converged after {moves} moves");
        let tasks = cluster.state.instances.len();
        prop_assert!(moves <= 4 * tasks, "{moves} moves of {tasks} tasks");
    }
}

#[test]
fn no_task_moves_toward_an_agent_that_placement_avoids() {
    let mut cluster = after_reconnect(&["n1", "n2", "n3"], &[app("/a", 3)]);
    cluster.clock += REBALANCE_AFTER_MS;
    assert!(proposed_move(&cluster).is_some());
    let record = cluster.state.apps.get_mut(&AppId::new("/a")).unwrap();
    record.failures.insert(AgentId::new("n3"), Failures { count: 9, last: Time(cluster.clock) });
    assert_eq!(proposed_move(&cluster), None);
}
