//! The allowlist of the role `deploy`, and the workloads that only administrators can change.

use super::users::{node_with_users, root, with};
use crate::testing::Node;
use crate::testing::client::TestResponse;
use crate::testing::state::{add_agent, running};
use bramble_core::level::LEVEL;
use bramble_core::remedy::Operation;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const WEB: &str = "/v2/apps/shop/web?force=true&partialUpdate=false";
const GRANTS: &str = "/v1/bramble/grants";

async fn start(rights: Value) -> (Node, String) {
    let node = node_with_users().await;
    node.edit(|state| {
        add_agent(state);
        state.overlay.since = Some(state.now);
        for agent in state.agents.values_mut() {
            agent.level = LEVEL;
            agent.registry_logins = vec!["private.test".into()];
        }
    });
    accepted(root(&node, "PUT", "/v1/bramble/users/joe", &json!({"rights": rights})).await);
    let token = root(&node, "PUT", "/v1/bramble/users/joe/tokens/ci", &json!({})).await.json();
    (node, format!("Bearer {}", token["token"].as_str().unwrap()))
}

#[track_caller]
fn accepted(response: TestResponse) {
    assert!(response.status < 300, "{}", response.text);
}

#[track_caller]
fn refused(response: TestResponse, text: &str) {
    assert!(
        response.status == 403 && response.text.contains(text),
        "{text}: {} {}",
        response.status,
        response.text
    );
}

fn merge(base: &mut Value, patch: Value) {
    match patch {
        Value::Object(fields) => {
            fields.into_iter().for_each(|(name, value)| merge(&mut base[name], value))
        }
        other => *base = other,
    }
}

fn app(patch: Value) -> Value {
    let mut app = json!({"cmd": "true", "networks": [{"mode": "container", "name": "shop_default"}],
        "container": {"type": "DOCKER", "docker": {"image": "nginx"}, "portMappings": [{"containerPort": 80, "hostPort": 0}]}});
    merge(&mut app, patch);
    app
}

fn parameter(key: &str, value: &str) -> Value {
    json!({"container": {"docker": {"parameters": [{"key": key, "value": value}]}}})
}

fn external(provider: &str, name: &str, mode: &str) -> Value {
    json!({"container": {"volumes": [{"containerPath": "/v", "mode": mode, "external": {"provider": provider, "name": name}}]}})
}

fn secret(name: &str) -> Value {
    json!({"env": {"KEY": {"secret": "s"}}, "secrets": {"s": {"source": name}}})
}

#[tokio::test]
async fn each_refusal_names_the_grant_that_ends_it() {
    let (node, ci) = start(json!({"/shop": "deploy"})).await;
    let network = json!({"networks": [{"mode": "container", "name": "wiki_default"}]});
    let label = |name: &str, value: &str| json!({"labels": {name: value}});
    let image = |name: &str| json!({"container": {"docker": {"image": name}}});
    let port = |field: &str, port: u16| json!({"container": {"portMappings": [{"containerPort": 80, field: port}]}});
    let mut wiki = app(network.clone());
    for patch in [
        external("bramble", "pages", "RW"),
        label("HAPROXY_0_VHOST", "wiki.test"),
        port("hostPort", 9000),
    ] {
        merge(&mut wiki, patch);
    }
    accepted(root(&node, "PUT", "/v2/apps/wiki/web", &wiki).await);
    let login = json!({"username": "ann", "password": "sesame"});
    accepted(root(&node, "PUT", "/v1/bramble/registries/docker.io?force=true", &login).await);
    for (grant, patch) in [
        ("privileged", json!({"container": {"docker": {"privileged": true}}})),
        ("privileged", json!({"container": {"type": "MESOS", "docker": null}})),
        ("privileged", json!({"uris": ["file:///etc/shadow"]})),
        ("privileged", parameter("security-opt", "seccomp=unconfined")),
        ("privileged", parameter("tmpfs", "/t:rbind")),
        ("capability:NET_ADMIN", parameter("cap-add", "net_admin")),
        ("capability:SYS_NICE", parameter("ulimit", "rtprio=99")),
        ("path:/srv", parameter("volume", "/srv/:/v")),
        ("read-path:/srv", parameter("volume", "/srv:/v:ro")),
        (
            "path:/srv",
            json!({"container": {"volumes": [{"containerPath": "/v", "hostPath": "/srv", "mode": "RW"}]}}),
        ),
        ("device:/dev/dri", parameter("device", "/dev/dri")),
        ("device:i2c:1", label("BRAMBLE_DEVICES", "i2c:1")),
        ("share:nas:/media", external("nfs", "nas:/media", "RO")),
        ("docker-socket", external("docker-socket", "docker", "RO")),
        ("volume:pages", external("bramble", "pages", "RO")),
        (
            "host-network",
            json!({"networks": [{"mode": "host"}], "container": {"portMappings": null}}),
        ),
        ("network:bridge", json!({"networks": [{"mode": "container/bridge"}]})),
        ("network:wiki_default", network),
        ("port:443", port("servicePort", 443)),
        ("port:9000", port("hostPort", 9000)),
        ("secret:wiki/key", secret("/wiki/key")),
        ("hostname:wiki.test", label("HAPROXY_0_VHOST", "Wiki.test")),
        ("hostname:*.shop.test", label("HAPROXY_0_VHOST", "*.shop.test")),
        ("label:BRAMBLE_BACKUP_COMMAND", label("BRAMBLE_BACKUP_COMMAND", "false")),
        ("label:BRAMBLE_LATER", label("BRAMBLE_LATER", "true")),
        ("image:private.test/wiki", image("private.test/wiki:1")),
        ("image:docker.io/ann/wiki", image("index.docker.io/ann/wiki")),
        ("image:files.bramble.invalid/wiki", image("files.bramble.invalid/wiki:1")),
        ("fetch", json!({"uris": ["https://example.org/a"]})),
        ("resource-role:slave_public", json!({"acceptedResourceRoles": ["slave_public"]})),
    ] {
        let body = app(patch).to_string();
        refused(
            with(&node, &ci, "PUT", WEB, &body).await,
            &Operation::Grant { group: "/shop".into(), grants: vec![grant.into()] }.to_string(),
        );
        accepted(root(&node, "PATCH", GRANTS, &json!({"group": "shop", "add": [grant]})).await);
        accepted(with(&node, &ci, "PUT", WEB, &body).await);
        accepted(root(&node, "PATCH", GRANTS, &json!({"group": "shop", "remove": [grant]})).await);
        accepted(with(&node, &ci, "PUT", WEB, &app(secret("shop/key")).to_string()).await);
    }
}

#[tokio::test]
async fn a_grant_makes_another_groups_network_and_volume_visible_but_not_changeable() {
    let (node, ci) = start(json!({"/shop": "deploy"})).await;
    let mut wiki = app(json!({"networks": [{"mode": "container", "name": "proxy"}]}));
    merge(&mut wiki, external("bramble", "pages", "RW"));
    accepted(root(&node, "PUT", "/v2/apps/wiki/web", &wiki).await);
    for (path, grant) in [("networks/proxy", "network:proxy"), ("volumes/pages", "volume:pages")] {
        let path = format!("/v1/bramble/{path}");
        let read = format!("{path}?usage=false");
        assert_eq!(with(&node, &ci, "GET", &read, "").await.status, 404, "{path}");
        accepted(root(&node, "PATCH", GRANTS, &json!({"group": "shop", "add": [grant]})).await);
        let shown = with(&node, &ci, "GET", &read, "").await;
        assert!(shown.status == 200 && !shown.text.contains("/wiki/web\"]"), "{}", shown.text);
        assert_eq!(with(&node, &ci, "DELETE", &path, "").await.status, 403, "{path}");
    }
    assert_eq!(with(&node, &ci, "GET", "/v1/bramble/volumes/pages/archive", "").await.status, 403);
}

#[tokio::test]
async fn a_refused_upload_can_be_sent_to_its_end() {
    let (node, ci) = start(json!({"/shop": "deploy"})).await;
    let archive = vec![0; 32 << 20];
    let head = format!(
        "POST /v1/bramble/images HTTP/1.1\r\nHost: localhost\r\nAuthorization: {ci}\r\n\
         Content-Length: {}\r\n\r\n",
        archive.len()
    );
    let mut stream = tokio::net::TcpStream::connect(node.http).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&archive).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 403");
}

#[tokio::test]
async fn an_administrators_app_blocks_only_the_creation_of_the_volumes_that_it_names() {
    let (node, ci) = start(json!({"/shop": "deploy"})).await;
    let mut mounts = app(external("bramble", "code", "RO"));
    mounts["container"]["docker"]["parameters"] = json!([{"key": "volume", "value": "/etc:/etc"}]);
    assert_eq!(root(&node, "PUT", WEB, &mounts).await.status, 201);
    let create = async |name: &str| {
        let volume = json!({"name": name, "group": "/shop"}).to_string();
        with(&node, &ci, "POST", "/v1/bramble/volumes", &volume).await
    };
    refused(create("code").await, "needs the grant path:/etc");
    assert_eq!(create("data").await.status, 201);
}

#[tokio::test]
async fn an_administrators_app_in_the_group_can_only_be_stopped_or_replaced() {
    let (node, ci) = start(json!({"/shop": "deploy"})).await;
    let created = root(&node, "PUT", WEB, &app(parameter("volume", "/etc:/v"))).await.json();
    node.edit(|state| drop(running(state, "/shop/web", "a")));
    let sidecar = app(
        json!({"labels": {"BRAMBLE_NETWORK_OF": "web"}, "networks": [{"mode": "container/bridge"}], "container": {"portMappings": []}}),
    );
    for (method, path, body) in [
        ("PATCH", "/v2/apps/shop/web?force=true", json!({"cmd": "id"})),
        ("POST", "/v2/apps/shop/web/restart?force=true", json!({})),
        ("PUT", "/v2/apps/shop/sidecar", sidecar),
        ("POST", "/v1/bramble/tasks/shop/web/exec?arg=sh", json!({})),
        ("PUT", "/v1/bramble/secrets/shop/key", json!({"value": "x"})),
        ("POST", "/v1/bramble/projects/shop/images?name=files.bramble.invalid/shop:1", json!({})),
        ("GET", "/v1/bramble/projects/shop/source", json!({})),
    ] {
        println!("{method} {path}");
        let headers = [
            ("Authorization", ci.as_str()),
            super::users::JSON,
            ("Connection", "upgrade"),
            ("Upgrade", "bramble-exec/1"),
        ];
        let mut client = crate::testing::client::Client::tcp(node.http).await;
        refused(
            client.request(method, path, &headers, body.to_string()).await,
            "needs the grant path:/etc",
        );
    }
    accepted(
        with(&node, &ci, "PATCH", "/v2/apps/shop/web?force=true", r#"{"instances": 0}"#).await,
    );
    let replaced = with(&node, &ci, "PUT", WEB, &app(json!({})).to_string()).await.json();
    let deployment = format!("/v2/deployments/{}", replaced["deploymentId"].as_str().unwrap());
    refused(with(&node, &ci, "DELETE", &deployment, "").await, "path:/etc");
    refused(
        with(&node, &ci, "PUT", WEB, &json!({"version": created["version"]}).to_string()).await,
        "path:/etc",
    );
    refused(
        with(
            &node,
            &ci,
            "POST",
            "/v1/bramble/pulls",
            r#"{"images": ["private.test/a"], "policy": "missing"}"#,
        )
        .await,
        "image:private.test/a",
    );
}

#[tokio::test]
async fn the_role_needs_a_group() {
    let (node, _) = start(json!({"/shop": "deploy"})).await;
    let user = json!({"rights": {"/": "deploy"}});
    let response = root(&node, "PUT", "/v1/bramble/users/ann", &user).await;
    assert!(response.text.contains("needs a group"), "{}", response.text);
}

#[tokio::test]
async fn an_operator_cannot_choose_the_code_that_gets_the_clusters_secrets() {
    let (node, operator) = start(json!({"/": "operate"})).await;
    accepted(root(&node, "PUT", WEB, &app(secret("acme-dns"))).await);
    let path = "/v2/apps/shop/web?force=true";
    refused(with(&node, &operator, "PATCH", path, r#"{"cmd": "env"}"#).await, "acme-dns");
    accepted(with(&node, &operator, "PATCH", path, r#"{"instances": 2}"#).await);
    refused(
        with(
            &node,
            &operator,
            "PUT",
            "/v2/apps/other",
            &app(secret("acme-certificate/a.test")).to_string(),
        )
        .await,
        "acme-certificate",
    );
    refused(
        with(&node, &operator, "DELETE", "/v1/bramble/images/nginx?force=true", "").await,
        "only an administrator",
    );
}
