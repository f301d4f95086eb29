//! Tests that revocation closes streams and that no credential can be traded for a stronger one.

use super::users::{basic, root, with};
use crate::testing::agent::Agents;
use crate::testing::{Node, state};
use bramble_core::model::Time;
use bramble_protocol::native::EXEC_UPGRADE;
use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const LOGIN: &str = "login-0123abcd-laptop";

async fn node() -> Node {
    let node = Node::start_with(Agents::one().await).await;
    node.edit(|all| {
        state::add_agent(all);
        state::add_app(all, "/a", 1);
        state::running(all, "/a", "1");
    });
    node
}

async fn add_user(node: &Node, name: &str, role: &str) -> String {
    let user = json!({"password": "first-password", "rights": {"/": role}});
    assert_eq!(root(node, "PUT", &format!("/v1/bramble/users/{name}"), &user).await.status, 201);
    basic(name, "first-password")
}

async fn add_token(node: &Node, user: &str, name: &str) -> String {
    let path = format!("/v1/bramble/users/{user}/tokens/{name}");
    let response = root(node, "PUT", &path, &json!({"days": 1})).await;
    response.json()["token"].as_str().expect("a token").to_string()
}

/// Opens every kind of stream. Each task ends when its stream does.
async fn open_streams(
    node: &Node,
    credential: (&str, &str),
) -> Vec<(&'static str, JoinHandle<()>)> {
    let exec = [("Connection", "Upgrade"), ("Upgrade", EXEC_UPGRADE)];
    let terminal =
        [("Connection", "Upgrade"), ("Upgrade", "websocket"), ("Sec-WebSocket-Key", "a2V5")];
    let origin = format!("http://{}", node.http);
    let host = node.http.to_string();
    let mut streams = Vec::new();
    for (method, path, headers) in [
        ("GET", "/v2/events", &[("Accept", "text/event-stream")][..]),
        ("GET", "/v1/bramble/tasks/a/logs?follow=true", &[]),
        ("POST", "/v1/bramble/tasks/a/exec?arg=sh", &exec),
        ("GET", "/v1/bramble/tasks/a/terminal?arg=sh", &terminal),
    ] {
        let headers = [headers, &[credential, ("Origin", &origin), ("Host", &host)]].concat();
        let mut client = node.tcp().await;
        let response = client.open(method, path, &headers, "").await;
        assert!([101, 200].contains(&response.status().as_u16()), "{path}: {response:?}");
        let reading = tokio::spawn(async move {
            let _client = client;
            if response.status() == 200 {
                return drop(response.into_body().collect().await);
            }
            let mut stream = TokioIo::new(hyper::upgrade::on(response).await.expect("upgrades"));
            drop(stream.read_to_end(&mut Vec::new()).await);
        });
        streams.push((path, reading));
    }
    streams
}

async fn revoke(node: &Node, method: &str, token: &str) {
    let (user, no_body) = ("/v1/bramble/users/joe", Value::Null);
    let response = match method {
        "remove user" => root(node, "DELETE", user, &no_body).await,
        "demote" => root(node, "PUT", user, &json!({"rights": {"/other": "view"}})).await,
        "change password" => root(node, "PUT", user, &json!({"password": "other-password"})).await,
        "remove token" => root(node, "DELETE", &format!("{user}/tokens/{token}"), &no_body).await,
        _ => {
            return node.edit(|state| {
                let tokens = &mut state.users.get_mut("joe").expect("exists").tokens;
                tokens.get_mut(token).expect("exists").expires_at = Some(Time(1));
            });
        }
    };
    assert!(response.status < 300, "{method}: {response:?}");
}

// Starting all the nodes can block this thread for longer than QUIC's idle timeout, so their
// connections are driven by other threads.
#[tokio::test(flavor = "multi_thread")]
async fn every_stream_ends_when_its_credential_is_revoked() {
    let table: [(&str, &[&str]); 5] = [
        ("password", &["remove user", "demote", "change password"]),
        ("token", &["remove user", "demote", "remove token", "expire"]),
        ("token as password", &["remove token", "expire"]),
        ("login", &["remove user", "demote", "change password", "remove token", "expire"]),
        ("cookie", &["remove user", "demote", "change password", "remove token", "expire"]),
    ];
    let cases =
        table.iter().flat_map(|(kind, methods)| methods.iter().map(move |method| (*kind, *method)));
    join_all(cases.map(async |(kind, method)| {
        let node = node().await;
        let password = add_user(&node, "joe", "operate").await;
        add_user(&node, "ann", "operate").await;
        let name = match kind {
            "login" => LOGIN,
            "cookie" => "page-0123abcd",
            _ => "ci",
        };
        let token = add_token(&node, "joe", name).await;
        let (header, value) = match kind {
            "password" => ("Authorization", password),
            "token as password" => ("Authorization", basic("joe", &token)),
            "cookie" => ("Cookie", format!("bramble-session={token}")),
            _ => ("Authorization", format!("Bearer {token}")),
        };
        let other_auth = format!("Bearer {}", add_token(&node, "ann", "ci").await);
        let unaffected = open_streams(&node, ("Authorization", &other_auth)).await;
        let streams = open_streams(&node, (header, &value)).await;
        revoke(&node, method, name).await;
        for (path, stream) in streams {
            let result = timeout(Duration::from_secs(120), stream).await;
            result
                .unwrap_or_else(|_| panic!("{kind}, {method}: {path} stays open"))
                .expect("reads");
        }
        for (path, stream) in unaffected {
            assert!(!stream.is_finished(), "{kind}, {method}: another user's {path} ended");
        }
    }))
    .await;
}

#[tokio::test]
async fn a_token_cannot_be_exchanged_for_a_longer_one_or_a_password() {
    let node = node().await;
    add_user(&node, "joe", "admin").await;
    let token = add_token(&node, "joe", "ci").await;
    let bearer = format!("Bearer {token}");
    let put = async |path: &str, body: Value| {
        with(&node, &bearer, "PUT", &format!("/v1/bramble/{path}"), &body.to_string()).await
    };
    let token_list = with(&node, &bearer, "GET", "/v1/bramble/whoami/tokens", "").await.json();
    let expires_at = &token_list["tokens"][0]["expiresAt"];
    assert!(expires_at.is_string(), "{token_list}");
    for (path, days) in [("whoami/tokens/x", json!(null)), ("users/joe/tokens/y", json!(30))] {
        assert_eq!(
            put(path, json!({"days": days})).await.json()["expiresAt"],
            *expires_at,
            "{path}"
        );
    }
    for path in ["whoami", "users/joe"] {
        for current in [json!(null), json!("wrong-password"), json!(token)] {
            let change = json!({"password": "stolen-account", "currentPassword": current});
            assert_eq!(put(path, change).await.status, 403, "{path} with {current}");
        }
    }
    let form = format!("user=joe&password={token}");
    assert_eq!(node.request("POST", "/ui/login", &form).await.status, 303);
    let all = with(&node, &bearer, "GET", "/v1/bramble/whoami/tokens", "").await.json();
    let tokens = all["tokens"].as_array().expect("a list");
    assert!(
        tokens.len() == 4 && tokens.iter().all(|token| token["expiresAt"] == *expires_at),
        "{all}"
    );
    let permanent =
        put("whoami/tokens/z", json!({"currentPassword": "first-password", "permanent": true}))
            .await;
    assert!(permanent.status == 201 && permanent.json()["expiresAt"].is_null(), "{permanent:?}");
    let change = json!({"password": "other-password", "currentPassword": "first-password"});
    assert_eq!(put("whoami", change).await.status, 204);
    assert_eq!(put("whoami/tokens/w", json!({})).await.status, 201, "API tokens stay valid");
}

#[tokio::test]
async fn the_oldest_login_makes_room_for_a_new_one() {
    let node = node().await;
    let joe = add_user(&node, "joe", "view").await;
    add_token(&node, "joe", "ci").await;
    for number in 0..101 {
        add_token(&node, "joe", &format!("login-{number:08x}-runner")).await;
    }
    let tokens = with(&node, &joe, "GET", "/v1/bramble/whoami/tokens", "").await;
    assert_eq!(tokens.json()["tokens"].as_array().expect("a list").len(), 101);
    assert!(
        tokens.text.contains("\"ci\"") && !tokens.text.contains("login-00000000"),
        "{tokens:?}"
    );
}

#[tokio::test]
async fn the_last_administrator_and_the_ca_are_protected() {
    let node = node().await;
    let (admin, operator) =
        (add_user(&node, "ann", "admin").await, add_user(&node, "joe", "operate").await);
    let ann = "/v1/bramble/users/ann";
    for (method, body) in
        [("DELETE", ""), ("PUT", r#"{"grant":{"/":"view"}}"#), ("PUT", r#"{"password":""}"#)]
    {
        let response = with(&node, &admin, method, ann, body).await;
        assert!(
            response.status == 403 && response.text.contains("last administrator"),
            "{response:?}"
        );
    }
    let duplicate = r#"{"create":true,"password":"other-password","grant":{"/":"view"}}"#;
    let response = with(&node, &admin, "PUT", "/v1/bramble/users/joe", duplicate).await;
    assert!(response.text.contains("already exists"), "{response:?}");

    bramble_master::node_tls::https_ca(&node.store, &node.api.master().unwrap().vault)
        .await
        .unwrap();
    let ca = "/v1/bramble/secrets/https-authority";
    let mounts = json!({"id": "/b", "cmd": "true", "secrets": {"s": {"source": "/https-authority"}},
        "env": {"KEY": {"secret": "s"}}});
    for (login, method, path, body, status) in [
        (&operator, "DELETE", format!("{ca}?force=true"), String::new(), 403),
        (&operator, "PUT", ca.into(), r#"{"value":"x"}"#.into(), 403),
        (&operator, "POST", "/v2/apps".into(), mounts.to_string(), 403),
        (&admin, "DELETE", ca.into(), String::new(), 403),
        (&admin, "DELETE", format!("{ca}?force=true"), String::new(), 200),
    ] {
        let response = with(&node, login, method, &path, &body).await;
        assert_eq!(response.status, status, "{method} {path}: {response:?}");
    }
    assert_eq!(root(&node, "DELETE", ann, &Value::Null).await.status, 204);
}
