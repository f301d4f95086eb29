//! Service ports of apps on networks, and helpers that run clients and servers inside tasks.

use crate::netns::cluster::{Cluster, hosts};
use crate::netns::services::{CLIENT, SERVER, server_reply};
use bramble_tests::{BusyboxImage, e2e, require_programs, succeed};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

const IMAGE: &str = "bramble-test/ports:1";

/// Runs an nft command on a host and returns its output.
pub fn nft(cluster: &Cluster, host: usize, command: &str) -> String {
    let mut nft = cluster.lab.node(host).inside("nft");
    nft.arg(command);
    succeed(nft)
}

/// A child process that is killed on drop.
pub struct Process(Child, BufReader<ChildStdout>);

impl Process {
    pub fn spawn(mut command: Command) -> Process {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the process starts");
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        Process(child, stdout)
    }

    /// Returns the next line of output, or an empty string if the process has exited.
    pub fn line(&mut self) -> String {
        let mut line = String::new();
        self.1.read_line(&mut line).expect("stdout is readable");
        line.trim().to_string()
    }

    pub fn close_stdin(&mut self) {
        self.0.stdin = None;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a container app for [`start_task`] on the host with this index, in a cluster with one
/// master. Without a network it uses the bridge.
pub fn container_app(id: &str, host: usize, network: Option<&str>, mappings: Value) -> Value {
    let node = if host == 0 { "master1".to_string() } else { format!("agent{host}") };
    let network = match network {
        Some(name) => json!({"mode": "container", "name": name}),
        None => json!({"mode": "container/bridge"}),
    };
    json!({"id": id, "cpus": 0.05, "mem": 16, "networks": [network],
        "container": {"type": "DOCKER", "docker": {"image": IMAGE}, "portMappings": mappings},
        "constraints": [["hostname", "CLUSTER", node]]})
}

/// Deploys an app whose task only holds its namespaces, and waits for that task.
pub fn start_task(cluster: &Cluster, mut app: Value) -> Task {
    static NEXT_MARKER: AtomicU32 = AtomicU32::new(81_000);
    let marker = NEXT_MARKER.fetch_add(1, Ordering::Relaxed).to_string();
    app["cmd"] = format!("exec sleep {marker}").into();
    if !cluster.lab.node(0).succeeds(&["images"]).contains("bramble-test/ports") {
        cluster.lab.node(0).load(&BusyboxImage::new(IMAGE, &["sleep", "1"]));
    }
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    Task(cluster.wait_for_sleepers(&marker, 1).into_values().flatten().next().expect("a process"))
}

/// The PID of a container's process.
pub struct Task(i32);

impl Task {
    /// Returns a command that runs the host's Python in the task's network namespace.
    pub fn python(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.0.to_string(), "-n", "python3", "-c", script]);
        command
    }

    /// Runs a command of the task's image in the task, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> String {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.0.to_string(), "-n", "-m", "-r"]).args(arguments);
        let output = command.env("PATH", "/usr/bin:/bin").output().expect("nsenter runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Starts a TCP and UDP server that replies with `name` and the client's address.
    pub fn serve(&self, name: &str, port: u16) -> Process {
        let mut command = self.python(SERVER);
        command.args([name, &port.to_string()]);
        Process::spawn(command)
    }

    /// Like [`server_reply`], for a client in this task.
    pub fn reply(&self, arguments: &[&str]) -> String {
        let output = self.python(CLIENT).args(arguments).output().expect("python runs");
        String::from_utf8_lossy(&output.stdout).trim().to_string()
    }
}

fn mapping(port: u16, labels: Value) -> Value {
    json!({"containerPort": port, "hostPort": 0, "servicePort": port, "protocol": "udp,tcp",
        "labels": labels})
}

#[e2e(slots = 5)]
fn a_service_port_uses_the_overlay_and_falls_back_to_the_host_port() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 2);
    let through_relay = json!({"BRAMBLE_BALANCE": "leastconn"});
    let mappings = json!([mapping(9000, json!({})), mapping(9001, through_relay)]);
    let web = start_task(&cluster, container_app("web", 1, Some("front"), mappings));
    let _servers = [9000, 9001].map(|port| web.serve("web", port));
    let neighbor = start_task(&cluster, container_app("other", 0, Some("other"), json!([])));
    let gateway = cluster.lab.address(0);
    let wait_for_path = |is_host_port: bool| {
        for (port, kind) in [("9000", "tcp"), ("9000", "udp"), ("9001", "tcp"), ("9001", "udp")] {
            let arguments = [gateway, port, kind];
            let is_expected = |reply: String| {
                let client = reply.strip_prefix("web ")?.split(' ').next()?;
                ((client == gateway) == is_host_port).then_some(())
            };
            let description = format!("{arguments:?}, through the host port: {is_host_port}");
            for host in [0, 2] {
                cluster.wait_for(&description, || {
                    is_expected(server_reply(&cluster, host, &arguments))
                });
            }
            cluster.wait_for(&description, || is_expected(neighbor.reply(&arguments)));
        }
    };
    wait_for_path(false);
    let block = "type filter hook input priority -10; udp dport 7444 drop;";
    nft(&cluster, 1, &format!("table inet blocked {{ chain c {{ {block} }}; }}"));
    wait_for_path(true);
    nft(&cluster, 1, "delete table inet blocked");
    wait_for_path(false);
}

#[e2e(slots = 2, seconds = 20)]
fn a_restricted_port_of_an_app_on_a_network_admits_no_container_and_no_other_node() {
    require_programs(&["python3"]);
    // The last host is a client outside the cluster.
    let mut cluster = Cluster::of(hosts(1, 2), 1);
    cluster.start_some(2);
    let cluster_only = json!({"BRAMBLE_SERVICE": "cluster"});
    let mappings = json!([mapping(9000, cluster_only.clone()), mapping(9001, json!({}))]);
    let mut db = container_app("db", 1, Some("private"), mappings);
    db["labels"] = json!({"HAPROXY_1_BACKEND_NETWORK_ALLOWED_ACL": cluster.lab.address(2)});
    let db = start_task(&cluster, db);
    let _servers = [9000, 9001].map(|port| db.serve("db", port));
    let legacy = container_app("legacy", 1, None, json!([mapping(9002, cluster_only)]));
    let _server = start_task(&cluster, legacy).serve("legacy", 9002);
    let containers = [("bridged", None), ("routed", Some("other"))]
        .map(|(id, network)| start_task(&cluster, container_app(id, 0, network, json!([]))));
    let node = cluster.lab.address(0);
    for kind in ["tcp", "udp"] {
        let serves = |host, at, port| !server_reply(&cluster, host, &[at, port, kind]).is_empty();
        for container in &containers {
            cluster.wait_for("a container reaches the app without networks", || {
                container.reply(&[node, "9002", kind]).starts_with("legacy").then_some(())
            });
        }
        for port in ["9000", "9001"] {
            for at in ["127.0.0.1", node] {
                cluster.wait_for("the host is served", || serves(0, at, port).then_some(()));
            }
            assert!(!serves(1, node, port), "another node at {kind} port {port}");
            assert_eq!(serves(2, node, port), port == "9001", "an outsider at {kind} port {port}");
            for container in &containers {
                for at in [node, cluster.lab.address(1)] {
                    assert_eq!(container.reply(&[at, port, kind]), "", "{at} {kind} port {port}");
                }
            }
        }
    }
}
