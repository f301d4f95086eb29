//! Apps with persistent volumes over the API: which changes are allowed, and what a kill and a wipe
//! do to the data.

use crate::testing::Node;
use crate::testing::agent::Agents;
use crate::testing::state;
use bramble_core::model::*;
use serde_json::{Value, json};

const DB: &str = r#"{"id":"/db","cmd":"sleep 1000","instances":2,"cpus":0.1,"mem":16,"container":
    {"type":"MESOS","volumes":[{"containerPath":"data","mode":"RW","persistent":{"size":10}}]}}"#;

/// Starts a node with the app, with one running and one stopped instance.
async fn node() -> Node {
    node_with(Agents::default()).await
}

async fn node_with(agents: Agents) -> Node {
    let node = Node::start_with(agents).await;
    let created = node.request("POST", "/v2/apps", DB).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let app = created.json();
    assert_eq!(app["upgradeStrategy"]["minimumHealthCapacity"], 0.5);
    assert_eq!(app["upgradeStrategy"]["maximumOverCapacity"], 0.0);
    assert_eq!(app["unreachableStrategy"], "disabled");
    node.edit(|all| {
        all.deployments.clear();
        state::add_agent(all);
        state::running(all, "/db", "1");
        state::waiting(all, "/db", "2");
        let (app, agent) = (all.apps[&AppId::new("/db")].app.clone(), all.agents.clone());
        let agent = &agent[&AgentId::new(state::AGENT)];
        for instance in all.instances.values_mut() {
            instance.reservation = Reservation::of(&app, &instance.id, agent);
            if instance.task.is_none() {
                instance.goal = Goal::Stopped;
            }
        }
        // The migration writes the records of these reservations.
        all.level = 0;
        bramble_core::state_machine::migrate(all, bramble_core::level::LEVEL);
    });
    node
}

fn goals(node: &Node) -> Vec<Goal> {
    node.store.read(|state| state.instances.values().map(|i| i.goal).collect())
}

fn released_volume_count(node: &Node) -> usize {
    node.store.read(|state| state.released_copies().count())
}

#[tokio::test]
async fn tasks_name_their_volumes() {
    let node = node().await;
    let volume = json!([{"runSpecId": "/db", "containerPath": "data", "uuid": "1",
        "persistenceId": "db#data#1"}]);
    for path in ["/v2/tasks", "/v2/apps/db/tasks"] {
        assert_eq!(node.get(path).await.json()["tasks"][0]["localVolumes"], volume, "{path}");
    }
    assert_eq!(node.get("/v2/apps/db").await.json()["app"]["tasks"][0]["localVolumes"], volume);
}

#[tokio::test]
async fn a_kill_keeps_the_volumes_and_a_wipe_does_not() {
    let node = node().await;
    let killed = node.request("DELETE", "/v2/apps/db/tasks", "").await;
    assert_eq!(killed.status, 200);
    assert_eq!(goals(&node), [Goal::Stopped, Goal::Stopped]);
    let other_host = node.request("DELETE", "/v2/apps/db/tasks?wipe=true&host=other", "").await;
    assert_eq!((other_host.status, goals(&node).len()), (200, 2));
    assert_eq!(released_volume_count(&node), 0);
    let wiped = node.request("DELETE", "/v2/apps/db/tasks?wipe=true", "").await;
    assert_eq!(wiped.json()["tasks"].as_array().map(Vec::len), Some(1));
    // The running instance is removed once its task has exited.
    assert_eq!((goals(&node), released_volume_count(&node)), (vec![Goal::Decommissioned], 1));
    let wipe_and_scale = node.request("DELETE", "/v2/apps/db/tasks?wipe=true&scale=true", "").await;
    assert_eq!(wipe_and_scale.status, 400);
}

#[tokio::test]
async fn one_task_is_wiped_by_its_id() {
    for by_path in [true, false] {
        let node = node().await;
        let id = "db.instance-1._app.1";
        let wiped = if by_path {
            node.request("DELETE", &format!("/v2/apps/db/tasks/{id}?wipe=true"), "").await
        } else {
            let body = format!(r#"{{"ids":["{id}"]}}"#);
            node.request("POST", "/v2/tasks/delete?wipe=true", &body).await
        };
        assert_eq!(wiped.status, 200, "{}", wiped.text);
        assert_eq!(goals(&node), [Goal::Decommissioned, Goal::Stopped]);
    }
}

#[tokio::test]
async fn persistent_volumes_cannot_shrink_or_be_removed() {
    let node = node().await;
    let volumes = |size: u32| {
        json!({"container": {"type": "MESOS", "volumes":
            [{"containerPath": "data", "mode": "RW", "persistent": {"size": size}}]}})
    };
    let rows = [
        (volumes(5), "/container/volumes", "Persistent volumes can not be changed!"),
        (json!({"container": {"type": "MESOS"}}), "/container/volumes", "can not be changed!"),
    ];
    for (change, path, message) in rows {
        let mut with_id = change.clone();
        with_id["id"] = "/db".into();
        let group = json!({"apps": [full_definition(&with_id)]}).to_string();
        let list = json!([with_id]).to_string();
        let requests = [
            ("PUT", "/v2/apps/db?force=true", change.to_string(), path.to_string()),
            ("PATCH", "/v2/apps/db?force=true", change.to_string(), path.to_string()),
            ("PUT", "/v2/apps?force=true", list.clone(), join_path("/(0)", path)),
            ("PATCH", "/v2/apps?force=true", list, join_path("/(0)", path)),
            ("PUT", "/v2/groups?force=true", group, join_path("/apps(0)", path)),
        ];
        for (method, target, body, path) in requests {
            let response = node.request(method, target, &body).await;
            assert_eq!(response.status, 422, "{method} {target} {body}: {}", response.text);
            let details = response.json()["details"].clone();
            let detail = details.as_array().into_iter().flatten().find(|d| d["path"] == *path);
            let detail = detail.unwrap_or_else(|| panic!("{method} {target} {path}: {details}"));
            assert!(detail["errors"][0].as_str().unwrap_or("").contains(message), "{detail}");
        }
    }
    // All other changes are allowed.
    let allowed = node.request("PUT", "/v2/apps/db?force=true", r#"{"cmd":"sleep 2"}"#).await;
    assert_eq!(allowed.status, 200, "{}", allowed.text);
}

/// Applies `change` to the full definition, because groups only accept full definitions.
fn full_definition(change: &Value) -> Value {
    let mut app: Value = serde_json::from_str(DB).unwrap();
    for (key, value) in change.as_object().unwrap() {
        app[key] = value.clone();
    }
    app
}

fn join_path(prefix: &str, path: &str) -> String {
    if path == "/" { prefix.into() } else { format!("{prefix}{path}") }
}

#[tokio::test]
async fn rolling_back_to_a_version_without_the_volumes_is_rejected() {
    let node = Node::start().await;
    let stateless =
        node.request("POST", "/v2/apps", r#"{"id":"/db","cmd":"sleep 1"}"#).await.json();
    let with_volumes =
        node.request("PUT", "/v2/apps/db?force=true", &DB.replace("\"cpus\":0.1,", "")).await;
    assert_eq!(with_volumes.status, 200, "{}", with_volumes.text);
    let rollback = json!({"version": stateless["version"]}).to_string();
    let rejected = node.request("PUT", "/v2/apps/db?force=true", &rollback).await;
    assert_eq!(rejected.status, 422, "{}", rejected.text);
    assert_eq!(rejected.json()["details"][0]["path"], "/container/volumes");
}

#[tokio::test]
async fn unsupported_volume_types_are_rejected() {
    let node = Node::start().await;
    let rows = [
        (
            json!({"external": {"name": "v", "provider": "dvdi", "options": {}}}),
            "/external/provider",
        ),
        (json!({"persistent": {"size": 1, "type": "path"}}), "/persistent/type"),
        (json!({"persistent": {"size": 1, "type": "mount"}}), "/persistent/type"),
        (json!({"persistent": {"size": 1, "profileName": "x"}}), "/persistent/profileName"),
    ];
    for (volume, path) in rows {
        let mut app: Value = serde_json::from_str(DB).unwrap();
        let mut volume = volume;
        volume["containerPath"] = "data".into();
        volume["mode"] = "RW".into();
        app["container"]["volumes"] = json!([volume]);
        let response = node.request("POST", "/v2/apps", &app.to_string()).await;
        assert_eq!(response.status, 422, "{}", response.text);
        let path = format!("/container/volumes(0){path}");
        assert_eq!(response.json()["details"][0]["path"], path.as_str(), "{}", response.text);
    }
}

#[tokio::test]
async fn volumes_are_listed_and_released_by_id() {
    let node = node_with(Agents::one().await).await;
    let rows = async |node: &Node| -> Vec<String> {
        let list = node.get("/v1/bramble/volumes").await.json();
        let row = |v: &Value| {
            let (id, host, state) = (&v["id"], &v["host"], &v["state"]);
            let text = |v: &Value| v.as_str().unwrap_or("-").to_string();
            let amounts = format!("{} {}", v["reservedBytes"], v["usedBytes"]);
            [text(id), text(&v["app"]), text(host), text(state), amounts].join(" ")
        };
        list.as_array().unwrap().iter().map(row).collect()
    };
    let (used, retained) =
        ("db#data#1 /db node1 used 10485760 5", "db#data#2 /db node1 kept 10485760 0");
    assert_eq!(rows(&node).await, [used, retained, "old#data#9 - node1 leftOver 0 7"]);
    for (id, status) in [("db%23data%231", 409), ("db%23data%232", 200), ("old%23data%239", 200)] {
        let response = node.request("DELETE", &format!("/v1/bramble/volumes/{id}"), "").await;
        assert_eq!(response.status, status, "{id}: {}", response.text);
    }
    let unknown = node.request("DELETE", "/v1/bramble/volumes/x", "").await;
    assert_eq!((unknown.status, unknown.text.contains("volume 'x' does not exist")), (404, true));
    let released = ["db#data#2 - node1 givenUp 10485760 0", "old#data#9 - node1 givenUp 0 7"];
    assert_eq!(rows(&node).await, [used, released[0], released[1]]);
    assert_eq!((goals(&node), released_volume_count(&node)), (vec![Goal::Running], 2));

    // Without its agent the volume is listed, but its used size is unknown.
    let agentless = self::node().await;
    let unknown = rows(&agentless).await;
    assert_eq!(unknown[0], "db#data#1 /db node1 used 10485760 null");
}
