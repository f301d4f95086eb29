//! Tests of canary and blue/green deployments over the API: status, promotion, withdrawal and
//! validation.

use crate::testing::Node;
use crate::testing::client::TestResponse;
use crate::testing::state;
use bramble_core::command::Command;
use bramble_core::deploy;
use bramble_core::model::{Goal, Task, Time};
use bramble_master::propose::Propose;
use serde_json::{Value, json};

struct Ids(u32);

impl deploy::IdSource for Ids {
    fn uuid(&mut self) -> String {
        self.0 += 1;
        format!("deployer-{}", self.0)
    }
}

/// Runs the deployer and simulates the agents until the state settles.
async fn settle(node: &Node) {
    let mut ids = Ids(node.store.read(|state| state.applied_index) as u32 * 1000);
    for _ in 0..20 {
        let commands: Vec<Command> = node.store.read(|state| {
            let all = state.deployments.values();
            all.flat_map(|d| deploy::advance(d, state, state.now, &mut ids).commands).collect()
        });
        for command in commands {
            node.memory.propose(command).await.unwrap();
        }
        // The agents follow their assignments.
        node.edit(|state| {
            state.instances.retain(|_, i| i.goal == Goal::Running);
            let template = state.instances.values().find_map(|i| i.task.clone()).unwrap();
            for instance in state.instances.values_mut().filter(|i| i.task.is_none()) {
                let id = instance.id.task(1);
                instance.task = Some(Task { id, ports: vec![], ..template.clone() });
            }
        });
    }
}

/// Starts a node with two instances of `/a`, and deploys a new version with `labels`.
async fn start_rollout(labels: Value) -> (Node, String) {
    let node = Node::start().await;
    node.edit(|all| {
        state::add_agent(all);
        state::add_app(all, "/a", 2);
        state::running(all, "/a", "1");
        state::running(all, "/a", "2");
    });
    let body = json!({ "cmd": "sleep 2", "labels": labels }).to_string();
    let response = node.request("PUT", "/v2/apps/a", &body).await;
    assert_eq!(response.status, 200, "{}", response.text);
    let id = response.json()["deploymentId"].as_str().unwrap().to_string();
    (node, id)
}

async fn deployment_views(node: &Node) -> Value {
    node.get("/v1/bramble/deployments").await.json()
}

async fn post_action(node: &Node, id: &str, action: &str) -> TestResponse {
    node.request("POST", &format!("/v1/bramble/deployments/{id}/{action}"), "").await
}

#[tokio::test]
async fn a_canary_is_shown_and_promoted() {
    let labels = json!({ "BRAMBLE_CANARY": "1", "BRAMBLE_ROLLBACK_AFTER": "5m" });
    let (node, id) = start_rollout(labels).await;
    let early = post_action(&node, &id, "promote").await;
    assert_eq!(early.status, 409, "{}", early.text);
    assert!(early.text.contains("not all new instances of [/a] are ready yet"), "{}", early.text);
    let starting = deployment_views(&node).await;
    assert_eq!(starting[0]["apps"][0]["phase"], "canary");
    assert!(starting[0]["apps"][0]["deadline"].is_string(), "{starting}");
    settle(&node).await;
    let all = deployment_views(&node).await;
    assert_eq!((&all[0]["id"], &all[0]["waiting"]), (&json!(id), &json!(true)), "{all}");
    let app = &all[0]["apps"][0];
    assert_eq!((&app["app"], &app["phase"]), (&json!("/a"), &json!("canary-waiting")));
    let set = |set: &Value| {
        let number = |key: &str| set[key].as_u64();
        (number("wanted"), number("instances"), number("ready"), set["live"].as_bool())
    };
    assert_eq!(set(&app["old"]), (Some(2), Some(2), Some(2), Some(true)));
    assert_eq!(set(&app["new"]), (Some(1), Some(1), Some(1), Some(true)));
    assert_eq!(app.get("deadline"), None, "{app}");
    // Marathon's own deployment list has no rollout fields.
    let deployments = node.get("/v2/deployments").await.json();
    let mut keys: Vec<&String> = deployments[0].as_object().unwrap().keys().collect();
    keys.sort();
    let expected = [
        "affectedApps",
        "affectedPods",
        "currentActions",
        "currentStep",
        "id",
        "steps",
        "totalSteps",
        "version",
    ];
    assert_eq!(keys, expected);
    let promoted = post_action(&node, &id, "promote").await;
    assert_eq!(promoted.status, 200, "{}", promoted.text);
    assert_eq!(promoted.json(), json!({ "version": all[0]["version"], "deploymentId": id }));
    assert_eq!(deployment_views(&node).await[0]["apps"][0]["phase"], "promoted");
    settle(&node).await;
    assert_eq!(deployment_views(&node).await, json!([]));
    assert_eq!(post_action(&node, &id, "promote").await.status, 404);
}

#[tokio::test]
async fn blue_green_instances_go_live_on_promotion() {
    let (node, id) = start_rollout(json!({ "BRAMBLE_BLUEGREEN": "true" })).await;
    settle(&node).await;
    let live = |all: &Value| {
        let app = &all[0]["apps"][0];
        (app["phase"].clone(), app["old"]["live"].clone(), app["new"]["live"].clone())
    };
    let waiting = deployment_views(&node).await;
    assert_eq!(live(&waiting), (json!("green-waiting"), json!(true), json!(false)));
    assert_eq!(post_action(&node, &id, "promote").await.status, 200);
    let promoted = deployment_views(&node).await;
    assert_eq!(live(&promoted), (json!("promoted"), json!(false), json!(true)));
}

#[tokio::test]
async fn a_withdrawal_is_reported_with_its_reason() {
    let (node, id) = start_rollout(json!({ "BRAMBLE_CANARY": "50%" })).await;
    settle(&node).await;
    let withdrawn = post_action(&node, &id, "withdraw").await;
    assert_eq!(withdrawn.status, 200, "{}", withdrawn.text);
    let rollback_id = withdrawn.json()["deploymentId"].as_str().unwrap().to_string();
    assert_ne!(rollback_id, id);
    let all = deployment_views(&node).await;
    assert_eq!((&all[0]["id"], &all[0]["waiting"]), (&json!(rollback_id), &json!(false)));
    let reason = "The deployment was withdrawn";
    assert_eq!(all[0]["undoes"], json!({ "deploymentId": id, "reason": reason }));
    // The rollback is not a canary deployment itself.
    let rejected = post_action(&node, &rollback_id, "withdraw").await;
    assert_eq!(rejected.status, 409, "{}", rejected.text);
    assert!(rejected.text.contains("not a canary or blue/green deployment"), "{}", rejected.text);
    let app = node.get("/v2/apps/a").await.json()["app"].clone();
    assert_eq!((&app["cmd"], &app["labels"]), (&json!("sleep 100"), &json!({})));
    // The tasks of the old version have the latest configuration again.
    settle(&node).await;
    let stats = node.get("/v2/apps/a?embed=app.taskStats").await.json();
    let running = &stats["app"]["taskStats"]["withLatestConfig"]["stats"]["counts"]["running"];
    assert_eq!(running, &json!(2), "{stats}");
    assert_eq!(post_action(&node, &id, "withdraw").await.status, 404);
}

#[tokio::test]
async fn invalid_rollout_labels_are_rejected_by_name() {
    let node = Node::start().await;
    let single_instance =
        json!({ "MARATHON_SINGLE_INSTANCE_APP": "true", "BRAMBLE_BLUEGREEN": "true" });
    let rows = [
        (json!({ "BRAMBLE_ROLLBACK_AFTER": "soon" }), "/labels/BRAMBLE_ROLLBACK_AFTER", "60s"),
        (json!({ "BRAMBLE_CANARY": "0%" }), "/labels/BRAMBLE_CANARY", "10% or 2"),
        (json!({ "BRAMBLE_BLUEGREEN": "blue" }), "/labels/BRAMBLE_BLUEGREEN", "true or false"),
        (single_instance, "/labels/BRAMBLE_BLUEGREEN", "second instance"),
    ];
    for (labels, path, message) in rows {
        let body = json!({ "id": "a", "cmd": "x y", "labels": labels,
            "upgradeStrategy": { "minimumHealthCapacity": 0, "maximumOverCapacity": 0 } });
        let response = node.request("POST", "/v2/apps", &body.to_string()).await;
        assert_eq!(response.status, 422, "{body}: {}", response.text);
        let details = &response.json()["details"];
        assert_eq!(
            (details[0]["path"].as_str(), details.as_array().unwrap().len()),
            (Some(path), 1)
        );
        assert!(details[0]["errors"].to_string().contains(message), "{details}");
    }
    let resident = json!({ "id": "r", "cmd": "x y", "labels": { "BRAMBLE_BLUEGREEN": "1" },
        "upgradeStrategy": { "minimumHealthCapacity": 0, "maximumOverCapacity": 0 },
        "container": { "type": "MESOS", "volumes": [
            { "containerPath": "data", "mode": "RW", "persistent": { "size": 10 } }] } });
    let response = node.request("POST", "/v2/apps", &resident.to_string()).await;
    assert_eq!(response.status, 422, "{}", response.text);
    assert!(response.text.contains("/labels/BRAMBLE_BLUEGREEN"), "{}", response.text);
    assert!(response.text.contains("persistent volumes"), "{}", response.text);
}

#[tokio::test]
async fn a_canary_without_a_deadline_shows_none() {
    let (node, _) = start_rollout(json!({ "BRAMBLE_CANARY": "1" })).await;
    assert_eq!(deployment_views(&node).await[0]["apps"][0].get("deadline"), None);
    assert_eq!(node.store.read(deploy::next_deadline), None::<Time>);
}
