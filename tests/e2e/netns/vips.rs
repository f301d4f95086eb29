//! Each VIP has its own address, which only a node and its containers can use.

use crate::netns::cluster::{Cluster, hosts};
use crate::netns::overlay_ports::{Task, container_app, nft, start_task};
use crate::netns::services::{CLIENT, app, server_reply};
use bramble_tests::{e2e, require_programs, succeed};
use serde_json::{Value, json};
use std::process::Command;

/// Returns a VIP's address. It must be the same in every version.
fn address(name: &str) -> String {
    let address = match name {
        "one" => "240.170.25.190",
        "two" => "244.211.25.92",
        "api" => "247.192.25.78",
        "empty" => "247.239.179.239",
        "db" => "241.78.7.160",
        "/lazy" => "241.196.219.93",
        _ => panic!("unknown VIP {name}"),
    };
    address.into()
}

/// Gives a host the route that its own processes need for VIP addresses. Packets that followed it
/// would get no response.
fn add_default_route(cluster: &Cluster, host: usize) {
    let mut ip = cluster.lab.node(host).inside("ip");
    ip.args(["route", "add", "default", "dev", "eth0"]);
    succeed(ip);
}

fn host_python(cluster: &Cluster) -> Command {
    let mut command = cluster.lab.node(0).inside("python3");
    command.args(["-c", CLIENT]);
    command
}

/// Asserts that a client fails with an error from this node, and not with a timeout.
fn assert_refused(mut client: Command, arguments: [&str; 3]) {
    let output = client.args(arguments).output().expect("python runs");
    let error = String::from_utf8_lossy(&output.stderr);
    let is_refused = ["ConnectionRefusedError", "PermissionError"]
        .iter()
        .any(|expected| error.contains(expected));
    assert!(is_refused, "{arguments:?}: {output:?}");
}

fn vip_mapping(vip: &str) -> Value {
    json!([{"containerPort": 80, "protocol": "udp,tcp", "labels": {"VIP_0": vip}}])
}

fn wait_for_server(cluster: &Cluster, client: &Task, arguments: [&str; 3], expected: &str) {
    let reply = cluster.wait_for(&format!("a reply from {arguments:?}"), || {
        Some(client.reply(&arguments)).filter(|reply| !reply.is_empty())
    });
    assert_eq!(reply.split(' ').next(), Some(expected), "{arguments:?}");
}

#[e2e(slots = 2, seconds = 30)]
fn vips_with_the_same_port_reach_their_own_apps() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 1);
    add_default_route(&cluster, 0);
    // The last one has the port of the node's API, and needs the userspace proxy.
    let vips = [("one", "5432", "random"), ("two", "5432", "random"), ("api", "8080", "source")];
    for (name, port, balance) in vips.into_iter().chain([("empty", "5432", "random")]) {
        let mut app = app(name, 0, json!({"BRAMBLE_BALANCE": balance}));
        app["cmd"] = app["cmd"].as_str().expect("a command").replace("$HOST", name).into();
        app["instances"] = u8::from(name != "empty").into();
        app["portDefinitions"][0]["labels"] = json!({"VIP_0": format!("/{name}:{port}")});
        cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    }
    let containers = [("bridged", None), ("routed", Some("a"))]
        .map(|(id, network)| start_task(&cluster, container_app(id, 0, network, json!([]))));
    let check = || {
        for kind in ["tcp", "udp"] {
            for (name, port, _) in vips {
                let at = address(name);
                for container in &containers {
                    wait_for_server(&cluster, container, [&at, port, kind], name);
                }
                let reply = server_reply(&cluster, 0, &[&at, port, kind]);
                assert!(reply.starts_with(name), "{name} {kind} from the host: {reply:?}");
            }
            for (name, port) in [("one", "8080"), ("empty", "5432")] {
                let clients = containers.iter().map(|container| container.python(CLIENT));
                for client in clients.chain([host_python(&cluster)]) {
                    assert_refused(client, [&address(name), port, kind]);
                }
            }
        }
    };
    check();
    let on_node = server_reply(&cluster, 1, &[cluster.lab.address(0), "5432", "tcp"]);
    assert!(on_node.starts_with("one"), "the oldest app has the port on the node: {on_node:?}");
    nft(
        &cluster,
        0,
        "table inet filter { chain input { type filter hook input priority 0; policy drop; \
         iif lo accept; iifname != eth0 accept; ct state established,related accept; \
         meta l4proto icmp accept; th dport { 5353, 7443 } accept; }; }",
    );
    cluster.wait_for("the gateway binds the service ports", || {
        (!nft(&cluster, 0, "list ruleset").contains("goto tcp_5432")).then_some(())
    });
    check();
}

#[e2e(slots = 2, seconds = 20)]
fn two_networks_have_the_same_vip_on_a_node_without_service_ports() {
    require_programs(&["python3"]);
    let mut hosts = hosts(1, 1);
    hosts[0] = hosts[0].clone().arg("--service-ports=off");
    let cluster = Cluster::form_with_hosts(hosts, 1);
    add_default_route(&cluster, 0);
    let start = |id: &str, host, network, mappings| {
        start_task(&cluster, container_app(id, host, network, mappings))
    };
    // One server is on the clients' node, and one is not.
    let _servers = [("a", 0), ("b", 1)].map(|(network, host)| {
        start(&format!("db-{network}"), host, Some(network), vip_mapping("/db:5432"))
            .serve(network, 80)
    });
    let members =
        ["a", "b"].map(|name| (name, start(&format!("in-{name}"), 0, Some(name), json!([]))));
    let strangers = [start("in-c", 0, Some("c"), json!([])), start("bridged", 0, None, json!([]))];
    let at = address("db");
    for kind in ["tcp", "udp"] {
        for (network, member) in &members {
            wait_for_server(&cluster, member, [&at, "5432", kind], network);
        }
        let clients = strangers.iter().map(|task| task.python(CLIENT));
        for client in clients.chain([host_python(&cluster)]) {
            assert_refused(client, [&at, "5432", kind]);
        }
        assert_refused(host_python(&cluster), [cluster.lab.address(1), "5432", kind]);
    }
}

#[e2e(slots = 2)]
fn a_member_of_a_network_wakes_an_app_that_has_scaled_to_zero() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 1);
    let client = start_task(&cluster, container_app("client", 0, Some("a"), json!([])));
    let mut app = container_app("lazy", 1, Some("a"), json!([{"containerPort": 80}]));
    app["cmd"] = "echo awake > /www/index.html; sleep 1; exec httpd -f -p 80 -h /www".into();
    app["labels"] = json!({"BRAMBLE_AUTOSCALE_IDLE": "5s"});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let wait_for_tasks = |count: usize| {
        cluster.wait_for(&format!("{count} tasks"), || {
            let tasks = cluster.try_get(0, "/v2/apps/lazy/tasks")?;
            (tasks["tasks"].as_array()?.len() == count).then_some(())
        })
    };
    wait_for_tasks(1);
    wait_for_tasks(0);
    let url = format!("http://{}/", address("/lazy"));
    assert_eq!(client.run(&["wget", "-qO-", &url]), "awake\n");
}
