//! Creates, replaces and deletes pods. Each change starts one deployment.

use super::read::unknown;
use crate::call::RequestContext;
use crate::change::{self, StartedDeployment};
use crate::error::ApiError;
use crate::native;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::{AppChange, Rejection};
use bramble_core::model::{App, AppId, Time};
use bramble_master::propose::ProposeError;
use bramble_protocol::normalize::{normalize_pod, pod_violations, resolve_id};
use bramble_protocol::operations as op;
use bramble_protocol::rest::error::{FieldError, fields};
use bramble_protocol::rest::parse;
use bramble_protocol::rest::pod::{PodUpdate, pod};
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;

/// `POST /v2/pods`.
pub(crate) async fn create(
    call: &RequestContext,
    op: &op::CreatePod,
    body: Body,
) -> Result<Reply, ApiError> {
    let value = call.definition(body::json(&call.headers, body).await?);
    let no_id = || FieldError::new("/id", "error.path.missing");
    let update = parse::pod_update(&value).map_err(|mut details| {
        if value.is_object() && value.get("id").is_none() {
            details.push(no_id());
        }
        ApiError::WrongType { details }
    })?;
    let id =
        id_from_body(&update)?.ok_or_else(|| ApiError::WrongType { details: vec![no_id()] })?;
    let app = definition(&update, id.clone(), None, call.api().store.now())?;
    if op.dry_run {
        if call.api().store.read(|state| state.pod(&id).is_some()) {
            return Err(ProposeError::Rejected(Rejection::PodExists(id)).into());
        }
        return Ok(native::dry_run(call, &app));
    }
    let started = change::change_app(call, AppChange::Create(app.clone()), op.force).await?;
    let mut response = stored_pod_response(call, app, StatusCode::CREATED, &started);
    let host = call.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.map_or_else(|| call.shared.address(), str::to_string);
    if let Ok(location) = HeaderValue::try_from(format!("http://{host}/v2/pods{id}")) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Returns the change with which a pod replaces the deployed one.
pub(crate) fn replacement(call: &RequestContext, body: &Value) -> Result<AppChange, ApiError> {
    let update = parse::pod_update(body).map_err(|details| ApiError::WrongType { details })?;
    let no_id = || not_valid(FieldError::new("/id", "error.path.missing"));
    let id = id_from_body(&update)?.ok_or_else(no_id)?;
    let current = call.api().store.read(|state| state.pod(&id).map(|record| record.app.clone()));
    let app = definition(&update, id, current.as_deref(), call.api().store.now())?;
    Ok(if current.is_some() { AppChange::Update(app) } else { AppChange::Create(app) })
}

/// `PUT /v2/pods/{id}`: replaces the whole definition.
pub(crate) async fn put(
    call: &RequestContext,
    path: AppId,
    op: &op::PutPod,
    body: Body,
) -> Result<Reply, ApiError> {
    let update = read(call, body).await?;
    let id = resolve_id(path.as_str(), "/").map_err(not_valid)?;
    if let Some(body_id) = id_from_body(&update)?
        && body_id != id
    {
        return Err(ApiError::PodIdMismatch { path: id, own: body_id });
    }
    let _guard = call.shared.edit_locks.lock_app(&id).await;
    let current = call.api().store.read(|state| state.pod(&id).map(|record| record.app.clone()));
    let app = definition(&update, id, current.as_deref(), call.api().store.now())?;
    if op.dry_run {
        return Ok(native::dry_run(call, &app));
    }
    let change = match current {
        Some(_) => AppChange::Update(app.clone()),
        None => AppChange::Create(app.clone()),
    };
    let started = change::change_app(call, change, op.force).await?;
    Ok(stored_pod_response(call, app, StatusCode::OK, &started))
}

/// `DELETE /v2/pods/{id}`: responds immediately. The pod is gone when its deployment finishes.
pub(crate) async fn delete(
    call: &RequestContext,
    id: AppId,
    op: &op::RemovePod,
) -> Result<Reply, ApiError> {
    let _guard = call.shared.edit_locks.lock_app(&id).await;
    if call.api().store.read(|state| state.pod(&id).is_none()) {
        return Err(unknown(&id));
    }
    let started = change::change_app(call, AppChange::Remove(id.clone()), op.force).await?;
    if op.wipe {
        change::wipe(call, |pod| *pod == id).await?;
    }
    let mut response = change::with_header(reply::empty(StatusCode::ACCEPTED), &started);
    if let Ok(location) = HeaderValue::from_str(started.id.as_str()) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Responds with the stored pod, or with the submitted definition if a concurrent change has
/// already removed the pod.
fn stored_pod_response(
    call: &RequestContext,
    app: App,
    status: StatusCode,
    started: &StartedDeployment,
) -> Reply {
    let stored = call.api().store.read(|state| state.pod(&app.id).map(|record| record.app.clone()));
    let app = stored.unwrap_or_else(|| App { version: started.version, ..app }.into());
    change::with_header(reply::json(status, &pod(&app)), started)
}

async fn read(call: &RequestContext, body: Body) -> Result<PodUpdate, ApiError> {
    let value = call.definition(body::json(&call.headers, body).await?);
    parse::pod_update(&value).map_err(|details| ApiError::WrongType { details })
}

fn id_from_body(update: &PodUpdate) -> Result<Option<AppId>, ApiError> {
    update.common.id.given().map(|text| resolve_id(text, "/")).transpose().map_err(not_valid)
}

fn definition(
    update: &PodUpdate,
    id: AppId,
    current: Option<&App>,
    now: Time,
) -> Result<App, ApiError> {
    let app = normalize_pod(update, id, now).map_err(|details| ApiError::NotValid { details })?;
    let violations = pod_violations(&app, current);
    if violations.is_empty() {
        Ok(app)
    } else {
        Err(ApiError::NotValid { details: fields(&violations) })
    }
}

fn not_valid(error: FieldError) -> ApiError {
    ApiError::NotValid { details: vec![error] }
}
