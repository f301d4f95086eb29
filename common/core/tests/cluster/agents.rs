//! Tests of user-defined agent attributes and roles. Pending instances are placed immediately, and
//! misplaced tasks migrate one at a time.

use crate::harness::{TestCluster, agent, app, cases};
use bramble_core::command::{Command, Rejection};
use bramble_core::event::Event;
use bramble_core::model::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn agent_change(attributes: &[(&str, Option<&str>)], roles: Option<&[&str]>) -> AgentChange {
    AgentChange {
        attributes: attributes
            .iter()
            .map(|(name, value)| (name.to_string(), value.map(str::to_string)))
            .collect(),
        roles: roles.map(|roles| roles.iter().map(|r| r.to_string()).collect()),
    }
}

fn change(cluster: &mut TestCluster, agent: &str, change: AgentChange) -> Vec<Event> {
    cluster.must(Command::ChangeAgent { agent_id: AgentId::new(agent), change })
}

fn rack(value: &str) -> Vec<Constraint> {
    vec![Constraint { field: "rack".into(), operator: Operator::Is, value: Some(value.into()) }]
}

fn on_rack(instances: u32) -> App {
    let mut app = app("/a", instances);
    app.constraints = rack("r1");
    app
}

fn hosts(cluster: &TestCluster) -> Vec<String> {
    let tasks = cluster.state.instances.values().filter_map(|i| i.task.as_ref());
    let mut hosts: Vec<String> = tasks.map(|t| t.host.clone()).collect();
    hosts.sort();
    hosts
}

#[test]
fn settings_override_agent_attributes_and_survive_reregistration() {
    let mut node = agent("n1", 1000, 100);
    node.attributes = [("rack", "r0"), ("disk", "ssd")].map(|(k, v)| (k.into(), v.into())).into();
    let mut cluster = TestCluster::with(vec![node.clone()]);
    let id = AgentId::new("n1");
    let events = change(
        &mut cluster,
        "n1",
        agent_change(&[("rack", Some("r1")), ("disk", None)], Some(&["gpu"])),
    );
    assert_eq!(events, [Event::AgentChanged { agent_id: id.clone() }]);
    let expected = [("rack".to_string(), "r1".to_string())].into();
    assert_eq!(cluster.state.attributes_of(&id), expected);
    assert_eq!(cluster.state.roles_of(&id), BTreeSet::from(["gpu".to_string()]));
    cluster.must(Command::RegisterAgent { agent: node });
    assert_eq!(cluster.state.attributes_of(&id), expected, "the settings survive reregistration");
    // A change preserves the settings that it omits. Repeating a change has no effect.
    assert_eq!(change(&mut cluster, "n1", agent_change(&[("rack", Some("r1"))], None)), []);
    change(&mut cluster, "n1", agent_change(&[("rack", None), ("disk", Some("ssd"))], Some(&[])));
    assert_eq!(cluster.state.attributes_of(&id), [("disk".into(), "ssd".into())].into());
    assert!(cluster.state.roles_of(&id).is_empty());
    let unknown =
        Command::ChangeAgent { agent_id: AgentId::new("n9"), change: agent_change(&[], None) };
    assert_eq!(cluster.apply(unknown), Err(Rejection::AgentUnknown(AgentId::new("n9"))));
    let too_many: Vec<String> = (0..=AGENT_SETTINGS_MAX).map(|n| format!("a{n}")).collect();
    let too_many: Vec<(&str, Option<&str>)> =
        too_many.iter().map(|n| (n.as_str(), Some("x"))).collect();
    let result =
        cluster.apply(Command::ChangeAgent { agent_id: id, change: agent_change(&too_many, None) });
    assert_eq!(result, Err(Rejection::AgentSettingsFull { max: AGENT_SETTINGS_MAX }));
}

#[test]
fn a_pending_instance_is_placed_once_an_agent_matches() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 100), agent("n2", 1000, 100)]);
    cluster.create(on_rack(1));
    cluster.settle();
    let refusals = cluster.place().refused;
    assert_eq!(refusals.len(), 1);
    change(&mut cluster, "n2", agent_change(&[("rack", Some("r1"))], None));
    cluster.finish();
    assert_eq!(hosts(&cluster), ["n2"]);
    let mut public = app("/p", 1);
    public.accepted_resource_roles = Some(vec!["public".into()]);
    cluster.create(public);
    cluster.settle();
    let reason = cluster.place().refused[0].per_agent[0].1[0].clone();
    assert_eq!(reason.describe(), "role mismatch: the app accepts public, the agent offers *");
    change(&mut cluster, "n1", agent_change(&[], Some(&["public"])));
    cluster.finish();
    assert_eq!(hosts(&cluster), ["n1", "n2"]);
}

#[test]
fn a_misplaced_task_stops_after_its_replacement_is_ready() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 100), agent("n2", 1000, 100)]);
    for name in ["n1", "n2"] {
        change(&mut cluster, name, agent_change(&[("rack", Some("r1"))], None));
    }
    cluster.create(on_rack(4));
    cluster.finish();
    assert_eq!(hosts(&cluster), ["n1", "n1", "n2", "n2"]);
    change(&mut cluster, "n1", agent_change(&[("rack", Some("r2"))], None));
    cluster.settle();
    let waiting = cluster.instances("/a").iter().filter(|i| i.is_waiting()).count();
    assert_eq!((hosts(&cluster).len(), waiting), (4, 1), "one replacement starts first");
    cluster.finish();
    assert_eq!(hosts(&cluster), ["n2", "n2", "n2", "n2"]);
    // Undoing the change moves no task, because none is misplaced.
    change(&mut cluster, "n1", agent_change(&[("rack", Some("r1"))], None));
    assert_eq!(cluster.deployer(), []);
}

#[test]
fn a_misplaced_task_stays_if_no_other_agent_fits() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 100), agent("n2", 1000, 10)]);
    change(&mut cluster, "n1", agent_change(&[("rack", Some("r1"))], None));
    let mut singleton = on_rack(1);
    singleton.labels.insert(LABEL_SINGLE_INSTANCE.into(), "true".into());
    singleton.upgrade = UpgradeStrategy { min_health_ppm: 0, max_over_ppm: 0 };
    cluster.create(singleton);
    cluster.finish();
    change(&mut cluster, "n1", agent_change(&[("rack", None)], None));
    change(&mut cluster, "n2", agent_change(&[("rack", Some("r1"))], None));
    assert_eq!(cluster.deployer(), [], "n2 has no room");
    assert_eq!(hosts(&cluster), ["n1"]);
    let larger_agent = agent("n2", 1000, 100);
    cluster.must(Command::RegisterAgent { agent: larger_agent });
    // A singleton stops before its next task starts.
    cluster.settle();
    assert!(cluster.instances("/a").iter().all(|i| i.goal == Goal::Decommissioned));
    cluster.finish();
    assert_eq!(hosts(&cluster), ["n2"]);
}

#[test]
fn constraints_are_rechecked_when_an_agent_reports_new_attributes() {
    let mut node = agent("n1", 1000, 100);
    node.attributes = [("rack".to_string(), "r1".to_string())].into();
    let mut cluster = TestCluster::with(vec![node.clone(), {
        let mut other = agent("n2", 1000, 100);
        other.attributes.clone_from(&node.attributes);
        other
    }]);
    cluster.create(on_rack(2));
    cluster.finish();
    node.attributes.clear();
    cluster.must(Command::RegisterAgent { agent: node });
    let task = |cluster: &TestCluster, host: &str| {
        let tasks = cluster.state.instances.values().filter_map(|i| i.task.clone());
        tasks.filter(|t| t.host == host).map(|t| t.misplaced).collect::<Vec<_>>()
    };
    let reason = "constraint [rack IS r1] does not hold there any more".to_string();
    assert_eq!(task(&cluster, "n1"), [Some(reason)]);
    assert_eq!(task(&cluster, "n2"), [None]);
    cluster.finish();
    assert_eq!(hosts(&cluster), ["n2", "n2"]);
}

#[derive(Clone, Debug)]
enum Action {
    /// The rack of an agent; 0 = none.
    Rack(usize, u8),
    Role(usize, bool),
    Deploy,
    Place,
    Obey,
    Fail(usize),
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        2 => (0..3usize, 0..3u8).prop_map(|(agent, rack)| Action::Rack(agent, rack)),
        1 => (0..3usize, any::<bool>()).prop_map(|(agent, role)| Action::Role(agent, role)),
        4 => Just(Action::Deploy),
        3 => Just(Action::Place),
        2 => Just(Action::Obey),
        1 => any::<usize>().prop_map(Action::Fail),
    ]
}

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

fn running_count(state: &State) -> usize {
    let running = state.instances.values().filter(|i| i.goal == Goal::Running);
    running.filter_map(|i| i.task.as_ref()).filter(|t| t.state == TaskState::Running).count()
}

proptest! {
    #![proptest_config(cases(150))]

    /// For any sequence of setting changes, migrations never take the capacity below the minimum,
    /// and no task stays misplaced once another agent fits.
    #[test]
    fn migrations_respect_capacity_bounds_and_converge(
        count in 1..5u32,
        min_ppm in prop_oneof![Just(PPM), Just(PPM / 2), Just(0)],
        actions in prop::collection::vec(action(), 0..80),
    ) {
        let mut cluster = TestCluster::with(NAMES.map(|name| agent(name, 10_000, 4096)).to_vec());
        change(&mut cluster, "n1", agent_change(&[("rack", Some("r1"))], None));
        let mut desired = on_rack(count);
        desired.upgrade = UpgradeStrategy { min_health_ppm: min_ppm, max_over_ppm: 0 };
        cluster.create(desired);
        cluster.finish();
        let min = (u64::from(count) * min_ppm).div_ceil(PPM) as usize;
        for step in &actions {
            cluster.clock += 1000;
            match step {
                Action::Rack(at, rack) => {
                    let value = (*rack > 0).then(|| format!("r{rack}"));
                    change(&mut cluster, NAMES[*at], agent_change(&[("rack", value.as_deref())], None));
                }
                Action::Role(at, other_role) => {
                    let roles: &[&str] = if *other_role { &["other"] } else { &[] };
                    change(&mut cluster, NAMES[*at], agent_change(&[], Some(roles)));
                }
                Action::Deploy => cluster.settle_with(|before, command, after| {
                    if matches!(command, Command::Decommission { .. }) {
                        let (working_before, working_after) =
                            (running_count(before), running_count(after));
                        assert!(
                            working_after >= min.min(working_before),
                            "{working_before} -> {working_after}, at least {min}"
                        );
                        assert!(
                            working_after + 1 >= working_before.min(count as usize),
                            "more than one at a time"
                        );
                    }
                }),
                Action::Place => drop(cluster.place()),
                Action::Obey => cluster.obey(),
                Action::Fail(n) => {
                    let ids: Vec<InstanceId> = cluster.state.instances.values()
                        .filter(|i| i.task.is_some()).map(|i| i.id.clone()).collect();
                    if !ids.is_empty() {
                        cluster.report(&ids[n % ids.len()], TaskState::Failed, None);
                    }
                }
            }
        }
        change(&mut cluster, "n3", agent_change(&[("rack", Some("r1"))], Some(&[])));
        cluster.finish();
        for _ in 0..20 {
            cluster.settle();
            cluster.place();
            cluster.obey();
            cluster.clock += 400_000;
        }
        prop_assert_eq!(cluster.instances("/a").len(), count as usize);
        for task in cluster.state.instances.values().filter_map(|i| i.task.as_ref()) {
            prop_assert_eq!(&task.misplaced, &None);
            let attributes = cluster.state.attributes_of(&task.agent_id);
            prop_assert_eq!(attributes.get("rack").map(String::as_str), Some("r1"));
            prop_assert!(cluster.state.roles_of(&task.agent_id).is_empty());
        }
    }
}
