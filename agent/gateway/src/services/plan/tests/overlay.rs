//! Plans for apps on networks, and for VIPs.

use super::*;
use bramble_core::model::{AgentId, Attachment, Ipv4Cidr, TunnelState};
use bramble_core::services::{
    ClusterNetwork, HttpRoute, Member, MemberGroup, OverlayBackend, OverlayNode,
};

/// Node 1 is the local node. Node `n` has the address 10.0.0.n and the subnet 10.176.n.0/24.
const LOCAL: u8 = 1;
const PEER: u8 = 2;
const BEHIND_NAT: u8 = 3;

fn node(number: u8) -> OverlayNode {
    OverlayNode {
        id: AgentId::new(number.to_string()),
        name: number.to_string(),
        subnet: Ipv4Cidr::new([10, 176, number, 0].into(), 24),
        public_key: [0; 32],
        port: 0,
        ip: Some([10, 0, 0, number].into()),
        observed_ip: (number == BEHIND_NAT).then_some([192, 0, 2, 1].into()),
    }
}

/// Returns a service on a network, with a task at each (node, host port) that listens on port 8.
fn on_network(network: &str, port: ServicePort, tasks: &[(u8, u16)]) -> Service {
    let hosts: Vec<_> = tasks.iter().map(|(node, port)| ([10, 0, 0, *node], *port)).collect();
    let mut service = service(ServicePort { networks: vec![network.into()], ..port }, &hosts);
    for (task, (node, _)) in service.backends.iter_mut().zip(tasks) {
        task.overlay = Some(OverlayBackend { address: [10, 176, *node, 2].into(), ports: vec![8] });
    }
    service
}

fn sources(services: Vec<Service>, tunnels: TunnelState) -> Sources {
    let nodes = [LOCAL, PEER, BEHIND_NAT].map(node).to_vec();
    let cluster = Arc::new(ClusterNetwork { nodes, ..<_>::default() });
    let table = ServiceTable { cluster, ..table(services) };
    let mut sources = Sources { table, node: local_node(), ..<_>::default() };
    sources.node.bridge = Some(([10, 228, 0, 1].into(), 22));
    sources.overlay.subnet = Some(node(LOCAL).subnet);
    sources.overlay.tunnels.peers =
        [PEER, BEHIND_NAT].map(|number| (node(number).id, tunnels)).into();
    sources
}

fn port_80(sources: &Sources) -> String {
    servers(&Plan::new(sources, &HostObservation::default()), 80).expect("a port").join(" ")
}

#[test]
fn a_host_port_is_used_only_while_the_overlay_is_not_known_to_work() {
    use TunnelState::{Connecting, Direct, Down, Relayed};
    for (task, tunnel, expected) in [
        ((PEER, 31_005), Direct, "10.176.2.2:8"),
        ((PEER, 31_005), Relayed, "10.176.2.2:8"),
        ((PEER, 31_005), Connecting, "10.0.0.2:31005"),
        ((PEER, 31_005), Down, "10.0.0.2:31005"),
        ((PEER, 0), Connecting, "10.176.2.2:8"),
        ((PEER, 0), Down, "10.176.2.2:8"),
        ((BEHIND_NAT, 31_005), Connecting, "10.176.3.2:8"),
        ((BEHIND_NAT, 31_005), Down, "10.0.0.3:31005"),
        ((LOCAL, 31_002), Down, "10.176.1.2:8"),
    ] {
        let sources = sources(vec![on_network("a", tcp(80), &[task])], tunnel);
        assert_eq!(port_80(&sources), expected, "{task:?} {tunnel:?}");
    }
}

#[test]
fn a_draining_local_task_is_reached_at_the_host_port_that_the_agent_closes() {
    let mut service = on_network("a", tcp(80), &[(LOCAL, 31_002)]);
    service.backends[0].readiness = Readiness::Draining;
    assert_eq!(port_80(&sources(vec![service], TunnelState::Direct)), "10.0.0.1:31002");
}

#[test]
fn a_node_with_the_same_private_address_is_not_mistaken_for_this_node() {
    let mut service = on_network("a", tcp(80), &[(BEHIND_NAT, 31_001)]);
    service.backends[0].ip = LOCAL_IP.into();
    assert_eq!(port_80(&sources(vec![service], TunnelState::Down)), "10.176.3.2:8");
}

#[test]
fn an_overlay_backend_is_judged_by_its_tunnel_alone() {
    let service = || vec![on_network("a", tcp(80), &[(LOCAL, 0), (PEER, 31_005), (BEHIND_NAT, 0)])];
    let unreachable: BTreeSet<IpAddr> =
        [PEER, BEHIND_NAT].map(|number| [10, 0, 0, number].into()).into();
    let observed = HostObservation { unreachable: unreachable.clone(), ..<_>::default() };
    let (up, down) =
        (sources(service(), TunnelState::Direct), sources(service(), TunnelState::Down));
    let count = |sources| servers(&Plan::new(sources, &observed), 80).map(|all| all.len());
    assert_eq!([count(&up), count(&down)], [Some(3), Some(1)]);
    let (up, down) = (Backends::new(&up, &unreachable), Backends::new(&down, &unreachable));
    assert_eq!(up.watchlist(), [([10, 0, 0, PEER].into(), Some(31_005))].into());
    let needs = |backends: &Backends<'_>| {
        [PEER, BEHIND_NAT].map(|node| backends.depends_on([10, 0, 0, node].into()))
    };
    assert_eq!([needs(&up), needs(&down)], [[false, false], [true, false]]);
    assert_eq!([up.behind_failed_tunnels().count(), down.behind_failed_tunnels().count()], [0, 2]);
}

#[test]
fn only_labels_isolate_the_port_and_the_route_of_an_app_on_a_network() {
    let isolation = |options, clients: &[&str], setting| {
        let mut route = HttpRoute::default();
        route.hosts.push("a.test".into());
        let clients = clients.iter().map(ToString::to_string).collect();
        let port = ServicePort { options, clients, http: Some(route.into()), ..tcp(9000) };
        let mut sources = sources(vec![on_network("a", port, &[])], TunnelState::Direct);
        sources.node.open_to = setting;
        let plan = Plan::new(&sources, &HostObservation::default());
        let route = plan.http_routes.find("a.test", "/").expect("a route");
        (plan.ports[&(Transport::Tcp, 9000)].is_isolated, route.target.is_isolated)
    };
    use PortExposure::{Cluster, Network};
    let open = PortOptions::default();
    assert_eq!(isolation(open, &[], Cluster), (false, false));
    assert_eq!(isolation(open, &["10.9.0.0/16"], Network), (true, true));
    assert_eq!(isolation(PortOptions { open_to: Cluster, ..open }, &[], Network), (true, true));
    assert_eq!(isolation(PortOptions { route_only: true, ..open }, &[], Network), (true, false));
}

fn vip_port(name: &str) -> ServicePort {
    ServicePort { vips: vec![Vip { name: name.into(), port: 5432 }], ..tcp(0) }
}

/// Returns the backends that a client gets at a VIP, or `None` if it has no target.
fn vip_servers(plan: &Plan, name: &str, client: [u8; 4]) -> Option<String> {
    let address = SocketAddrV4::new(vip_port(name).vips[0].address(), 5432);
    let target = plan.target(Transport::Tcp, Frontend::Vip(address), client.into())?;
    Some(target.servers.iter().map(|server| server.address.to_string()).collect())
}

#[test]
fn each_vip_reaches_only_its_app_even_if_the_port_is_taken() {
    let loser = ServicePort { conflicts: [(5432, AppId::new("/0"))].into(), ..vip_port("two") };
    let services = vec![
        service(vip_port("one"), &[([10, 0, 0, 2], 31_005)]),
        service(loser, &[([10, 0, 0, 3], 31_006)]),
    ];
    let observed = listening(&[(Transport::Tcp, "0.0.0.0:5432")]);
    let plan = Plan::new(&sources(services, TunnelState::Direct), &observed);
    for client in [LOCAL_IP, [10, 228, 0, 2], [10, 176, LOCAL, 2]] {
        assert_eq!(vip_servers(&plan, "one", client).as_deref(), Some("10.0.0.2:31005"));
        assert_eq!(vip_servers(&plan, "two", client).as_deref(), Some("10.0.0.3:31006"));
    }
    assert_eq!(vip_servers(&plan, "one", [10, 0, 0, 2]), None);
}

#[test]
fn a_vip_on_a_network_serves_only_the_members_of_that_network() {
    let mut sources = sources(
        vec![
            on_network("a", vip_port("db"), &[(PEER, 31_005)]),
            on_network("b", vip_port("db"), &[(BEHIND_NAT, 0)]),
            service(vip_port("open"), &[([10, 0, 0, 2], 31_006)]),
        ],
        TunnelState::Down,
    );
    let group = |(host, networks): (u8, &[&str])| {
        let attachment = |network: &&str| Attachment {
            network: network.to_string(),
            internal: *network == "b",
            ..<_>::default()
        };
        let address = [10, 176, LOCAL, host].into();
        MemberGroup {
            attachments: networks.iter().map(attachment).collect(),
            tasks: vec![Member { address, hostname: String::new(), readiness: None }],
            ..<_>::default()
        }
    };
    let clients = [(10, &["a"][..]), (11, &["b"]), (12, &["c", "b", "a"]), (13, &["c"])];
    sources.table.members.insert(AppId::new("/clients"), clients.map(group).to_vec().into());
    let reached = |sources: &Sources, name| {
        let plan = Plan::new(sources, &HostObservation::default());
        let clients = [10, 11, 12, 13].map(|host| [10, 176, LOCAL, host]).into_iter();
        let clients = clients.chain([LOCAL_IP, [10, 228, 0, 2]]);
        clients
            .map(|client| vip_servers(&plan, name, client).unwrap_or_default())
            .collect::<Vec<_>>()
    };
    let (a, b, open) = ("10.176.2.2:8", "10.176.3.2:8", "10.0.0.2:31006");
    assert_eq!(reached(&sources, "db"), [a, b, b, "", "", ""]);
    assert_eq!(reached(&sources, "open"), [open, "", open, open, open, open]);
    (sources.node.services, sources.node.open_to) = (None, PortExposure::Nobody);
    assert_eq!(reached(&sources, "db"), [a, b, b, "", "", ""]);
    assert_eq!(reached(&sources, "open"), [""; 6]);
}

#[test]
fn a_vip_does_not_take_over_the_address_of_a_neighbor() {
    let services = ["10.0.0.254", "198.51.100.1"].map(|address| service(vip_port(address), &[]));
    let observed = HostObservation { addresses: vec![(LOCAL_IP.into(), 24)], ..<_>::default() };
    let plan = Plan::new(&sources(services.to_vec(), TunnelState::Direct), &observed);
    assert_eq!(plan.vips.addresses, [[198, 51, 100, 1].into()].into());
}
