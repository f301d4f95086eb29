//! Translates a `docker run` command or a Compose file into an app or group definition.

use super::tunnels;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_compose::{
    Cluster, ExistingVolume, Input, Plan, Project, Sources, Storage, TranslateError, Translation,
    add_image_volumes, looks_like_run, plan,
};
use bramble_core::level;
use bramble_core::model::{App, GroupId, LABEL_PROJECT, Offer, Permission, Role, State};
use bramble_master::image_updates::resolve_all;
use bramble_protocol::native::{
    PullPolicy, PullRequest, ResolvedImage, TranslatedDefinition, Tunnels,
};
use bramble_protocol::rest::app::canonical;
use http::StatusCode;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// `POST translate?project=`: the body is a `docker run` line or a compose file.
pub(crate) async fn translate(
    call: &RequestContext,
    body: Body,
    project: Option<&str>,
) -> Result<Reply, ApiError> {
    let bytes = body::read(&call.headers, body).await?;
    let text = String::from_utf8(bytes).map_err(|_| {
        ApiError::Argument("the text is not valid UTF-8. Save the file as UTF-8".into())
    })?;
    let project = project.unwrap_or_default().to_string();
    let is_project = !looks_like_run(&text);
    let (apps, cluster) = cluster(call);
    let is_current = cluster.is_current;
    let work = move || {
        let cluster =
            Cluster { apps: apps.iter().map(|app| json!(canonical(app))).collect(), ..cluster };
        // The project must not read this node's files or environment variables.
        let loaded = is_project.then(|| Project::load(Sources::of(&[("", &text)]))).transpose()?;
        let input = match &loaded {
            Some(loaded) => Input::Compose { project: loaded, name: &project },
            None => Input::RunLines(&text),
        };
        plan(input, &cluster)
    };
    let invalid = |error: TranslateError| ApiError::Argument(error.to_string());
    // Translating a large file is slow enough to block the async runtime.
    let result = tokio::task::spawn_blocking(work).await.map_err(|_| ApiError::TooManyRequests)?;
    let Translation { mut apps, mut notes, resources, always_pulled, .. } =
        match result.map_err(invalid)? {
            Plan::Ready(translation) => translation,
            Plan::Migration(migration) => {
                let problems = match tunnels::check(call).await {
                    Ok(tunnels) => problems(&tunnels),
                    Err(error) => vec![format!("the test failed: {error}")],
                };
                migration.decide(&problems).map_err(invalid)?
            }
        };
    for (name, volume) in resources.volumes.iter().filter(|(_, volume)| !volume.settings.is_empty())
    {
        let verb = if volume.exists { "update" } else { "create" };
        let settings = volume.settings.iter();
        let flags = settings.map(|(key, value)| format!(" --{} {value}", key.replace('_', "-")));
        let flags: String = flags.collect();
        notes.push(format!(
            "volume {name}: only `bramble deploy` applies x-bramble. Use it, or first run \
             `bramble volume {verb} {name}{flags}`"
        ));
    }
    if is_current {
        notes.extend(complete_from_images(call, &mut apps, always_pulled).await?);
    }
    if is_project {
        apps.iter_mut().for_each(label_with_project);
    }
    let response = TranslatedDefinition { definition: Translation::definition(apps), notes };
    Ok(reply::json(StatusCode::OK, &response))
}

/// Returns the apps that the client may see, and the other facts that a translation depends on.
fn cluster(call: &RequestContext) -> (Vec<Arc<App>>, Cluster) {
    let (tunnels, offers) = (tunnels::status(call), call.api().leader_state.offers.current());
    let read = |state: &State| {
        let networks = state.overlay.networks.iter();
        let cluster = Cluster {
            apps: Vec::new(),
            api_port: Some(call.shared.port),
            supports_networks: tunnels.supported,
            networks: networks.map(|(name, record)| (name.clone(), record.internal)).collect(),
            tunnel_problems: problems(&tunnels),
            storage: storage(state),
            is_current: state.all_nodes_support(level::DOCKER_LIFECYCLE),
            removes_orphans: false,
            has_several_nodes: state.agents.len() > 1,
            permissions: permissions(state, &offers),
        };
        (state.apps.values().map(|record| record.app.clone()).collect(), cluster)
    };
    let limited =
        call.principal.user().filter(|login| !login.permissions.contains_key(&GroupId::root()));
    call.api().store.read(|state| match limited {
        Some(login) => read(&state.filtered_for_user(&login.name, &login.permissions)),
        None => read(state),
    })
}

/// Returns the permissions that some node has, if all nodes have reported theirs.
fn permissions(state: &State, offers: &[Offer]) -> Option<BTreeSet<Permission>> {
    let is_granted =
        |permission: &Permission| offers.iter().any(|offer| !offer.denied.contains(permission));
    let granted = [Permission::HostVolumes, Permission::Privileged].into_iter().filter(is_granted);
    (!offers.is_empty() && offers.len() >= state.agents.len()).then(|| granted.collect())
}

/// Adds the volumes that the images declare, and returns the warnings. Only a user who may deploy can have tags looked up.
async fn complete_from_images(
    call: &RequestContext,
    apps: &mut [Value],
    always_pulled: Vec<String>,
) -> Result<Vec<String>, ApiError> {
    if call
        .principal
        .user()
        .is_some_and(|login| login.permissions.values().max() < Some(&Role::Operate))
    {
        return Ok(Vec::new());
    }
    let images: BTreeSet<&str> =
        apps.iter().filter_map(|app| app["container"]["docker"]["image"].as_str()).collect();
    let others = images
        .into_iter()
        .map(str::to_string)
        .filter(|image| !always_pulled.contains(image))
        .collect();
    let (leader, mut declared, mut warnings) = (call.api().leader()?, BTreeMap::new(), Vec::new());
    for (images, policy) in [(others, PullPolicy::Missing), (always_pulled, PullPolicy::Always)] {
        let resolved = resolve_all(&leader, PullRequest { images, policy, dry_run: false }).await?;
        warnings.extend(resolved.iter().filter_map(ResolvedImage::warning));
        declared.extend(resolved.into_iter().map(|image| (image.image, image.volumes)));
    }
    let deployed: Vec<Value> = cluster(call)
        .0
        .iter()
        .filter(|app| app.is_resident())
        .map(|app| json!(canonical(app)))
        .collect();
    add_image_volumes(apps, &declared, &deployed);
    Ok(warnings)
}

fn storage(state: &State) -> Option<Storage> {
    let volumes = state.volumes.iter().map(|(id, volume)| ExistingVolume {
        id: id.to_string(),
        name: volume.instance_of.is_none().then(|| volume.name.clone()),
        app: volume.instance_of.as_ref().map(ToString::to_string),
        description: String::new(),
    });
    let is_supported = state.supports(level::VOLUMES)
        && state.agents.values().all(|agent| agent.storage.is_some());
    is_supported.then(|| Storage {
        volumes: volumes.collect(),
        keeps_persistent_volumes: true,
        ..Storage::default()
    })
}

fn problems(tunnels: &Tunnels) -> Vec<String> {
    let problems = tunnels.problems.iter();
    problems
        .map(|problem| format!("{}: {} ({})", problem.node, problem.message, problem.fix))
        .collect()
}

/// Sets the label through which a project's networks are removed with its last app.
fn label_with_project(app: &mut Value) {
    let group = app["id"].as_str().and_then(|id| id.split('/').nth(1)).map(str::to_string);
    app["labels"][LABEL_PROJECT] = json!(group);
}
