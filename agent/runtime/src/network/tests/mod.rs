//! Tests with real namespaces and real packets.

mod lab;

use super::address::Subnet;
use super::link::veth_name;
use super::publish::{PortMaps, ProxyPublisher};
use super::{
    BridgeError, NamespaceError, Network, NetworkConfig, NetworkError, OverlayLink, PublishMode,
    Transport,
};
use bramble_core::model::{
    HostAlert, HostAlertKind, Ipv4Cidr, OverlayAddress, PublishedPort, SubnetAssignment, TaskId,
};
use bramble_net::Netlink;
use bramble_skip::require_programs;
use futures_util::future::join_all;
use lab::{HOST_IP, NetnsProcess, OUTSIDE_IP, http, interfaces, on_a_host, on_host, udp};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::process::Command;
use tempfile::TempDir;

const BRIDGE: &str = "brtest0";
const LOCALHOST: Ipv4Addr = Ipv4Addr::LOCALHOST;

fn task(name: &str) -> TaskId {
    TaskId::new(format!("{name}.instance-0._app.1"))
}

fn port(host_port: u16, container_port: u16, tcp: bool) -> PublishedPort {
    PublishedPort { host_port, container_port, tcp, udp: !tcp }
}

fn network(directory: &TempDir, mode: PublishMode) -> Network {
    let config = NetworkConfig {
        bridge: BRIDGE.to_string(),
        subnet: None,
        state_dir: directory.path().to_path_buf(),
        run_dir: directory.path().to_path_buf(),
    };
    Network::open_with(config, mode).expect("a good name")
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("a directory")
}

fn tables() -> String {
    let output = Command::new("nft").args(["list", "tables"]).output();
    output.map(|o| String::from_utf8_lossy(&o.stdout).into_owned()).unwrap_or_default()
}

fn is_on_host(name: &str) -> bool {
    interfaces().iter().any(|interface| interface == name)
}

fn task_veths() -> Vec<String> {
    let all = interfaces().into_iter();
    all.filter(|name| name.starts_with("bv") && name != "bvoutside").collect()
}

async fn host_http(ip: Ipv4Addr, port: u16) -> std::io::Result<String> {
    on_host(move || http(ip, port)).await
}

fn name_of(reply: std::io::Result<String>) -> String {
    let reply = reply.expect("an answer");
    reply.split(' ').next().expect("a name").to_string()
}

#[test]
#[ignore = "needs root"]
fn nftables_publish_ports_every_way() {
    require_programs(&["nft"]);
    on_a_host(|| async {
        lifecycle(PublishMode::Auto).await;
        assert!(!tables().contains("bramble"), "{}", tables());
    });
}

/// With br_netfilter, which Docker and Kubernetes load, packets on the bridge pass through more of
/// the kernel's rules: publishing must work with it and without it.
#[test]
#[ignore = "needs root"]
fn nftables_publish_ports_with_and_without_bridge_filtering() {
    require_programs(&["nft"]);
    for value in ["0", "1"] {
        on_a_host(move || async move {
            match std::fs::write("/proc/sys/net/bridge/bridge-nf-call-iptables", value) {
                Ok(()) => lifecycle(PublishMode::Auto).await,
                // Without br_netfilter there is only one case, which the test above covers.
                Err(e) => eprintln!("br_netfilter is not loaded here: {e}"),
            }
        });
    }
}

#[test]
#[ignore = "needs root"]
fn the_proxy_publishes_ports_every_way() {
    on_a_host(|| lifecycle(PublishMode::Proxy));
}

/// A process that has just started a child may hold closed sockets a moment longer.
#[test]
#[ignore = "needs root"]
fn the_proxy_waits_for_a_port_that_becomes_free() {
    on_a_host(|| async {
        let (any, to) = (Ipv4Addr::UNSPECIFIED, SocketAddrV4::new(OUTSIDE_IP, 80));
        let tcp = TcpListener::bind((any, 18_080)).expect("listens");
        let udp = UdpSocket::bind((any, 15_353)).expect("binds");
        let publisher = ProxyPublisher::new();
        let publish = |port| publisher.replace(PortMaps::from([(port, to)]));
        let (published, ()) =
            tokio::join!(biased; publish((Transport::Tcp, 18_080)), async { drop(tcp) });
        published.expect("the TCP port becomes free");
        let (published, ()) =
            tokio::join!(biased; publish((Transport::Udp, 15_353)), async { drop(udp) });
        published.expect("the UDP port becomes free");
    });
}

/// Runs two containers through their whole lifecycle, from attaching them to removing the bridge.
async fn lifecycle(mode: PublishMode) {
    let directory = directory();
    let network = network(&directory, mode);
    network.prune(&[]).await.expect("nothing to prune");
    assert!(!is_on_host(BRIDGE), "pruning created the bridge");

    let (mut one, mut two) = (NetnsProcess::start(), NetnsProcess::start());
    let ports = [port(18_080, 80, true), port(15_353, 5_353, false)];
    let first = network.attach(&task("one"), one.pid(), &ports, None).await.expect("attaches");
    let second = network.attach(&task("two"), two.pid(), &[port(18_081, 80, true)], None).await;
    let second = second.expect("attaches");
    assert_ne!(first.ip, second.ip);
    one.serve("one", 80, 5_353).await;
    two.serve("two", 80, 5_353).await;

    assert_reachable(&one, &two, first.ip, mode).await;
    conflicts(&network).await;
    if mode == PublishMode::Auto {
        // Firewall rule sets commonly start with this command.
        let flushed = Command::new("nft").args(["flush", "ruleset"]).status();
        assert!(flushed.expect("nft runs").success());
        network.repair().await.expect("publishes again");
        assert_eq!(name_of(host_http(HOST_IP, 18_080).await), "one");
    }

    network.detach(&task("two")).await.expect("detaches");
    assert!(host_http(LOCALHOST, 18_081).await.is_err(), "a detached task is still published");
    assert!(!is_on_host(&veth_name(BRIDGE, &task("two"))));
    drop(network);
    restart(&directory, mode, &mut one, first.ip, &ports).await;
}

async fn assert_reachable(
    one: &NetnsProcess,
    two: &NetnsProcess,
    first: Ipv4Addr,
    mode: PublishMode,
) {
    let mut outside = NetnsProcess::outside().await;
    outside.serve("outside", 80, 53).await;
    for ip in [LOCALHOST, HOST_IP] {
        assert_eq!(name_of(host_http(ip, 18_080).await), "one", "{ip}");
        assert_eq!(name_of(host_http(ip, 18_081).await), "two", "{ip}");
        assert_eq!(name_of(on_host(move || udp(ip, 15_353)).await), "one", "{ip}");
    }
    let response = outside.inside(|| http(HOST_IP, 18_080)).await.expect("from outside");
    assert_eq!(name_of(outside.inside(|| udp(HOST_IP, 15_353)).await), "one");
    if mode == PublishMode::Auto {
        // The program in the container sees the client's own address.
        assert_eq!(response, format!("one {OUTSIDE_IP}"));
    }
    // Twice: an ICMP redirect sent with the first response must not break the second request.
    for (from, container) in [("neighbour", two), ("itself", one), ("neighbour", two)] {
        let reply = container.inside(|| http(HOST_IP, 18_080)).await;
        assert!(reply.is_ok(), "hairpin from {from}: {reply:?}");
        assert_eq!(name_of(reply), "one", "hairpin from {from}");
    }
    assert_eq!(name_of(two.inside(|| udp(HOST_IP, 15_353)).await), "one", "hairpin");
    assert_eq!(name_of(two.inside(move || http(first, 80)).await), "one", "directly");
    if mode == PublishMode::Auto {
        let reply = one.inside(|| http(OUTSIDE_IP, 80)).await.expect("an outbound connection");
        assert_eq!(reply, format!("outside {HOST_IP}"));
    }
}

/// A failed attach reports the reason and leaves nothing behind.
async fn conflicts(network: &Network) {
    let before = task_veths();
    let (third, listener) =
        (NetnsProcess::start(), TcpListener::bind("0.0.0.0:18090").expect("binds"));
    let result = network.attach(&task("three"), third.pid(), &[port(18_090, 80, true)], None).await;
    assert!(
        matches!(result, Err(NetworkError::PortInUse { transport: Transport::Tcp, port: 18_090 })),
        "{result:?}"
    );
    let result = network.attach(&task("three"), third.pid(), &[port(18_080, 80, true)], None).await;
    match result {
        Err(NetworkError::PortPublished { port: 18_080, by: owner, .. }) => {
            assert_eq!(owner, task("one"))
        }
        other => panic!("{other:?}"),
    }
    let on_host = NetnsProcess::start_on_host();
    let result = network.attach(&task("three"), on_host.pid(), &[], None).await;
    assert!(
        matches!(result, Err(NetworkError::Namespace(NamespaceError::HostNamespace { .. }))),
        "{result:?}"
    );
    assert_eq!(task_veths(), before);
    drop(listener);
}

/// A new agent process adopts running tasks and cleans up after exited ones. The bridge can be
/// removed once the last task is gone.
async fn restart(
    directory: &TempDir,
    mode: PublishMode,
    one: &mut NetnsProcess,
    ip: Ipv4Addr,
    ports: &[PublishedPort],
) {
    let network = network(directory, mode);
    let adopted = network.adopt(&task("one"), one.pid(), ports).await.expect("adopts");
    assert_eq!(adopted.ip, ip);
    network.prune(&[task("one")]).await.expect("prunes");
    assert_eq!(name_of(host_http(LOCALHOST, 18_080).await), "one");
    assert!(
        !network.close().await.expect("checks for attached tasks"),
        "a task is still attached to the bridge"
    );

    let third = NetnsProcess::start();
    let attached = network.attach(&task("three"), third.pid(), &[], None).await.expect("attaches");
    assert_ne!(attached.ip, ip, "an address was assigned twice");
    one.kill();
    drop(third);
    network.prune(&[]).await.expect("prunes");
    assert_eq!(task_veths(), Vec::<String>::new());
    assert!(host_http(LOCALHOST, 18_080).await.is_err(), "a pruned task is still published");
    assert!(network.close().await.expect("closes"));
    assert!(!is_on_host(BRIDGE));
    assert!(network.close().await.expect("closing twice is fine"));
}

#[test]
#[ignore = "needs root"]
fn the_subnet_avoids_the_hosts_networks_and_is_remembered() {
    on_a_host(|| async {
        let directory = directory();
        std::fs::write(directory.path().join("subnet"), "192.0.2.0/24\n").expect("writes");
        let network = network(&directory, PublishMode::Proxy);
        let container = NetnsProcess::start();
        let attached =
            network.attach(&task("one"), container.pid(), &[], None).await.expect("attaches");
        let subnet: Subnet = "172.31.240.0/20".parse().expect("a subnet");
        assert!(subnet.contains(attached.ip), "{}", attached.ip);
        let remembered = std::fs::read_to_string(directory.path().join("subnet"));
        assert_eq!(remembered.expect("reads").trim(), subnet.to_string());
        assert_eq!(network.gateway().await, Some(Ipv4Addr::new(172, 31, 240, 1)));
        let sysctl = |path: &str| std::fs::read_to_string(path).expect("reads").trim().to_string();
        assert_eq!(sysctl("/proc/sys/net/ipv4/ip_forward"), "1");

        let config = NetworkConfig {
            bridge: "brtest1".to_string(),
            subnet: Some(subnet),
            state_dir: directory.path().to_path_buf(),
            run_dir: directory.path().to_path_buf(),
        };
        let second = Network::open_with(config, PublishMode::Proxy).expect("a good name");
        let other = NetnsProcess::start();
        let result = second.attach(&task("two"), other.pid(), &[], None).await;
        assert!(
            matches!(result, Err(NetworkError::Bridge(BridgeError::SubnetOverlap { .. }))),
            "{result:?}"
        );
    });
}

/// A connection to another node's container is rejected and never reaches a local container.
#[test]
#[ignore = "needs root"]
fn the_assigned_subnet_is_used_once_the_bridge_is_idle() {
    require_programs(&["nft"]);
    on_a_host(|| async {
        let directory = directory();
        let network = network(&directory, PublishMode::Auto);
        let (mut one, mut two) = (NetnsProcess::start(), NetnsProcess::start());
        let before = network.attach(&task("one"), one.pid(), &[], None).await.expect("attaches");
        let assignment = Some(SubnetAssignment { number: 1, assigned: 3 });
        let neighbor =
            network.attach(&task("two"), two.pid(), &[], assignment).await.expect("attaches");
        let old: Subnet = "172.31.240.0/20".parse().expect("a subnet");
        assert!(
            old.contains(before.ip) && old.contains(neighbor.ip),
            "a bridge in use keeps its subnet"
        );
        network.detach(&task("one")).await.expect("detaches");
        network.detach(&task("two")).await.expect("detaches");
        (one, two) = (NetnsProcess::start(), NetnsProcess::start());
        let first =
            network.attach(&task("one"), one.pid(), &[], assignment).await.expect("attaches");
        let second =
            network.attach(&task("two"), two.pid(), &[], assignment).await.expect("attaches");
        assert_eq!(first.ip, Ipv4Addr::new(10, 228, 4, 2));
        one.serve("one", 80, 53).await;
        assert_eq!(name_of(two.inside(move || http(first.ip, 80)).await), "one");
        assert_ne!(first.ip, second.ip);
        // Without a default route the kernel would reject the connection even without our rule.
        let links = Netlink::open().expect("netlink");
        links.set_default_route(OUTSIDE_IP).await.expect("sets the default route");
        let remote_ip = Ipv4Addr::new(10, 228, 8, 2);
        for result in
            [two.inside(move || http(remote_ip, 80)).await, host_http(remote_ip, 80).await]
        {
            let error = result.expect_err("another machine's container");
            assert_eq!(error.kind(), std::io::ErrorKind::HostUnreachable, "{error}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn many_tasks_attach_and_detach_concurrently() {
    const TASKS: u16 = 24;
    on_a_host(|| async {
        let directory = directory();
        let network = network(&directory, PublishMode::Proxy);
        let containers: Vec<NetnsProcess> = (0..TASKS).map(|_| NetnsProcess::start()).collect();
        let ids: Vec<TaskId> = (0..TASKS).map(|n| task(&format!("t{n}"))).collect();
        let ports: Vec<[_; 1]> = (0..TASKS).map(|n| [port(31_000 + n, 80, true)]).collect();
        let attach = |n: usize| network.attach(&ids[n], containers[n].pid(), &ports[n], None);
        let mut addresses = Vec::new();
        for attached in join_all((0..containers.len()).map(attach)).await {
            addresses.push(attached.expect("attaches").ip);
        }
        addresses.sort();
        addresses.dedup();
        assert_eq!(addresses.len(), usize::from(TASKS), "addresses are unique");
        for detached in join_all(ids.iter().map(|id| network.detach(id))).await {
            detached.expect("detaches");
        }
        assert_eq!(task_veths(), [""; 0]);
        assert!(network.close().await.expect("closes"));
    });
}

fn shell(command: &str) {
    let status = Command::new("sh").args(["-ec", command]).status().expect("sh runs");
    assert!(status.success(), "{command}");
}

/// The firewall starts after the container, as it may at boot.
#[test]
#[ignore = "needs root"]
fn a_firewall_that_drops_forwarding_is_reported_with_a_command_that_works() {
    require_programs(&["nft"]);
    on_a_host(|| async {
        let network = network(&directory(), PublishMode::Auto);
        let (mut container, mut outside) = (NetnsProcess::start(), NetnsProcess::outside().await);
        container.serve("one", 80, 53).await;
        outside.serve("outside", 80, 53).await;
        let ports = [port(18_080, 80, true)];
        network.attach(&task("one"), container.pid(), &ports, None).await.expect("attaches");
        assert_eq!(network.alerts().await, []);
        shell(
            "nft 'table inet strict { chain out { type filter hook forward priority 0; policy drop; }; }'",
        );
        network.repair().await.expect("switches to the proxy");
        assert_eq!(name_of(outside.inside(|| http(HOST_IP, 18_080)).await), "one");
        let alerts = network.alerts().await;
        assert_eq!(alerts.len(), 1, "{alerts:?}");
        assert_eq!(alerts[0].kind, HostAlertKind::ForwardBlocked);
        shell(&alerts[0].command);
        network.repair().await.expect("reads the rules");
        assert_eq!(network.alerts().await, []);
        let reply =
            container.inside(|| http(OUTSIDE_IP, 80)).await.expect("an outbound connection");
        assert_eq!(reply, format!("outside {HOST_IP}"));
    });
}

#[test]
#[ignore = "needs root"]
fn containers_reach_other_hosts_beside_docker() {
    require_programs(&["iptables"]);
    on_a_host(|| async {
        shell(
            "iptables -P FORWARD DROP; iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER; \
             iptables -A DOCKER-USER -j RETURN",
        );
        let network = network(&directory(), PublishMode::Auto);
        let (container, mut outside) = (NetnsProcess::start(), NetnsProcess::outside().await);
        outside.serve("outside", 80, 53).await;
        network.attach(&task("one"), container.pid(), &[], None).await.expect("attaches");
        let reply =
            container.inside(|| http(OUTSIDE_IP, 80)).await.expect("an outbound connection");
        assert_eq!(reply, format!("outside {HOST_IP}"));
        assert_eq!(network.alerts().await, []);
        network.detach(&task("one")).await.expect("detaches");
        assert!(network.close().await.expect("closes"));
        shell(&format!("! iptables -S | grep {BRIDGE}"));
    });
}

#[test]
#[ignore = "needs root"]
fn the_proxy_holds_a_connection_until_a_new_container_listens() {
    on_a_host(|| async {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let publisher = ProxyPublisher::new();
        let maps = PortMaps::from([((Transport::Tcp, 18_080), SocketAddrV4::new(LOCALHOST, 80))]);
        publisher.replace(maps).await.expect("publishes");
        let mut client =
            tokio::net::TcpStream::connect((LOCALHOST, 18_080)).await.expect("connects");
        // The kernel counts the proxy's refused attempt as `AttemptFails`.
        let is_refused = || {
            let snmp = std::fs::read_to_string("/proc/thread-self/net/snmp").expect("reads");
            let values = snmp.lines().rfind(|line| line.starts_with("Tcp:")).expect("TCP counters");
            values.split(' ').nth(7) != Some("0")
        };
        while !is_refused() {
            tokio::task::yield_now().await;
        }
        let container = tokio::net::TcpListener::bind((LOCALHOST, 80)).await.expect("listens");
        tokio::spawn(async move { container.accept().await?.0.write_u8(7).await });
        assert_eq!(client.read_u8().await.expect("the connection was held"), 7);
    });
}

#[test]
fn invalid_interface_names_are_rejected() {
    for name in ["", ".", "..", "a/b", "br test", "sixteen-letters-"] {
        let config = NetworkConfig {
            bridge: name.to_string(),
            subnet: None,
            state_dir: std::path::PathBuf::new(),
            run_dir: std::path::PathBuf::new(),
        };
        assert!(matches!(Network::open(config), Err(NetworkError::BridgeName(_))), "{name:?}");
    }
}

#[test]
fn veth_names_are_short_and_unique() {
    let long = TaskId::new("x".repeat(500));
    let names = [
        veth_name("br0", &task("one")),
        veth_name("br0", &task("two")),
        veth_name("br1", &task("one")),
        veth_name("br0", &long),
    ];
    assert!(names.iter().all(|name| name.len() <= 15));
    assert_eq!(names.iter().collect::<std::collections::BTreeSet<_>>().len(), names.len());
    assert_eq!(names[0], veth_name("br0", &task("one")));
}

/// The agent uses the network from a multi-threaded runtime.
#[test]
fn network_futures_are_send() {
    fn sendable<T: Send>(_: T) {}
    let directory = directory();
    let (network, task) = (network(&directory, PublishMode::Proxy), task("one"));
    sendable(network.attach(&task, 1, &[], None));
    sendable(network.adopt(&task, 1, &[]));
    sendable(network.detach(&task));
    sendable(network.prune(&[]));
    sendable(network.close());
}

#[test]
#[ignore = "needs root"]
fn deleted_routes_of_tasks_are_restored_and_reported() {
    on_a_host(|| async {
        let (directory, container, id) = (directory(), NetnsProcess::start(), task("web"));
        let address = Ipv4Addr::new(10, 99, 0, 7);
        let at = OverlayAddress { address, subnet: Ipv4Cidr::new(Ipv4Addr::new(10, 99, 0, 0), 24) };
        let link = Some(OverlayLink { at, mtu: 1400 });
        let first = network(&directory, PublishMode::Proxy);
        first.attach_to(&id, container.pid(), &[], None, link).await.expect("attaches");
        let restarted = network(&directory, PublishMode::Proxy);
        restarted.adopt(&id, container.pid(), &[]).await.expect("adopts");
        let links = Netlink::open().expect("opens");
        let route = async || {
            let routes = links.routes().await.expect("lists");
            routes.into_iter().find(|route| route.to == address.into())
        };
        for network in [first, restarted] {
            for is_reported in [false, true] {
                links.remove_route(&route().await.expect("a route")).await.expect("removes");
                for _ in 0..2 {
                    network.repair().await.expect("repairs");
                }
                assert!(route().await.is_some());
                let alerts = network.alerts().await;
                let is_ours = |alert: &HostAlert| alert.kind == HostAlertKind::RoutesDeleted;
                assert_eq!(alerts.iter().any(is_ours), is_reported, "{alerts:?}");
            }
        }
    });
}
