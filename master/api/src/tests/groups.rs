//! Tests of `/v2/groups`.

use crate::testing::Node;
use crate::testing::client::TestResponse;
use bramble_core::command::Command;
use serde_json::{Value, json};

async fn put(node: &Node, path: &str, body: Value) -> TestResponse {
    node.request("PUT", path, &body.to_string()).await
}

async fn post(node: &Node, path: &str, body: Value) -> TestResponse {
    node.request("POST", path, &body.to_string()).await
}

fn app(id: &str) -> Value {
    json!({ "id": id, "cmd": "sleep 1", "instances": 2 })
}

async fn app_ids(node: &Node) -> Vec<String> {
    let all = node.get("/v2/apps").await.json();
    all["apps"].as_array().unwrap().iter().map(|a| a["id"].as_str().unwrap().into()).collect()
}

/// Removes all deployments. No deployer runs in these tests, so they would lock the apps forever.
fn clear_deployments(node: &Node) {
    node.edit(|state| state.deployments.clear());
}

async fn node_with(body: Value) -> Node {
    let node = Node::start().await;
    let created = put(&node, "/v2/groups", body).await;
    assert_eq!(created.status, 200, "{}", created.text);
    clear_deployments(&node);
    node
}

#[tokio::test]
async fn group_lifecycle() {
    let node = Node::start().await;
    let root = node.get("/v2/groups/").await.json();
    assert_eq!(
        (&root["id"], &root["apps"], &root["groups"]),
        (&json!("/"), &json!([]), &json!([]))
    );
    let body = json!({ "id": "/g", "dependencies": ["../x"], "apps": [app("a"), app("./h/b")],
        "groups": [{ "id": "/g/i", "apps": [app("/g/i/c")] }] });
    let created = post(&node, "/v2/groups", body.clone()).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(created.header("location"), "http://localhost:8080/v2/groups/g");
    assert_eq!(created.json()["deploymentId"], created.header("marathon-deployment-id"));
    let first = created.json()["version"].as_str().unwrap().to_string();
    let group = node.get("/v2/groups/g").await.json();
    assert_eq!(group["version"], first.as_str());
    assert_eq!((&group["id"], &group["dependencies"]), (&json!("/g"), &json!(["/x"])));
    assert_eq!(group["pods"], json!([]));
    assert_eq!(group["apps"][0]["id"], "/g/a");
    assert_eq!(group["apps"][0]["deployments"][0]["id"], created.json()["deploymentId"]);
    assert_eq!(group["groups"][0]["apps"][0]["id"], "/g/h/b");
    assert_eq!(group["groups"][1]["id"], "/g/i");
    assert_eq!(group.get("enforceRole"), None);
    let list = node.get("/v2/groups//g/apps/").await.json();
    let ids: Vec<&str> = list.as_array().unwrap().iter().filter_map(|a| a["id"].as_str()).collect();
    assert_eq!(ids, ["/g/a", "/g/h/b", "/g/i/c"]);

    let unchanged = put(&node, "/v2/groups/g", body).await;
    assert_eq!(unchanged.status, 200, "a no-op update is not blocked: {}", unchanged.text);
    assert_eq!(node.get("/v2/groups/g").await.json()["version"], first.as_str());
    let duplicate = post(&node, "/v2/groups", json!({ "id": "/g" })).await;
    assert_eq!(duplicate.status, 409);
    let message = "Group /g is already created. Use PUT to change this group.";
    assert_eq!(duplicate.json()["message"], message);
    let onto_app = post(&node, "/v2/groups/g", json!({ "id": "a" })).await;
    assert_eq!(onto_app.status, 422);
    assert_eq!(onto_app.json()["message"], "An app with the path /g/a already exists.");

    let locked = put(&node, "/v2/groups/g", json!({ "scaleBy": 2 })).await;
    assert_eq!(locked.status, 409);
    assert_eq!(locked.json()["deployments"][0]["id"], created.json()["deploymentId"]);
    let forced = put(&node, "/v2/groups/g?force=True", json!({ "scaleBy": 1.3 })).await;
    assert_eq!(forced.status, 200, "{}", forced.text);
    let scaled = node.get("/v2/apps/g/a").await.json()["app"]["instances"].clone();
    assert_eq!(scaled, 3, "2 x 1.3 is rounded up");
    clear_deployments(&node);

    let versions = node.get("/v2/groups/g/versions").await.json();
    assert_eq!(versions, json!([forced.json()["version"], first]));
    let old = node.get(&format!("/v2/groups/g/versions/{first}")).await.json();
    assert_eq!(old["apps"][0]["instances"], 2);
    let app_deleted = node.request("DELETE", "/v2/apps/g/i/c", "").await;
    assert_eq!(app_deleted.status, 200);
    assert_eq!(node.get("/v2/groups/g/i").await.status, 200, "empty groups stay");
    clear_deployments(&node);
    let rollback = put(&node, "/v2/groups/g", json!({ "version": first })).await;
    assert_eq!(rollback.status, 200, "{}", rollback.text);
    assert_eq!(app_ids(&node).await, ["/g/a", "/g/h/b", "/g/i/c"]);
    assert_eq!(node.get("/v2/apps/g/a").await.json()["app"]["instances"], 2);

    let deleted = node.request("DELETE", "/v2/groups/g", "").await;
    assert_eq!(deleted.status, 409, "unlike apps, groups are not deleted by force");
    let deleted = node.request("DELETE", "/v2/groups/g/?force=true", "").await;
    assert_eq!(deleted.json()["deploymentId"], deleted.header("marathon-deployment-id"));
    assert_eq!(node.get("/v2/groups/g").await.status, 404);
    assert!(app_ids(&node).await.is_empty());
}

#[tokio::test]
async fn given_lists_are_replaced_and_absent_lists_are_retained() {
    let node = node_with(json!({ "id": "/g", "dependencies": ["/x"], "apps": [app("a"), app("b")],
        "groups": [{ "id": "h", "apps": [app("c")] }, { "id": "i", "apps": [app("d")] }] }))
    .await;
    let rows: Vec<(Value, &[&str], Value)> = vec![
        (json!({}), &["/g/a", "/g/b", "/g/h/c", "/g/i/d"], json!(["/x"])),
        (json!({ "apps": [app("b")] }), &["/g/b", "/g/h/c", "/g/i/d"], json!(["/x"])),
        (json!({ "dependencies": [] }), &["/g/b", "/g/h/c", "/g/i/d"], json!([])),
        (json!({ "groups": [{ "id": "h" }] }), &["/g/b", "/g/h/c"], json!([])),
        (
            json!({ "apps": [], "groups": [{ "id": "h", "apps": [app("e")] }] }),
            &["/g/h/e"],
            json!([]),
        ),
        (json!({ "groups": [] }), &[], json!([])),
    ];
    for (body, apps, dependencies) in rows {
        let response = put(&node, "/v2/groups/g", body.clone()).await;
        assert_eq!(response.status, 200, "{body}: {}", response.text);
        assert_eq!(app_ids(&node).await, apps, "{body}");
        assert_eq!(node.get("/v2/groups/g").await.json()["dependencies"], dependencies, "{body}");
        clear_deployments(&node);
    }
    let all = node.request("DELETE", "/v2/groups", "").await;
    assert_eq!(all.status, 200, "{}", all.text);
    assert_eq!(node.get("/v2/groups").await.json()["groups"], json!([]));
}

#[tokio::test]
async fn validation_errors_report_their_path() {
    let node = node_with(json!({ "id": "/g", "apps": [app("a")] })).await;
    let child = "Identifier is not child of '/g'";
    let cyclic = "Dependency graph has cyclic dependencies.";
    let exclusive_error = "not allowed in conjunction with other properties.";
    let rows: Vec<(Value, &str, &str)> = vec![
        (json!({ "apps": [app("/other/x")] }), "/apps(0)/id", child),
        (json!({ "apps": [app("/g/h/deep")] }), "/apps(0)/id", child),
        (json!({ "apps": [app("a"), app("../x")] }), "/apps(1)/id", child),
        (json!({ "groups": [{ "id": "/h" }] }), "/groups(0)/id", child),
        (json!({ "apps": [app("B")] }), "/apps(0)/id", "must fully match"),
        (json!({ "apps": [{ "cmd": "x y" }] }), "/apps(0)/id", "error.path.missing"),
        (json!({ "apps": [app("a"), app("/g/a")] }), "/apps(1)/id", "/g/a is defined twice"),
        (json!({ "groups": [{ "id": "h" }, { "id": "h" }] }), "/groups(1)/id", "twice"),
        (
            json!({ "apps": [app("h")], "groups": [{ "id": "h" }] }),
            "/groups(0)/id",
            "same identifier",
        ),
        (
            json!({ "groups": [{ "id": "h", "apps": [app("b"), { "id": "c", "cmd": "x", "args": ["y"] }] }] }),
            "/groups(0)/apps(1)",
            "must not",
        ),
        (
            json!({ "groups": [{ "id": "h", "apps": [{ "id": "b", "cmd": 7 }] }] }),
            "/groups(0)/apps(0)/cmd",
            "error.expected.jsstring",
        ),
        (json!({ "dependencies": ["X"] }), "/dependencies(0)", "must fully match"),
        (
            json!({ "apps": [{ "id": "b", "cmd": "x y", "dependencies": ["./Y"] }] }),
            "/apps(0)/dependencies(0)",
            "must fully match",
        ),
        (json!({ "dependencies": ["/g"] }), "/", cyclic),
        (json!({ "dependencies": ["/g/a"] }), "/", cyclic),
        (
            json!({ "apps": [{ "id": "a", "cmd": "x y", "dependencies": ["b"] }, { "id": "b", "cmd": "x y", "dependencies": ["./a"] }] }),
            "/",
            cyclic,
        ),
        (json!({ "scaleBy": 2, "apps": [] }), "/scaleBy", exclusive_error),
        (
            json!({ "version": "2016-01-02T03:04:05.678Z", "groups": [] }),
            "/version",
            exclusive_error,
        ),
        (json!({ "scaleBy": "x" }), "/scaleBy", "error.expected.jsnumber"),
        (json!({ "groups": [{ "id": "h", "scaleBy": 2 }] }), "/groups(0)/scaleBy", "can be scaled"),
    ];
    let before = node.memory.commands.lock().len();
    for (body, path, message) in rows {
        let response = put(&node, "/v2/groups/g", body.clone()).await;
        assert_eq!(response.status, 422, "{body}: {}", response.text);
        let details = response.json()["details"].clone();
        let reported = details.as_array().unwrap().iter().any(|d| {
            d["path"].as_str().is_some_and(|p| p.starts_with(path))
                && d["errors"].to_string().contains(message)
        });
        assert!(reported, "{body}: {details}");
    }
    // Only cycles reach the state machine; the other errors are caught by validation.
    assert_eq!(node.memory.commands.lock().len(), before + 3);
    assert_eq!(app_ids(&node).await, ["/g/a"], "no invalid update was applied");
}

#[tokio::test]
async fn unknown_groups_and_invalid_requests_are_rejected() {
    let node = node_with(json!({ "id": "/g", "apps": [app("a")] })).await;
    let unknown_version = "2016-01-02T03:04:05.678Z";
    let rows = [
        ("GET", "/v2/groups/no", "", 404, "Group '/no' does not exist"),
        ("GET", "/v2/groups/no/apps", "", 404, "Group '/no' does not exist"),
        ("GET", "/v2/groups/no/versions", "", 404, "Group '/no' does not exist"),
        ("GET", "/v2/groups/versions/2016-01-02T03:04:05.678Z", "", 404, "in version 2016-01-02"),
        ("GET", "/v2/groups/g/versions/x", "", 422, "Invalid timestamp provided 'x'"),
        ("GET", "/v2/apps/no/*", "", 404, "Group '/no' does not exist"),
        ("DELETE", "/v2/groups/no", "", 404, "Group '/no' does not exist"),
        ("PUT", "/v2/groups/no", r#"{"scaleBy":2}"#, 404, "Group '/no' does not exist"),
        ("PUT", "/v2/groups/g", r#"{"version":"2016-01-02T03:04:05.678Z"}"#, 422, unknown_version),
        ("PUT", "/v2/groups/g/versions/2016-01-02T03:04:05.678Z", "{}", 422, "must fully match"),
        ("PUT", "/v2/groups/g", "[]", 422, "error.expected.jsobject"),
        ("PUT", "/v2/groups/g", "{", 400, "Invalid JSON"),
        ("PUT", "/v2/groups/g/a", "{}", 422, "An app with the path /g/a already exists."),
        ("POST", "/v2/groups", "{}", 409, "Group / is already created."),
        ("POST", "/v2/groups", r#"{"id":"X"}"#, 422, "must fully match"),
        ("PATCH", "/v2/groups/no", r#"{"enforceRole":true}"#, 404, "Group '/no' does not exist"),
        ("PATCH", "/v2/groups", r#"{"enforceRole":true}"#, 422, "directly below the root"),
        ("PATCH", "/v2/groups/g", "{}", 422, "error.path.missing"),
        ("PATCH", "/v2/groups/apps", "", 400, "Please specify data in JSON format"),
        ("DELETE", "/v2/groups/g/apps", "", 404, "Group '/g/apps' does not exist"),
    ];
    for (method, path, body, status, text) in rows {
        let response = node.request(method, path, body).await;
        assert_eq!(response.status, status, "{method} {path} {body}: {}", response.text);
        assert!(response.text.contains(text), "{method} {path} {body}: {}", response.text);
    }
    let switched = node.request("PATCH", "/v2/groups/g", r#"{"enforceRole":true}"#).await;
    assert_eq!((switched.status, switched.text.as_str()), (200, ""));
    assert_eq!(switched.header("marathon-deployment-id"), "");
    assert_eq!(node.get("/v2/groups/g").await.json()["enforceRole"], true);
}

#[tokio::test]
async fn embeds_choose_what_a_group_shows() {
    let node = node_with(json!({ "id": "/g", "apps": [app("a")] })).await;
    let keys = |query: &'static str| {
        let node = &node;
        async move {
            let group = node.get(&format!("/v2/groups/g?{query}")).await.json();
            let has = |key| group.get(key).is_some();
            let tasks = group["apps"][0].get("tasks").is_some();
            (has("apps"), has("groups"), has("pods"), tasks)
        }
    };
    assert_eq!(keys("").await, (true, true, true, false));
    assert_eq!(keys("embed=group.groups").await, (false, true, false, false));
    assert_eq!(keys("embed=group.apps&embed=group.pods").await, (true, false, true, false));
    assert_eq!(keys("embed=group.apps&embed=group.apps.tasks").await, (true, false, false, true));
}

#[tokio::test]
async fn a_dry_run_changes_nothing() {
    let node = Node::start().await;
    let body = json!({ "id": "/g", "groups": [
        { "id": "db", "apps": [app("one")] },
        { "id": "web", "dependencies": ["../db"], "apps": [app("a"), app("b")] } ] });
    let dry_run = put(&node, "/v2/groups/g?dryRun=true", body.clone()).await;
    assert_eq!(dry_run.status, 200, "{}", dry_run.text);
    let action = |action: &str, app: &str| json!({ "action": action, "app": app });
    let all = ["/g/db/one", "/g/web/a", "/g/web/b"];
    let web = ["/g/web/a", "/g/web/b"];
    let steps = json!({ "steps": [
        { "actions": all.map(|id| action("StartApplication", id)) },
        { "actions": [action("ScaleApplication", "/g/db/one")] },
        { "actions": web.map(|id| action("ScaleApplication", id)) },
    ] });
    assert_eq!(dry_run.json(), steps);
    assert!(node.memory.commands.lock().is_empty());
    assert_eq!(dry_run.header("marathon-deployment-id"), "");
    let done = put(&node, "/v2/groups/g", body).await;
    assert_eq!(done.status, 200, "{}", done.text);
    let deployments = node.get("/v2/deployments").await.json();
    assert_eq!(deployments.as_array().map(Vec::len), Some(1), "one request, one deployment");
    assert_eq!(deployments[0]["steps"], steps["steps"]);
    let cyclic = json!({ "groups": [{ "id": "db", "dependencies": ["../web"] }, { "id": "web" }] });
    let rejected = put(&node, "/v2/groups/g?dryRun=true", cyclic).await;
    assert_eq!(rejected.status, 422, "{}", rejected.text);
}

#[tokio::test]
async fn a_rollback_also_restores_groups() {
    let node = node_with(json!({ "id": "/g", "dependencies": ["/x"], "apps": [app("a")] })).await;
    let body = json!({ "id": "/g", "dependencies": ["/y"], "apps": [],
        "groups": [{ "id": "h", "apps": [app("b")], "groups": [{ "id": "i" }] }] });
    let created = put(&node, "/v2/groups/g", body).await;
    assert_eq!(created.status, 200, "{}", created.text);
    let id = created.json()["deploymentId"].as_str().unwrap().to_string();
    let rollback = node.request("DELETE", &format!("/v2/deployments/{id}"), "").await;
    assert_eq!(rollback.status, 200, "{}", rollback.text);
    assert_eq!(app_ids(&node).await, ["/g/a"]);
    let group = node.get("/v2/groups/g").await.json();
    assert_eq!((&group["dependencies"], &group["groups"]), (&json!(["/x"]), &json!([])));
    let running = node.get("/v2/deployments").await.json();
    assert!(running.as_array().unwrap().iter().all(|d| d["id"] != id.as_str()), "{running}");
    // Apps that were added to the group later stay, and so does the group.
    clear_deployments(&node);
    let first = put(&node, "/v2/groups/n", json!({ "apps": [app("one")] })).await;
    let second = node.request("PUT", "/v2/apps/n/two", r#"{"cmd":"sleep 1"}"#).await;
    assert_eq!(second.status, 201, "{}", second.text);
    let id = first.json()["deploymentId"].as_str().unwrap().to_string();
    let rollback = node.request("DELETE", &format!("/v2/deployments/{id}"), "").await;
    assert_eq!(rollback.status, 200, "{}", rollback.text);
    assert_eq!(app_ids(&node).await, ["/g/a", "/n/two"]);
}

#[tokio::test]
async fn third_party_definitions_deploy() {
    let group_08 = include_str!(
        "../../../../common/protocol/src/normalize/fixtures/samples/old-group-0.8.json"
    );
    let sleep_group = include_str!(
        "../../../../common/protocol/src/normalize/fixtures/samples/sys-sleep-group.json"
    );
    let apps = include_str!(
        "../../../../common/protocol/src/normalize/fixtures/samples/raml-apps-create.json"
    );
    let rows = [
        (
            "POST",
            "/v2/groups",
            group_08,
            201,
            &[
                "/department-a/product-a/service-a",
                "/department-a/product-a/service-b",
                "/department-a/service-common",
            ][..],
        ),
        (
            "POST",
            "/v2/groups",
            sleep_group,
            201,
            &["/sleep-group/sleep/goodnight-1", "/sleep-group/sleep/goodnight-2"],
        ),
        (
            "PUT",
            "/v2/groups",
            sleep_group,
            200,
            &["/sleep-group/sleep/goodnight-1", "/sleep-group/sleep/goodnight-2"],
        ),
        ("PUT", "/v2/apps", apps, 200, &["/test/sleep120", "/test/sleep60"]),
    ];
    for (method, path, body, status, ids) in rows {
        let node = Node::start().await;
        let response = node.request(method, path, body).await;
        assert_eq!(response.status, status, "{}", response.text);
        assert_eq!(app_ids(&node).await, ids);
        // Repeating the request changes nothing, so the running deployment does not block it.
        let repeat = if method == "POST" { "PUT" } else { method };
        let repeated = node.request(repeat, path, body).await;
        assert_eq!(repeated.status, 200, "{}", repeated.text);
        assert_eq!(node.get("/v2/deployments").await.json().as_array().map(Vec::len), Some(1));
    }
}

#[tokio::test]
async fn a_thousand_apps_are_one_command() {
    let node = Node::start().await;
    let apps: Vec<Value> = (0..1000).map(|n| app(&format!("a{n}"))).collect();
    let body = json!({ "id": "/many", "apps": apps });
    let created = put(&node, "/v2/groups", body.clone()).await;
    assert_eq!(created.status, 200, "{}", created.text);
    assert_eq!(app_ids(&node).await.len(), 1000);
    {
        let commands = node.memory.commands.lock();
        assert!(matches!(&commands[..], [Command::ChangeGroup { apps, .. }] if apps.len() == 1000));
    }
    let ports: std::collections::BTreeSet<u16> = node
        .store
        .read(|state| state.apps.values().flat_map(|record| record.app.service_ports()).collect());
    assert_eq!(ports.len(), 1000, "service ports are unique");
}

/// If the group in the body replaced the one in the path, all apps there would be stopped.
#[tokio::test]
async fn a_relative_id_in_the_body_names_a_subgroup() {
    let node = node_with(json!({"id": "/prod", "apps": [app("db"), app("front")]})).await;
    let created = put(&node, "/v2/groups/prod", json!({"id": "web", "apps": []})).await;
    assert_eq!(created.status, 200, "{}", created.text);
    assert_eq!(app_ids(&node).await, ["/prod/db", "/prod/front"]);
    assert_eq!(node.get("/v2/groups/prod/web").await.status, 200);
    clear_deployments(&node);
    let emptied = put(&node, "/v2/groups/prod", json!({"id": "/prod", "apps": []})).await;
    assert_eq!(emptied.status, 200, "{}", emptied.text);
    assert_eq!(app_ids(&node).await, [""; 0]);
}

/// curl sends data with a form content type by default, and Marathon's group endpoints accept it.
#[tokio::test]
async fn groups_accept_any_content_type() {
    let node = node_with(json!({"id": "/g", "apps": [app("a")]})).await;
    let form_headers = [("Content-Type", "application/x-www-form-urlencoded")];
    let mut curl = node.tcp().await;
    let scaled = curl.request("PUT", "/v2/groups/g", &form_headers, r#"{"scaleBy":2}"#).await;
    assert_eq!(scaled.status, 200, "{}", scaled.text);
    assert_eq!(node.get("/v2/apps/g/a").await.json()["app"]["instances"], 4);
}
