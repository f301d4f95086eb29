//! Cluster networks across real nodes. This module has the helpers that the tests share.

mod access;
mod docker_socket;
mod faults;
mod guides;
mod home_lab;
mod home_node;
mod host;
mod isolation;
mod lifecycle;
mod protection;
mod six_nodes;

use crate::netns::cluster::Cluster;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Output};

/// Every server listens on this port.
const PORT: u16 = 5432;
/// The pages of all servers contain this text, which must never appear on the switch.
const SECRET: &str = "top-secret-payload";

/// A running task, which a test can enter without a master.
#[derive(Clone, Debug)]
struct Task {
    app: String,
    pid: i32,
    address: String,
}

impl Task {
    fn run(&self, script: &str) -> Output {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.pid.to_string(), "-n", "-m", "sh", "-ec", script]);
        command.output().expect("nsenter runs")
    }

    /// Returns the app that responds to a request for `host`, if any does.
    fn fetch(&self, host: &str) -> Option<String> {
        responder(&self.run(&curl(&format!("{host}:{PORT}"))))
    }

    fn reaches(&self, other: &Task) -> bool {
        self.fetch(&other.address).is_some_and(|app| app == other.app)
    }

    fn resolve(&self, name: &str) -> BTreeSet<String> {
        let output = self.run(&format!("getent ahostsv4 {name}"));
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.lines().filter_map(|line| line.split(' ').next()).map(str::to_string).collect()
    }
}

fn curl(target: &str) -> String {
    format!("curl -sf --noproxy '*' -m 3 http://{target}")
}

fn responder(output: &Output) -> Option<String> {
    let page = String::from_utf8_lossy(&output.stdout);
    let app = page.split(' ').next().filter(|_| output.status.success() && page.contains(SECRET));
    app.map(str::to_string)
}

/// Runs a script in a host's own network namespace.
fn on_host(cluster: &Cluster, host: usize, script: &str) -> Output {
    cluster.lab.node(host).inside("sh").args(["-ec", script]).output().expect("sh runs")
}

fn configure_host(cluster: &Cluster, host: usize, script: &str) {
    let output = on_host(cluster, host, script);
    assert!(output.status.success(), "{script}: {output:?}");
}

/// The argument of the `sleep` process that identifies an app's tasks.
fn marker(id: &str) -> String {
    (id.bytes().fold(7_u32, |hash, byte| (hash * 31 + u32::from(byte)) % 1_000_003) + 100_000)
        .to_string()
}

/// Returns a web server with one task on each of `hosts`. Its page is larger than a packet.
fn server(cluster: &Cluster, id: &str, networks: &[&str], hosts: &[usize]) -> Value {
    let names: Vec<&str> = hosts.iter().map(|host| cluster.lab.node(*host).name.as_str()).collect();
    let networks: Vec<Value> =
        networks.iter().map(|name| json!({"mode": "container", "name": name})).collect();
    let command = format!(
        "mkdir -p www; (echo {id} {SECRET}; seq 5000) > www/index.html; \
         busybox httpd -p {PORT} -h www; exec sleep {}",
        marker(id)
    );
    json!({"id": id, "cmd": command, "cpus": 0.05, "mem": 16, "instances": hosts.len(),
        "networks": networks, "labels": {"BRAMBLE_READY_AFTER": "0s"},
        "constraints": [["hostname", "UNIQUE"], ["hostname", "LIKE", names.join("|")]]})
}

fn deploy(cluster: &Cluster, app: &Value) -> BTreeMap<usize, Task> {
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let count = app["instances"].as_u64().expect("a count") as usize;
    tasks(cluster, app["id"].as_str().expect("an id"), count)
}

/// Waits until an app has `count` tasks, and returns them by host.
fn tasks(cluster: &Cluster, id: &str, count: usize) -> BTreeMap<usize, Task> {
    let task = |pid: i32| {
        let task = Task { app: id.into(), pid, address: String::new() };
        let listing =
            String::from_utf8(task.run("ip -4 -o address show eth0").stdout).expect("text");
        let address = listing.split_whitespace().nth(3).and_then(|cidr| cidr.split('/').next());
        Task { address: address.expect("the task has an address").into(), ..task }
    };
    let pids = cluster.wait_for_sleepers(&marker(id), count);
    pids.into_iter().map(|(host, pids)| (host, task(pids[0]))).collect()
}

/// Waits until every task reaches every other.
fn wait_connected<'a>(cluster: &Cluster, tasks: impl IntoIterator<Item = &'a Task> + Copy) {
    for (from, to) in tasks.into_iter().flat_map(|from| tasks.into_iter().map(move |to| (from, to)))
    {
        cluster.wait_for(&format!("{from:?} reaches {to:?}"), || from.reaches(to).then_some(()));
    }
}

/// Waits until a host reports exactly these tunnels, as peer name and state.
fn wait_tunnels(cluster: &Cluster, host: usize, expected: Value) {
    let name = &cluster.lab.node(host).name;
    let mut last = Value::Null;
    cluster.wait_for(&format!("the tunnels of {name}: {expected}"), || {
        let report = cluster.try_get(0, "/v1/bramble/tunnels")?;
        let peers =
            &report["nodes"].as_array()?.iter().find(|node| node["name"] == **name)?["peers"];
        if *peers != last {
            println!("{name}: {peers}");
            last = peers.clone();
        }
        (*peers == expected).then_some(())
    });
}

/// Returns the overlay's interfaces, routes and nftables objects on a host.
fn overlay_objects(cluster: &Cluster, host: usize) -> Vec<String> {
    let script = "ip -o link; ip -4 route show table all; nft list ruleset";
    let output = on_host(cluster, host, script);
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let is_overlay = |line: &&str| {
        ["bramble-", "bramble_overlay", "10.176."].iter().any(|word| line.contains(word))
    };
    // The forwarding filter belongs to the host, and names the interfaces of tasks by a wildcard.
    let is_wildcard = |line: &&str| line.contains("*\"");
    text.lines().filter(|line| is_overlay(line) && !is_wildcard(line)).map(str::to_string).collect()
}
