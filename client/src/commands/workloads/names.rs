//! Finds the apps that a name on the command line stands for.

use crate::api::Client;
use crate::api::marathon::App;
use crate::output::note;
use anyhow::Result;
use bramble_compose::{AppNames, project_id};
use bramble_core::model::{LABEL_PROJECT, LABEL_WORKING_DIR};
use bramble_protocol::operations as op;
use http::StatusCode;

/// Returns the apps of a project or group, a service of the project in the current directory, or the app
/// with a `container_name`. The list is empty for an app ID and for a name that is none of these.
pub async fn resolve(client: &Client, name: &str) -> Result<Vec<App>> {
    let Some(apps) = candidates(client, name).await? else { return Ok(Vec::new()) };
    let container = apps.iter().find(|app| has_container_name(app, name)).map(|app| app.id.clone());
    let apps = select(apps, name, &directory());
    if let Some(id) = container.filter(|id| apps.iter().any(|app| app.id != *id)) {
        note!(
            "note: {name} is taken as the project. For the container of that name, use {}",
            &id[1..]
        );
    }
    if apps.is_empty() {
        return Ok(Vec::from_iter(by_id(client, name).await));
    }
    Ok(apps)
}

/// Returns the apps that have this name, unless it is the ID of an app, a pod or a task.
async fn candidates(client: &Client, name: &str) -> Result<Option<Vec<App>>> {
    let is_unknown = |error: crate::api::ClientError| {
        matches!(error.status(), Some(StatusCode::NOT_FOUND | StatusCode::UNPROCESSABLE_ENTITY))
    };
    if name.contains(".instance-")
        || !client.app(name).await.is_err_and(is_unknown)
        || client.pod(name).await.is_ok()
    {
        return Ok(None);
    }
    Ok(Some(client.list_apps(op::ListApps::new().name(Some(name))).await?.parse()?.apps))
}

fn directory() -> std::path::PathBuf {
    std::env::current_dir().and_then(|path| path.canonicalize()).unwrap_or_default()
}

fn names_of(app: &App) -> AppNames<'_> {
    let networks = app.networks.iter().map(|network| &network.labels).collect();
    AppNames { id: &app.id, labels: &app.labels, networks }
}

/// Returns whether an app's only container has this Docker name. The app need not have an instance.
fn has_container_name(app: &App, name: &str) -> bool {
    app.instances <= 1 && names_of(app).is_container(name)
}

/// Finds the app whose only container has this Docker ID.
async fn by_id(client: &Client, id: &str) -> Option<App> {
    let found =
        client.call(op::ListContainers::new().name(Some(id))).await.ok()?.parse().ok()?.pop()?;
    app(client, &found.app).await.filter(|app| app.instances <= 1)
}

pub async fn app(client: &Client, id: &str) -> Option<App> {
    client.app(id).await.ok()?.parse().ok()?.app
}

/// Finds the single container for a task ID as `ps` prints it. An earlier task of a running app stands for nothing.
pub async fn owner_of_task(client: &Client, id: &str) -> Option<App> {
    let (name, instance) = id.split_once(".instance-")?;
    let owner = app(client, &name.replace('_', "/")).await.filter(App::has_docker_lifecycle)?;
    let is_short = !instance.contains('.');
    let is_current =
        owner.tasks.iter().any(|task| task.id == id || (is_short && task.id.starts_with(id)));
    (owner.instances == 0 || (owner.instances == 1 && is_current)).then_some(owner)
}

/// Returns the ID of the app whose only container has this Docker name or ID.
pub async fn container(client: &Client, name: &str) -> Option<String> {
    let mut apps = candidates(client, name).await.ok()??;
    apps.retain(|app| has_container_name(app, name));
    match &apps[..] {
        [] => Some(by_id(client, name).await?.id),
        [app] => Some(app.id.clone()),
        _ => None,
    }
}

/// For commands that take one task, so that a container wins over a project. Returns the name itself unless it
/// stands for one app.
pub async fn resolve_one(client: &Client, name: &str) -> String {
    let mut apps = candidates(client, name).await.ok().flatten().unwrap_or_default();
    if apps.iter().any(|app| has_container_name(app, name)) {
        apps.retain(|app| has_container_name(app, name));
    }
    match &select(apps, name, &directory())[..] {
        [app] => app.id.clone(),
        _ => name.into(),
    }
}

fn select(mut apps: Vec<App>, name: &str, directory: &std::path::Path) -> Vec<App> {
    let is_member = |app: &App| names_of(app).is_member_of(name);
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
        is_here && names_of(app).is_service(name)
    };
    let has_alias = |app: &App| names_of(app).has_alias(name);
    if apps.iter().any(is_member) {
        apps.retain(is_member);
    } else if apps.iter().any(is_local_service) {
        apps.retain(is_local_service);
    } else {
        let is_named = apps.iter().any(|app| has_container_name(app, name));
        apps.retain(|app| if is_named { has_container_name(app, name) } else { has_alias(app) });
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
    use bramble_core::model::NETWORK_LABEL_ALIASES;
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
