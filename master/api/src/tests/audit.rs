//! The audit trail in the journal.

use super::users::{basic, node_with_users, root, with};
use crate::testing::client::Client;
use serde_json::json;

const EVENTS: &str = "/v1/bramble/events";

#[tokio::test]
async fn requests_are_recorded_with_their_client_but_without_secrets() {
    let node = node_with_users().await;
    let token = root(&node, "PUT", "/v1/bramble/users/joe/tokens/ci", &json!({})).await.json();
    let joe = format!("Bearer {}", token["token"].as_str().unwrap());
    let app = r#"{"id": "/shop/web", "cmd": "hidden"}"#;
    with(&node, &joe, "POST", "/v2/apps?dryRun=true", app).await;
    let first = with(&node, &joe, "POST", "/v2/apps", app).await.json();
    with(&node, &joe, "GET", "/v2/apps", "").await;
    with(&node, &joe, "PUT", "/v2/apps/shop/web?force=true", r#"{"instances": 3}"#).await;
    with(&node, &joe, "POST", "/v2/apps/shop/web/restart?force=true", "").await;
    with(
        &node,
        &joe,
        "PUT",
        "/v2/apps/shop/web?force=true",
        &json!({"version": first["version"]}).to_string(),
    )
    .await;
    with(&node, &joe, "DELETE", "/v2/apps/shop/web?force=true", "").await;
    root(&node, "PATCH", "/v1/bramble/settings", &json!({"allow-privileged": "true"})).await;
    node.bootstrap();
    node.get("/v1/bramble/token?hidden").await;
    let index = node.store.read(|state| state.applied_index);
    with(&node, &joe, "GET", "/v1/bramble/certificates", "").await;
    for name in ["ann", "hidden"] {
        let login = basic(name, "hidden");
        let headers = [("Authorization", login.as_str()), ("X-Forwarded-For", "10.0.0.9")];
        Client::tcp(node.http).await.request("GET", "/v2/apps", &headers, "").await;
    }
    assert_eq!(node.store.read(|state| state.applied_index), index, "refusals write nothing");

    let all = node.get(EVENTS).await;
    for sentence in [
        "Token joe/ci was created by local user (node1).",
        "/shop/web was deployed by joe (token ci, node1).",
        "/shop/web was scaled from 1 to 3 by joe (token ci, node1).",
        "/shop/web was deleted by joe (token ci, node1).",
        "Setting allow-privileged was changed by local user (node1).",
        "sent GET /v1/bramble/token: status 200.",
        "joe (token ci, node1) was denied permission for GET /v1/bramble/certificates.",
        "ann (127.0.0.1) sent an invalid password or token.",
    ] {
        assert_eq!(all.text.matches(sentence).count(), 1, "{sentence}: {}", all.text);
    }
    assert!(!all.text.contains("hidden") && !all.text.contains("/v2/apps"), "{}", all.text);
    let own = with(&node, &joe, "GET", EVENTS, "").await.json();
    assert_eq!(
        Vec::from_iter(own.as_array().unwrap().iter().map(|event| &event["kind"])),
        ["deployed", "scaled", "restarted", "rolled-back", "deleted"]
    );
    let page = with(&node, &joe, "GET", "/ui/events", "").await.text;
    assert!(page.contains("was deleted by joe") && !page.contains("allow-privileged"));
}
