//! The validation of registry logins, CAs and settings.

use super::users::{node_with_users, root};
use serde_json::json;

#[tokio::test]
async fn invalid_and_untested_values_store_nothing() {
    let node = node_with_users().await;
    let path = "/v1/bramble/registries/nas.lan:5000";
    for (path, body, expected) in [
        (path, json!({}), "/username"),
        (path, json!({"username": "ann"}), "/password"),
        (path, json!({"username": "a:b", "password": "sesame"}), "colon"),
        (path, json!({"username": "ann", "password": "x".repeat(70_000)}), "at most"),
        (path, json!({"user": "ann"}), "unknown field"),
        (
            path,
            json!({"ca": "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"}),
            "PEM",
        ),
        (path, json!({"username": "ann", "password": "sesame"}), "no connected node can test it"),
        (
            "/v1/bramble/registries/nas",
            json!({"username": "ann", "password": "sesame"}),
            "a dot or a port",
        ),
    ] {
        let response = root(&node, "PUT", path, &body).await;
        assert!(response.status >= 400 && response.text.contains(expected), "{}", response.text);
        assert!(!response.text.contains("sesame"), "{}", response.text);
    }
    for (mirror, expected) in
        [("mirror.lan", "https://HOST"), ("https://ann:sesame@mirror.lan", "password")]
    {
        let response =
            root(&node, "PATCH", "/v1/bramble/settings", &json!({"registry-mirrors": mirror}))
                .await;
        assert!(response.status == 422 && response.text.contains(expected), "{}", response.text);
    }
    assert_eq!(root(&node, "GET", "/v1/bramble/registries", &json!({})).await.json(), json!([]));
}
