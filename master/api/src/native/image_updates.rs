//! The endpoints that resolve image tags and update apps.

use super::parse;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::{AppChange, Rejection};
use bramble_core::level;
use bramble_core::model::{App, AppId, State};
use bramble_master::image_updates::{prepare, resolve_all};
use bramble_master::propose::ProposeError;
use bramble_protocol::native::{AppImage, PullRequest, StartedUpdate};
use bramble_protocol::timestamp;
use http::StatusCode;

/// Maximum number of images in one request.
const IMAGES_MAX: usize = 1000;
const FEATURES: &str = "image updates";

/// `POST pulls`. Anyone who may deploy could have a tag pulled, so no further permission is needed.
pub(crate) async fn pull(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let request: PullRequest = parse(call, body).await?;
    call.require_level(level::DOCKER_LIFECYCLE, FEATURES)?;
    if request.images.len() > IMAGES_MAX {
        return Err(ApiError::Argument(format!(
            "images: list at most {IMAGES_MAX} in one request"
        )));
    }
    let resolved = resolve_all(&call.api().leader()?, request).await;
    Ok(reply::json(StatusCode::OK, &resolved?))
}

pub(crate) fn list(call: &RequestContext) -> Reply {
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

/// `POST updates/{app}?force=`: deploys the digests that were pulled last, or else restarts the app, which
/// gives it the images that were loaded last.
pub(crate) async fn update(
    call: &RequestContext,
    id: &AppId,
    force: bool,
) -> Result<Reply, ApiError> {
    call.require_level(level::DOCKER_LIFECYCLE, FEATURES)?;
    let _guard = call.shared.edit_locks.lock_all().await;
    let found = call.api().store.read(|state| {
        let app = &state.apps.get(id).ok_or_else(|| Rejection::AppUnknown(id.clone()))?.app;
        let locks = state.locked_by([id]);
        let is_free = force || locks.is_empty();
        is_free.then(|| (app.clone(), state.updated_app(app))).ok_or(Rejection::Locked(locks))
    });
    let (app, updated) = found.map_err(ProposeError::Rejected)?;
    let (change, update) = match updated {
        Some(updated) => {
            let (change, update) = prepare(&call.api().leader()?, updated).await?;
            (change, Some(update))
        }
        None => (AppChange::Restart(id.clone()), None),
    };
    let started = change::change_app(call, change, force).await?;
    let response = StartedUpdate {
        deployment_id: started.id.to_string(),
        version: timestamp::format(started.version),
        previous_version: update.as_ref().map(|update| timestamp::format(update.previous)),
        may_migrate_data: app.may_migrate_data(),
        restore_commands: update.iter().flat_map(|update| update.data_commands()).collect(),
    };
    Ok(reply::json(StatusCode::OK, &response))
}
