//! `shpkpr` deploys blue-green: it starts a new app beside the old one, and removes the old one
//! when marathon-lb sends it no more requests.

use crate::conformance::haproxy::{assert_served_by, start_networked_node};
use crate::conformance::marathon_lb::{self, Balancer};
use bramble_tests::{BusyboxImage, Client, Node, Server, e2e, eventually, require_programs};
use std::path::Path;
use std::process::Child;

/// The number of concurrent clients, enough that the old app always has requests in flight when it
/// is stopped.
const CLIENTS: usize = 4;

/// Deploy a version with the tool's own template.
fn deploy(tool: &Client, node: &Node, version: &str) {
    let mut command = tool.command(node, "tool.py");
    command.args(["apps", "deploy", "--strategy", "bluegreen", "--timeout", "90"]);
    command.args(["--marathon-url", "http://localhost:8080"]);
    command.args(["--marathon-lb-url", marathon_lb::URL]).args([
        "MARATHON_APP_ID=shop/web",
        "MARATHON_INSTANCES=2",
        "MARATHON_CPUS=0.25",
        "MARATHON_HEALTH_CHECK_PATH=/",
        "MARATHON_HEALTH_CHECK_PROTOCOL=HTTP",
        "MARATHON_HEALTH_CHECK_INTERVAL_SECONDS=1",
        "MARATHON_HEALTH_CHECK_TIMEOUT_SECONDS=30",
        "DOCKER_EXPOSED_PORT=80",
        "HAPROXY_VHOST=shop.example",
    ]);
    command.arg(format!("DOCKER_REPOTAG=bramble-test/shop:{version}"));
    // The tool reports its progress on stdout, so include that in the failure message.
    let output = command.output().expect("it runs");
    let combined = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{version}: {}", String::from_utf8_lossy(&combined));
}

/// Builds an image that serves its version slowly, so that requests are always in flight.
fn image(version: &str) -> BusyboxImage {
    let script = format!("#!/bin/sh\nsleep 0.1\necho\necho {version}\n");
    let serve = "busybox chmod +x /www/cgi-bin/index.cgi; exec httpd -f -p 80 -h /www";
    BusyboxImage::new(&format!("bramble-test/shop:{version}"), &["sh", "-c", serve])
        .file("www/cgi-bin/index.cgi", script.as_bytes())
}

/// Sends sequential requests, each on a new connection, and appends the responses to a file until a
/// request fails or a file called `end` exists.
fn client(node: &Node, port: u16, responses: &Path) -> Child {
    let requests = "until [ -e end ]; do curl -sSf -m 60 \"$0\" >>\"$1\" 2>&1 || exit 1; done";
    let mut command = Server::command(node, "sh");
    command.args(["-c", requests, &format!("http://localhost:{port}/")]).arg(responses);
    command.current_dir(node.root()).spawn().expect("sh starts")
}

/// Ids of all apps.
fn apps(node: &Node) -> Vec<String> {
    let apps = node.get("/v2/apps")["apps"].as_array().cloned().unwrap_or_default();
    apps.iter().map(|app| app["id"].as_str().expect("an id").to_string()).collect()
}

#[e2e(full, slots = 3)]
fn shpkpr_replaces_an_app_and_no_request_fails() {
    require_programs(&["haproxy"]);
    let tool = Client::shpkpr();
    let node = start_networked_node();
    node.load(&image("one"));
    node.load(&image("two"));
    let _balancer = Balancer::start(&node);

    deploy(&tool, &node, "one");
    assert_eq!(apps(&node), ["/shop/web-blue"]);
    // The tool has chosen a port from the node's list.
    let port = &node.get("/v2/apps/shop/web-blue")["app"]["labels"]["HAPROXY_0_PORT"];
    let port: u16 = port.as_str().and_then(|port| port.parse().ok()).expect("a service port");
    assert_served_by(&node, port, &["one".to_string()].into());

    let responses = node.root().join("answers");
    let clients: Vec<_> = (0..CLIENTS).map(|_| client(&node, port, &responses)).collect();
    let read_responses = || std::fs::read_to_string(&responses).unwrap_or_default();
    let wait_for_version = |version: &str| {
        eventually(&format!("a response from version {version}"), || {
            read_responses().lines().any(|line| line == version).then_some(())
        });
    };
    wait_for_version("one");
    deploy(&tool, &node, "two");
    node.deployed();
    assert_eq!(apps(&node), ["/shop/web-green"]);
    wait_for_version("two");
    std::fs::write(node.root().join("end"), "").expect("the file is written");
    for mut client in clients {
        assert!(
            client.wait().expect("the process exits").success(),
            "a request failed:\n{}\n{}",
            read_responses(),
            std::fs::read_to_string(node.root().join("marathon-lb.log")).unwrap_or_default()
        );
    }
    assert_served_by(&node, port, &["two".to_string()].into());
}
