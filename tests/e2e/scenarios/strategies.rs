//! Canary and blue/green deployments, promotion, and automatic rollback.

use bramble_tests::{Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::process::{Child, Output, Stdio};

/// A version of the app, whose tasks keep running.
fn version(cmd: &str, labels: Value) -> String {
    json!({ "id": "web", "cmd": cmd, "cpus": 0.1, "mem": 16, "instances": 2, "labels": labels })
        .to_string()
}

const ONE: &str = "sleep 10001";
const TWO: &str = "sleep 10002";
/// Exit code of `--wait` when the deployment is awaiting promotion.
const EXIT_AWAITING_PROMOTION: i32 = 5;

fn deploy(node: &Node, definition: &str) -> Output {
    node.bramble_with_input(&["deploy", "-", "--wait"], definition.as_bytes())
}

fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).to_string()
}

/// A node on which version one runs; returns its tasks, too.
fn node_running_version_one() -> (Node, Vec<String>) {
    let node = Node::start();
    let first = deploy(&node, &version(ONE, json!({})));
    assert!(first.status.success(), "{first:?}");
    let before = ids(&node.running("web", 2));
    (node, before)
}

fn ids(tasks: &[Value]) -> Vec<String> {
    let mut ids: Vec<String> =
        tasks.iter().filter_map(|t| t["id"].as_str()).map(str::to_string).collect();
    ids.sort();
    ids
}

/// The phase of the only app in the only deployment, from `/v1/bramble/deployments`.
fn phase(node: &Node) -> Option<Value> {
    let all = node.get("/v1/bramble/deployments");
    Some(all[0]["apps"][0]["phase"].clone()).filter(|phase| phase.is_string())
}

#[e2e]
fn a_canary_is_promoted() {
    let (node, before) = node_running_version_one();
    let output = deploy(&node, &version(TWO, json!({ "BRAMBLE_CANARY": "10%" })));
    assert_eq!(output.status.code(), Some(EXIT_AWAITING_PROMOTION), "{output:?}");
    let expected = "/web: canary awaiting promotion, 1/1 new and 2/2 old instances ready. Run `bramble \
         deployment promote web` to continue or `bramble deployment withdraw web` to roll back";
    assert!(stderr_of(&output).contains(expected), "{output:?}");
    let status = node.bramble(&["status"]);
    assert!(String::from_utf8_lossy(&status.stdout).contains(expected), "{status:?}");
    let with_canary = ids(&node.running_during_deployment("web", 3));
    assert!(
        before.iter().all(|id| with_canary.contains(id)),
        "the old tasks keep running: {with_canary:?}"
    );
    let locked = node.api("PUT", "/v2/apps/web", Some(r#"{"instances":3}"#));
    assert_eq!(locked.status, 409, "{}", locked.body);

    let done = node.bramble(&["deployment", "promote", "web", "--wait"]);
    assert!(String::from_utf8_lossy(&done.stdout).ends_with("/web: done\n"), "{done:?}");
    let after = ids(&node.running("web", 2));
    assert!(before.iter().all(|id| !after.contains(id)), "all of them are new: {after:?}");
    assert!(after.iter().any(|id| with_canary.contains(id)), "the canary stays: {after:?}");
    let second_promote = node.bramble(&["deployment", "promote", "web"]);
    assert_eq!(second_promote.status.code(), Some(1), "{second_promote:?}");
    assert!(
        stderr_of(&second_promote).contains("no deployment of web is in progress"),
        "{second_promote:?}"
    );
}

#[e2e]
fn a_canary_is_withdrawn_and_the_old_tasks_never_notice() {
    let (node, before) = node_running_version_one();
    let output = deploy(&node, &version(TWO, json!({ "BRAMBLE_CANARY": "1" })));
    assert_eq!(output.status.code(), Some(EXIT_AWAITING_PROMOTION), "{output:?}");
    let done = node.bramble(&["deployment", "withdraw", "/web", "--wait"]);
    assert!(String::from_utf8_lossy(&done.stdout).ends_with("/web: done\n"), "{done:?}");
    node.deployed();
    assert_eq!(ids(&node.running("web", 2)), before);
    let app = node.get("/v2/apps/web")["app"].clone();
    assert_eq!((&app["cmd"], &app["labels"]), (&json!(ONE), &json!({})));
}

#[e2e]
fn blue_green_survives_a_master_restart_and_is_promoted() {
    let (mut node, before) = node_running_version_one();
    let labels = json!({ "BRAMBLE_BLUEGREEN": "true", "BRAMBLE_ROLLBACK_AFTER": "5m" });
    let output = deploy(&node, &version(TWO, labels));
    assert_eq!(output.status.code(), Some(EXIT_AWAITING_PROMOTION), "{output:?}");
    assert!(
        stderr_of(&output).contains("/web: blue/green deployment awaiting promotion, 2/2 new"),
        "{output:?}"
    );
    let all = node.get("/v1/bramble/deployments");
    let id = all[0]["id"].as_str().expect("an id").to_string();
    let app = &all[0]["apps"][0];
    assert_eq!((&app["old"]["live"], &app["new"]["live"]), (&json!(true), &json!(false)), "{all}");
    let blue_and_green = ids(&node.running_during_deployment("web", 4));
    node.stop(Signal::SIGKILL);
    node.up();
    eventually("the green tasks await promotion again", || {
        (phase(&node)? == "green-waiting").then_some(())
    });
    assert_eq!(
        ids(&node.running_during_deployment("web", 4)),
        blue_and_green,
        "nothing was started or stopped"
    );
    node.api("POST", &format!("/v1/bramble/deployments/{id}/promote"), None).expect(200);
    node.deployed();
    let after = ids(&node.running("web", 2));
    assert!(
        after.iter().all(|id| blue_and_green.contains(id) && !before.contains(id)),
        "{after:?}"
    );
}

/// `curl -N` on the event stream of a node, into a file.
struct Events {
    curl: Child,
    file: std::path::PathBuf,
}

impl Events {
    fn open(node: &Node) -> Events {
        let file = node.root().join("events");
        let mut curl = node.inside("curl");
        let url = "http://localhost:8080/v2/events";
        curl.args(["-sN", "-H", "Accept: text/event-stream", "-o"]).arg(&file).arg(url);
        let curl = curl.stdin(Stdio::null()).spawn().expect("curl starts");
        let events = Events { curl, file };
        events.wait_for("event_stream_attached");
        events
    }

    fn wait_for(&self, text: &str) {
        eventually(&format!("{text:?} among the events"), || {
            std::fs::read_to_string(&self.file).ok()?.contains(text).then_some(())
        });
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        let _ = self.curl.kill();
        let _ = self.curl.wait();
    }
}

#[e2e]
fn an_unhealthy_version_is_rolled_back_automatically() {
    let (node, before) = node_running_version_one();
    let events = Events::open(&node);
    let unhealthy = |labels: Value| {
        let mut app: Value = serde_json::from_str(&version(TWO, labels)).expect("JSON");
        app["healthChecks"] = json!([{
            "protocol": "COMMAND", "command": { "value": "false" }, "intervalSeconds": 1,
            "timeoutSeconds": 5, "gracePeriodSeconds": 0, "delaySeconds": 0,
            "maxConsecutiveFailures": 0
        }]);
        app.to_string()
    };
    for labels in [
        json!({ "BRAMBLE_ROLLBACK_AFTER": "3s" }),
        json!({ "BRAMBLE_ROLLBACK_AFTER": "3s", "BRAMBLE_CANARY": "1" }),
    ] {
        let failed = deploy(&node, &unhealthy(labels.clone()));
        assert_eq!(failed.status.code(), Some(1), "{labels}: {failed:?}");
        // The text depends on whether the client still sees the rollback in progress.
        let stderr = stderr_of(&failed);
        assert!(
            stderr.contains("rolling back") || stderr.contains("rolled back"),
            "{labels}: {stderr}"
        );
        events.wait_for("The new version of /web was not healthy within 3 s");
        node.deployed();
        assert_eq!(ids(&node.running("web", 2)), before, "{labels}: the old ones never stopped");
        let app = node.get("/v2/apps/web")["app"].clone();
        assert_eq!((&app["cmd"], &app["labels"]), (&json!(ONE), &json!({})), "{labels}");
    }
    events.wait_for("event: deployment_failed");
}

#[e2e(seconds = 25)]
fn a_rollback_skips_a_withdrawn_canary() {
    let node = Node::start();
    for cmd in [ONE, TWO] {
        assert!(
            deploy(&node, &version(cmd, json!({ "BRAMBLE_READY_AFTER": "0s" }))).status.success()
        );
    }
    let canary = deploy(&node, &version("sleep 10003", json!({ "BRAMBLE_CANARY": "1" })));
    assert_eq!(canary.status.code(), Some(EXIT_AWAITING_PROMOTION), "{canary:?}");
    node.succeeds(&["deployment", "withdraw", "web", "--wait"]);
    let versions = node.succeeds(&["app", "versions", "web"]);
    assert!(versions.contains("cmd,labels"), "{versions}");
    node.succeeds(&["app", "rollback", "web", "--wait"]);
    assert_eq!(node.get("/v2/apps/web")["app"]["cmd"], ONE);
}

#[e2e(seconds = 25)]
fn a_rollback_never_selects_a_stopped_version() {
    let node = Node::start();
    let works_at_once = |cmd| version(cmd, json!({ "BRAMBLE_READY_AFTER": "0s" }));
    assert!(deploy(&node, &works_at_once(ONE)).status.success());
    node.succeeds(&["stop", "web", "--wait"]);
    node.succeeds(&["start", "web", "--wait"]);
    let refused = node.bramble(&["app", "rollback", "web"]);
    assert!(stderr_of(&refused).contains("no earlier working version"), "{refused:?}");

    node.succeeds(&["stop", "web", "--wait"]);
    assert!(deploy(&node, &works_at_once(TWO)).status.success());
    node.succeeds(&["app", "rollback", "web", "--wait"]);
    let app = &node.get("/v2/apps/web")["app"];
    assert_eq!((&app["cmd"], &app["instances"]), (&json!(ONE), &json!(2)));
}
