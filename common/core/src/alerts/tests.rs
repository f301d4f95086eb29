use super::*;
use crate::model::*;

fn state_with_nodes() -> State {
    let mut state = State::default();
    for name in ["pi-1", "pi-2", "pi-3", "pi-4"] {
        let agent = Agent {
            registry_logins: Vec::new(),
            storage: None,
            id: AgentId::new(name),
            name: name.into(),
            total: Resources::default(),
            ports: Vec::new(),
            attributes: [].into(),
            reachable: name != "pi-1",
            reach: Default::default(),
            tunnel: None,
            level: 0,
        };
        state.agents.insert(agent.id.clone(), agent);
    }
    state.unreachable_since.insert(AgentId::new("pi-1"), Time(0));
    state
}

fn add_instance(state: &mut State, app: &str, node: Option<&str>, healthy: Option<bool>) {
    let id = AppId::new(app);
    state.apps.insert(id.clone(), AppRecord::new(App::with_defaults(id.clone())));
    let mut instance = Instance::waiting(InstanceId::compose(&id, "1"), id, Time(0), Time(5));
    instance.task = node.map(|node| Task {
        state: TaskState::Running,
        healthy,
        ..Task::staging(instance.id.task(1), AgentId::new(node), node, Time(5))
    });
    state.instances.insert(instance.id.clone(), instance);
}

fn lines(alerts: &[Alert]) -> Vec<String> {
    assert!(alerts.iter().all(|alert| !alert.what.is_empty() && !alert.remedy.is_empty()));
    alerts.iter().map(|alert| format!("{} {}", alert.subject.name(), alert.kind.name())).collect()
}

fn healthy() -> Vitals {
    Vitals {
        temperature_c: Some(74),
        undervoltage: Some(Occurrence::Never),
        wear_percent: Some(79),
        memory_limits: true,
        ..Vitals::default()
    }
}

#[test]
fn each_reading_has_its_alert() {
    let node = AlertSubject::node(&state_with_nodes(), &AgentId::new("pi-2"));
    assert_eq!(vitals_alerts(&node, &healthy(), &[]), []);
    let problem = |kind| HostAlert { kind, detail: "x".into(), command: String::new() };
    use HostAlertKind::{LedgerLost, MemoryPressure, SlowDisk, TunnelDown, WifiPowerSave};
    let faulty = Vitals {
        temperature_c: Some(75),
        undervoltage: Some(Occurrence::Earlier),
        throttled: Some(Occurrence::Now),
        wear_percent: Some(80),
        disk_left_mib: Some(96),
        alerts: [SlowDisk, MemoryPressure, LedgerLost, TunnelDown, WifiPowerSave]
            .map(problem)
            .into(),
        ..Vitals::default()
    };
    let alerts = vitals_alerts(&node, &faulty, &[80]);
    let kinds: Vec<&str> = alerts.iter().map(|alert| alert.kind.name()).collect();
    let expected = "power-history throttled temperature disk-worn memory disk-full port-conflict \
        slow-disk memory storage host-network host-configuration";
    assert_eq!(kinds.join(" "), expected);
}

#[test]
fn nodes_and_apps_raise_alerts() {
    let mut state = state_with_nodes();
    state.settings.cluster_address = Some([192, 0, 2, 9].into());
    add_instance(&mut state, "/away", Some("pi-1"), None);
    add_instance(&mut state, "/big", None, None);
    add_instance(&mut state, "/sick", Some("pi-2"), Some(false));
    add_instance(&mut state, "/well", Some("pi-2"), Some(true));
    let offers = [("pi-2", 7), ("pi-3", 6)].map(|(name, leader_changes)| {
        let pressure = Some(Pressure { leader_changes, ..Pressure::default() });
        let vitals = Vitals { pressure, ..healthy() };
        Offer {
            id: String::new(),
            agent_id: AgentId::new(name),
            hostname: name.into(),
            free: <_>::default(),
            ports: Vec::new(),
            attributes: [].into(),
            roles: [].into(),
            generation: 0,
            devices: Vec::new(),
            vitals,
            own_ports: Vec::new(),
            occupied_ports: Vec::new(),
            denied: [].into(),
            knows_jobs: true,
            tunnels: <_>::default(),
            api_port: None,
            kv: <_>::default(),
        }
    });
    let mut expected = vec![
        "pi-2 elections",
        "cluster cluster-address",
        "pi-1 machine-away",
        "pi-4 node-disconnected",
        "/away app-degraded",
        "/sick app-unhealthy",
    ];
    assert_eq!(lines(&derived_alerts(&state, &offers, Time(5_000).into())), expected);
    expected.insert(5, "/big app-waits");
    let mut alerts = derived_alerts(&state, &offers, Time(20_000).into());
    assert_eq!(lines(&alerts), expected);
    alerts.retain(|alert| alert.subject.concerns(&state, &state.apps[&AppId::new("/away")].app));
    assert_eq!(
        lines(&alerts),
        ["cluster cluster-address", "pi-1 machine-away", "/away app-degraded"]
    );
}
