//! Resolves image tags at their registries, and updates apps to the digests that were pulled last.

use super::{open, parse};
use crate::api::call::RequestContext;
use crate::api::change;
use crate::api::error::ApiError;
use crate::api::transport::reply::{self, Reply};
use crate::propose::ProposeError;
use axum::body::Body;
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::level;
use bramble_core::model::{AgentId, App, AppId, State, pinned_reference, qualified_name};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::native::{AppImage, PullPolicy, PullRequest, ResolvedImage, UpdateRequest};
use futures_util::StreamExt;
use http::StatusCode;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of images in one request, and of those that are resolved at the same time.
const IMAGES_MAX: usize = 1000;
const CONCURRENT_IMAGES_MAX: usize = 8;
/// Nodes may differ in their registry credentials and in the images that were loaded onto them.
const AGENTS_PER_IMAGE_MAX: usize = 3;
/// How long all agents together may take for one image.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);
const FEATURES: &str = "image updates";

/// `POST pulls`.
pub(in crate::api) async fn pull(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let PullRequest { images, policy } = parse(call, body).await?;
    call.require_level(level::DOCKER_LIFECYCLE, FEATURES)?;
    if images.len() > IMAGES_MAX {
        return Err(ApiError::Argument(format!(
            "images: list at most {IMAGES_MAX} in one request"
        )));
    }
    Ok(reply::json(StatusCode::OK, &resolve_all(call, images, policy).await?))
}

/// Resolves images, and records their digests unless the policy only checks.
pub(super) async fn resolve_all(
    call: &RequestContext,
    images: Vec<String>,
    policy: PullPolicy,
) -> Result<Vec<ResolvedImage>, ApiError> {
    let lookups: Vec<_> = images.into_iter().map(|image| resolve(call, image, policy)).collect();
    let resolved: Vec<ResolvedImage> =
        futures_util::stream::iter(lookups).buffered(CONCURRENT_IMAGES_MAX).collect().await;
    let digests: BTreeMap<String, String> = call.api().store.read(|state| {
        let tags = resolved
            .iter()
            .filter(|found| !found.image.contains('@') && policy != PullPolicy::Check);
        let changed =
            tags.filter(|found| state.pulled_digest(&found.image) != found.digest.as_deref());
        changed
            .filter_map(|found| Some((qualified_name(&found.image), found.digest.clone()?)))
            .collect()
    });
    if !digests.is_empty() {
        change::commit(call, Command::RecordTags { digests }).await?;
    }
    Ok(resolved)
}

async fn resolve(call: &RequestContext, image: String, policy: PullPolicy) -> ResolvedImage {
    let connected = call.api().streams.connected();
    let (agents, known, is_loaded) = call.api().store.read(|state| {
        let known = state.pulled_digest(&image).map(|digest| pinned_reference(&image, digest));
        (likely_holders(state, &image, connected), known, !state.image_digests(&image).is_empty())
    });
    let refresh = policy != PullPolicy::Missing && !is_loaded;
    let reference = known.filter(|_| !refresh).unwrap_or_else(|| image.clone());
    let request = StreamRequest::InspectImage { reference, refresh };
    let failed = |error: String| ResolvedImage { error: Some(error), ..ResolvedImage::default() };
    let mut found = failed("no connected node can look up images".into());
    let ask = async {
        for agent in agents.iter().take(AGENTS_PER_IMAGE_MAX) {
            let response = async {
                open(call.api(), agent, request.clone())
                    .await?
                    .read_response()
                    .await
                    .map_err(ApiError::Stream)
            };
            found = response.await.unwrap_or_else(|error| failed(error.to_string()));
            if found.error.is_none() {
                break;
            }
        }
    };
    if tokio::time::timeout(RESOLVE_TIMEOUT, ask).await.is_err() {
        found = failed(format!(
            "the registry did not respond within {} seconds",
            RESOLVE_TIMEOUT.as_secs()
        ));
    }
    ResolvedImage { image, digest: found.digest.take().filter(|_| !is_loaded), ..found }
}

/// Returns the agents that can inspect images, first those that run this one.
fn likely_holders(state: &State, image: &str, mut agents: Vec<AgentId>) -> Vec<AgentId> {
    let name = qualified_name(image);
    let users = state.apps.values().filter(|record| record.app.images().any(|used| used == name));
    let tasks =
        users.flat_map(|record| state.instances_of(&record.app.id)).filter_map(|i| i.task.as_ref());
    let running: Vec<&AgentId> = tasks.map(|task| &task.agent_id).collect();
    agents.retain(|id| {
        state.agents.get(id).is_some_and(|agent| agent.level >= level::DOCKER_LIFECYCLE)
    });
    agents.sort_by_cached_key(|id| !running.contains(&id));
    agents
}

/// `GET updates`.
pub(in crate::api) fn list(call: &RequestContext) -> Reply {
    let images: Vec<AppImage> = call.api().store.read(|state| {
        let apps = state.apps.values().map(|record| &*record.app);
        apps.flat_map(|app| app.tagged_images().map(move |image| view(state, app, image))).collect()
    });
    reply::json(StatusCode::OK, &images)
}

fn view(state: &State, app: &App, image: String) -> AppImage {
    let loaded_at = state.image_names.get(&image).map(|name| name.since);
    let mut tasks =
        state.instances_of(&app.id).filter_map(|instance| instance.task.as_ref()?.started_at);
    AppImage {
        app: app.id.to_string(),
        digest: state.recorded_digest(app, &image).map(str::to_string),
        pulled_digest: state.pulled_digest(&image).map(str::to_string),
        loaded: loaded_at.is_some(),
        reloaded: loaded_at.is_some_and(|at| tasks.any(|started_at| started_at < at)),
        image,
    }
}

/// `POST updates?force=`: one deployment gives the apps the digests that were pulled last.
pub(in crate::api) async fn update(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let UpdateRequest { apps } = parse(call, body).await?;
    call.require_level(level::DOCKER_LIFECYCLE, FEATURES)?;
    let _guard = call.shared.edit_locks.lock_all().await;
    let changes = call.api().store.read(|state| {
        let change = |name: &String| {
            let id = AppId::new(format!("/{}", name.trim_matches('/')));
            let mut app = App::clone(
                &state
                    .apps
                    .get(&id)
                    .ok_or_else(|| ProposeError::Rejected(Rejection::AppUnknown(id.clone())))?
                    .app,
            );
            for image in app.tagged_images().collect::<Vec<_>>() {
                let pulled = state
                    .pulled_digest(&image)
                    .filter(|digest| state.recorded_digest(&app, &image) != Some(digest));
                if let Some(digest) = pulled {
                    app.image_digests.insert(image, digest.into());
                }
            }
            Ok::<_, ProposeError>(AppChange::Update(app))
        };
        apps.iter().map(change).collect::<Result<Vec<_>, _>>()
    })?;
    let started = change::change_apps(call, changes, call.query.flag("force", false)).await?;
    Ok(change::result(StatusCode::OK, &started))
}
