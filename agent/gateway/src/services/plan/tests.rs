mod overlay;

use super::*;
use bramble_core::model::TaskId;
use bramble_core::services::{Backend, Readiness, Service, ServiceTable, Vip};
use bramble_protocol::gateway::PortForward;

const LOCAL_IP: [u8; 4] = [10, 0, 0, 1];

fn local_node() -> NodeNetwork {
    let to = "10.228.0.2:80".parse().expect("an address");
    NodeNetwork {
        services: Some("inet test".into()),
        reach: Some(LOCAL_IP.into()),
        published: vec![PortForward { udp: false, port: 31_001, to }],
        task_ports: vec![31_001, 31_002, 8000],
        ..NodeNetwork::default()
    }
}

/// Returns a service with one port, and a task at each (address, port).
fn service(port: ServicePort, tasks: &[([u8; 4], u16)]) -> Service {
    let backend = |(ip, port): &([u8; 4], u16)| Backend {
        task_id: TaskId::new(format!("t.{port}")),
        ip: (*ip).into(),
        ports: vec![*port],
        readiness: Readiness::Ready,
        weight: 1,
        overlay: None,
    };
    Service { ports: vec![port], backends: tasks.iter().map(backend).collect() }
}

fn table(services: Vec<Service>) -> ServiceTable {
    let id = |at| AppId::new(format!("/{at}"));
    let services = services.into_iter().enumerate().map(|(at, service)| (id(at), service.into()));
    ServiceTable { services: services.collect(), ..<_>::default() }
}

fn plan(services: Vec<Service>, node: &NodeNetwork, in_use: &HostObservation) -> Plan {
    Plan::of(&table(services), node, in_use)
}

fn listening(sockets: &[(Transport, &str)]) -> HostObservation {
    let socket = |(transport, address): &(Transport, &str)| {
        let address: SocketAddr = address.parse().expect("an address");
        (*transport, address.port(), address.ip())
    };
    HostObservation { listening: sockets.iter().map(socket).collect(), ..<_>::default() }
}

fn servers(plan: &Plan, port: u16) -> Option<Vec<String>> {
    let target = plan.ports.get(&(Transport::Tcp, port))?;
    Some(target.servers.iter().map(|server| server.address.to_string()).collect())
}

fn tcp(number: u16) -> ServicePort {
    ServicePort::new(None, Protocol::Tcp, number)
}

#[test]
fn a_port_routes_only_to_task_ports_on_this_node() {
    let tasks = [
        ([10, 0, 0, 2], 31_005),
        (LOCAL_IP, 31_001),
        (LOCAL_IP, 31_002),
        (LOCAL_IP, 8080),
        ([127, 0, 0, 1], 31_002),
    ];
    let found = plan(vec![service(tcp(80), &tasks)], &local_node(), &HostObservation::default());
    // A container is reached at its own address. Port 8080 belongs to no task, and a loopback
    // address differs per host.
    let want = ["10.0.0.2:31005", "10.228.0.2:80", "10.0.0.1:31002"].map(String::from);
    assert_eq!(servers(&found, 80), Some(want.to_vec()));

    let standalone = NodeNetwork { reach: None, ..local_node() };
    let found = plan(vec![service(tcp(80), &tasks[4..])], &standalone, &HostObservation::default());
    assert_eq!(servers(&found, 80), Some(vec!["127.0.0.1:31002".to_string()]));
}

#[test]
fn host_ports_in_use_are_not_taken_over() {
    let in_use = listening(&[(Transport::Tcp, "[::]:22"), (Transport::Udp, "0.0.0.0:10001")]);
    let plan_for =
        |port, tasks: &[_]| plan(vec![service(tcp(port), tasks)], &local_node(), &in_use);
    let remote = [([10, 0, 0, 2], 31_005)];
    for (port, is_served) in
        [(22, false), (8000, false), (31_001, false), (10_001, true), (80, true)]
    {
        let plan = plan_for(port, &remote);
        assert_eq!(servers(&plan, port).is_some(), is_served, "{port}");
        assert_eq!(plan.occupied.contains(&port), !is_served, "{port}");
    }
    // The app's own task holds the port on this node, so there is no conflict.
    let local = plan_for(8000, &[(LOCAL_IP, 8000)]);
    assert!(servers(&local, 8000).is_none() && local.occupied.is_empty());
    let disabled = NodeNetwork { services: None, ..local_node() };
    let plan = plan(vec![service(tcp(80), &remote)], &disabled, &in_use);
    assert!(plan.ports.is_empty());
}

#[test]
fn a_process_on_another_address_keeps_only_that_address() {
    let plan_with = |address| {
        let services = vec![service(tcp(80), &[([10, 0, 0, 2], 31_005)])];
        plan(services, &local_node(), &listening(&[(Transport::Tcp, address)]))
    };
    let shared = plan_with("127.0.0.1:80");
    assert!(servers(&shared, 80).is_some() && shared.occupied.is_empty());
    assert_eq!(shared.yielded, [(Transport::Tcp, ([127, 0, 0, 1], 80).into())].into());
    for address in ["10.0.0.1:80", "0.0.0.0:80"] {
        assert_eq!(plan_with(address).occupied, [80].into(), "{address}");
    }
}

#[test]
fn labels_and_settings_limit_port_exposure() {
    let port = |open_to| ServicePort {
        options: PortOptions { open_to, ..PortOptions::default() },
        ..tcp(80)
    };
    use PortExposure::{Cluster, Network, Nobody};
    for (label, setting, want) in [
        (Network, Network, Some(Network)),
        (Cluster, Network, Some(Cluster)),
        (Network, Cluster, Some(Cluster)),
        (Nobody, Network, None),
    ] {
        let node_network = NodeNetwork { open_to: setting, ..local_node() };
        let plan =
            plan(vec![service(port(label), &[])], &node_network, &HostObservation::default());
        let found = plan.ports.get(&(Transport::Tcp, 80)).map(|target| target.options.open_to);
        assert_eq!(found, want);
    }
}

#[test]
fn a_virtual_address_adds_a_port_that_apps_can_share() {
    let vip = Vip { name: "db".into(), port: 5432 };
    let port = |number| ServicePort { vips: vec![vip.clone()], ..tcp(number) };
    let services = vec![
        service(port(10_000), &[([10, 0, 0, 2], 31_005)]),
        service(port(10_001), &[([10, 0, 0, 3], 31_006)]),
        // An older app has the port.
        service(
            ServicePort { conflicts: [(10_000, AppId::new("/0"))].into(), ..tcp(10_000) },
            &[([10, 0, 0, 4], 31_007)],
        ),
    ];
    let plan = plan(services, &local_node(), &HostObservation::default());
    let single = |server: &str| Some(vec![server.to_string()]);
    assert_eq!(servers(&plan, 10_000), single("10.0.0.2:31005"));
    assert_eq!(servers(&plan, 10_001), single("10.0.0.3:31006"));
    let both = ["10.0.0.2:31005", "10.0.0.3:31006"].map(String::from).to_vec();
    assert_eq!(servers(&plan, 5432), Some(both));
}

#[test]
fn unreachable_nodes_are_skipped_unless_all_are_unreachable() {
    let tasks = [([10, 0, 0, 2], 31_005), ([10, 0, 0, 3], 31_006)];
    let server_count = |unreachable: &[u8]| {
        let unreachable = unreachable.iter().map(|last| IpAddr::from([10, 0, 0, *last])).collect();
        let observed = HostObservation { unreachable, ..HostObservation::default() };
        servers(&plan(vec![service(tcp(80), &tasks)], &local_node(), &observed), 80)
            .map(|all| all.len())
    };
    assert_eq!(
        [server_count(&[]), server_count(&[2]), server_count(&[2, 3])],
        [Some(2), Some(1), Some(2)]
    );
}

#[test]
fn a_starting_backend_is_preferred_to_a_ready_one_that_is_unreachable() {
    let mut service = service(tcp(80), &[([10, 0, 0, 2], 31_005), ([10, 0, 0, 3], 31_006)]);
    service.backends[0].readiness = Readiness::Starting;
    let observed = HostObservation {
        unreachable: [IpAddr::from([10, 0, 0, 3])].into(),
        ..HostObservation::default()
    };
    let plan = plan(vec![service], &local_node(), &observed);
    assert_eq!(servers(&plan, 80), Some(vec!["10.0.0.2:31005".to_string()]));
}
