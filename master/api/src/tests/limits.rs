//! Large and unusual definitions are either rejected with a reason or handled within bounds.

use crate::testing::Node;
use serde_json::{Value, json};

#[tokio::test]
async fn definitions_that_could_never_work_are_rejected() {
    let node = Node::start().await;
    let large_env: serde_json::Map<_, _> =
        (0..22).map(|n| (format!("V{n}"), json!("x".repeat(100_000)))).collect();
    for (field, value, expected) in [
        ("env", json!({"BIG": "x".repeat(140_000)}), ["/env/BIG", "128 KiB"]),
        ("cmd", json!("x".repeat(140_000)), ["/cmd", "128 KiB"]),
        ("env", Value::Object(large_env), ["together", "2 MiB"]),
        ("labels", json!({"HAPROXY_0_VHOST": "https://shop.test/"}), ["VHOST", "without a scheme"]),
        (
            "labels",
            json!({"HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL": "192.168.1.0/33"}),
            ["/33", "CIDR"],
        ),
        (
            "labels",
            json!({"HAPROXY_1_BACKEND_NETWORK_ALLOWED_ACL": "192.168.1.*"}),
            ["1.*", "CIDR"],
        ),
        (
            "constraints",
            json!([["hostname", "LIKE", "(a{1000}){1000}"]]),
            ["constraints", "too large"],
        ),
    ] {
        let mut app = json!({"id": "/a", "cmd": "true"});
        app[field] = value;
        let response = node.request("POST", "/v2/apps", &app.to_string()).await;
        assert!(
            response.status == 422
                && expected.iter().all(|fragment| response.text.contains(fragment)),
            "{response:?}"
        );
    }
}

#[tokio::test]
async fn retained_versions_are_limited_in_bytes() {
    let node = Node::start().await;
    for update in 0..12 {
        let app =
            json!({"cmd": format!("sleep {update}"), "labels": {"BIG": "x".repeat(3_000_000)}});
        assert!(node.request("PUT", "/v2/apps/a?force=true", &app.to_string()).await.status < 300);
    }
    let count = |list: &Value| list.as_array().expect("a list").len();
    assert_eq!(count(&node.get("/v2/apps/a/versions").await.json()["versions"]), 3);
    assert_eq!(count(&node.get("/v2/groups/versions").await.json()), 6);
}

#[tokio::test]
async fn all_definitions_together_are_limited() {
    let node = Node::start().await;
    let app = json!({"cmd": "true", "labels": {"BIG": "x".repeat(3_500_000)}}).to_string();
    for number in 0..19 {
        assert_eq!(node.request("PUT", &format!("/v2/apps/a{number}"), &app).await.status, 201);
    }
    let response = node.request("PUT", "/v2/apps/one-more", &app).await;
    assert!(response.status == 422 && response.text.contains("64 MiB"), "{response:?}");
    assert_eq!(node.request("PUT", "/v2/apps/small", r#"{"cmd": "true"}"#).await.status, 201);
}
