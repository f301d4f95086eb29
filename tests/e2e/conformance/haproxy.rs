//! HAProxy configured from the plain-text task list, like the script from Marathon 0.8: one
//! `listen` per service port and one `server` per address. The configuration is rewritten after
//! every change.

use bramble_tests::{
    BusyboxImage, Node, Server, bramble, e2e, eventually, require_programs, succeed,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

/// HAProxy's own health check port.
const ALIVE_PORT: u16 = 9000;
/// The number of requests that must succeed after a reload.
const REQUESTS: usize = 20;

/// The node's address in its local network.
const ADDRESS: &str = "10.97.0.1";

/// Starts a node on a network whose hosts have addresses but no DNS names, like most networks.
pub fn start_networked_node() -> Node {
    let mut node = Node::builder().prepare();
    node.connect(&format!("{ADDRESS}/24"));
    node.up();
    node
}

/// The first part of every HAProxy configuration here.
pub const DEFAULTS: &str = "\
global
  maxconn 256
defaults
  mode http
  balance roundrobin
  retries 3
  option redispatch
  timeout connect 5s
  timeout client 30s
  timeout server 30s
";

/// The HAProxy configuration for a task list. Apps without a port are left out.
fn configuration(list: &str) -> String {
    let mut text =
        format!("{DEFAULTS}frontend alive\n  bind 127.0.0.1:{ALIVE_PORT}\n  monitor-uri /alive\n");
    for line in list.lines() {
        let mut fields = line.split('\t');
        let (Some(name), Some(port)) = (fields.next(), fields.next()) else { continue };
        let Ok(port) = port.parse::<u16>() else { continue };
        let _ = writeln!(text, "listen {name}-{port}\n  bind 127.0.0.1:{port}");
        for (number, address) in fields.filter(|address| !address.is_empty()).enumerate() {
            let _ = writeln!(text, "  server {name}-{number} {address} check inter 500ms");
        }
    }
    text
}

/// Returns the plain-text task list of all apps or of a single app.
fn task_list(node: &Node, path: &str) -> String {
    let mut curl = node.inside("curl");
    curl.args(["-sS", "-f", "-m", "30", "-H", "Accept: text/plain"]);
    curl.arg(format!("http://localhost:8080{path}"));
    succeed(curl)
}

/// Starts HAProxy with the current configuration, taking over from the previous process.
fn start_proxy(node: &Node, previous: Option<&Server>) -> Server {
    let file = node.root().join("haproxy.cfg");
    std::fs::write(&file, configuration(&task_list(node, "/v2/tasks")))
        .expect("the file is written");
    let mut command = Server::command(node, "haproxy");
    command.args(["-db", "-f"]).arg(&file);
    if let Some(previous) = previous {
        command.arg("-sf").arg(previous.pid().to_string());
    }
    let log = node.root().join("haproxy.log");
    Server::start(node, command, &log, &format!("http://localhost:{ALIVE_PORT}/alive"))
}

/// Fetches the page at an HAProxy port, or returns `None` on error.
fn page(node: &Node, port: u16) -> Option<String> {
    let url = format!("http://localhost:{port}/");
    let output = node.inside("curl").args(["-sS", "-f", "-m", "5", &url]).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_string();
    output.status.success().then_some(text)
}

/// Waits until HAProxy serves exactly the `expected` pages, then asserts that every request returns
/// one of them.
pub fn assert_served_by(node: &Node, port: u16, expected: &BTreeSet<String>) {
    eventually(&format!("responses {expected:?} on {port}"), || {
        let pages: Option<BTreeSet<_>> =
            (0..expected.len() * 2).map(|_| page(node, port)).collect();
        (pages? == *expected).then_some(())
    });
    for number in 0..REQUESTS {
        let page = page(node, port).unwrap_or_else(|| panic!("request {number} failed"));
        assert!(expected.contains(&page), "{page} is not in {expected:?}");
    }
}

fn host_ports(tasks: &[Value]) -> BTreeSet<String> {
    tasks.iter().map(|task| task["ports"][0].to_string()).collect()
}

fn scale(node: &Node, app: &str, instances: usize) -> Vec<Value> {
    let body = json!({ "instances": instances }).to_string();
    node.api("PUT", &format!("/v2/apps/{app}"), Some(&body)).expect(200);
    node.running(app, instances)
}

#[e2e(full, slots = 2)]
fn requests_reach_every_instance_and_follow_scaling() {
    require_programs(&["haproxy"]);
    let node = start_networked_node();
    let web = json!({"id": "shop/web", "instances": 2, "cpus": 0.1, "mem": 16, "ports": [9080],
        "cmd": "echo $PORT0 >index.html; exec busybox httpd -f -p $PORT0"});
    node.api("POST", "/v2/apps", Some(&web.to_string())).expect(201);
    let quiet = json!({"id": "quiet", "cpus": 0.1, "mem": 16, "ports": [], "cmd": "sleep 1000"});
    node.api("POST", "/v2/apps", Some(&quiet.to_string())).expect(201);
    node.running("quiet", 1);
    let initial_ports = host_ports(&node.running("shop/web", 2));

    let list = task_list(&node, "/v2/tasks");
    let addresses: String =
        initial_ports.iter().map(|port| format!("{ADDRESS}:{port}\t")).collect();
    assert_eq!(list, format!("quiet\t \t{ADDRESS}\t\nshop_web\t9080\t{addresses}\n"));
    assert_eq!(
        task_list(&node, "/v2/apps/shop/web/tasks"),
        format!("shop_web\t9080\t{addresses}\n")
    );

    let first = start_proxy(&node, None);
    assert_served_by(&node, 9080, &initial_ports);

    let scaled_ports = host_ports(&scale(&node, "shop/web", 3));
    let second = start_proxy(&node, Some(&first));
    assert_served_by(&node, 9080, &scaled_ports);

    let remaining = host_ports(&scale(&node, "shop/web", 1));
    let third = start_proxy(&node, Some(&second));
    assert_served_by(&node, 9080, &remaining);

    // No instance: the line stays in the list, and HAProxy has no server for the port.
    scale(&node, "shop/web", 0);
    assert!(task_list(&node, "/v2/tasks").contains("shop_web\t9080\t\n"));
    let _fourth = start_proxy(&node, Some(&third));
    eventually("no backend for the port", || page(&node, 9080).is_none().then_some(()));
}

#[e2e(full, slots = 2)]
fn requests_reach_bridged_containers() {
    require_programs(&["haproxy"]);
    let node = start_networked_node();
    let script = "echo $HOST $PORT_80 >/www/index.html; exec httpd -f -p 80 -h /www";
    load(&node, &BusyboxImage::new("bramble-test/bridged:1", &["sh", "-c", script]));
    let app = json!({"id": "bridged", "cpus": 0.1, "mem": 16, "instances": 2, "container": {
        "type": "DOCKER", "docker": {"image": "bramble-test/bridged:1", "network": "BRIDGE",
        "portMappings": [
            {"containerPort": 80, "hostPort": 0, "servicePort": 9081, "protocol": "tcp"}]}}});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let tasks = node.running("bridged", 2);
    let expected = host_ports(&tasks).iter().map(|port| format!("{ADDRESS} {port}")).collect();
    let _proxy = start_proxy(&node, None);
    assert_served_by(&node, 9081, &expected);
}

#[e2e(full, slots = 2)]
fn the_haproxy_command_keeps_haproxy_up_to_date() {
    require_programs(&["haproxy"]);
    let node = start_networked_node();
    let web = json!({"id": "shop/web", "instances": 2, "cpus": 0.1, "mem": 16, "ports": [9082],
        "labels": {"BRAMBLE_SERVICE": "off"},
        "cmd": "echo $PORT0 >index.html; exec busybox httpd -f -p $PORT0"});
    node.api("POST", "/v2/apps", Some(&web.to_string())).expect(201);
    let initial_ports = host_ports(&node.running("shop/web", 2));
    let (file, pid) = (node.root().join("own.cfg"), node.root().join("haproxy.pid"));
    let (file, pid) = (file.display().to_string(), pid.display().to_string());
    let reload = format!("haproxy -D -f {file} -p {pid} -sf $(cat {pid} 2>/dev/null)");
    let run_dir = node.run_dir().display().to_string();
    let mut watcher = node
        .inside(&bramble().display().to_string())
        .args(["haproxy", "--watch", "--file", &file, "--reload", &reload, "--run-dir", &run_dir])
        .spawn()
        .expect("it starts");
    assert_served_by(&node, 9082, &initial_ports);
    let scaled_ports = host_ports(&scale(&node, "shop/web", 3));
    assert_served_by(&node, 9082, &scaled_ports);
    watcher.kill().expect("the process is running");
    watcher.wait().expect("the process exits");
    let kill_command = format!("kill $(cat {pid})");
    assert!(node.inside("sh").args(["-c", &kill_command]).status().expect("sh runs").success());
}

fn load(node: &Node, image: &BusyboxImage) {
    let archive: &Path = &image.save(node.root());
    let output = node.bramble(&["load", &archive.display().to_string()]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
