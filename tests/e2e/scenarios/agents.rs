//! Changing agent attributes and roles at runtime, and the task moves that follow.

use bramble_tests::{Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

fn run_ok(node: &Node, arguments: &[&str]) -> String {
    let output = node.bramble(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn host(node: &Node, app: &str) -> Value {
    node.running(app, 1).remove(0)["host"].clone()
}

fn wait_until_running_on(node: &Node, app: &str, name: &str) {
    eventually(&format!("{app} on {name}\n{}", node.log()), || {
        let tasks = node.tasks(app);
        let on_node = tasks.iter().all(|t| t["host"] == name && t["state"] == "TASK_RUNNING");
        (tasks.len() == 1 && on_node).then_some(())
    });
}

const RACKED: &str = r#"{"id":"racked","cmd":"sleep 100000","cpus":0.1,"mem":16,
    "constraints":[["rack","IS","r1"]]}"#;
const EDGE: &str = r#"{"id":"edge","cmd":"sleep 100000","cpus":0.1,"mem":16,
    "acceptedResourceRoles":["edge"]}"#;

#[e2e]
fn attributes_set_while_running_place_and_move_tasks() {
    let mut node = Node::builder().arg("--attributes").arg("rack:r0;disk:ssd").start();
    let name = node.name.clone();
    let second =
        node.add_joined_agent(&node, "second", "127.0.0.1:7443", &["--quic", "127.0.0.1:0"]);
    node.api("POST", "/v2/apps", Some(RACKED)).expect(201);
    eventually("a reason", || {
        let stdout = run_ok(&node, &["why", "racked"]);
        stdout.contains("constraint [rack IS r1] is not satisfied").then_some(())
    });
    let stdout = run_ok(&node, &["node", "set", &second.name, "rack=r1"]);
    assert!(stdout.contains("rack=r1"), "{stdout}");
    assert_eq!(host(&node, "racked"), "second");
    let first = node.tasks("racked")[0]["id"].clone();

    run_ok(&node, &["node", "set", &name, "rack=r1", "room=attic"]);
    assert_eq!(
        node.tasks("racked")[0]["id"],
        first,
        "the constraint still holds, so the task must not move"
    );
    run_ok(&node, &["node", "unset", "second", "rack"]);
    wait_until_running_on(&node, "racked", &name);

    // The attributes survive a restart and override the node's flags.
    node.stop(Signal::SIGKILL);
    node.up();
    let agent = node.get(&format!("/v1/bramble/agents/{name}"));
    let attributes = &agent["attributes"];
    for (name, value) in [("disk", "ssd"), ("rack", "r1"), ("room", "attic")] {
        assert_eq!(attributes[name], value, "{attributes}");
    }
    wait_until_running_on(&node, "racked", &name);
    let unknown = node.bramble(&["node", "set", "nobody", "a=b"]);
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("Agent 'nobody' does not exist"));
    let path = format!("/v1/bramble/agents/{name}");
    let error = node.api("PATCH", &path, Some(r#"{"attributes":{"a b":"c"}}"#)).expect(422).json();
    assert!(error["message"].as_str().is_some_and(|m| m.contains("'a b'")), "{error}");
    node.api("PATCH", &path, Some(r#"{"roles":"x"}"#)).expect(422);
    node.api("DELETE", "/v2/apps/racked", None).expect(200);
    eventually("no task", || node.tasks("racked").is_empty().then_some(()));
}

#[e2e]
fn roles_set_while_running_are_matched() {
    let node = Node::start();
    let name = node.name.clone();
    node.api("POST", "/v2/apps", Some(EDGE)).expect(201);
    let item = eventually("a reason", || {
        let queue = node.get("/v2/queue?embed=lastUnusedOffers");
        let item = queue["queue"][0].clone();
        item["lastUnusedOffers"][0].is_object().then_some(item)
    });
    let unused = &item["lastUnusedOffers"][0];
    assert_eq!(unused["reason"][0], "UnfulfilledRole");
    assert_eq!(unused["offer"]["resources"][0]["role"], "*");
    let summary = &item["processedOffersSummary"]["rejectSummaryLastOffers"][0];
    assert_eq!((&summary["reason"], &summary["declined"]), (&json!("UnfulfilledRole"), &json!(1)));
    let why = run_ok(&node, &["why", "edge"]);
    assert!(why.contains("the app accepts edge, the agent offers *"), "{why}");
    assert!(why.contains(r#"add "*" to acceptedResourceRoles"#), "{why}");

    let table = run_ok(&node, &["node", "set", &name, "--role", "edge"]);
    assert!(table.contains("edge"), "{table}");
    assert_eq!(host(&node, "edge"), name.as_str());
    // Other apps cannot use the agent, and show the reason.
    let other_app = r#"{"id":"other","cmd":"sleep 100000","cpus":0.1,"mem":16}"#;
    node.api("POST", "/v2/apps", Some(other_app)).expect(201);
    eventually("the other's reason", || {
        let queue = node.get("/v2/queue?embed=lastUnusedOffers");
        let unused = queue["queue"][0]["lastUnusedOffers"][0].clone();
        (unused["reason"][0] == "UnfulfilledRole"
            && unused["offer"]["resources"][0]["role"] == "edge")
            .then_some(())
    });
    run_ok(&node, &["node", "unset", &name, "--roles"]);
    assert_eq!(host(&node, "other"), name.as_str());
    // No other node is eligible, so the task keeps running here instead of being stopped.
    assert_eq!(host(&node, "edge"), name.as_str());
    let why = run_ok(&node, &["why", "edge"]);
    assert!(why.contains("will move when another node is available"), "{why}");
}
