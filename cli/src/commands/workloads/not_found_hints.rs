//! Improves "app not found" errors when the name belongs to a group, pod or job.

use crate::client::{Client, ClientError};
use crate::commands::batch::runs;
use crate::commands::{encode, list, text};
use anyhow::Error;
use http::StatusCode;
use serde_json::Value;

/// Replaces an "app not found" error with a hint if `name` is another kind of object.
pub async fn with_hint(client: &Client, name: &str, error: Error) -> Error {
    let status = error.downcast_ref::<ClientError>().and_then(ClientError::status);
    if status != Some(StatusCode::NOT_FOUND) {
        return error;
    }
    let path = encode(name.trim_matches('/'));
    let status = StatusCode::NOT_FOUND;
    if let Ok(group) = client.get(&format!("/v2/groups/{path}")).await {
        return ClientError::Refused { status, message: group_hint(name, &group) }.into();
    }
    if client.get(&format!("/v2/pods/{path}")).await.is_ok() {
        let message = format!(
            "{name} is a pod. Pods support `deploy`, `scale`, `why`, `ps`, `logs`, `exec` \
             and `rm`"
        );
        return ClientError::Refused { status, message }.into();
    }
    with_job_hint(client, name, error).await
}

/// Replaces a "not found" error for an app or task with a hint if `name` is a job.
pub async fn with_job_hint(client: &Client, name: &str, error: Error) -> Error {
    let status = StatusCode::NOT_FOUND;
    let unknown = error.downcast_ref::<ClientError>().and_then(ClientError::status) == Some(status);
    if !unknown || client.get(&runs::path(name)).await.is_err() {
        return error;
    }
    let message = format!(
        "{name} is a job. Use `bramble job logs {name}`, `bramble job rm {name}`, or see `bramble job --help`"
    );
    ClientError::Refused { status, message }.into()
}

fn group_hint(name: &str, group: &Value) -> String {
    let mut apps = Vec::new();
    collect(group, &mut apps);
    match apps.is_empty() {
        true => format!("{name} is a group without apps"),
        false => format!("{name} is a group. Specify one of its apps: {}", apps.join(", ")),
    }
}

fn collect<'a>(group: &'a Value, apps: &mut Vec<&'a str>) {
    apps.extend(list(group, "apps").iter().map(|app| text(app, "id")));
    list(group, "groups").iter().for_each(|group| collect(group, apps));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_group_names_its_apps() {
        let group = json!({"id": "/shop", "apps": [{"id": "/shop/web"}],
            "groups": [{"apps": [{"id": "/shop/db/main"}]}]});
        let hint = group_hint("shop", &group);
        assert_eq!(hint, "shop is a group. Specify one of its apps: /shop/web, /shop/db/main");
        assert_eq!(group_hint("shop", &json!({"apps": []})), "shop is a group without apps");
    }
}
