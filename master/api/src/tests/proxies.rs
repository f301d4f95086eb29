//! Tests of requests that a trusted local process, such as a reverse proxy, passes on for others.

use super::users::{JSON, root};
use crate::testing::{Node, Setup};
use bramble_core::model::NodeId;
use bramble_master::masters::LeaderRoute;
use serde_json::json;

const FORWARDED_FOR: (&str, &str) = ("X-Forwarded-For", "192.0.2.7");
const APPS: &str = "/v2/apps";
const JOIN_TOKEN: &str = "/v1/bramble/token";

/// Adds a user who can only view, and returns an `Authorization` header for that user.
async fn add_viewer(node: &Node) -> String {
    let user = json!({"password": "ann-password", "rights": {"/": "view"}});
    assert_eq!(root(node, "PUT", "/v1/bramble/users/ann", &user).await.status, 201);
    let token = root(node, "PUT", "/v1/bramble/users/ann/tokens/test", &json!({})).await;
    format!("Bearer {}", token.json()["token"].as_str().expect("a token"))
}

#[tokio::test]
async fn proxied_requests_must_authenticate() {
    let node = Node::start().await;
    // A proxy reuses its connections, so each request is judged separately.
    let (mut tcp, mut unix) = (node.tcp().await, node.unix().await);
    for (header, reason) in [
        (FORWARDED_FOR, "X-Forwarded-*"),
        (("X-Forwarded-Proto", "https"), "X-Forwarded-*"),
        (("Forwarded", "for=192.0.2.7"), "header Forwarded"),
        (("Via", "1.1 Caddy"), "header Via"),
        (("X-Real-IP", "192.0.2.7"), "header X-Real-IP"),
        (("Host", "192.0.2.1:9080"), "Host header"),
        (("Host", "pi-1:9080"), "Host header"),
        (("Host", "bramble.lan:9080"), "Host header"),
    ] {
        assert_eq!(tcp.request("GET", APPS, &[], "").await.status, 200);
        let response = tcp.request("GET", APPS, &[header], "").await;
        assert_eq!(response.status, 401, "{header:?}: {response:?}");
        assert!(response.text.contains(reason), "{response:?}");
        assert!(response.text.contains("bramble user create"), "{response:?}");
        assert!(response.header("www-authenticate").starts_with("Basic"), "{response:?}");
        let response = unix.request("GET", APPS, &[header], "").await;
        assert_eq!(response.status, if header.0 == "Host" { 200 } else { 401 }, "{header:?}");
    }
    for host in ["localhost:8080", "127.0.0.1:8080", "[::1]:8080"] {
        assert_eq!(tcp.request("GET", APPS, &[("Host", host)], "").await.status, 200);
    }
}

#[tokio::test]
async fn a_cluster_without_users_is_closed_to_proxied_requests() {
    let node = Node::start().await;
    let subscribe = json!({"type": "SUBSCRIBE",
        "subscribe": {"framework_info": {"user": "root", "name": "test"}}});
    let user = json!({"password": "joe-password", "rights": {"/": "admin"}});
    for (method, path, body) in [
        ("PUT", "/v1/bramble/users/joe", user.to_string()),
        ("POST", "/v1/bramble/first-user", String::new()),
        ("GET", "/v1/scheduler/jobs", String::new()),
        ("GET", "/state", String::new()),
        ("POST", "/api/v1/scheduler", subscribe.to_string()),
        ("GET", "/ui/part/join", String::new()),
        ("GET", "/ui/api/v2/apps", String::new()),
    ] {
        let response = node.tcp().await.open(method, path, &[FORWARDED_FOR, JSON], body).await;
        assert_eq!(response.status(), 401, "{method} {path}");
    }
}

#[tokio::test]
async fn a_proxied_request_has_only_the_permissions_of_its_credentials() {
    let node = Node::start().await;
    let ann = add_viewer(&node).await;
    for mut client in [node.tcp().await, node.unix().await] {
        for (login, path, status) in [
            (ann.as_str(), "/v2/apps", 200),
            (ann.as_str(), JOIN_TOKEN, 403),
            ("Bearer wrong", "/v2/apps", 401),
        ] {
            let headers = [FORWARDED_FOR, ("Authorization", login)];
            let response = client.request("GET", path, &headers, "").await;
            assert_eq!(response.status, status, "{path}: {response:?}");
        }
    }
}

#[tokio::test]
async fn open_api_withholds_the_join_token_from_proxied_requests_on_every_node() {
    let leader = Node::set_up(Setup { open_api: true, ..Setup::default() }).await;
    let follower = Setup { open_api: true, follows: true, name: Some("other"), ..Setup::default() };
    let follower = Node::set_up(follower).await;
    leader.bootstrap();
    follower.masters.join("leader", &leader.relay);
    follower.masters.set(LeaderRoute::Remote(NodeId::new("leader")));
    for node in [&leader, &follower] {
        for mut client in [node.tcp().await, node.unix().await] {
            assert_eq!(client.request("GET", "/v2/apps", &[FORWARDED_FOR], "").await.status, 200);
            assert_eq!(client.request("GET", JOIN_TOKEN, &[FORWARDED_FOR], "").await.status, 403);
        }
        assert_eq!(node.get(JOIN_TOKEN).await.status, 200);
    }
}

#[tokio::test]
async fn a_browser_behind_a_proxy_gets_the_login_form_without_a_redirect_loop() {
    let node = Node::set_up(Setup { https: true, ..Setup::default() }).await;
    add_viewer(&node).await;
    let mut client = node.tcp().await;
    let headers = [FORWARDED_FOR, ("Host", "bramble.lan"), ("Accept", "text/html")];
    let response = client.request("GET", "/ui/apps", &headers, "").await;
    assert_eq!((response.status, response.header("location")), (303, "/ui/login?next=/ui/apps"));
    let response = client.request("GET", "/ui/login", &headers, "").await;
    assert!(response.status == 200 && response.text.contains("Log in"), "{response:?}");
    // A TCP forwarder adds no headers, and passes TLS through to the node.
    let response = client.request("GET", "/ui/apps", &headers[1..], "").await;
    assert_eq!(response.header("location"), "https://bramble.lan/ui/apps");
}
