//! Finds the apps that a name on the command line stands for.

use crate::api::Client;
use crate::api::marathon::App;
use anyhow::Result;
use bramble_compose::project_id;
use bramble_core::model::{LABEL_PROJECT, LABEL_WORKING_DIR, NETWORK_LABEL_ALIASES};
use http::StatusCode;

/// Returns the apps of a project or group, a service of the project in the current directory, or the app
/// with a `container_name`. The list is empty for an app ID and for a name that is none of these.
pub async fn resolve(client: &Client, name: &str) -> Result<Vec<App>> {
    let is_unknown = |error: crate::api::ClientError| error.status() == Some(StatusCode::NOT_FOUND);
    if name.contains(".instance-") || !client.app(name).await.is_err_and(is_unknown) {
        return Ok(Vec::new());
    }
    let directory =
        std::env::current_dir().and_then(|path| path.canonicalize()).unwrap_or_default();
    let apps = select(client.apps().await?.parse()?.apps, name, &directory);
    Ok(if !apps.is_empty() && client.pod(name).await.is_ok() { Vec::new() } else { apps })
}

/// Like [`resolve`], for commands that take one task: returns the name itself unless it stands for one app.
pub async fn resolve_one(client: &Client, name: &str) -> String {
    match &resolve(client, name).await.unwrap_or_default()[..] {
        [app] => app.id.clone(),
        _ => name.into(),
    }
}

fn select(mut apps: Vec<App>, name: &str, directory: &std::path::Path) -> Vec<App> {
    let (group, short) = (format!("/{}/", name.trim_matches('/')), project_id(name));
    let is_member = |app: &App| {
        app.id.starts_with(&group)
            || (!name.contains('/') && app.labels.get(LABEL_PROJECT) == Some(&short))
    };
    let is_local_service = |app: &App| {
        let is_here = match app.labels.get(LABEL_WORKING_DIR) {
            Some(own) => directory == own.as_str(),
            None => {
                app.labels.get(LABEL_PROJECT)
                    == directory
                        .file_name()
                        .map(|name| project_id(&name.to_string_lossy()))
                        .as_ref()
            }
        };
        is_here
            && app.labels.contains_key(LABEL_PROJECT)
            && app.id.rsplit('/').next() == Some(&short)
    };
    let has_alias = |app: &App| {
        let aliases =
            app.networks.iter().filter_map(|network| network.labels.get(NETWORK_LABEL_ALIASES));
        aliases.flat_map(|all| all.split(',')).any(|alias| alias.eq_ignore_ascii_case(name))
    };
    if apps.iter().any(is_member) {
        apps.retain(is_member);
    } else if apps.iter().any(is_local_service) {
        apps.retain(is_local_service);
    } else {
        apps.retain(has_alias);
        apps.truncate(usize::from(apps.len() == 1));
    }
    apps
}

/// Splits apps into layers, each of which depends only on earlier ones.
pub fn in_start_order(mut apps: Vec<App>) -> Vec<Vec<App>> {
    let mut layers = Vec::new();
    while !apps.is_empty() {
        let ids: Vec<String> = apps.iter().map(|app| app.id.clone()).collect();
        let (free, waiting): (Vec<App>, Vec<App>) =
            apps.into_iter().partition(|app| !app.dependencies.iter().any(|id| ids.contains(id)));
        // The API rejects cycles.
        let (layer, rest) = if free.is_empty() { (waiting, free) } else { (free, waiting) };
        layers.push(layer);
        apps = rest;
    }
    layers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;
    use serde_json::json;

    #[test]
    fn names_of_projects_services_and_containers() {
        let app = |id: &str, project: &str, alias: &str| json!({"id": id, "labels": {LABEL_PROJECT: project}, "networks": [{"labels": {NETWORK_LABEL_ALIASES: alias}}]});
        let apps = json!([
            app("/shop/db", "shop", "pg,sql"),
            app("/shop/web", "shop", ""),
            app("/blog/db", "blog", "sql")
        ]);
        for (name, directory, found) in [
            ("shop", "/", "/shop/db /shop/web"),
            ("db", "/srv/blog", "/blog/db"),
            ("db", "/", ""),
            ("pg", "/", "/shop/db"),
            ("sql", "/", ""),
        ] {
            let ids: Vec<String> = select(fixture(apps.clone()), name, directory.as_ref())
                .into_iter()
                .map(|app| app.id)
                .collect();
            assert_eq!(ids.join(" "), found, "{name} in {directory}");
        }
    }
}
