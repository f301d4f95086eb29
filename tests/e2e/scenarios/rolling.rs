//! Changes of a running app are rolled out as its upgrade strategy says.

use bramble_tests::{Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::collections::BTreeSet;

fn running(tasks: &[Value]) -> usize {
    tasks.iter().filter(|task| task["state"] == "TASK_RUNNING").count()
}

fn versions(tasks: &[Value]) -> BTreeSet<String> {
    tasks.iter().filter_map(|t| t["version"].as_str()).map(str::to_string).collect()
}

#[e2e]
fn capacity_stays_within_its_bounds() {
    let node = Node::start();
    let app = r#"{"id":"web","cmd":"sleep 10000","cpus":0.1,"mem":16,"instances":4,"upgradeStrategy":{"minimumHealthCapacity":0.5,"maximumOverCapacity":0.25}}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    let old = versions(&node.running("web", 4));
    let response = node.api("PUT", "/v2/apps/web", Some(r#"{"env":{"A":"b"}}"#)).expect(200).json();
    let version = response["version"].as_str().expect("a version").to_string();
    let (mut min_running, mut max_total) = (usize::MAX, 0);
    let tasks = eventually("only new tasks", || {
        let tasks = node.tasks("web");
        min_running = min_running.min(running(&tasks));
        max_total = max_total.max(tasks.len());
        let new = tasks.iter().all(|t| t["version"] == version.as_str());
        (new && running(&tasks) == 4 && tasks.len() == 4).then_some(tasks)
    });
    assert!(min_running >= 2 && max_total <= 5, "between {min_running} and {max_total} tasks");
    assert!(versions(&tasks).is_disjoint(&old));
    node.deployed();
    let listed_versions =
        node.get("/v2/apps/web/versions")["versions"].as_array().expect("versions").clone();
    assert_eq!(listed_versions.len(), 2);
    assert_eq!(listed_versions[0].as_str(), Some(version.as_str()));
}

#[e2e]
fn scaling_keeps_running_tasks_and_restart_replaces_them() {
    let node = Node::start();
    let app = r#"{"id":"web","cmd":"sleep 10000","cpus":0.1,"mem":16,"instances":1}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    let first = node.running("web", 1).remove(0)["id"].clone();
    node.api("PUT", "/v2/apps/web?force=true", Some(r#"{"instances":3}"#)).expect(200);
    let scaled_up = node.running("web", 3);
    assert!(scaled_up.iter().any(|t| t["id"] == first));
    // Killing with scale reduces the count and removes exactly that task.
    let victim = scaled_up[1]["id"].as_str().expect("id");
    node.api("DELETE", &format!("/v2/apps/web/tasks/{victim}?scale=true"), None).expect(200);
    let scaled_down = node.running("web", 2);
    assert!(scaled_down.iter().all(|t| t["id"] != victim));
    assert_eq!(node.get("/v2/apps/web")["app"]["instances"], 2);
    // Killing without scale replaces the task.
    let victim = scaled_down[0]["id"].as_str().expect("id").to_string();
    node.api("DELETE", &format!("/v2/apps/web/tasks/{victim}"), None).expect(200);
    eventually("its replacement", || {
        let tasks = node.tasks("web");
        (running(&tasks) == 2 && tasks.iter().all(|t| t["id"] != victim.as_str())).then_some(())
    });
    let before: Vec<Value> = node.running("web", 2).iter().map(|t| t["id"].clone()).collect();
    node.api("POST", "/v2/apps/web/restart", None).expect(200);
    eventually("all tasks replaced", || {
        let tasks = node.tasks("web");
        let replaced = tasks.iter().all(|t| !before.contains(&t["id"]));
        (running(&tasks) == 2 && tasks.len() == 2 && replaced).then_some(())
    });
}

#[e2e(slots = 2)]
fn a_rollout_resumes_after_the_master_is_killed() {
    let mut node = Node::start();
    let app = r#"{"id":"web","cmd":"sleep 10000","cpus":0.1,"mem":16,"instances":3,"upgradeStrategy":{"minimumHealthCapacity":1,"maximumOverCapacity":0},"healthChecks":[{"protocol":"COMMAND","command":{"value":"test -e $MESOS_SANDBOX/good"},"intervalSeconds":1,"timeoutSeconds":5,"delaySeconds":0,"gracePeriodSeconds":300}]}"#;
    node.api("POST", "/v2/apps", Some(&app.replace("sleep", "touch good; sleep"))).expect(201);
    let old = versions(&node.running("web", 3));
    // The surge task stays unhealthy until the test creates its file, so the deployment stalls
    // halfway.
    let response = node.api("PUT", "/v2/apps/web", Some(r#"{"cmd":"sleep 10001"}"#)).expect(200);
    let deployment = response.json()["deploymentId"].clone();
    node.running_during_deployment("web", 4);
    node.stop(Signal::SIGKILL);
    node.up();
    assert_eq!(node.get("/v2/deployments")[0]["id"], deployment, "it is still under way");
    let tasks = eventually("only new tasks", || {
        let tasks = node.tasks("web");
        let new: Vec<&Value> =
            tasks.iter().filter(|t| !old.contains(t["version"].as_str().unwrap_or("-"))).collect();
        for task in new.iter().filter(|t| t["state"] == "TASK_RUNNING") {
            let id = task["id"].as_str().expect("an id");
            node.bramble(&["exec", id, "--", "touch", "good"]);
        }
        (new.len() == 3 && tasks.len() == 3 && running(&tasks) == 3).then_some(tasks)
    });
    assert!(versions(&tasks).is_disjoint(&old));
    node.deployed();
}

#[e2e]
fn a_deployment_locks_its_app() {
    let node = Node::start();
    let stuck = r#"{"id":"stuck","cmd":"sleep 10000","cpus":1000,"mem":16}"#;
    let created = node.api("POST", "/v2/apps", Some(stuck)).expect(201);
    let deployment = created.header("marathon-deployment-id").expect("an id").to_string();
    let locked = node.api("PUT", "/v2/apps/stuck", Some(r#"{"cpus":0.1}"#)).expect(409).json();
    assert_eq!(locked["deployments"][0]["id"], deployment.as_str());
    assert!(locked["message"].as_str().is_some_and(|m| m.contains("force=true")), "{locked}");
    node.api("PUT", "/v2/apps/stuck?force=true", Some(r#"{"cpus":0.1}"#)).expect(200);
    node.running("stuck", 1);
}
