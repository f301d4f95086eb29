//! Tests of what a user who is limited to a group may do with networks.

use super::networks::{NETWORKS, app_on, deploy, node, run_task};
use super::users::{basic, root, with};
use crate::testing::Node;
use crate::testing::client::TestResponse;
use bramble_core::model::Time;
use serde_json::{Value, json};

/// A cluster in which `/bank/db` is on the network `vault`, and joe operates `/shop`.
async fn shared_node() -> Node {
    let node = node().await;
    deploy(&node, &app_on("/bank/db", "vault")).await;
    run_task(&node, "/bank/db", 2);
    let user = json!({ "password": "joe-password", "rights": { "/shop": "operate" } });
    assert_eq!(root(&node, "PUT", "/v1/bramble/users/joe", &user).await.status, 201);
    node
}

async fn joe(node: &Node, method: &str, path: &str, body: &Value) -> TestResponse {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let response = with(node, &basic("joe", "joe-password"), method, path, &body).await;
    assert!(!response.text.contains("bank"), "{method} {path}: {response:?}");
    response
}

fn assert_denied(response: &TestResponse) {
    assert!(response.status == 403 && response.text.contains("network 'vault'"), "{response:?}");
}

#[tokio::test]
async fn no_syntax_joins_the_network_of_another_group() {
    let node = shared_node().await;
    let with_parameter = |key: &str, value: &str| {
        let docker = json!({ "image": "x", "parameters": [{ "key": key, "value": value }] });
        json!({ "id": "/shop/web", "container": { "type": "DOCKER", "docker": docker } })
    };
    let app = app_on("/shop/web", "vault");
    let container = json!({ "name": "a", "resources": { "cpus": 0.1, "mem": 16 }, "exec": { "command": { "shell": "true" } } });
    for (method, path, body) in [
        ("POST", "/v2/apps", app.clone()),
        ("PUT", "/v2/apps/shop/web", app.clone()),
        ("PUT", "/v2/apps", json!([app])),
        ("POST", "/v2/groups", json!({ "id": "/shop", "apps": [app] })),
        (
            "POST",
            "/v2/apps",
            json!({ "id": "/shop/web", "cmd": "true", "ipAddress": { "networkName": "vault" } }),
        ),
        ("POST", "/v2/apps", with_parameter("net", "vault")),
        ("POST", "/v2/apps", with_parameter("network", "name=vault,alias=db")),
        (
            "POST",
            "/v2/pods",
            json!({ "id": "/shop/pair", "networks": app["networks"], "containers": [container] }),
        ),
    ] {
        assert_denied(&joe(&node, method, path, &body).await);
    }
    // Jobs belong to no group, so they are denied as a whole.
    assert_eq!(joe(&node, "POST", "/v1/bramble/runs", &app).await.status, 403);
    assert_eq!(joe(&node, "POST", "/v2/apps", &app_on("/shop/web", "own")).await.status, 201);
    assert_eq!(joe(&node, "POST", "/v2/apps", &app_on("/shop/db", "own")).await.status, 201);
}

#[tokio::test]
async fn an_earlier_version_does_not_lead_back_into_a_network() {
    let node = shared_node().await;
    let version =
        root(&node, "POST", "/v2/apps", &app_on("/shop/web", "vault")).await.json()["version"]
            .clone();
    let moved =
        root(&node, "PUT", "/v2/apps/shop/web?force=true", &app_on("/shop/web", "own")).await;
    let rollback = format!("/v2/deployments/{}", moved.json()["deploymentId"].as_str().unwrap());
    assert_denied(&joe(&node, "DELETE", &rollback, &Value::Null).await);
    let reuse = json!({ "version": version });
    assert_denied(&joe(&node, "PUT", "/v2/apps/shop/web?force=true", &reuse).await);
}

#[tokio::test]
async fn an_app_from_before_networks_scales_but_does_not_join_by_a_restart() {
    let node = shared_node().await;
    assert_eq!(root(&node, "POST", "/v2/apps", &app_on("/shop/web", "vault")).await.status, 201);
    node.edit(|state| state.overlay.since = Some(Time(state.now.0 + 1000)));
    let scaled =
        joe(&node, "PUT", "/v2/apps/shop/web?force=true", &json!({ "instances": 2 })).await;
    assert_eq!(scaled.status, 200, "{scaled:?}");
    assert_denied(&joe(&node, "POST", "/v2/apps/shop/web/restart?force=true", &Value::Null).await);
}

#[tokio::test]
async fn a_member_that_an_administrator_added_stays_but_gets_no_new_names() {
    let node = shared_node().await;
    let mut app = app_on("/shop/web", "vault");
    assert_eq!(root(&node, "POST", "/v2/apps", &app).await.status, 201);
    run_task(&node, "/shop/web", 3);
    let path = "/v2/apps/shop/web?force=true";
    app["cmd"] = json!("changed");
    assert_eq!(joe(&node, "PUT", path, &app).await.status, 200);
    app["networks"][0]["labels"] = json!({ "BRAMBLE_ALIASES": "db" });
    assert_denied(&joe(&node, "PUT", path, &app).await);
    let path = format!("{NETWORKS}/vault");
    let network = joe(&node, "GET", &path, &Value::Null).await.json();
    assert_eq!(network["apps"], json!(["/shop/web"]));
    assert_eq!(network["tasks"].as_array().unwrap().len(), 1);
    assert_denied(&joe(&node, "DELETE", &path, &Value::Null).await);
}

#[tokio::test]
async fn the_networks_of_other_groups_are_hidden() {
    let node = shared_node().await;
    assert_eq!(joe(&node, "POST", NETWORKS, &json!({ "name": "own" })).await.status, 201);
    let list = joe(&node, "GET", &format!("{NETWORKS}?members=true"), &Value::Null).await;
    assert!(list.text.contains("own") && !list.text.contains("vault"), "{list:?}");
    for (method, name, status) in
        [("GET", "vault", 404), ("DELETE", "vault", 403), ("DELETE", "own", 200)]
    {
        let response = joe(&node, method, &format!("{NETWORKS}/{name}"), &Value::Null).await;
        assert_eq!(response.status, status, "{method} {name}");
    }
    assert_eq!(joe(&node, "GET", "/v1/bramble/tunnels", &Value::Null).await.status, 200);
    node.edit(|state| state.agents.values_mut().for_each(|agent| agent.reachable = false));
    assert_eq!(joe(&node, "POST", "/v1/bramble/tunnels/check", &Value::Null).await.status, 200);
}

#[tokio::test]
async fn keys_need_the_role_for_everything_that_shares_their_space() {
    let node = shared_node().await;
    let auth = basic("joe", "joe-password");
    let status = async |method: &str, path: &str, body: &str| {
        with(&node, &auth, method, path, body).await.status
    };
    deploy(&node, &app_on("/shop/web", "own")).await;
    let spaces = [
        "group:/shop",
        "network:own",
        "group:/",
        "group:/bank",
        "network:vault",
        "network:left",
        "host",
    ];
    for (at, space) in spaces.into_iter().enumerate() {
        let (key, expected) =
            (format!("/v1/bramble/kv/keys?space={space}&key=a"), if at < 2 { 200 } else { 403 });
        assert_eq!(root(&node, "PUT", &key, &json!(1)).await.status, 200, "{space}");
        assert_eq!(
            (status("GET", &key, "").await, status("PUT", &key, "2").await),
            (expected, expected),
            "{space}"
        );
        if expected == 403 {
            assert_eq!(
                status("GET", &format!("/v1/bramble/kv/watch?space={space}"), "").await,
                403
            );
            assert_eq!(status("DELETE", &format!("/v1/bramble/kv?space={space}"), "").await, 403);
        }
    }
    let listed = joe(&node, "GET", "/v1/bramble/kv", &Value::Null).await;
    assert_eq!(listed.text.matches("\"space\"").count(), 2, "{listed:?}");

    for (id, network, expected) in [
        ("bridge", json!({"mode": "container/bridge"}), 201),
        ("new", json!({"mode": "container", "name": "new"}), 201),
        ("left", json!({"mode": "container", "name": "left"}), 403),
        ("host", json!({"mode": "host"}), 403),
    ] {
        let app = json!({"id": format!("/shop/{id}"), "cmd": "true", "networks": [network], "labels": {"BRAMBLE_KV": "true"}});
        assert_eq!(status("POST", "/v2/apps", &app.to_string()).await, expected, "{id}");
    }
    let networks = json!([{"mode": "container", "name": "left"}]);
    let unlabelled = json!({"id": "/shop/plain", "cmd": "true", "networks": networks});
    assert_eq!(status("POST", "/v2/apps", &unlabelled.to_string()).await, 403);
}

#[tokio::test]
async fn the_hosts_and_files_of_another_group_cannot_be_claimed() {
    let node = shared_node().await;
    let routed = |id: &str, hosts: &str| json!({ "id": id, "cmd": "true", "labels": { "HAPROXY_0_VHOST": hosts } });
    deploy(&node, &routed("/site", "a.test,*.b.test")).await;
    let files = |id: &str, group: &str| {
        let image = format!("files.bramble.invalid/{group}:1");
        json!({ "id": id, "container": { "type": "DOCKER", "docker": { "image": image } } })
    };
    for (app, status) in [
        (routed("/shop/a", "A.test"), 403),
        (routed("/shop/b", "x.b.test"), 403),
        (routed("/shop/c", "c.test"), 201),
        (files("/shop/d", "payroll"), 403),
        (files("/shop/e", "shop"), 201),
    ] {
        let response = joe(&node, "POST", "/v2/apps", &app).await;
        assert_eq!(response.status, status, "{app}: {response:?}");
    }
}
