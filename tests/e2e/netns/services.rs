//! Service ports on every node.

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::{e2e, require_programs, succeed};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A client that prints the server's reply; usage: ADDRESS PORT tcp|udp [SOURCE].
pub const CLIENT: &str = r#"
import socket, sys
address, port, kind, *source = sys.argv[1:]
family = socket.AF_INET6 if ":" in address else socket.AF_INET
with socket.socket(family, socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM) as client:
    client.settimeout(3)
    if source:
        client.bind((source[0], 0))
    client.connect((address, int(port)))
    client.sendall(b"?\n")
    print(client.recv(1000).decode())
"#;
/// A server that replies with its name and the client's address.
pub const SERVER: &str = r#"
import os, socketserver, sys, threading
class Answer(socketserver.BaseRequestHandler):
    def handle(self):
        said = f"{sys.argv[1]} {self.client_address[0]}"
        if isinstance(self.request, tuple):
            self.request[1].sendto(said.encode(), self.client_address)
        else:
            first = self.request.recv(1000).decode()
            self.request.sendall(f"{said} {first}".encode())
class Tcp(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
port = int(sys.argv[2])
threading.Thread(target=socketserver.ThreadingUDPServer(("", port), Answer).serve_forever).start()
Tcp(("", port), Answer).serve_forever()
"#;

/// Returns the server's reply to a client on a host, or an empty string if the connection fails.
pub fn server_reply(cluster: &Cluster, client: usize, arguments: &[&str]) -> String {
    let mut command = cluster.lab.node(client).inside("python3");
    let output = command.args(["-c", CLIENT]).args(arguments).output().expect("python runs");
    String::from_utf8_lossy(&output.stdout).trim().to_string()
}

pub fn app(id: &str, port: u16, mut labels: Value) -> Value {
    // Otherwise one task becomes ready a moment before the other, and is the only backend until then.
    labels["BRAMBLE_READY_AFTER"] = "0s".into();
    let server = SERVER.replace('\'', "\"");
    json!({"id": id, "cmd": format!("exec python3 -c '{server}' $HOST $PORT0"), "cpus": 0.05, "mem": 32,
        "instances": 2, "constraints": [["hostname", "LIKE", "agent."], ["hostname", "UNIQUE"]],
        "portDefinitions": [{"port": port, "protocol": "udp,tcp"}], "labels": labels})
}

/// Waits until both tasks of [`app`] have replied. A task is a backend before it has bound its
/// port, so until then any single request may fail.
fn wait_for_both_tasks(cluster: &Cluster, client: usize, request: &[&str]) {
    let agents = BTreeSet::from([1, 2].map(|host| cluster.lab.address(host).to_string()));
    let mut servers = BTreeSet::new();
    cluster.wait_for(&format!("both tasks at {request:?}"), || {
        let reply = server_reply(cluster, client, request);
        servers.extend(reply.split_whitespace().next().map(String::from));
        (servers == agents).then_some(())
    });
}

#[e2e(slots = 3, seconds = 20)]
fn every_node_routes_to_the_tasks_of_an_app() {
    require_programs(&["python3"]);
    let mut cluster = Cluster::form(1, 2);
    let labels = json!({"BRAMBLE_SERVICE": "cluster", "BRAMBLE_PROXY_PROTOCOL": "true"});
    for app in [app("/web", 80, json!({})), app("/db", 5432, labels)] {
        cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    }
    let address = |host: usize| cluster.lab.address(host).to_string();
    for kind in ["tcp", "udp"] {
        // From another host, from the node itself, and over IPv6.
        for at in [address(0), address(1), address(2), "127.0.0.1".into(), "::1".into()] {
            wait_for_both_tasks(&cluster, 0, &[&at, "80", kind]);
        }
    }

    // Traffic from other hosts is routed by the kernel, without a userspace proxy.
    let rules = cluster.lab.node(0).inside("nft").args(["list", "ruleset"]).output();
    let rules = String::from_utf8_lossy(&rules.expect("nft runs").stdout).into_owned();
    assert!(rules.contains("numgen random mod 2"), "{rules}");

    // A cluster-internal port. The task learns the client's address from the PROXY protocol.
    let outside_address = format!("{}.200", address(0).rsplit_once('.').expect("IPv4").0);
    let add = ["addr", "add", &format!("{outside_address}/24"), "dev", "eth0"];
    let added = cluster.lab.node(0).inside("ip").args(add).status().expect("ip runs");
    assert!(added.success(), "{add:?}");
    let local_address = address(0);
    cluster.wait_for("the port of the database", || {
        let reply = server_reply(&cluster, 0, &[&address(1), "5432", "tcp", &local_address]);
        reply.contains(&format!("PROXY TCP4 {local_address} {} ", address(1))).then_some(())
    });
    assert_eq!(server_reply(&cluster, 0, &[&address(1), "5432", "tcp", &outside_address]), "");
    assert_ne!(server_reply(&cluster, 0, &[&address(1), "80", "tcp", &outside_address]), "");

    // A host process that binds the port takes precedence on its node only.
    let server = SERVER.replace('\'', "\"");
    let mut process = cluster.lab.node(1).inside("python3");
    let mut process = process.args(["-c", &server, "mine", "80"]).spawn().expect("python runs");
    cluster.wait_for("a response from the host process", || {
        server_reply(&cluster, 0, &[&address(1), "80", "tcp"]).starts_with("mine").then_some(())
    });
    assert!(!server_reply(&cluster, 0, &[&address(2), "80", "tcp"]).starts_with("mine"));
    process.kill().expect("the process is running");
    process.wait().expect("the process exits");
    cluster.wait_for("the app again", || {
        let reply = server_reply(&cluster, 0, &[&address(1), "80", "tcp"]);
        (!reply.is_empty() && !reply.starts_with("mine")).then_some(())
    });

    // The ports keep working while bramble is down.
    cluster.lab.kill(1);
    assert_ne!(server_reply(&cluster, 0, &[cluster.lab.address(1), "80", "tcp"]), "");
}

#[e2e(slots = 2)]
fn service_ports_come_back_when_the_rules_are_removed() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 2);
    cluster.write(&[0], "POST", "/v2/apps", &app("/web", 80, json!({})).to_string());
    let at = cluster.lab.address(0).to_string();
    let responds = |kind: &str| !server_reply(&cluster, 1, &[&at, "80", kind]).is_empty();
    cluster.wait_for("the app", || (responds("tcp") && responds("udp")).then_some(()));
    // Firewall rulesets typically start with this command.
    let flushed = cluster.lab.node(0).inside("nft").args(["flush", "ruleset"]).status();
    assert!(flushed.expect("nft runs").success());
    cluster.wait_for("the app again", || (responds("tcp") && responds("udp")).then_some(()));
}

#[e2e(slots = 2)]
fn a_port_that_the_firewall_opens_is_served() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 2);
    // The proxy protocol takes this port through the gateway rather than the kernel.
    let relayed = json!({"BRAMBLE_PROXY_PROTOCOL": "true"});
    for app in [app("/open", 10_080, relayed), app("/closed", 10_081, json!({}))] {
        cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    }
    let at = cluster.lab.address(0).to_string();
    let responds =
        |port: &str, kind: &str| !server_reply(&cluster, 1, &[&at, port, kind]).is_empty();
    cluster.wait_for("both apps", || {
        (responds("10080", "tcp") && responds("10081", "tcp")).then_some(())
    });
    let rules = "table inet filter { chain input { type filter hook input priority 0; policy drop; \
        iif lo accept; ct state established,related accept; meta l4proto icmp accept; \
        th dport { 5353, 7443, 10080 } accept; }; }";
    let mut nft = cluster.lab.node(0).inside("nft");
    nft.arg(rules);
    succeed(nft);
    cluster.wait_for("the open port", || {
        (responds("10080", "tcp") && responds("10080", "udp")).then_some(())
    });
    assert!(!responds("10081", "tcp"), "a service port bypasses the firewall");
}

#[e2e(slots = 4)]
fn restrictions_of_a_route_hold_at_its_service_port() {
    require_programs(&["python3"]);
    // The last host is a client outside the cluster.
    let mut cluster = Cluster::of(hosts(1, 3), 1);
    cluster.start_some(3);
    let (node, outsider) = (cluster.lab.address(0), cluster.lab.address(3));
    let cases = [
        (json!({"HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL": "10.9.0.0/16"}), false),
        (json!({"HAPROXY_0_ENABLED": "false"}), false),
        (json!({"HAPROXY_0_VHOST": "a.test", "HAPROXY_0_AUTH": "realm:ann:$6$salt$hash"}), false),
        (json!({"HAPROXY_0_VHOST": "b.test", "BRAMBLE_SERVICE": "route"}), false),
        (json!({"HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL": outsider}), true),
    ];
    for (port, (labels, is_open)) in (9000..).zip(cases) {
        let definition = app(&format!("/a{port}"), port, labels.clone());
        cluster.write(&[0], "POST", "/v2/apps", &definition.to_string());
        for kind in ["tcp", "udp"] {
            let request = [node, &port.to_string(), kind];
            wait_for_both_tasks(&cluster, 1, &request);
            let is_served = !server_reply(&cluster, 3, &request).is_empty();
            assert_eq!(is_served, is_open, "{kind} with {labels}");
        }
    }
}

#[e2e(slots = 4)]
fn service_ports_skip_a_node_that_cannot_be_reached() {
    a_blocked_node_is_skipped("tcp, icmp");
}

#[e2e(slots = 3)]
fn service_ports_skip_a_node_that_only_responds_to_pings() {
    a_blocked_node_is_skipped("tcp");
}

fn a_blocked_node_is_skipped(blocked: &str) {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 2);
    // Like NAT: the node connects out, but nothing reaches its tasks.
    let nft = |rules: &str| {
        let mut nft = cluster.lab.node(2).inside("nft");
        nft.arg(rules);
        succeed(nft)
    };
    nft(&format!(
        "table inet closed {{ chain in {{ type filter hook input priority -10; \
         iifname != lo meta l4proto {{ {blocked} }} ct state new drop; }}; }}"
    ));
    cluster.write(&[0], "POST", "/v2/apps", &app("/web", 9000, json!({})).to_string());
    let node = cluster.lab.node(0);
    node.doctor_reports(&format!("cannot reach the tasks at {}", cluster.lab.address(2)));
    cluster.wait_for("why names the node", || {
        node.succeeds(&["why", "web"])
            .contains("master1 cannot reach the tasks on agent2")
            .then_some(())
    });
    let fetch_response = || server_reply(&cluster, 1, &[cluster.lab.address(0), "9000", "tcp"]);
    // The task may be running before its server listens.
    cluster.wait_for("agent1 serves", || {
        fetch_response().starts_with(cluster.lab.address(1)).then_some(())
    });
    for _ in 0..20 {
        let response = fetch_response();
        assert!(response.starts_with(cluster.lab.address(1)), "{response:?}");
    }
    nft("delete table inet closed");
    cluster.wait_for("the task is used", || {
        fetch_response().starts_with(cluster.lab.address(2)).then_some(())
    });
}
