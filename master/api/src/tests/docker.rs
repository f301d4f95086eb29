//! Tests of the Docker API, and of who may give an app its socket.

use super::networks::{app_on, deploy, node, run_task};
use super::users::{basic, root, with};
use crate::testing::Node;
use crate::testing::client::Client;
use bramble_core::level::LEVEL;
use serde_json::{Value, json};

async fn current_node() -> Node {
    let node = node().await;
    node.edit(|state| {
        state.agents.values_mut().for_each(|agent| agent.level = LEVEL);
    });
    node
}

async fn socket(node: &Node) -> Client {
    Client::unix(&node.socket.with_file_name("docker-api.sock")).await
}

fn monitor(id: &str) -> Value {
    let mut app = app_on(id, "monitoring");
    app["container"]["volumes"] = json!([{"containerPath": "/var/run/docker.sock", "mode": "RO", "external": {"provider": "docker-socket", "name": "cluster"}}]);
    app
}

#[tokio::test]
async fn containers_are_listed_filtered_and_inspected_without_credentials() {
    let node = current_node().await;
    let mut db = app_on("/shop/db", "back");
    db["env"] = json!({"A": "hunter2"});
    db["args"] = json!(["redis-server", "--requirepass", "hunter2"]);
    db["labels"] = json!({"com.docker.compose.project": "shop", "widget.key": "hunter2", "url": "redis://a:hunter2@db"});
    deploy(&node, &db).await;
    deploy(&node, &app_on("/web", "back")).await;
    run_task(&node, "/shop/db", 2);
    run_task(&node, "/web", 3);
    let mut client = socket(&node).await;
    let mut get = async |path: &str| {
        let response = client.request("GET", path, &[], "").await;
        assert!(!response.text.contains("hunter2"), "{response:?}");
        response
    };
    for (filters, count) in [
        (json!({}), 2),
        (json!({"label": {"com.docker.compose.service=db": true}}), 1),
        (json!({"name": ["^/web$"], "status": ["running"]}), 1),
        (json!({"network": ["front"]}), 0),
    ] {
        let query: String =
            form_urlencoded::byte_serialize(filters.to_string().as_bytes()).collect();
        let listed = get(&format!("/v1.24/containers/json?filters={query}")).await.json();
        assert_eq!(listed.as_array().unwrap().len(), count, "{filters}");
    }
    let details = get("/containers/shop-db-1/json").await.json();
    assert_eq!(details["State"]["Status"], "running");
    assert!(
        details["NetworkSettings"]["Networks"]["back"]["IPAddress"]
            .as_str()
            .unwrap()
            .ends_with(".2")
    );
    let short_id = &details["Id"].as_str().unwrap()[..12];
    assert_eq!(get(&format!("/containers/{short_id}/json")).await.json(), details);
    assert_eq!(get("/info").await.json()["ContainersRunning"], 2);
    for (path, status) in [
        ("/containers/x/json", 404),
        ("/containers/json?filters=%7B%22x%22:[]%7D", 400),
        ("/v2/apps", 404),
    ] {
        assert_eq!(get(path).await.status, status, "{path}");
    }
    node.edit(|state| state.agents.values_mut().for_each(|agent| agent.reachable = false));
    assert_eq!(get("/containers/json").await.json(), json!([]));
}

#[tokio::test]
async fn a_write_names_the_command_to_use() {
    let node = current_node().await;
    for (method, path, command) in [
        ("POST", "/v1.44/containers/a/restart", "restart"),
        ("POST", "/containers/a/exec", "exec"),
        ("DELETE", "/containers/json", "rm"),
        ("POST", "/images/create?fromImage=a", "app update"),
        ("POST", "/v2/apps", "help"),
    ] {
        let response = socket(&node).await.request(method, path, &[], "").await;
        let message = format!("bramble's Docker socket is read-only. Use `bramble {command}`");
        assert_eq!(
            (response.status, &response.json()["message"]),
            (403, &json!(message)),
            "{path}"
        );
    }
}

#[tokio::test]
async fn only_a_user_who_may_view_everything_controls_an_app_with_the_socket() {
    let node = current_node().await;
    for (name, rights) in
        [("joe", json!({"/shop": "operate"})), ("ann", json!({"/shop": "operate", "/": "view"}))]
    {
        let user = json!({"password": "long-password", "rights": rights});
        assert_eq!(
            root(&node, "PUT", &format!("/v1/bramble/users/{name}"), &user).await.status,
            201
        );
    }
    let send = async |name, method, path: &str, body: Value| {
        let response =
            with(&node, &basic(name, "long-password"), method, path, &body.to_string()).await;
        (response.status, response.text.contains("Docker socket"))
    };
    assert_eq!(send("joe", "POST", "/v2/apps", monitor("/shop/a")).await, (403, true));
    assert_eq!(send("ann", "POST", "/v2/apps", monitor("/shop/a")).await.0, 201);
    run_task(&node, "/shop/a", 2);
    assert_eq!(
        send("joe", "PUT", "/v2/apps/shop/a?force=true", json!({"cmd": "sh"})).await,
        (403, true)
    );
    let login = basic("joe", "long-password");
    let headers = [
        ("Authorization", &*login),
        ("Connection", "upgrade"),
        ("Upgrade", bramble_protocol::native::EXEC_UPGRADE),
    ];
    let exec = Client::tcp(node.http)
        .await
        .request("POST", "/v1/bramble/tasks/shop/a/exec?arg=sh", &headers, "")
        .await;
    assert!(exec.status == 403 && exec.text.contains("Docker socket"), "{exec:?}");
    assert_eq!(
        send("joe", "PUT", "/v2/apps/shop/a?force=true", json!({"instances": 0})).await.0,
        200
    );
}
