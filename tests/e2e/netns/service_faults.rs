//! Service ports while tasks, nodes and other programs misbehave.

use crate::netns::cluster::Cluster;
use crate::netns::overlay_ports::{Process, container_app, nft, start_task};
use crate::netns::services::{SERVER, app, server_reply};
use bramble_tests::{OBSERVATION_PERIOD, e2e, require_programs, throughout};
use serde_json::{Value, json};
use std::process::Stdio;

/// Sends datagrams from a single socket, and prints each change between replies and silence.
const UDP_CLIENT: &str = r#"
import socket, sys, time
client, last = socket.socket(socket.AF_INET, socket.SOCK_DGRAM), "silent"
client.settimeout(2)
deadline = time.time() + 150
while time.time() < deadline:
    try:
        client.sendto(b"?", (sys.argv[1], int(sys.argv[2])))
        state = client.recv(99) and "served"
    except OSError:
        state = "silent"
    if state != last:
        print(state, flush=True)
    last = state
    time.sleep(0.1)
"#;
/// Connects, waits for a line on stdin, and only then sends its request.
const SLOW_CLIENT: &str = r#"
import socket, sys
client = socket.create_connection((sys.argv[1], int(sys.argv[2])), 60)
print(client.getsockname()[1], flush=True)
sys.stdin.readline()
client.sendall(b"?")
print(client.recv(99).decode().split()[0], flush=True)
"#;

fn on_agent1(id: &str, port: u16, labels: Value) -> Value {
    let mut app = app(id, port, labels);
    app["instances"] = 1.into();
    app["constraints"] = json!([["hostname", "CLUSTER", "agent1"]]);
    app
}

fn python(cluster: &Cluster, host: usize, script: &str, arguments: &[&str]) -> Process {
    let mut command = cluster.lab.node(host).inside("python3");
    command.args(["-c", script]).args(arguments).stdin(Stdio::piped());
    Process::spawn(command)
}

#[e2e(slots = 2)]
fn a_udp_client_with_one_socket_is_served_again_when_a_task_returns() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 2);
    // The second app keeps the rules, and with them connection tracking, in place.
    for app in [on_agent1("/udp", 9000, json!({})), on_agent1("/other", 9001, json!({}))] {
        cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    }
    let mut client = python(&cluster, 2, UDP_CLIENT, &[cluster.lab.address(0), "9000"]);
    assert_eq!(client.line(), "served");
    for (instances, expected) in [(0, "silent"), (1, "served")] {
        let update = json!({"instances": instances}).to_string();
        cluster.write(&[0], "PUT", "/v2/apps/udp?force=true", &update);
        assert_eq!(client.line(), expected);
    }
}

#[e2e(slots = 5)]
fn a_connection_survives_a_short_outage_of_its_backend() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 3);
    let mut app = app("/web", 9000, json!({}));
    app["constraints"] = json!([["hostname", "LIKE", "agent[12]"], ["hostname", "UNIQUE"]]);
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let gateway = cluster.lab.address(3);
    let backends = |count: u8| {
        let rules = nft(&cluster, 3, "list ruleset");
        rules.contains(&format!("numgen random mod {count} ")).then_some(())
    };
    cluster.wait_for("both backends", || backends(2));
    for agent in [1, 2] {
        cluster.wait_for("a reply from each task", || {
            let reply = server_reply(&cluster, 0, &[gateway, "9000", "tcp"]);
            reply.starts_with(cluster.lab.address(agent)).then_some(())
        });
    }
    // A node counts as lost only if it has responded to a ping.
    let count = "icmp type echo-reply counter";
    let from = format!("ip saddr {}", cluster.lab.address(1));
    nft(
        &cluster,
        3,
        &format!(
            "table ip t {{ chain c {{ type filter hook input priority 0; {from} {count}; }}; }}"
        ),
    );
    cluster.wait_for("a ping reply", || {
        (!nft(&cluster, 3, "list table ip t").contains("packets 0 ")).then_some(())
    });
    let mut clients: Vec<Process> =
        (0..12).map(|_| python(&cluster, 0, SLOW_CLIENT, &[gateway, "9000"])).collect();
    clients.iter_mut().for_each(|client| assert_ne!(client.line(), ""));
    cluster.lab.split(&[&[3], &[1]]);
    cluster.wait_for("the gateway skips the node", || backends(1));
    cluster.lab.unite();
    cluster.wait_for("the node is back", || backends(2));
    for client in &mut clients {
        client.close_stdin();
        assert_ne!(client.line(), "", "the connection was lost");
    }
}

#[e2e(slots = 2)]
fn a_task_sees_the_address_of_a_client_that_connects_to_its_node() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 1);
    let mapping = json!({"containerPort": 80, "hostPort": 31_080, "servicePort": 9000});
    let task = start_task(&cluster, container_app("web", 1, None, json!([mapping])));
    let _server = task.serve("web", 80);
    // The service port comes first, so that its rules exist when the host port is tried.
    for port in ["9000", "31080"] {
        let reply = cluster.wait_for("a reply", || {
            let reply = server_reply(&cluster, 0, &[cluster.lab.address(1), port, "tcp"]);
            (!reply.is_empty()).then_some(reply)
        });
        assert_eq!(reply, format!("web {} ?", cluster.lab.address(0)), "port {port}");
    }
}

#[e2e(slots = 2)]
fn a_node_that_starts_to_drop_pings_keeps_its_clients() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 2);
    cluster.write(&[0], "POST", "/v2/apps", &app("/web", 9000, json!({})).to_string());
    let has_both = || nft(&cluster, 0, "list ruleset").contains("numgen random mod 2 ");
    cluster.wait_for("both backends", || has_both().then_some(()));
    let filter = |verdict: &str| {
        let chain = "type filter hook input priority 0; icmp type echo-request counter";
        nft(&cluster, 1, &format!("table ip t {{ chain {verdict}s {{ {chain} {verdict}; }}; }}"));
        cluster.wait_for("several pings", || {
            let chain = nft(&cluster, 1, &format!("list chain ip t {verdict}s"));
            let count = chain.split("packets ").nth(1)?.split(' ').next()?.parse::<u32>().ok()?;
            (count >= 12).then_some(())
        });
    };
    filter("accept");
    filter("drop");
    cluster.wait_for("both backends without pings", || has_both().then_some(()));
    throughout(OBSERVATION_PERIOD, "both backends stay", has_both);
}

#[e2e(slots = 4)]
fn a_program_on_loopback_keeps_only_that_address() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 1);
    let on_loopback = SERVER.replace(r#"("", port)"#, r#"("127.0.0.1", port)"#);
    let _program = python(&cluster, 0, &on_loopback, &["mine", "80"]);
    let wait_for_server = |client: usize, address: &str, expected: &str| {
        for kind in ["tcp", "udp"] {
            cluster.wait_for(&format!("{expected} at {address}, {kind}"), || {
                let reply = server_reply(&cluster, client, &[address, "80", kind]);
                reply.starts_with(expected).then_some(())
            });
        }
    };
    wait_for_server(0, "127.0.0.1", "mine");
    cluster.write(&[0], "POST", "/v2/apps", &on_agent1("/web", 80, json!({})).to_string());
    let check = || {
        for client in [0, 1] {
            wait_for_server(client, cluster.lab.address(0), cluster.lab.address(1));
        }
        wait_for_server(0, "127.0.0.1", "mine");
    };
    check();
    // Behind a firewall the gateway binds the port itself, and cannot use the wildcard address.
    nft(
        &cluster,
        0,
        "table inet filter { chain input { type filter hook input priority 0; policy drop; \
         iif lo accept; ct state established,related accept; meta l4proto icmp accept; \
         th dport { 5353, 7443, 80 } accept; }; }",
    );
    cluster.wait_for("the rules are removed", || {
        (!nft(&cluster, 0, "list tables").contains("bramble_services")).then_some(())
    });
    check();
}

#[e2e(slots = 2)]
fn an_app_gets_service_port_53_while_containers_resolve_cluster_names() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 1);
    let container = start_task(&cluster, container_app("client", 0, None, json!([])));
    cluster.write(&[0], "POST", "/v2/apps", &on_agent1("/dns", 53, json!({})).to_string());
    for kind in ["tcp", "udp"] {
        cluster.wait_for("the app at the node's address", || {
            let reply = server_reply(&cluster, 1, &[cluster.lab.address(0), "53", kind]);
            reply.starts_with(cluster.lab.address(1)).then_some(())
        });
    }
    let answer = container.run(&["busybox", "nslookup", "-type=a", "dns.marathon.mesos"]);
    assert!(answer.contains(cluster.lab.address(1)), "{answer}");
}
