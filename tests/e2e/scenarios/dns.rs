//! DNS names of apps, in containers and on the host, including while bramble is down.

use bramble_tests::{
    BusyboxImage, EVENTUALLY_TIMEOUT, Node, bramble, e2e, eventually, processes_with_argument,
    require_programs, succeed,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

/// The node's address in its network.
const ADDRESS: &str = "10.97.0.1";

/// Starts a node with a LAN address at which other hosts can reach its apps.
fn node() -> Node {
    let mut node = with_lan(Node::builder().prepare());
    node.up();
    node
}

fn with_lan(node: Node) -> Node {
    for arguments in [
        "link add lan type veth peer name switch",
        "addr add 10.97.0.1/24 dev lan",
        "link set lan up",
        "link set switch up",
    ] {
        let status = node.inside("ip").args(arguments.split(' ')).status();
        assert!(status.expect("ip runs").success(), "{arguments}");
    }
    node
}

fn run(node: &Node, app: &Value) {
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running(app["id"].as_str().expect("an id"), 1);
}

/// Queries the DNS server at `server` for a name.
fn query(node: &Node, kind: &str, name: &str, server: &str) -> String {
    let output =
        node.inside("busybox").args(["nslookup", &format!("-type={kind}"), name, server]).output();
    let output = output.expect("busybox runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Sends a single query, so that a lost query or response fails the test.
fn assert_resolves_without_retry(node: &Node, name: &str) {
    // The header has one question, which asks for an A record.
    let mut query = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    let socket = node.in_network(|| UdpSocket::bind("127.0.0.1:0")).unwrap();
    socket.set_read_timeout(Some(EVENTUALLY_TIMEOUT)).unwrap();
    socket.send_to(&query, "127.0.0.1:53").unwrap();
    let mut response = [0; 512];
    let length = socket.recv(&mut response).expect("the query is answered");
    let address = ADDRESS.parse::<Ipv4Addr>().unwrap().octets();
    assert!(
        response[..length].windows(4).any(|window| window == address),
        "{:?}",
        &response[..length]
    );
}

/// Whether the output of `nslookup` resolves the name to the node's address. The server's address,
/// which is printed first, is skipped.
fn has_address(output: &str) -> bool {
    output.split_once("Name:").is_some_and(|(_, response)| response.contains(ADDRESS))
}

fn gateways(node: &Node) -> Vec<i32> {
    let run_dir = node.run_dir().display().to_string();
    let all = processes_with_argument("gateway");
    processes_with_argument(&run_dir).into_iter().filter(|pid| all.contains(pid)).collect()
}

#[e2e]
fn apps_are_found_by_their_names() {
    let mut node = node();
    node.load(&BusyboxImage::new("bramble-test/names:1", &["sleep", "1000"]));
    run(
        &node,
        &json!({
            "id": "/prod/web", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16, "instances": 1,
            "portDefinitions": [{ "port": 0, "name": "http" }],
        }),
    );
    run(
        &node,
        &json!({
            "id": "/client", "cpus": 0.1, "mem": 16, "instances": 1,
            "container": { "type": "DOCKER", "docker": { "image": "bramble-test/names:1", "network": "BRIDGE" } },
        }),
    );
    let resolves = |name: &str, server: &str| has_address(&query(&node, "a", name, server));
    eventually("the name of an app", || {
        resolves("web-prod.marathon.mesos", "127.0.0.1").then_some(())
    });
    // Other hosts query the node's LAN address.
    assert!(resolves("leader.mesos", ADDRESS) && !resolves("other.marathon.mesos", ADDRESS));
    let port = node.get("/v2/apps/prod/web/tasks")["tasks"][0]["ports"][0].to_string();
    let services = query(&node, "srv", "_http._web-prod._tcp.marathon.mesos", ADDRESS);
    assert!(services.contains(&port), "{services}");

    // A container queries its own node, whose DNS server keeps running while bramble is down.
    let client =
        node.get("/v2/apps/client/tasks")["tasks"][0]["id"].as_str().expect("an id").to_string();
    let resolves_in_container = |node: &Node| {
        let output = node.bramble(&[
            "exec",
            &client,
            "--",
            "busybox",
            "nslookup",
            "web-prod.marathon.mesos",
        ]);
        has_address(&String::from_utf8_lossy(&output.stdout)) || {
            eprintln!("{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
            false
        }
    };
    assert!(resolves_in_container(&node), "the container does not know the name");
    let before = gateways(&node);
    assert_eq!(before.len(), 1, "{before:?}");
    node.stop(Signal::SIGKILL);
    assert!(has_address(&query(&node, "a", "web-prod.marathon.mesos", "127.0.0.1")));
    node.up();
    assert_eq!(gateways(&node), before, "the gateway was taken over");
    eventually("DNS in the container", || resolves_in_container(&node).then_some(()));

    // A different binary starts its own gateway, which inherits the sockets, so no query is lost.
    node.stop(Signal::SIGTERM);
    let new_binary = node.root().join("bramble");
    std::fs::copy(bramble(), &new_binary).expect("it is copied");
    node.set_program(&new_binary);
    node.spawn();
    eventually("another gateway", || (gateways(&node) != before).then_some(()));
    assert_resolves_without_retry(&node, "web-prod.marathon.mesos");
    eventually("DNS in the container", || resolves_in_container(&node).then_some(()));

    // A killed gateway is replaced.
    let second = eventually("one gateway", || gateways(&node).try_into().ok());
    let [second]: [i32; 1] = second;
    kill(Pid::from_raw(second), Signal::SIGKILL).expect("the process is running");
    eventually("a third gateway", || resolves_in_container(&node).then_some(()));

    // An app that requests the DNS port gets it.
    run(
        &node,
        &json!({
            "id": "/dns", "cpus": 0.1, "mem": 16, "instances": 1, "requirePorts": true,
            "cmd": "exec busybox nc -ll -p 53 -e echo mine", "portDefinitions": [{ "port": 53 }],
        }),
    );
    eventually("a response from the app", || {
        let output = node.inside("busybox").args(["nc", "-w", "3", "127.0.0.1", "53"]).output();
        String::from_utf8_lossy(&output.expect("busybox runs").stdout)
            .contains("mine")
            .then_some(())
    });
    node.api("DELETE", "/v2/apps/dns", None).expect(200);
    eventually("the names", || resolves_in_container(&node).then_some(()));
    assert!(node.down().status.success());
    assert_eq!(gateways(&node), [0; 0], "nothing is left");
}

#[e2e]
fn a_gateway_that_stops_responding_is_replaced() {
    let mut node = with_lan(Node::builder().prepare());
    node.set_timer("gateway-probe", Duration::from_secs(1));
    node.up();
    let resolves = || has_address(&query(&node, "a", "leader.mesos", ADDRESS)).then_some(());
    eventually("the leader's name", resolves);
    let [frozen]: [i32; 1] = eventually("one gateway", || gateways(&node).try_into().ok());
    kill(Pid::from_raw(frozen), Signal::SIGSTOP).expect("the process is running");
    eventually("the end of the gateway", || (!gateways(&node).contains(&frozen)).then_some(()));
    eventually("the leader's name from the next gateway", resolves);
}

/// Starts a node that has its own `/etc/resolv.conf`, and returns that file too.
fn node_with_resolv_conf() -> (Node, PathBuf) {
    require_programs(&["dnsmasq", "getent"]);
    let mut node = with_lan(Node::builder().own_boot().prepare());
    let file = node.root().join("resolv.conf");
    std::fs::write(&file, format!("nameserver {ADDRESS}\nsearch lan\n")).expect("it is written");
    let mut mount = node.inside("mount");
    mount.arg("--bind").arg(&file).arg("/etc/resolv.conf");
    succeed(mount);
    node.up();
    (node, file)
}

/// Returns an app that runs a command on `bridge`, on `host` or on the named network.
fn app(id: &str, network: &str, command: &str) -> Value {
    let network = match network {
        "bridge" => json!({"mode": "container/bridge"}),
        "host" => json!({"mode": "host"}),
        name => json!({"mode": "container", "name": name}),
    };
    let mut app = json!({"id": id, "cmd": command, "cpus": 0.05, "mem": 32, "networks": [network],
        "labels": {"BRAMBLE_READY_AFTER": "0s"}});
    if app["networks"][0]["mode"] != "host" {
        app["container"] = json!({"type": "MESOS", "portMappings": []});
    }
    app
}

/// Runs an app that only sleeps, and returns its task's address.
fn run_client(node: &Node, id: &str, network: &str) -> String {
    run(node, &app(id, network, "exec sleep 1000"));
    task_address(node, id)
}

fn task_address(node: &Node, id: &str) -> String {
    let listing = exec(node, id, "busybox ip -4 -o address show eth0");
    let address = listing.split_whitespace().nth(3).and_then(|cidr| cidr.split('/').next());
    address.expect("the task has an address").into()
}

fn exec(node: &Node, id: &str, script: &str) -> String {
    String::from_utf8_lossy(&node.bramble(&["exec", id, "--", "sh", "-c", script]).stdout).into()
}

/// Resolves a name with glibc in an app's task.
fn lookup(node: &Node, id: &str, name: &str) -> Option<String> {
    exec(node, id, &format!("getent ahosts {name}")).split_whitespace().next().map(String::from)
}

fn wait_resolves(node: &Node, id: &str, name: &str, expected: &str) {
    eventually(&format!("{name} is {expected} in {id}"), || {
        lookup(node, id, name).filter(|address| address == expected)
    });
}

/// Returns the command for a DNS server that resolves the names under `domain` to `address`.
fn dnsmasq(domain: &str, address: &str, options: &str) -> String {
    format!(
        "exec /usr/sbin/dnsmasq --no-daemon --conf-file=/dev/null --no-hosts --log-queries \
         --local=/{domain}/ --address=/{domain}/{address} {options} 2>$MESOS_SANDBOX/queries"
    )
}

/// Runs the LAN's DNS server in a container, and returns its address.
fn run_router(node: &Node) -> String {
    run(node, &app("/router", "bridge", &dnsmasq("#", "192.0.2.1", "--no-resolv")));
    task_address(node, "/router")
}

/// Gives an app a mapping for port 53.
fn with_dns_port(mut app: Value, host_port: u16, service_port: u16) -> Value {
    app["container"]["portMappings"] = json!([{"containerPort": 53, "hostPort": host_port,
        "servicePort": service_port, "protocol": "udp,tcp"}]);
    app
}

#[e2e(full, slots = 2)]
fn names_on_networks_precede_the_names_of_the_lan() {
    let (node, resolv_conf) = node_with_resolv_conf();
    let router = run_router(&node);
    std::fs::write(resolv_conf, format!("nameserver {router}\nsearch lan\n")).expect("written");
    let (db_a, db_b) = (run_client(&node, "/a/db", "a"), run_client(&node, "/b/db", "b"));
    run_client(&node, "/a/web", "a");
    let mut internal = app("/b/web", "b", "exec sleep 1000");
    internal["networks"][0]["labels"] = json!({"BRAMBLE_INTERNAL": "true"});
    run(&node, &internal);
    let hostname = exec(&node, "/a/db", "hostname");
    for name in ["db", "DB.a", "db-a.marathon.mesos", hostname.trim()] {
        wait_resolves(&node, "/a/web", name, &db_a);
    }
    wait_resolves(&node, "/b/web", "db", &db_b);
    let reverse = exec(&node, "/a/web", &format!("getent hosts {db_a}"));
    assert!(reverse.contains(&format!("{}.a", hostname.trim())), "{reverse}");
    assert_eq!(exec(&node, "/a/web", &format!("getent hosts {db_b}")), "");
    // The router has every name, so its address shows that a query was forwarded.
    for name in ["db.b", "nas", "nas.corp.local"] {
        wait_resolves(&node, "/a/web", name, "192.0.2.1");
    }
    assert_eq!(lookup(&node, "/b/web", "secret.test"), None);
    let queries = exec(&node, "/router", "cat $MESOS_SANDBOX/queries");
    assert!(queries.contains("nas.corp.local"), "{queries}");
    for name in [" db ", " db.lan ", "secret", "in-addr"] {
        assert!(!queries.contains(name), "{name} in {queries}");
    }
}

#[e2e(full, slots = 2)]
fn an_app_can_have_port_53_while_containers_resolve_cluster_names() {
    let (mut node, _) = node_with_resolv_conf();
    run_client(&node, "/bridged", "bridge");
    run_client(&node, "/member", "home");
    let server = |id, network, address| app(id, network, &dnsmasq("test", address, "--no-resolv"));
    let mut on_host = server("/host-network", "host", "192.0.2.3");
    on_host["portDefinitions"] = json!([{"port": 53, "protocol": "udp,tcp"}]);
    on_host["requirePorts"] = true.into();
    for (app, address) in [
        (with_dns_port(server("/service-port", "bridge", "192.0.2.1"), 0, 53), "192.0.2.1"),
        (with_dns_port(server("/host-port", "bridge", "192.0.2.2"), 53, 0), "192.0.2.2"),
        (on_host, "192.0.2.3"),
        // Compose publishes `53:53` in this form.
        (with_dns_port(server("/compose", "home", "192.0.2.4"), 53, 53), "192.0.2.4"),
    ] {
        let id = app["id"].as_str().expect("an id");
        run(&node, &app);
        eventually(&format!("{id} responds on the node's address"), || {
            query(&node, "a", "ads.test", ADDRESS).contains(address).then_some(())
        });
        run_client(&node, "/later", "bridge");
        for client in ["/bridged", "/member", "/later"] {
            wait_resolves(&node, client, "leader.mesos", ADDRESS);
            // The host's resolv.conf names the node's address, which is now the app's.
            wait_resolves(&node, client, "ads.test", address);
        }
        assert!(has_address(&query(&node, "a", "leader.mesos", &format!("{ADDRESS}:7453"))));
        for id in [id, "/later"] {
            node.api("DELETE", &format!("/v2/apps{id}?force=true"), None).expect(200);
        }
        node.deployed();
        eventually("the gateway has the port again", || {
            has_address(&query(&node, "a", "leader.mesos", ADDRESS)).then_some(())
        });
    }
    assert!(node.down().status.success());
    let tables = node.inside("nft").args(["list", "tables"]).output().expect("nft runs");
    assert!(!String::from_utf8_lossy(&tables.stdout).contains("bramble_dns"), "{tables:?}");
}

/// Runs a DNS app that forwards to the gateway, on a host whose first DNS server is that app.
fn check_that_queries_do_not_loop(network: &str) {
    let (node, resolv_conf) = node_with_resolv_conf();
    let servers = format!("nameserver {ADDRESS}\nnameserver {}\n", run_router(&node));
    std::fs::write(resolv_conf, servers).expect("it is written");
    let filter = app("/filter", network, &dnsmasq("ads.test", "192.0.2.2", ""));
    run(&node, &with_dns_port(filter, 53, 0));
    eventually("a response from the app", || {
        query(&node, "a", "ads.test", ADDRESS).contains("192.0.2.2").then_some(())
    });
    wait_resolves(&node, "/filter", "leader.mesos", ADDRESS);
    // The app would resolve this name differently if its own query came back to it.
    assert_eq!(lookup(&node, "/filter", "ads.test").as_deref(), Some("192.0.2.1"));
    assert!(query(&node, "a", "shop.test", ADDRESS).contains("192.0.2.1"));
}

#[e2e(full)]
fn the_queries_of_a_dns_app_on_a_network_do_not_loop() {
    check_that_queries_do_not_loop("home");
}

#[e2e(full)]
fn the_queries_of_a_dns_app_on_the_bridge_do_not_loop() {
    check_that_queries_do_not_loop("bridge");
}
