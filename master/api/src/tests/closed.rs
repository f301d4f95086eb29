//! Tests of what clients get without a login, through an agent, and with the role `view`.

use super::users::{JSON, basic, root, with};
use crate::testing::Node;
use crate::testing::client::{Client, TestResponse};
use crate::testing::state::{AGENT, add_agent, running};
use bramble_core::level::LEVEL;
use bramble_core::model::{AgentId, MASKED_VALUE};
use bramble_master::masters::{Relayed, RelayingAgent};
use bramble_protocol::operations::{Endpoint, ResponseFormat, resources};
use serde_json::{Value, json};

const PLANTED: &str = "planted-value";
const APPS: &str = "/v2/apps";

async fn add_user(node: &Node, name: &str, role: &str) -> String {
    let user = json!({"password": "long-password", "rights": {"/": role}});
    assert_eq!(root(node, "PUT", &format!("/v1/bramble/users/{name}"), &user).await.status, 201);
    let token = root(node, "PUT", &format!("/v1/bramble/users/{name}/tokens/t"), &json!({})).await;
    format!("Bearer {}", token.json()["token"].as_str().unwrap())
}

async fn bootstrapped() -> Node {
    let node = Node::start().await;
    node.bootstrap();
    node
}

/// Connects as the agent `id`, which may send any header.
async fn link(node: &Node, id: &str) -> Client {
    let (local, remote) = tokio::io::duplex(4096);
    let address = "192.0.2.7:7443".parse().unwrap();
    let agent = RelayingAgent { id: AgentId::new(id), address, is_restricted: false };
    node.relay.send(Relayed { agent: Some(agent), pipe: Box::new(remote) }).await.unwrap();
    Client::over(local).await
}

const FROM_SOCKET: [(&str, &str); 3] =
    [("x-bramble-peer", "unix"), ("x-bramble-aim", "master"), JSON];

/// Sends credentials as a client on the network does over HTTP.
async fn in_plain_text(node: &Node, authorization: &str) -> TestResponse {
    let headers = [
        ("x-bramble-peer", "192.0.2.9:1"),
        ("x-bramble-aim", "master-for-user"),
        ("x-bramble-user", "?"),
        ("x-bramble-plain", "1"),
        ("Authorization", authorization),
    ];
    link(node, AGENT).await.request("GET", APPS, &headers, "").await
}

/// Defines an app, a pod and a job with a planted value, and runs the app on [`AGENT`]. Returns their names.
async fn plant(node: &Node) -> Vec<String> {
    let app = |value: &str| {
        json!({"id": "/payroll", "env": {"A": value}, "args": ["serve", value],
            "healthChecks": [{"protocol": "COMMAND", "command": {"value": value}}], "container": {"docker": {"image": "web",
            "parameters": [{"key": "env", "value": format!("B={value}")}]}}})
    };
    let pod = json!({"id": "/pod", "environment": {"A": PLANTED}, "containers": [{"name": "c",
        "resources": {"cpus": 0.1, "mem": 16}, "exec": {"command": {"shell": PLANTED}}, "environment": {"B": PLANTED}}]});
    let job = json!({"name": "job", "command": PLANTED, "arguments": [PLANTED], "schedule": "R//P1D",
        "environmentVariables": [{"name": "A", "value": PLANTED}]});
    for (method, path, body) in [
        ("POST", APPS, app(&format!("{PLANTED}-old"))),
        ("PUT", "/v2/apps/payroll?force=true", app(PLANTED)),
        ("POST", "/v2/pods", pod),
        ("POST", "/v1/scheduler/iso8601", job),
    ] {
        let response = root(node, method, path, &body).await;
        assert!(response.status < 300, "{response:?}");
    }
    let mut names = Vec::from(["payroll", "pod", "job", AGENT].map(String::from));
    node.edit(|state| {
        add_agent(state);
        names.push(running(state, "/payroll", "1").to_string());
    });
    names
}

/// Returns a path for each endpoint and name. A version is that of the app.
async fn paths(node: &Node, names: &[String]) -> Vec<(&'static Endpoint, String)> {
    let version = node.get("/v2/apps/payroll").await.json()["app"]["version"].take();
    let fill = |path: &str, name: &str| {
        let mut path = path.replace("{version}", version.as_str().unwrap());
        while let (Some(begin), Some(end)) = (path.find('{'), path.find('}')) {
            path.replace_range(begin..=end, name);
        }
        path
    };
    let mut paths = Vec::new();
    for endpoint in resources().flat_map(|resource| resource.endpoints.iter().copied()) {
        paths.extend(names.iter().map(|name| (endpoint, fill(endpoint.path, name))));
    }
    paths.dedup_by_key(|(endpoint, path)| (endpoint.name, path.clone()));
    paths
}

async fn text_of(
    mut client: Client,
    request: (&str, &str),
    headers: &[(&str, &str)],
) -> (u16, String) {
    use http_body_util::BodyExt;
    let body = if request.0 == "GET" { "" } else { "{}" };
    let response = client.open(request.0, request.1, headers, body).await;
    let status = response.status().as_u16();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8_lossy(&bytes).into_owned())
}

#[tokio::test]
async fn loopback_manages_apps_only_until_an_administrator_can_log_in() {
    let node = bootstrapped().await;
    let status = async |method, path, body: Value| {
        node.tcp().await.request(method, path, &[JSON], body.to_string()).await.status
    };
    assert_eq!(status("POST", APPS, json!({"id": "a", "cmd": "true"})).await, 201);
    assert_eq!(status("GET", "/v1/bramble/token", json!({})).await, 403);
    let administrator = json!({"password": "long-password", "rights": {"/": "admin"}});
    assert_eq!(status("PUT", "/v1/bramble/users/eve", administrator).await, 403);

    add_user(&node, "vic", "view").await;
    assert_eq!(status("GET", APPS, json!({})).await, 200);
    let login = add_user(&node, "ann", "admin").await;
    assert_eq!(status("GET", APPS, json!({})).await, 401);
    assert_eq!(with(&node, &basic("eve", "any"), "GET", APPS, "").await.status, 401);
    assert_eq!(with(&node, &login, "GET", APPS, "").await.status, 200);
    assert_eq!(node.get(APPS).await.status, 200);
}

#[tokio::test]
async fn credentials_in_plain_text_need_the_setting() {
    let node = bootstrapped().await;
    let credentials = [add_user(&node, "ann", "admin").await, basic("ann", "long-password")];
    for authorization in &credentials {
        let refused = in_plain_text(&node, authorization).await;
        assert!(
            refused.status == 403 && refused.text.contains("allow-http-credentials"),
            "{refused:?}"
        );
    }
    node.edit(|state| {
        state.settings.masters.insert("allow-http-credentials".into(), "true".into());
    });
    for authorization in &credentials {
        assert_eq!(in_plain_text(&node, authorization).await.status, 200);
    }
}

#[tokio::test]
async fn clients_are_listed_instead_of_refused_until_the_level_rises() {
    let node = bootstrapped().await;
    let login = add_user(&node, "ann", "admin").await;
    let statuses = async || {
        [
            node.tcp().await.request("GET", APPS, &[], "").await.status,
            link(&node, AGENT)
                .await
                .request("GET", "/v1/bramble/users", &FROM_SOCKET, "")
                .await
                .status,
            in_plain_text(&node, &login).await.status,
        ]
    };
    node.edit(|state| state.level = LEVEL - 1);
    assert_eq!(statuses().await, [200; 3]);
    let notes = node.get("/v1/bramble/status").await.json()["notes"].to_string();
    for client in
        ["127.0.0.1 on a master, for GET /v2/apps", "GET /v1/bramble/users", "at 192.0.2.9"]
    {
        assert!(notes.contains(client), "{client}: {notes}");
    }
    node.edit(|state| state.level = LEVEL);
    assert_eq!(statuses().await, [401, 403, 403]);
}

#[tokio::test]
async fn an_agent_reads_and_changes_nothing_of_others_whatever_it_claims() {
    let node = bootstrapped().await;
    add_user(&node, "ann", "admin").await;
    let names = plant(&node).await;
    let own = link(&node, AGENT).await.request("GET", APPS, &FROM_SOCKET, "").await;
    assert!(own.header("warning").contains("only its own tasks"), "{own:?}");
    assert!(own.text.contains("/payroll") && !own.text.contains("/pod"), "{own:?}");

    let before = node.store.read(Clone::clone);
    let as_user = [FROM_SOCKET[0], ("x-bramble-aim", "leader-for-user"), ("x-bramble-user", "ann")];
    let as_owner = [FROM_SOCKET[0], FROM_SOCKET[1], ("x-bramble-limit", AGENT)];
    for (endpoint, path) in paths(&node, &names).await {
        for headers in [FROM_SOCKET, as_user, as_owner] {
            let request = (endpoint.method.as_str(), path.as_str());
            let (status, text) = text_of(link(&node, "other").await, request, &headers).await;
            // Every ordinary agent serves the routes that wake an app.
            let is_public = path == "/ui/logout" || path.starts_with("/v1/bramble/wake/");
            assert!(
                request.0 == "GET" || status >= 300 || is_public,
                "{request:?}: {status} {text}"
            );
            assert!(!text.contains(PLANTED) && !text.contains("BRAMBLE-1"), "{request:?}: {text}");
        }
    }
    assert!(node.store.read(|state| *state == before));
    let apps = link(&node, "other").await.request("GET", APPS, &FROM_SOCKET, "").await;
    assert_eq!(apps.json(), json!({"apps": []}));
    assert_eq!(link(&node, "other").await.request("GET", APPS, &as_owner, "").await.status, 401);
}

#[tokio::test]
async fn a_viewer_reads_no_value_anywhere_and_cannot_save_a_hidden_one() {
    let node = bootstrapped().await;
    let (viewer, operator) =
        (add_user(&node, "vic", "view").await, add_user(&node, "joe", "operate").await);
    let names = plant(&node).await;
    let mut hidden = 0;
    for (endpoint, path) in paths(&node, &names).await {
        if endpoint.method != "GET" || endpoint.format == ResponseFormat::Stream {
            continue;
        }
        let read = async |login: &str| {
            text_of(node.tcp().await, ("GET", &path), &[("Authorization", login)]).await.1
        };
        let text = read(&viewer).await;
        assert!(!text.contains(PLANTED), "{path}: {text}");
        hidden += usize::from(read(&operator).await.contains(PLANTED));
    }
    assert!(hidden >= 10, "only {hidden} paths have the value");

    let read = with(&node, &viewer, "GET", "/v2/apps/payroll", "").await.json();
    assert_eq!(read["app"]["env"]["A"], MASKED_VALUE);
    for field in ["env", "args", "healthChecks"] {
        let body = json!({field: read["app"][field]}).to_string();
        let saved = with(&node, &operator, "PUT", "/v2/apps/payroll?force=true", &body).await;
        assert!(saved.status == 422 && saved.text.contains(&format!("/{field}")), "{saved:?}");
    }
    let job = with(&node, &viewer, "GET", "/v1/scheduler/jobs", "").await.json()[0].to_string();
    let saved = with(&node, &operator, "POST", "/v1/scheduler/iso8601", &job).await;
    assert!(saved.status >= 400 && saved.text.contains("is hidden"), "{saved:?}");
}

#[tokio::test]
async fn a_viewers_event_stream_has_no_values() {
    use http_body_util::BodyExt;
    let node = bootstrapped().await;
    for (name, role, expected) in [("vic", "view", MASKED_VALUE), ("joe", "operate", PLANTED)] {
        let login = add_user(&node, name, role).await;
        let headers = [("Authorization", login.as_str()), ("Accept", "text/event-stream")];
        let mut client = node.tcp().await;
        let mut events = client.open("GET", "/v2/events", &headers, "").await.into_body();
        let app = json!({"id": name, "cmd": "true", "instances": 0, "env": {"A": PLANTED},
            "healthChecks": [{"protocol": "COMMAND", "command": {"value": PLANTED}}]});
        assert_eq!(root(&node, "POST", APPS, &app).await.status, 201);
        let mut text = String::new();
        while !["api_post_event", "deployment_info", "add_health_check_event"]
            .iter()
            .all(|kind| text.contains(kind))
        {
            let frame = events.frame().await.unwrap().unwrap().into_data().unwrap();
            text += str::from_utf8(&frame).unwrap();
        }
        assert_eq!(text.contains("127.0.0.1"), role == "operate", "{text}");
        assert!(
            text.contains(expected) && text.contains(PLANTED) == (expected == PLANTED),
            "{text}"
        );
    }
}

#[tokio::test]
async fn an_old_run_container_is_listed_with_the_others_on_the_bridge() {
    let node = bootstrapped().await;
    for (id, labels) in [("cache", json!({"BRAMBLE_SERVICE": "cluster"})), ("web", json!({}))] {
        let mut app = json!({"id": id, "labels": labels, "networks": [{"mode": "container/bridge"}],
            "container": {"docker": {"image": id}, "portMappings": [{"containerPort": 80, "hostPort": 0}]}});
        app["labels"]["BRAMBLE_LIFECYCLE"] = "docker".into();
        assert_eq!(root(&node, "POST", APPS, &app).await.status, 201);
    }
    let notes = node.get("/v1/bramble/status").await.json()["notes"].take();
    assert_eq!(
        notes[0]["steps"][0]["operation"],
        json!({"kind": "remove", "app": "/cache", "group": false})
    );
    assert!(notes[0]["steps"][1]["advice"].as_str().unwrap().ends_with("too: /web"), "{notes}");
}

#[tokio::test]
async fn a_refusal_names_the_group_of_its_user() {
    let node = bootstrapped().await;
    let user = json!({"password": "long-password", "rights": {"/joe": "deploy"}});
    assert_eq!(root(&node, "PUT", "/v1/bramble/users/joe", &user).await.status, 201);
    let refused =
        with(&node, &basic("joe", "long-password"), "POST", APPS, r#"{"id": "a", "cmd": "true"}"#)
            .await;
    assert!(refused.status == 403 && refused.text.contains("has a role for /joe"), "{refused:?}");
}

#[tokio::test]
async fn a_service_port_is_not_shared_with_another_app() {
    let node = Node::start().await;
    let create = async |id: &str, mapping: Value| {
        let app = json!({"id": id, "networks": [{"mode": "container/bridge"}],
            "container": {"docker": {"image": "web"}, "portMappings": [mapping]}});
        root(&node, "POST", APPS, &app).await
    };
    let port = |field: &str, number: u16| json!({"containerPort": 80, field: number});
    assert_eq!(create("a", port("servicePort", 8001)).await.status, 201);
    assert_eq!(create("b", port("hostPort", 8002)).await.status, 201);
    for (mapping, owner) in [(port("hostPort", 8001), "/a"), (port("servicePort", 8002), "/b")] {
        let refused = create("c", mapping).await;
        assert!(
            refused.status == 422 && refused.text.contains(&format!("in use by {owner}")),
            "{refused:?}"
        );
    }
    for colour in ["blue", "green"] {
        let labels = json!({"HAPROXY_DEPLOYMENT_GROUP": "shop", "HAPROXY_0_PORT": "8003"});
        let app = json!({"id": colour, "labels": labels, "networks": [{"mode": "container/bridge"}],
            "container": {"docker": {"image": "web"}, "portMappings": [{"containerPort": 80}]}});
        assert_eq!(root(&node, "POST", APPS, &app).await.status, 201);
    }
    for (is_balancer, status) in [(false, 422), (true, 201)] {
        let app = json!({"id": "host", "cmd": "true", "portDefinitions": [{"port": 8001}], "requirePorts": is_balancer});
        assert_eq!(root(&node, "POST", APPS, &app).await.status, status);
    }
    // As in Marathon, these run on different nodes.
    assert_eq!(create("c", port("hostPort", 8002)).await.status, 201);
}

#[tokio::test]
async fn tokens_expire_unless_the_user_says_otherwise() {
    let node = bootstrapped().await;
    let issue = async |body: Value| root(&node, "POST", "/v1/bramble/token", &body).await;
    let hours = |token: &Value| {
        let expiry = bramble_protocol::timestamp::parse(token["expiresAt"].as_str()?)?;
        Some((expiry.since_ms(node.store.date()) + 60_000) / 3_600_000)
    };
    assert_eq!(hours(&node.get("/v1/bramble/token").await.json()), Some(24));
    assert_eq!(hours(&issue(json!({"ttl": "2h", "role": "agent"})).await.json()), Some(2));
    assert_eq!(issue(json!({"ttl": "soon"})).await.status, 422);
    assert_eq!(hours(&issue(json!({"ttl": "never", "role": "agent"})).await.json()), None);
    let notes = node.get("/v1/bramble/status").await.json()["notes"].to_string();
    assert!(notes.contains("1 for agents"), "{notes}");

    add_user(&node, "ann", "admin").await;
    let lasting = json!({"permanent": true});
    assert_eq!(root(&node, "PUT", "/v1/bramble/users/ann/tokens/u", &lasting).await.status, 201);
    let tokens = node.store.read(|state| state.users["ann"].tokens.clone());
    assert!(tokens["t"].expires_at.is_some() && tokens["u"].expires_at.is_none());
}
