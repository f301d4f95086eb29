//! Tests of agents that become unreachable and reconnect: their instances are replaced, expunged or
//! left waiting.

use crate::harness::{TestCluster, agent, app};
use bramble_core::command::Command;
use bramble_core::deploy;
use bramble_core::event::Event;
use bramble_core::model::*;
use bramble_core::scheduler::of_reachable_agents;

const SECOND: u64 = 1000;

fn two_agents() -> Vec<Agent> {
    vec![agent("n1", 1000, 1000), agent("n2", 1000, 1000)]
}

fn reachable(cluster: &mut TestCluster, agent: &str, reachable: bool) -> Vec<Event> {
    cluster.must(Command::SetReachable { agent_id: AgentId::new(agent), reachable })
}

/// Starts an app with this strategy and two instances, one on each agent.
fn spread(unreachable: UnreachableStrategy) -> TestCluster {
    let mut cluster = TestCluster::with(two_agents());
    cluster.create(App { unreachable, ..app("/a", 2) });
    cluster.finish();
    assert_eq!(hosts(&cluster), ["n1", "n2"]);
    cluster
}

fn after(inactive_s: u64, expunge_s: u64) -> UnreachableStrategy {
    let (inactive_ms, expunge_ms) = (inactive_s * SECOND, expunge_s * SECOND);
    UnreachableStrategy::After { inactive_ms, expunge_ms }
}

fn hosts(cluster: &TestCluster) -> Vec<String> {
    let tasks = cluster.state.instances.values().filter_map(|i| i.task.as_ref());
    let mut hosts: Vec<String> = tasks.map(|t| t.host.clone()).collect();
    hosts.sort();
    hosts
}

fn tasks(cluster: &TestCluster) -> Vec<TaskId> {
    let tasks = cluster.state.instances.values().filter_map(|i| i.task.as_ref());
    tasks.map(|task| task.id.clone()).collect()
}

/// Runs all loops until nothing changes. Unreachable agents report nothing.
fn run(cluster: &mut TestCluster) {
    for _ in 0..10 {
        cluster.settle();
        cluster.place();
        let ids: Vec<InstanceId> = cluster.state.instances.keys().cloned().collect();
        for id in ids {
            let instance = cluster.state.instances[&id].clone();
            let Some(task) = instance.task.as_ref().filter(|t| !cluster.state.is_unreachable(t))
            else {
                continue;
            };
            match (instance.goal, task.state) {
                (Goal::Running, TaskState::Running) => {}
                (Goal::Running, _) => cluster.report(&id, TaskState::Running, None),
                _ => cluster.report(&id, TaskState::Killed, None),
            }
        }
    }
}

#[test]
fn a_task_is_replaced_and_expunged_according_to_its_strategy() {
    // (strategy, seconds unreachable, hosts afterwards)
    let rows = [
        (after(0, 0), 0, vec!["n1", "n1"]),
        (after(10, 20), 9, vec!["n1", "n2"]),
        (after(10, 20), 10, vec!["n1", "n1", "n2"]),
        (after(10, 20), 19, vec!["n1", "n1", "n2"]),
        (after(10, 20), 20, vec!["n1", "n1"]),
        (after(0, 20), 0, vec!["n1", "n1", "n2"]),
        (UnreachableStrategy::Disabled, 1_000_000, vec!["n1", "n2"]),
    ];
    for (strategy, seconds, expected) in rows {
        let mut cluster = spread(strategy);
        let events = reachable(&mut cluster, "n2", false);
        assert!(matches!(events[1], Event::TaskReachable { reachable: false, .. }));
        let since = cluster.clock;
        cluster.clock += seconds * SECOND;
        run(&mut cluster);
        assert_eq!(hosts(&cluster), expected, "{strategy:?} after {seconds} s");
        let next = deploy::next_unreachable_deadline(&cluster.state, Time(cluster.clock));
        let UnreachableStrategy::After { inactive_ms, expunge_ms } = strategy else {
            assert_eq!(next, None);
            continue;
        };
        let deadlines = [since + inactive_ms, since + expunge_ms];
        let expunged = !expected.contains(&"n2");
        let next_deadline =
            deadlines.into_iter().find(|at| *at > cluster.clock).filter(|_| !expunged);
        assert_eq!(next, next_deadline.map(Time), "{strategy:?} after {seconds} s");
    }
}

#[test]
fn surplus_instances_stop_when_an_agent_reconnects_in_time() {
    for (selection, survivor) in
        [(KillSelection::YoungestFirst, "n2"), (KillSelection::OldestFirst, "n1")]
    {
        let mut cluster = TestCluster::with(two_agents());
        let unreachable = after(1, 1000);
        cluster.create(App { unreachable, kill_selection: selection, ..app("/a", 2) });
        cluster.finish();
        reachable(&mut cluster, "n2", false);
        let reported_state = |cluster: &TestCluster| {
            let tasks = cluster.state.instances.values().filter_map(|i| i.task.as_ref());
            tasks.filter(|t| t.host == "n2").map(|t| cluster.state.state_name(t)).next()
        };
        assert_eq!(reported_state(&cluster), Some(TASK_UNREACHABLE));
        assert_eq!(cluster.state.counts(&AppId::new("/a")).running, 1);
        cluster.clock += 5 * SECOND;
        run(&mut cluster);
        assert_eq!(cluster.state.inactive.len(), 1);
        let events = cluster.must(Command::RegisterAgent { agent: agent("n2", 1000, 1000) });
        assert!(matches!(events.last(), Some(Event::TaskReachable { reachable: true, .. })));
        assert!(cluster.state.inactive.is_empty() && cluster.state.unreachable_since.is_empty());
        run(&mut cluster);
        // Three instances were running: the replacement is the youngest, one of the first two is
        // the oldest.
        let hosts = hosts(&cluster);
        assert_eq!(hosts.len(), 2, "{hosts:?}");
        assert!(hosts.contains(&survivor.to_string()), "{selection:?}: {hosts:?}");
    }
}

#[test]
fn a_task_that_returns_before_its_replacement_is_ready_keeps_running() {
    let mut cluster = spread(after(0, 0));
    let before: Vec<TaskId> = tasks(&cluster);
    reachable(&mut cluster, "n2", false);
    cluster.settle();
    cluster.place();
    assert_eq!(hosts(&cluster), ["n1", "n1", "n2"], "a replacement starts immediately");
    reachable(&mut cluster, "n2", true);
    run(&mut cluster);
    assert_eq!(tasks(&cluster), before);
}

#[test]
fn the_offer_of_a_returning_agent_is_unused_until_it_is_recorded_as_reachable() {
    let mut cluster = spread(after(0, 600));
    let offers = cluster.offers();
    let usable = |cluster: &TestCluster| of_reachable_agents(&cluster.state, offers.clone()).len();
    reachable(&mut cluster, "n2", false);
    assert_eq!(usable(&cluster), 1);
    reachable(&mut cluster, "n2", true);
    assert_eq!(usable(&cluster), 2);
}

#[test]
fn a_singleton_is_not_replaced_while_it_may_be_running() {
    let singleton = |unreachable| {
        let mut app = App { unreachable, ..app("/a", 1) };
        app.labels.insert(LABEL_SINGLE_INSTANCE.into(), "true".into());
        app.upgrade = UpgradeStrategy { min_health_ppm: 0, max_over_ppm: 0 };
        app
    };
    // (strategy, seconds unreachable, tasks on the other agent afterwards)
    let rows = [
        // A singleton is never replaced before its lease has certainly expired, whatever the
        // strategy.
        (after(0, 0), 14, 0),
        (after(0, 0), 15, 1),
        (after(3, 7), 14, 0),
        (after(10, 20), 19, 0),
        (after(10, 20), 20, 1),
        (UnreachableStrategy::Disabled, 1_000_000, 0),
    ];
    for (strategy, seconds, moved) in rows {
        let mut cluster = TestCluster::with(two_agents());
        cluster.create(singleton(strategy));
        cluster.finish();
        let original_host = hosts(&cluster).remove(0);
        reachable(&mut cluster, &original_host, false);
        cluster.clock += seconds * SECOND;
        run(&mut cluster);
        let on_other_hosts = hosts(&cluster).iter().filter(|host| **host != original_host).count();
        assert_eq!((hosts(&cluster).len(), on_other_hosts), (1, moved), "{strategy:?} {seconds}");
    }
}

#[test]
fn stopping_does_not_wait_for_an_unreachable_agent() {
    let mut cluster = spread(UnreachableStrategy::Disabled);
    reachable(&mut cluster, "n2", false);
    cluster
        .change(vec![bramble_core::command::AppChange::Remove(AppId::new("/a"))], false)
        .expect("removed");
    run(&mut cluster);
    assert!(cluster.state.instances.is_empty() && cluster.state.deployments.is_empty());
    // A change also continues without the agent.
    let mut cluster = spread(after(1000, 2000));
    reachable(&mut cluster, "n2", false);
    cluster.update(App {
        cmd: Some("sleep 7".into()),
        unreachable: after(1000, 2000),
        ..app("/a", 2)
    });
    run(&mut cluster);
    assert!(cluster.state.deployments.is_empty());
    assert_eq!(hosts(&cluster), ["n1", "n1"]);
}

#[test]
fn a_stale_unreachable_command_changes_nothing() {
    let mut cluster = spread(after(0, 0));
    reachable(&mut cluster, "n2", false);
    let commands = deploy::unreachable_commands(&cluster.state, Time(cluster.clock), &|_| true);
    assert_eq!(commands.len(), 1);
    reachable(&mut cluster, "n2", true);
    let before = hosts(&cluster);
    for command in commands {
        assert_eq!(cluster.must(command), []);
    }
    assert_eq!(hosts(&cluster), before);
    assert_eq!(reachable(&mut cluster, "n2", true), [], "a repeated command has no effect");
}
