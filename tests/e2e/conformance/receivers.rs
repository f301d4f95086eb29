//! ntfy and Alertmanager receive an alert and its recovery.

use bramble_tests::{Client, Node, Server, e2e, eventually, require_programs, succeed};
use std::time::Duration;

fn start() -> Node {
    let mut node = Node::builder().prepare();
    node.set_timer("webhook-delay", Duration::from_secs(1));
    node.up();
    node
}

/// Raises and ends an alert, and reads `url` with `query` to see what has arrived.
fn check(node: &Node, format: &str, (url, query): (&str, &str), is_resolved: fn(&str) -> bool) {
    let received = || {
        let mut curl = node.inside("curl");
        curl.args(["-sSf", &format!("{url}{query}")]);
        succeed(curl)
    };
    node.succeeds(&["settings", &format!("webhook={url}"), &format!("webhook-format={format}")]);
    node.succeeds(&["notification", "test"]);
    eventually("the test", || received().find("this is a test"));
    node.api("PUT", "/v1/bramble/jobs/broken", Some(r#"{"command": "exit 1", "retries": 0}"#))
        .expect(200);
    node.api("POST", "/v1/bramble/jobs/broken/runs", None).expect(201);
    eventually("the alert", || received().find("the last run"));
    node.api("DELETE", "/v1/bramble/jobs/broken", None).expect(204);
    eventually("the recovery", || is_resolved(&received()).then_some(()));
}

#[e2e(full)]
fn ntfy() {
    let (program, node) = (Client::ntfy().path("ntfy"), start());
    let mut command = Server::command(&node, program.to_str().unwrap());
    command.args(["serve", "--listen-http", "127.0.0.1:9099"]);
    let _server = Server::start(
        &node,
        command,
        &node.root().join("ntfy.log"),
        "http://127.0.0.1:9099/v1/health",
    );
    check(&node, "ntfy", ("http://127.0.0.1:9099/home", "/json?poll=1"), |all| {
        all.contains("Resolved: broken")
    });
}

#[e2e(full)]
fn alertmanager() {
    require_programs(&["prometheus-alertmanager"]);
    let node = start();
    let file = node.root().join("alertmanager.yml");
    std::fs::write(&file, "route: {receiver: none}\nreceivers: [{name: none}]").unwrap();
    let mut command = Server::command(&node, "prometheus-alertmanager");
    command.args(["--web.listen-address=127.0.0.1:9093", "--cluster.listen-address="]);
    command.arg("--config.file").arg(&file).arg("--storage.path").arg(node.root());
    let _server = Server::start(
        &node,
        command,
        &node.root().join("alertmanager.log"),
        "http://127.0.0.1:9093/-/ready",
    );
    check(&node, "alertmanager", ("http://127.0.0.1:9093/api/v2/alerts", ""), |active| {
        !active.contains("broken")
    });
}
