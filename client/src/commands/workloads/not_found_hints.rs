//! Improves "app not found" errors when the name belongs to a group, pod or job.

use crate::api::marathon::Group;
use crate::api::{Client, ClientError};
use crate::commands::listings::Kind;
use anyhow::{Error, Result};
use bramble_core::remedy::Operation;
use bramble_protocol::operations as op;
use http::StatusCode;

/// Replaces an "app not found" error with a hint if `name` is another kind of object.
pub async fn explained(client: &Client, name: &str, result: Result<u8>) -> Result<u8> {
    match result {
        Err(error) => Err(Box::pin(with_hint(client, name, error)).await),
        success => success,
    }
}

async fn with_hint(client: &Client, name: &str, error: Error) -> Error {
    let status = error.downcast_ref::<ClientError>().and_then(ClientError::status);
    if status != Some(StatusCode::NOT_FOUND) {
        return error;
    }
    let status = StatusCode::NOT_FOUND;
    if let Ok(response) = client.group(name).await {
        let group = response.parse().unwrap_or_default();
        return ClientError::Refused { status, message: group_hint(name, &group) }.into();
    }
    if client.pod(name).await.is_ok() {
        let message = format!(
            "{name} is a pod. Pods support `deploy`, `scale`, `stop`, `start`, `inspect`, \
             `why`, `ps`, `logs`, `exec` \
             and `rm`"
        );
        return ClientError::Refused { status, message }.into();
    }
    with_job_hint(client, name, error).await
}

/// Replaces a "not found" error for an app or task with a hint if `name` is a job or a typo.
pub async fn with_job_hint(client: &Client, name: &str, error: Error) -> Error {
    let status = StatusCode::NOT_FOUND;
    let unknown = error.downcast_ref::<ClientError>().and_then(ClientError::status) == Some(status);
    if !unknown {
        return error;
    }
    if client.call(op::GetJob::new(name)).await.is_err() {
        let suggestion = Kind::App.suggestion(client, name).await;
        return ClientError::Refused { status, message: format!("{error:#}{suggestion}") }.into();
    }
    let message = format!(
        "{name} is a job. Use `{}`, `{}`, or see `bramble job --help`",
        Operation::JobLogs { job: name.into(), follow: false },
        Operation::RemoveJob { job: name.into() }
    );
    ClientError::Refused { status, message }.into()
}

fn group_hint(name: &str, group: &Group) -> String {
    let mut apps = Vec::new();
    collect(group, &mut apps);
    if apps.is_empty() {
        format!("{name} is a group without apps")
    } else {
        format!("{name} is a group. Specify one of its apps: {}", apps.join(", "))
    }
}

fn collect<'a>(group: &'a Group, apps: &mut Vec<&'a str>) {
    apps.extend(group.apps.iter().map(|app| app.id.as_str()));
    group.groups.iter().for_each(|group| collect(group, apps));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;
    use serde_json::json;

    #[test]
    fn a_group_names_its_apps() {
        let group = json!({"id": "/shop", "apps": [{"id": "/shop/web"}],
            "groups": [{"apps": [{"id": "/shop/db/main"}]}]});
        let hint = group_hint("shop", &fixture(group));
        assert_eq!(hint, "shop is a group. Specify one of its apps: /shop/web, /shop/db/main");
        assert_eq!(
            group_hint("shop", &fixture(json!({"apps": []}))),
            "shop is a group without apps"
        );
    }
}
