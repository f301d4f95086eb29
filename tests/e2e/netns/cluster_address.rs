//! The floating cluster address.

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::lab::Host;
use bramble_tests::{bramble, e2e, processes_with_argument, require_programs, succeed, throughout};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use std::fs;
use std::time::{Duration, Instant};

const ADDRESS: &str = "10.77.0.200";
const OTHER_ADDRESS: &str = "10.77.0.201";
const NODES: [usize; 3] = [0, 1, 2];
/// A host that runs no node of the cluster.
const CLIENT: usize = 3;
const CLIENT_MAC: &str = "02:b7:00:00:00:04";
/// Longer than an election, and than the lifetime of the address.
const OBSERVATION: Duration = Duration::from_secs(5);

/// A server that responds to HTTP requests and UDP datagrams.
const SERVER: &str = r#"
import http.server, socketserver, sys, threading
class Udp(socketserver.BaseRequestHandler):
    def handle(self):
        self.request[1].sendto(b"hello", self.client_address)
class Http(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\nhello")
at = ("", int(sys.argv[1]))
threading.Thread(target=socketserver.UDPServer(at, Udp).serve_forever).start()
socketserver.ThreadingTCPServer(at, Http).serve_forever()
"#;
/// A connected UDP client, which accepts replies only from the address that it sends to.
const UDP_CLIENT: &str = r#"
import socket, sys
client = socket.socket(type=socket.SOCK_DGRAM)
client.settimeout(1)
client.connect((sys.argv[1], int(sys.argv[2])))
client.send(b"?")
print(client.recv(100).decode(), end="")
"#;

/// Queries mDNS for nodes, and prints those of the given addresses that the responses contain.
const MDNS_CLIENT: &str = r#"
import socket, sys
own, *addresses = map(socket.inet_aton, sys.argv[1:])
client = socket.socket(type=socket.SOCK_DGRAM)
client.bind(("", 5353))
client.setsockopt(0, socket.IP_ADD_MEMBERSHIP, socket.inet_aton("224.0.0.251") + own)
client.setsockopt(0, socket.IP_MULTICAST_IF, own)
client.settimeout(0.5)
header = bytes([0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0])
client.sendto(header + b"\x08_bramble\x04_udp\x05local\0\0\x0c\0\x01", ("224.0.0.251", 5353))
try:
    while response := client.recv(9000):
        print(*(socket.inet_ntoa(it) for it in addresses if b"\0\4" + it in response))
except TimeoutError:
    pass
"#;

/// Forms a cluster of one master and two agents, with a client on the same link.
fn form() -> Cluster {
    require_programs(&["python3"]);
    let mut plans = hosts(1, 2);
    plans.push(Host::new("client", "up"));
    let mut cluster = Cluster::of(plans, 1);
    cluster.start_some(NODES.len());
    cluster
}

fn set(cluster: &Cluster, value: &str) {
    let arguments = ["settings", &format!("cluster-address={value}")];
    cluster.wait_for("the setting is accepted", || {
        cluster.lab.node(0).bramble(&arguments).status.success().then_some(())
    });
}

fn ip(cluster: &Cluster, host: usize, arguments: &str) -> String {
    let mut command = cluster.lab.node(host).inside("ip");
    command.args(arguments.split(' '));
    succeed(command)
}

fn holders(cluster: &Cluster, hosts: &[usize], address: &str) -> Vec<usize> {
    let holds = |host: &usize| ip(cluster, *host, "-4 addr").contains(&format!(" {address}/32 "));
    hosts.iter().copied().filter(holds).collect()
}

/// Returns the response body if the client's request succeeds.
fn curl(cluster: &Cluster, arguments: &[&str]) -> Option<String> {
    let mut curl = cluster.lab.node(CLIENT).inside("curl");
    curl.args(["-s", "--connect-timeout", "0.2", "--max-time", "5"]).args(arguments);
    let output = curl.output().expect("curl runs");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Waits until exactly one of `hosts` holds the address and the client reaches that host's API.
fn wait_for_holder(cluster: &Cluster, hosts: &[usize]) -> usize {
    cluster.wait_for(&format!("one holder among {hosts:?}"), || {
        let [holder] = holders(cluster, hosts, ADDRESS)[..] else { return None };
        curl(cluster, &[&format!("http://{ADDRESS}:8080/ping")])?;
        let cached = ip(cluster, CLIENT, &format!("neigh show {ADDRESS}"));
        cached.contains(&format!("02:b7:00:00:00:{:02x}", holder + 1)).then_some(holder)
    })
}

fn wait_for_nodes(cluster: &Cluster) {
    cluster.wait_for("all nodes", || (cluster.connected(0)? == NODES.len()).then_some(()));
}

fn assert_stays(cluster: &Cluster, hosts: &[usize], holder: usize) {
    throughout(OBSERVATION, "the holder stays", || holders(cluster, hosts, ADDRESS) == [holder]);
}

fn without(host: usize) -> Vec<usize> {
    NODES.into_iter().filter(|other| *other != host).collect()
}

/// Runs the same server on every node, behind a kernel-routed port, a proxied port and a route.
fn deploy(cluster: &Cluster) {
    for (id, port, labels) in [
        ("/routed", 7001, json!({"HAPROXY_0_VHOST": "web.test"})),
        ("/proxied", 7002, json!({"BRAMBLE_BALANCE": "leastconn"})),
    ] {
        let app = json!({"id": id, "cmd": format!("exec python3 -c '{SERVER}' $PORT0"),
            "cpus": 0.05, "mem": 32, "instances": NODES.len(), "labels": labels,
            "constraints": [["hostname", "UNIQUE"]],
            "portDefinitions": [{"port": port, "protocol": "udp,tcp"}]});
        cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    }
    for id in ["routed", "proxied"] {
        cluster.lab.node(0).running(id, NODES.len());
    }
}

fn wait_for_services(cluster: &Cluster) {
    let is_served = |arguments: &[&str]| curl(cluster, arguments).filter(|body| body == "hello");
    for port in ["7001", "7002"] {
        cluster.wait_for(&format!("TCP port {port}"), || {
            is_served(&[&format!("http://{ADDRESS}:{port}/")])
        });
        cluster.wait_for(&format!("UDP port {port}"), || {
            let mut client = cluster.lab.node(CLIENT).inside("python3");
            let output = client.args(["-c", UDP_CLIENT, ADDRESS, port]).output();
            (output.expect("python runs").stdout == b"hello").then_some(())
        });
    }
    cluster.wait_for("the HTTP route", || {
        is_served(&["-H", "Host: web.test", &format!("http://{ADDRESS}/")])
    });
}

fn gateways(cluster: &Cluster, host: usize) -> Vec<i32> {
    let run_dir = cluster.lab.node(host).run_dir().display().to_string();
    let all = processes_with_argument("gateway");
    processes_with_argument(&run_dir).into_iter().filter(|pid| all.contains(pid)).collect()
}

#[e2e(slots = 3)]
fn the_address_survives_power_losses_with_and_without_a_master() {
    let mut cluster = form();
    deploy(&cluster);
    set(&cluster, ADDRESS);
    let first = wait_for_holder(&cluster, &NODES);
    wait_for_services(&cluster);

    let lose_power = |cluster: &mut Cluster, holder: usize, others: &[usize]| {
        let start = Instant::now();
        cluster.lab.power_off(holder);
        let next = wait_for_holder(cluster, others);
        println!("reachable {:?} after a power loss", start.elapsed());
        wait_for_services(cluster);
        next
    };
    let second = lose_power(&mut cluster, first, &without(first));
    cluster.lab.power_on(first);
    wait_for_nodes(&cluster);
    assert_stays(&cluster, &NODES, second);

    let holder = match second {
        0 => lose_power(&mut cluster, 0, &[1, 2]),
        agent => {
            cluster.lab.power_off(0);
            agent
        }
    };
    let last = if holder == 1 { 2 } else { 1 };
    lose_power(&mut cluster, holder, &[last]);
}

#[e2e(slots = 2)]
fn a_partition_has_two_holders_until_it_heals() {
    let cluster = form();
    set(&cluster, ADDRESS);
    let first = wait_for_holder(&cluster, &NODES);
    let others = without(first);
    cluster.lab.split(&[&[first], &[others[0], others[1], CLIENT]]);
    wait_for_holder(&cluster, &others);
    assert_eq!(holders(&cluster, &[first], ADDRESS), [first]);
    cluster.lab.unite();
    let second = wait_for_holder(&cluster, &NODES);
    assert_stays(&cluster, &NODES, second);

    // A holder without a carrier gives up the address, so it does not take it back later.
    cluster.lab.cut(second);
    let third = wait_for_holder(&cluster, &NODES);
    assert_ne!(third, second);
    cluster.lab.reconnect(second);
    assert_stays(&cluster, &NODES, third);
}

#[e2e(slots = 2, seconds = 30)]
fn the_address_stays_during_an_upgrade_and_leaves_a_stopped_node() {
    let mut cluster = form();
    deploy(&cluster);
    set(&cluster, ADDRESS);
    let first = wait_for_holder(&cluster, &NODES);

    // The agent replaces a gateway that runs another file.
    let (old_gateways, copy) =
        (gateways(&cluster, first), cluster.lab.node(first).root().join("new"));
    fs::copy(bramble(), &copy).expect("the binary is copied");
    cluster.lab.node_mut(first).stop(Signal::SIGTERM);
    cluster.lab.node_mut(first).set_program(&copy);
    cluster.lab.start([first]);
    cluster.wait_for("a new gateway", || {
        assert_eq!(holders(&cluster, &NODES, ADDRESS), [first]);
        gateways(&cluster, first).iter().any(|pid| !old_gateways.contains(pid)).then_some(())
    });
    assert_stays(&cluster, &NODES, first);

    // A node that serves the API is preferred, but services remain available without one.
    cluster.lab.kill(first);
    let second = wait_for_holder(&cluster, &without(first));
    for host in without(first) {
        cluster.lab.kill(host);
    }
    assert_stays(&cluster, &NODES, second);
    wait_for_services(&cluster);

    // The kernel removes the address of a killed gateway.
    for pid in gateways(&cluster, second) {
        kill(Pid::from_raw(pid), Signal::SIGKILL).expect("the gateway is running");
    }
    cluster.wait_for("another holder", || {
        matches!(holders(&cluster, &NODES, ADDRESS)[..], [holder] if holder != second).then_some(())
    });

    cluster.lab.start(NODES);
    wait_for_nodes(&cluster);
    let third = wait_for_holder(&cluster, &NODES);
    assert!(cluster.lab.node_mut(third).down().status.success());
    let start = Instant::now();
    assert_eq!(holders(&cluster, &[third], ADDRESS), [0; 0]);
    wait_for_holder(&cluster, &without(third));
    println!("reachable {:?} after a clean stop", start.elapsed());
}

#[e2e(slots = 2, seconds = 30)]
fn an_address_of_another_host_is_reported_and_not_taken() {
    let cluster = form();
    let master = cluster.lab.node(0);
    let change = |verb: &str| ip(&cluster, CLIENT, &format!("addr {verb} {ADDRESS}/24 dev eth0"));
    change("add");
    set(&cluster, ADDRESS);
    cluster.wait_for("an alert", || {
        assert_eq!(holders(&cluster, &NODES, ADDRESS), [0; 0]);
        master.doctor().1.contains(&format!("{ADDRESS} at MAC address {CLIENT_MAC}")).then_some(())
    });
    change("del");
    wait_for_holder(&cluster, &NODES);
    cluster.wait_for("no alert", || (!master.doctor().1.contains(ADDRESS)).then_some(()));

    // The owner was only switched off.
    change("add");
    master.doctor_reports(CLIENT_MAC);
    assert_eq!(holders(&cluster, &NODES, ADDRESS), [0; 0]);
}

#[e2e(slots = 2)]
fn the_address_serves_https_and_is_never_a_node_address() {
    let cluster = form();
    deploy(&cluster);
    let master = cluster.lab.node(0);
    master.succeeds(&["user", "create", "joe", "operate", "--no-password"]);
    let token = master.succeeds(&["user", "token", "joe", "test"]);
    let ca = master.root().join("ca.pem");
    fs::write(&ca, master.succeeds(&["ca"])).expect("the file is written");
    set(&cluster, ADDRESS);
    wait_for_holder(&cluster, &NODES);
    let (header, ca) =
        (format!("Authorization: Bearer {}", token.trim()), ca.display().to_string());
    for host in NODES {
        // Every node's certificate covers the address before that node holds it.
        let route = format!("::{}:", cluster.lab.address(host));
        let url = format!("https://{ADDRESS}:8080/v1/bramble/whoami");
        cluster.wait_for("a valid certificate", || {
            let arguments = ["-f", "--cacert", &ca, "-H", &header, "--connect-to", &route, &url];
            curl(&cluster, &arguments).filter(|body| body.contains("joe"))
        });
    }

    // A new DHCP lease must again be the interface's first address.
    let holder = wait_for_holder(&cluster, &NODES);
    ip(&cluster, holder, &format!("addr del {}/24 dev eth0", cluster.lab.address(holder)));
    ip(&cluster, holder, "addr add 10.77.0.100/24 dev eth0");
    cluster.wait_for("the new address is advertised", || {
        let tasks = cluster.try_get(0, "/v2/tasks")?.to_string();
        assert!(!tasks.contains(ADDRESS), "{tasks}");
        tasks.contains("10.77.0.100").then_some(())
    });
    cluster.wait_for("the node's own address is first", || {
        let addresses = ip(&cluster, holder, "-4 -o addr show dev eth0");
        addresses.lines().next()?.contains("10.77.0.100").then_some(())
    });
    wait_for_holder(&cluster, &NODES);
    cluster.wait_for("the new address is announced", || {
        let mut query = cluster.lab.node(CLIENT).inside("python3");
        query.args(["-c", MDNS_CLIENT, cluster.lab.address(CLIENT), ADDRESS, "10.77.0.100"]);
        let announced = succeed(query);
        assert!(!announced.contains(ADDRESS), "{announced}");
        announced.contains("10.77.0.100").then_some(())
    });

    set(&cluster, OTHER_ADDRESS);
    cluster.wait_for("only the new address", || {
        let has_new = holders(&cluster, &NODES, OTHER_ADDRESS).len() == 1;
        (has_new && holders(&cluster, &NODES, ADDRESS).is_empty()).then_some(())
    });
    set(&cluster, "none");
    let is_removed = || holders(&cluster, &NODES, OTHER_ADDRESS).is_empty();
    cluster.wait_for("no address", || is_removed().then_some(()));
    throughout(OBSERVATION, "no address", is_removed);
}
