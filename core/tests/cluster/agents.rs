//! Tests of user-defined agent attributes and roles. Pending instances are placed immediately, and
//! misplaced tasks migrate one at a time.

use crate::bench::{TestCluster, agent, app, cases};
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

fn change(bench: &mut TestCluster, agent: &str, change: AgentChange) -> Vec<Event> {
    bench.must(Command::ChangeAgent { agent_id: AgentId::new(agent), change })
}

fn rack(value: &str) -> Vec<Constraint> {
    vec![Constraint { field: "rack".into(), operator: Operator::Is, value: Some(value.into()) }]
}

fn on_rack(instances: u32) -> App {
    let mut app = app("/a", instances);
    app.constraints = rack("r1");
    app
}

fn hosts(bench: &TestCluster) -> Vec<String> {
    let tasks = bench.state.instances.values().filter_map(|i| i.task.as_ref());
    let mut hosts: Vec<String> = tasks.map(|t| t.host.clone()).collect();
    hosts.sort();
    hosts
}

#[test]
fn settings_override_agent_attributes_and_survive_reregistration() {
    let mut node = agent("n1", 1000, 100);
    node.attributes = [("rack", "r0"), ("disk", "ssd")].map(|(k, v)| (k.into(), v.into())).into();
    let mut bench = TestCluster::with(vec![node.clone()]);
    let id = AgentId::new("n1");
    let events = change(
        &mut bench,
        "n1",
        agent_change(&[("rack", Some("r1")), ("disk", None)], Some(&["gpu"])),
    );
    assert_eq!(events, [Event::AgentChanged { agent_id: id.clone() }]);
    let expected = [("rack".to_string(), "r1".to_string())].into();
    assert_eq!(bench.state.attributes_of(&id), expected);
    assert_eq!(bench.state.roles_of(&id), BTreeSet::from(["gpu".to_string()]));
    bench.must(Command::RegisterAgent { agent: node });
    assert_eq!(bench.state.attributes_of(&id), expected, "it has come back");
    // Settings that a change does not name stay; repeating a change has no effect.
    assert_eq!(change(&mut bench, "n1", agent_change(&[("rack", Some("r1"))], None)), []);
    change(&mut bench, "n1", agent_change(&[("rack", None), ("disk", Some("ssd"))], Some(&[])));
    assert_eq!(bench.state.attributes_of(&id), [("disk".into(), "ssd".into())].into());
    assert!(bench.state.roles_of(&id).is_empty());
    let unknown =
        Command::ChangeAgent { agent_id: AgentId::new("n9"), change: agent_change(&[], None) };
    assert_eq!(bench.apply(unknown), Err(Rejection::AgentUnknown(AgentId::new("n9"))));
    let too_many: Vec<String> = (0..=AGENT_SETTINGS_MAX).map(|n| format!("a{n}")).collect();
    let too_many: Vec<(&str, Option<&str>)> =
        too_many.iter().map(|n| (n.as_str(), Some("x"))).collect();
    let result =
        bench.apply(Command::ChangeAgent { agent_id: id, change: agent_change(&too_many, None) });
    assert_eq!(result, Err(Rejection::AgentSettingsFull { max: AGENT_SETTINGS_MAX }));
}

#[test]
fn a_pending_instance_is_placed_once_an_agent_matches() {
    let mut bench = TestCluster::with(vec![agent("n1", 1000, 100), agent("n2", 1000, 100)]);
    bench.create(on_rack(1));
    bench.settle();
    let refusals = bench.place().refused;
    assert_eq!(refusals.len(), 1);
    change(&mut bench, "n2", agent_change(&[("rack", Some("r1"))], None));
    bench.finish();
    assert_eq!(hosts(&bench), ["n2"]);
    let mut public = app("/p", 1);
    public.accepted_resource_roles = Some(vec!["public".into()]);
    bench.create(public);
    bench.settle();
    let reason = bench.place().refused[0].per_agent[0].1[0].clone();
    assert_eq!(reason.describe(), "role mismatch: the app accepts public, the agent offers *");
    change(&mut bench, "n1", agent_change(&[], Some(&["public"])));
    bench.finish();
    assert_eq!(hosts(&bench), ["n1", "n2"]);
}

#[test]
fn a_misplaced_task_stops_after_its_replacement_is_ready() {
    let mut bench = TestCluster::with(vec![agent("n1", 1000, 100), agent("n2", 1000, 100)]);
    for name in ["n1", "n2"] {
        change(&mut bench, name, agent_change(&[("rack", Some("r1"))], None));
    }
    bench.create(on_rack(4));
    bench.finish();
    assert_eq!(hosts(&bench), ["n1", "n1", "n2", "n2"]);
    change(&mut bench, "n1", agent_change(&[("rack", Some("r2"))], None));
    bench.settle();
    let waiting = bench.instances("/a").iter().filter(|i| i.is_waiting()).count();
    assert_eq!((hosts(&bench).len(), waiting), (4, 1), "one at a time, the new one first");
    bench.finish();
    assert_eq!(hosts(&bench), ["n2", "n2", "n2", "n2"]);
    // Nothing more to do; undoing the change moves no task, because none is misplaced.
    change(&mut bench, "n1", agent_change(&[("rack", Some("r1"))], None));
    assert_eq!(bench.deployer(), []);
}

#[test]
fn a_misplaced_task_stays_if_no_other_agent_fits() {
    let mut bench = TestCluster::with(vec![agent("n1", 1000, 100), agent("n2", 1000, 10)]);
    change(&mut bench, "n1", agent_change(&[("rack", Some("r1"))], None));
    let mut singleton = on_rack(1);
    singleton.labels.insert(LABEL_SINGLE_INSTANCE.into(), "true".into());
    singleton.upgrade = UpgradeStrategy { min_health_ppm: 0, max_over_ppm: 0 };
    bench.create(singleton);
    bench.finish();
    change(&mut bench, "n1", agent_change(&[("rack", None)], None));
    change(&mut bench, "n2", agent_change(&[("rack", Some("r1"))], None));
    assert_eq!(bench.deployer(), [], "n2 has no room");
    assert_eq!(hosts(&bench), ["n1"]);
    let spare = agent("n2", 1000, 100);
    bench.must(Command::RegisterAgent { agent: spare });
    // A singleton stops before its next task starts.
    bench.settle();
    assert!(bench.instances("/a").iter().all(|i| i.goal == Goal::Decommissioned));
    bench.finish();
    assert_eq!(hosts(&bench), ["n2"]);
}

#[test]
fn constraints_are_rechecked_when_an_agent_reports_new_attributes() {
    let mut node = agent("n1", 1000, 100);
    node.attributes = [("rack".to_string(), "r1".to_string())].into();
    let mut bench = TestCluster::with(vec![node.clone(), {
        let mut other = agent("n2", 1000, 100);
        other.attributes.clone_from(&node.attributes);
        other
    }]);
    bench.create(on_rack(2));
    bench.finish();
    node.attributes.clear();
    bench.must(Command::RegisterAgent { agent: node });
    let task = |bench: &TestCluster, host: &str| {
        let tasks = bench.state.instances.values().filter_map(|i| i.task.clone());
        tasks.filter(|t| t.host == host).map(|t| t.misplaced).collect::<Vec<_>>()
    };
    let why = "constraint [rack IS r1] does not hold there any more".to_string();
    assert_eq!(task(&bench, "n1"), [Some(why)]);
    assert_eq!(task(&bench, "n2"), [None]);
    bench.finish();
    assert_eq!(hosts(&bench), ["n2", "n2"]);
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

fn working(state: &State) -> usize {
    let running = state.instances.values().filter(|i| i.goal == Goal::Running);
    running.filter_map(|i| i.task.as_ref()).filter(|t| t.state == TaskState::Running).count()
}

proptest! {
    #![proptest_config(cases(150))]

    /// For any sequence of setting changes, migrations never take the capacity below the minimum,
    /// and no task stays misplaced once another agent fits.
    #[test]
    fn moves_keep_the_bounds_and_come_to_rest(
        count in 1..5u32,
        min_ppm in prop_oneof![Just(PPM), Just(PPM / 2), Just(0)],
        actions in prop::collection::vec(action(), 0..80),
    ) {
        let mut bench = TestCluster::with(NAMES.map(|name| agent(name, 10_000, 4096)).to_vec());
        change(&mut bench, "n1", agent_change(&[("rack", Some("r1"))], None));
        let mut desired = on_rack(count);
        desired.upgrade = UpgradeStrategy { min_health_ppm: min_ppm, max_over_ppm: 0 };
        bench.create(desired);
        bench.finish();
        let min = (u64::from(count) * min_ppm).div_ceil(PPM) as usize;
        for step in &actions {
            bench.clock += 1000;
            match step {
                Action::Rack(at, rack) => {
                    let value = (*rack > 0).then(|| format!("r{rack}"));
                    change(&mut bench, NAMES[*at], agent_change(&[("rack", value.as_deref())], None));
                }
                Action::Role(at, other_role) => {
                    let roles: &[&str] = if *other_role { &["other"] } else { &[] };
                    change(&mut bench, NAMES[*at], agent_change(&[], Some(roles)));
                }
                Action::Deploy => bench.settle_with(|before, command, after| {
                    if matches!(command, Command::Decommission { .. }) {
                        let (had, working_after) = (working(before), working(after));
                        assert!(working_after >= min.min(had), "{had} -> {working_after}, at least {min}");
                        assert!(working_after + 1 >= had.min(count as usize), "more than one at a time");
                    }
                }),
                Action::Place => drop(bench.place()),
                Action::Obey => bench.obey(),
                Action::Fail(n) => {
                    let ids: Vec<InstanceId> = bench.state.instances.values()
                        .filter(|i| i.task.is_some()).map(|i| i.id.clone()).collect();
                    if !ids.is_empty() {
                        bench.report(&ids[n % ids.len()], TaskState::Failed, None);
                    }
                }
            }
        }
        change(&mut bench, "n3", agent_change(&[("rack", Some("r1"))], Some(&[])));
        bench.finish();
        for _ in 0..20 {
            bench.settle();
            bench.place();
            bench.obey();
            bench.clock += 400_000;
        }
        prop_assert_eq!(bench.instances("/a").len(), count as usize);
        for task in bench.state.instances.values().filter_map(|i| i.task.as_ref()) {
            prop_assert_eq!(&task.misplaced, &None);
            let attributes = bench.state.attributes_of(&task.agent_id);
            prop_assert_eq!(attributes.get("rack").map(String::as_str), Some("r1"));
            prop_assert!(bench.state.roles_of(&task.agent_id).is_empty());
        }
    }
}
