//! The `network` and `settings` commands, and networks in the other commands, on one node.

use bramble_tests::{BusyboxImage, Node, e2e, eventually};
use serde_json::{Value, json};

const IMAGE: &str = "bramble-test/networks:1";

/// Runs a command that must succeed, and returns its output.
fn succeeds(node: &Node, command: &str) -> String {
    let output = node.bramble(&command.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a command that must fail with this message, and returns its output.
fn fails(node: &Node, command: &str, message: &str) -> String {
    let output = node.bramble(&command.split(' ').collect::<Vec<_>>());
    let has_message = String::from_utf8_lossy(&output.stderr).contains(message);
    assert!(!output.status.success() && has_message, "{command}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Starts a node, and waits until its agent has registered with support for networks.
fn start() -> Node {
    let node = Node::start();
    eventually("networks are supported", || {
        (node.get("/v1/bramble/tunnels")["ok"] == true).then_some(())
    });
    node
}

/// Returns the cells of the table row that mentions `/shop/db`.
fn row(table: &str) -> Vec<&str> {
    let row = table.lines().find(|line| line.contains("/shop/db"));
    row.expect("the app has a row").split_whitespace().collect()
}

#[e2e]
fn network_commands_follow_dockers_habits() {
    let node = start();
    assert_eq!(succeeds(&node, "network create --internal --label tier=db back"), "back\n");
    assert_eq!(succeeds(&node, "network create --driver overlay --attachable front"), "front\n");
    fails(&node, "network create back", "already exists");
    fails(&node, "network create host", "reserved");
    fails(&node, "network create --subnet 10.1.0.0/24 fixed", "network-range=CIDR");
    fails(&node, "network create -d macvlan lan", "overlay, bridge");
    assert_eq!(succeeds(&node, "network list -q"), "back\nfront\n");
    let inspected = fails(&node, "network inspect back missing front", "'missing' does not exist");
    let inspected: Value = serde_json::from_str(&inspected).expect("JSON");
    assert_eq!(
        json!([inspected[0]["labels"], inspected[0]["internal"], inspected[1]["name"]]),
        json!([{ "tier": "db" }, true, "front"])
    );
    assert!(succeeds(&node, "inspect back").contains("\"internal\": true"));
    let check = succeeds(&node, "network check");
    assert!(check.contains("10.176.0.0/22") && check.ends_with("no problems found\n"), "{check}");
    assert_eq!(
        fails(&node, "network remove back missing front", "does not exist"),
        "back\nfront\n"
    );
    assert_eq!(succeeds(&node, "network rm -f back"), "");
    assert_eq!(succeeds(&node, "network ls --json"), "{\n  \"networks\": []\n}\n");

    let output = node.bramble(&["settings", "network-transport=plain"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("not encrypted"), "{output:?}");
    fails(&node, "settings network-transport=wireguard cluster-address=127.0.0.2", "loopback");
    assert_eq!(node.get("/v1/bramble/settings")["network-transport"], "plain");
}

#[e2e]
fn an_app_on_a_network_is_shown_with_its_address_and_open_ports() {
    let node = start();
    node.load(&BusyboxImage::new(IMAGE, &["sleep", "1000"]));
    let mut app = json!({
        "id": "/shop/db", "cpus": 0.01, "mem": 16, "taskKillGracePeriodSeconds": 0,
        "networks": [{ "mode": "container", "name": "back" }],
        "container": { "type": "DOCKER", "docker": { "image": IMAGE }, "portMappings": [
            { "containerPort": 5432, "servicePort": 10400 },
            { "containerPort": 80, "hostPort": 31500, "servicePort": 10401, "labels": { "BRAMBLE_SERVICE": "cluster" } },
            { "containerPort": 81, "hostPort": 31501, "servicePort": 10402 },
        ] },
    });
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let address = || node.running("shop/db", 1)[0]["ipAddresses"][0]["ipAddress"].clone();
    assert_eq!(address(), "10.176.0.2");
    let (ps, apps) = (succeeds(&node, "ps"), succeeds(&node, "app ls"));
    assert!(row(&ps).contains(&"31501") && row(&ps).ends_with(&["10.176.0.2", "back"]), "{ps}");
    assert!(row(&apps).ends_with(&["10401,10402", "back"]), "{apps}");
    assert_eq!(row(&succeeds(&node, "network ls")), ["back", "no", "-", "/shop/db"]);
    eventually("the task is ready", || {
        let task = &node.get("/v1/bramble/networks/back")["tasks"][0];
        assert_eq!(task["address"], "10.176.0.2");
        (task["ready"] == true).then_some(())
    });
    fails(&node, "network rm back", "in use by /shop/db");

    fails(&node, "settings network-range=10.64.0.0/24", "--force");
    succeeds(&node, "settings --force network-range=10.64.0.0/24");
    eventually("the task has an address of the new range", || {
        (address() == "10.64.0.2").then_some(())
    });

    // The node's subnet has 13 addresses.
    (app["id"], app["instances"]) = (json!("/many"), json!(13));
    app["container"]["portMappings"] = json!([]);
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running_during_deployment("many", 12);
    for command in [&["why", "many"][..], &["doctor"], &["network", "check"]] {
        let output = node.bramble(command);
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("all 13 addresses") && text.contains("network-range="), "{output:?}");
        assert!(command[0] == "why" || output.status.code() == Some(1), "{output:?}");
    }
    succeeds(&node, "rm many --wait");
    succeeds(&node, "rm shop/db --wait");
    assert_eq!(succeeds(&node, "network rm back"), "back\n");
    node.wait_clean();
}
