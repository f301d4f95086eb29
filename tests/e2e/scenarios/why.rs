//! "Why is it not running?", "Where would it run?", and rollback.

use bramble_tests::{Node, e2e, eventually};
use serde_json::Value;
use std::process::Output;

fn stdout_of(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

const STUCK: &str = r#"{"id":"stuck","cmd":"sleep 10000","cpus":1000,"mem":16}"#;

#[e2e]
fn why_names_what_is_missing_and_the_smallest_change() {
    let node = Node::start();
    node.api("POST", "/v2/apps", Some(STUCK)).expect(201);
    let output = eventually("a reason", || {
        let output = stdout_of(node.bramble(&["why", "stuck"]));
        output.contains("cpus: needs 1000").then_some(output)
    });
    assert!(output.contains(&node.name) && output.contains("set cpus to"), "{output}");
    assert!(output.contains("0/1 running"), "{output}");
    let json: Value =
        serde_json::from_str(&stdout_of(node.bramble(&["why", "stuck", "--json"]))).expect("JSON");
    assert_eq!(json["outlook"]["agents"][0]["reasons"][0]["reason"], "InsufficientCpus");
    // The change that it suggests is enough.
    let change = r#"{"cpus":0.1}"#;
    node.api("PUT", "/v2/apps/stuck?force=true", Some(change)).expect(200);
    node.running("stuck", 1);
    eventually("nothing wrong", || {
        stdout_of(node.bramble(&["why", "stuck"])).contains("no problems found").then_some(())
    });
    // Rejected, because no request could wake the app after it scales to zero.
    let labels = r#"{"labels":{"BRAMBLE_AUTOSCALE_IDLE":"5s","BRAMBLE_SERVICE":"off"}}"#;
    node.api("PUT", "/v2/apps/stuck", Some(labels)).expect(422);
    // The app does not export this metric.
    let labels =
        r#"{"labels":{"BRAMBLE_AUTOSCALE_MAX":"3","BRAMBLE_AUTOSCALE_METRIC":"queue=10"}}"#;
    node.api("PUT", "/v2/apps/stuck", Some(labels)).expect(200);
    eventually("the metric", || {
        let output = stdout_of(node.bramble(&["why", "stuck"]));
        let reports_metric_error =
            output.contains("a metric is unavailable: http://") && output.contains("no response");
        (reports_metric_error && !output.contains("no problems found")).then_some(())
    });
    let unknown = node.bramble(&["why", "absent"]);
    assert!(!unknown.status.success());
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("does not exist"), "{unknown:?}");
}

#[e2e]
fn a_dry_run_reports_placements_and_changes_nothing() {
    let node = Node::start();
    let small_app = r#"{"id":"small","cmd":"sleep 10000","cpus":0.1,"mem":16,"instances":2}"#;
    eventually("an offer from the agent", || {
        let response = node.api("POST", "/v2/apps?dryRun=true", Some(small_app)).expect(200).json();
        let placed = &response["placements"][0];
        (placed["host"] == node.name.as_str() && placed["instances"] == 2).then_some(())
    });
    let response = node.api("POST", "/v2/apps?dryRun=true", Some(STUCK)).expect(200).json();
    assert_eq!(
        (&response["unplaced"], &response["agents"][0]["host"]),
        (&1.into(), &node.name.clone().into())
    );
    let reason = &response["agents"][0]["reasons"][0];
    assert_eq!(reason["reason"], "InsufficientCpus");
    assert!(reason["change"].as_str().is_some_and(|c| c.starts_with("set cpus to")), "{reason}");
    node.api("POST", "/v2/apps?dryRun=true", Some(r#"{"id":"UPPER","cmd":"x"}"#)).expect(422);
    assert_eq!(node.get("/v2/apps")["apps"], serde_json::json!([]));
    assert_eq!(node.get("/v2/deployments"), serde_json::json!([]));

    node.api("POST", "/v2/apps", Some(small_app)).expect(201);
    node.running("small", 2);
    node.api("POST", "/v2/apps?dryRun=true", Some(small_app)).expect(409);
    let scale_up = r#"{"instances":3}"#;
    let response = node.api("PUT", "/v2/apps/small?dryRun=true", Some(scale_up)).expect(200).json();
    assert_eq!(
        (&response["wanted"], &response["placements"][0]["instances"]),
        (&1.into(), &1.into())
    );
    assert_eq!(node.get("/v2/apps/small")["app"]["instances"], 2);
    assert_eq!(node.get("/v2/apps/small/versions")["versions"].as_array().map(Vec::len), Some(1));
}

#[e2e(seconds = 30)]
fn rollback_goes_to_the_version_before_or_the_one_named() {
    let node = Node::start();
    let app = |command: &str| {
        format!(r#"{{"id":"web","cmd":"{command}; sleep 10000","cpus":0.1,"mem":16}}"#)
    };
    let command =
        || node.get("/v2/apps/web")["app"]["cmd"].as_str().unwrap_or_default().to_string();
    node.bramble_with_input(&["deploy", "-", "--wait"], app("echo one").as_bytes());
    let no_previous = node.bramble(&["app", "rollback", "web"]);
    assert!(!no_previous.status.success());
    assert!(
        String::from_utf8_lossy(&no_previous.stderr).contains("no earlier working version"),
        "{no_previous:?}"
    );
    let first = node.get("/v2/apps/web")["app"]["version"].as_str().expect("a version").to_string();
    for text in ["echo two", "echo three"] {
        node.bramble_with_input(&["deploy", "-", "--wait"], app(text).as_bytes());
    }
    assert!(stdout_of(node.bramble(&["app", "rollback", "web", "--wait"])).ends_with(": done\n"));
    assert!(command().starts_with("echo two"));
    assert!(
        stdout_of(node.bramble(&["app", "rollback", "web", &first, "--wait"]))
            .ends_with(": done\n")
    );
    assert!(command().starts_with("echo one"));
}
