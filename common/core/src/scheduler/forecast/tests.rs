//! Table tests of placement forecasts and their blockers.

use super::*;
use crate::model::*;

fn state(agents: &[&str]) -> State {
    let mut state = State::default();
    for name in agents {
        let agent = Agent {
            registry_logins: Vec::new(),
            storage: None,
            id: AgentId::new(*name),
            name: name.to_string(),
            total: Resources { cpus_milli: 4000, mem_bytes: 1 << 30, disk_bytes: 0, gpus: 0 },
            ports: vec![],
            attributes: BTreeMap::new(),
            reachable: true,
            reach: <_>::default(),
            tunnel: None,
            level: 0,
        };
        state.agents.insert(agent.id.clone(), agent);
    }
    state
}

fn offer(agent: &str, cpus_milli: u64) -> Offer {
    Offer {
        id: agent.into(),
        agent_id: AgentId::new(agent),
        hostname: agent.into(),
        free: Resources { cpus_milli, mem_bytes: 1 << 30, disk_bytes: 0, gpus: 0 },
        ports: vec![],
        attributes: BTreeMap::new(),
        roles: <_>::default(),
        generation: 1,
        devices: <_>::default(),
        vitals: <_>::default(),
        own_ports: vec![],
        occupied_ports: vec![],
        denied: <_>::default(),
        knows_jobs: true,
        kv: <_>::default(),
        api_port: None,
        tunnels: <_>::default(),
    }
}

fn app(instances: u32) -> App {
    App {
        instances,
        resources: Resources { cpus_milli: 1000, mem_bytes: 1, disk_bytes: 0, gpus: 0 },
        ..App::with_defaults(AppId::new("/a"))
    }
}

fn placement_counts(forecast: &Forecast) -> Vec<(&str, u32)> {
    forecast.placements.iter().map(|(agent, count)| (agent.as_str(), *count)).collect()
}

/// Adds the app to the state with one running task on each named agent.
fn running(state: &mut State, app: &App, agents: &[&str]) {
    for (number, agent) in agents.iter().enumerate() {
        let id = InstanceId::compose(&app.id, &format!("run{number}"));
        let task = Task {
            ports: vec![80],
            resources: app.resources,
            state: TaskState::Running,
            last_sequence: 1,
            ..Task::staging(id.task(1), AgentId::new(*agent), agent, Time(number as u64))
        };
        let instance = Instance {
            task: Some(task),
            ..Instance::waiting(id.clone(), app.id.clone(), app.version, Time(0))
        };
        state.instances.insert(id, instance);
    }
    let record = AppRecord::new(app.clone());
    state.apps.insert(app.id.clone(), record);
}

#[test]
fn a_new_app_is_placed_where_there_is_capacity() {
    let state = state(&["a", "b", "gone"]);
    let offers = vec![offer("a", 2000), offer("b", 1500)];
    let found = forecast(&state, offers.clone(), &app(3));
    assert_eq!(placement_counts(&found), [("a", 2), ("b", 1)]);
    assert_eq!((found.desired, found.unplaced), (3, 0));
    assert!(found.blockers.is_empty());
    assert_eq!(found.without_offer, [AgentId::new("gone")]);

    let found = forecast(&state, offers, &app(4));
    assert_eq!((placement_counts(&found), found.unplaced), (vec![("a", 2), ("b", 1)], 1));
    let reasons: Vec<String> = found
        .blockers
        .iter()
        .map(|(agent, reasons)| format!("{agent}: {}", reasons[0].remedy()))
        .collect();
    assert_eq!(reasons, ["a: free 1 cpus", "b: set cpus to 0.5 or less, or free 0.5"]);
}

#[test]
fn scaling_places_only_the_missing_instances() {
    let mut state = state(&["a"]);
    running(&mut state, &app(1), &["a"]);
    let found = forecast(&state, vec![offer("a", 1000)], &app(3));
    assert_eq!((found.desired, placement_counts(&found), found.unplaced), (2, vec![("a", 1)], 1));
    let found = forecast(&state, vec![offer("a", 0)], &app(1));
    assert_eq!((found.desired, found.unplaced), (0, 0));
}

#[test]
fn a_new_configuration_reuses_the_resources_of_the_old() {
    let mut state = state(&["a"]);
    let old = app(1);
    running(&mut state, &old, &["a"]);
    let mut new = App { cmd: Some("new".into()), ..old };
    new.port_definitions = vec![PortDefinition {
        port: 80,
        protocol: Protocol::Tcp,
        name: None,
        labels: BTreeMap::new(),
    }];
    new.require_ports = true;
    let found = forecast(&state, vec![offer("a", 0)], &new);
    assert_eq!((found.desired, placement_counts(&found)), (1, vec![("a", 1)]));
    let found = forecast(&state, vec![offer("a", 0)], &App { instances: 2, ..new });
    assert_eq!(found.unplaced, 1);
    assert!(matches!(found.blockers[0].1[0], Reason::InsufficientCpus { .. }));
}

#[test]
fn constraints_count_running_tasks() {
    let mut state = state(&["a", "b"]);
    let unique = Constraint { field: "hostname".into(), operator: Operator::Unique, value: None };
    let constrained = App { constraints: vec![unique], ..app(3) };
    running(&mut state, &constrained, &["a"]);
    let found = forecast(&state, vec![offer("a", 4000), offer("b", 4000)], &constrained);
    assert_eq!((placement_counts(&found), found.unplaced), (vec![("b", 1)], 1));
    for (_, reasons) in &found.blockers {
        assert_eq!(
            reasons[0].remedy().to_string(),
            "change or remove the constraint [hostname UNIQUE]"
        );
    }
}

#[test]
fn a_mistyped_count_is_bounded() {
    let found = forecast(&state(&["a"]), vec![offer("a", 1000)], &app(u32::MAX));
    assert_eq!((found.desired, found.unplaced), (u32::MAX, INSTANCES_CONSIDERED_MAX - 1));
}

#[test]
fn a_replaced_task_holds_its_resources_until_it_is_stopping() {
    let mut state = state(&["a"]);
    let old = App { version: Time(1), ..app(1) };
    running(&mut state, &old, &["a"]);
    let new =
        App { cmd: Some("new".into()), version: Time(2), last_config_change: Time(2), ..app(1) };
    let record = state.apps.get_mut(&new.id).expect("the app exists");
    record.app = new.clone().into();
    record.versions = vec![old.into()];
    let offers = vec![offer("a", 500)];
    // First the forecast of the definition, then the present state.
    assert_eq!(placement_counts(&forecast(&state, offers.clone(), &new)), [("a", 1)]);
    let mut waiting = state.instances.values().next().expect("a running instance").clone();
    waiting.id = InstanceId::compose(&new.id, "new");
    (waiting.version, waiting.task) = (Time(2), None);
    state.instances.insert(waiting.id.clone(), waiting);
    let found = forecast_pending(&state, offers.clone(), &new);
    assert_eq!((found.desired, found.unplaced), (1, 1));
    assert_eq!(found.blockers[0].1[0].remedy().to_string(), "set cpus to 0.5 or less, or free 0.5");
    // A task that is being stopped counts as gone.
    let old = state.instances.values_mut().find(|i| i.task.is_some()).expect("a running instance");
    old.goal = Goal::Decommissioned;
    assert_eq!(placement_counts(&forecast_pending(&state, offers, &new)), [("a", 1)]);
}
