//! Creates, updates, rolls back, restarts and deletes apps.
//!
//! This module parses the request and builds the changes; `core` decides whether they are allowed.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use crate::transport::{accept, body};
use crate::{change, native};
use axum::body::Body;
use bramble_core::command::{AppChange, Rejection};
use bramble_core::model::{App, AppId, AppRecord, Time};
use bramble_core::validate::{self, Violation};
use bramble_master::propose::ProposeError;
use bramble_protocol::normalize::{normalize, resolve_id};
use bramble_protocol::operations as op;
use bramble_protocol::rest::app::AppView;
use bramble_protocol::rest::classic::{classic, is_classic};
use bramble_protocol::rest::error::{FieldError, fields};
use bramble_protocol::rest::parse;
use bramble_protocol::rest::update::AppUpdate;
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;
use std::collections::BTreeMap;

/// A request with its parsed JSON body.
struct Request<'a> {
    call: &'a RequestContext,
    force: bool,
    /// Whether fields that the update omits keep their current values.
    partial: bool,
    body: Value,
}

impl<'a> Request<'a> {
    async fn read(
        call: &'a RequestContext,
        body: Body,
        force: bool,
        partial: Option<bool>,
    ) -> Result<Request<'a>, ApiError> {
        let body = call.definition(body::json(&call.headers, body).await?);
        Ok(Request { call, force, partial: partial.unwrap_or(true), body })
    }

    /// Returns the store's current time.
    fn now(&self) -> Time {
        self.call.api().store.now()
    }

    fn record(&self, id: &AppId) -> Option<AppRecord> {
        self.call.api().store.read(|state| state.app(id).cloned())
    }

    /// Commits a change to one app and responds with its deployment.
    async fn finish_one(
        &self,
        status: StatusCode,
        app_change: AppChange,
    ) -> Result<Reply, ApiError> {
        let started = change::change_app(self.call, app_change, self.force).await?;
        Ok(change::result(status, &started))
    }

    /// Commits changes to a list of apps and responds with their deployment.
    async fn finish_many(&self, may_create: bool) -> Result<Reply, ApiError> {
        let updates = parse::app_updates(&self.body).map_err(wrong_type)?;
        let changes = changes_for_updates(self, &updates, may_create)?;
        let stopped = updates.iter().zip(&changes).filter(|(update, _)| update.only_stops());
        let stopped: Vec<AppId> = stopped.map(|(_, change)| change.app_id().clone()).collect();
        let started = change::change_apps(self.call, changes, self.force).await?;
        change::stay_stopped(self.call, stopped).await?;
        Ok(change::result(StatusCode::OK, &started))
    }
}

/// `POST /v2/apps`.
pub(crate) async fn create(
    call: &RequestContext,
    op: &op::CreateApp,
    body: Body,
) -> Result<Reply, ApiError> {
    let request = Request::read(call, body, op.force, None).await?;
    let update = parse::app_update(&request.body).map_err(|mut details| {
        if request.body.is_object() && request.body.get("id").is_none() {
            details.push(no_id(""));
        }
        wrong_type(details)
    })?;
    if let Some(error) = wrong_kind_error(&request.body) {
        return Err(ApiError::NotValid { details: vec![error] });
    }
    let app = new_app(&update, request.now())?;
    let id = app.id.clone();
    let api = request.call.api();
    if op.dry_run {
        if request.record(&id).is_some() {
            return Err(ProposeError::Rejected(Rejection::AppExists(id)).into());
        }
        return Ok(native::dry_run(call, &app));
    }
    let started = change::change_app(call, AppChange::Create(app.clone()), request.force).await?;
    // Respond with the stored app, which includes its version and service ports.
    let stored = api.store.read(|state| state.apps.get(&id).map(|record| record.app.clone()));
    let app = stored.unwrap_or_else(|| App { version: started.version, ..app }.into());
    let response = if is_classic(&request.body) {
        reply::typed(StatusCode::CREATED, accept::JSON, classic(&app, &request.body))
    } else {
        reply::json(StatusCode::CREATED, &AppView::created(&app, &started.id))
    };
    let mut response = change::with_header(response, &started);
    if let Some(location) = location(&request, &id) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Returns the app's URL, with the host name that the client used to reach this node.
fn location(request: &Request<'_>, id: &AppId) -> Option<HeaderValue> {
    HeaderValue::try_from(format!("http://{}/v2/apps{id}", request.call.host())).ok()
}

/// `PUT /v2/apps/{id}`: creates or updates the app, or rolls it back if the body has only
/// `version`.
pub(crate) async fn put(
    call: &RequestContext,
    id: AppId,
    op: &op::PutApp,
    body: Body,
) -> Result<Reply, ApiError> {
    let request = Request::read(call, body, op.force, op.partial_update).await?;
    let update = parse::app_update(&request.body).map_err(wrong_type)?;
    if update.rollback().is_some() {
        call.audit.mark_rollback();
    }
    // Hold the lock from the read until the commit, or a concurrent update would be lost.
    let _guard = call.shared.edit_locks.lock_app(&id).await;
    let record = request.record(&id);
    let current = record.as_ref().map(|record| record.app.as_ref());
    let change = change_for_update(
        &update,
        id,
        record.as_ref(),
        current,
        (request.partial, request.now()),
        "",
    )?;
    if op.dry_run
        && let AppChange::Create(app) | AppChange::Update(app) = &change
    {
        return Ok(native::dry_run(call, app));
    }
    let status = match change {
        AppChange::Create(_) => StatusCode::CREATED,
        _ => StatusCode::OK,
    };
    change::stay_stopped(call, update.only_stops().then(|| change.app_id().clone())).await?;
    request.finish_one(status, change).await
}

/// `PATCH /v2/apps/{id}`: updates an existing app and never creates one.
pub(crate) async fn patch(
    call: &RequestContext,
    id: AppId,
    force: bool,
    body: Body,
) -> Result<Reply, ApiError> {
    let request = Request::read(call, body, force, None).await?;
    let update = parse::app_update(&request.body).map_err(wrong_type)?;
    let _guard = call.shared.edit_locks.lock_app(&id).await;
    let record = request.record(&id).ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
    let change = change_for_update(
        &update,
        id,
        Some(&record),
        Some(&record.app),
        (true, request.now()),
        "",
    )?;
    change::stay_stopped(call, update.only_stops().then(|| change.app_id().clone())).await?;
    request.finish_one(StatusCode::OK, change).await
}

/// `PUT /v2/apps`: creates or updates several apps in a single deployment.
pub(crate) async fn put_many(
    call: &RequestContext,
    op: &op::PutApps,
    body: Body,
) -> Result<Reply, ApiError> {
    let request = Request::read(call, body, op.force, op.partial_update).await?;
    let _guard = call.shared.edit_locks.lock_all().await;
    request.finish_many(true).await
}

/// `PATCH /v2/apps`: updates several apps, all of which must exist.
pub(crate) async fn patch_many(
    call: &RequestContext,
    force: bool,
    body: Body,
) -> Result<Reply, ApiError> {
    let request = Request::read(call, body, force, None).await?;
    let _guard = call.shared.edit_locks.lock_all().await;
    request.finish_many(false).await
}

/// Returns the changes with which an array of apps replaces the deployed definitions.
pub(crate) fn replacements(call: &RequestContext, body: Value) -> Result<Vec<AppChange>, ApiError> {
    let updates = parse::app_updates(&body).map_err(wrong_type)?;
    changes_for_updates(&Request { call, force: false, partial: false, body }, &updates, true)
}

fn changes_for_updates(
    request: &Request<'_>,
    updates: &[AppUpdate],
    may_create: bool,
) -> Result<Vec<AppChange>, ApiError> {
    let partial = request.partial || !may_create;
    let mut changes: Vec<AppChange> = Vec::new();
    let mut latest = BTreeMap::new();
    let mut errors = Vec::new();
    for (index, update) in updates.iter().enumerate() {
        let path = format!("/({index})");
        if !update.id.is_specified() {
            return Err(ApiError::Argument("App Update must have app id set".into()));
        }
        let id = match id_from_body(update, &path) {
            Err(ApiError::NotValid { details }) => {
                errors.extend(details);
                continue;
            }
            id => id?,
        };
        let record = request.record(&id);
        // If an id appears twice, the second update applies to the result of the first.
        let pending = latest.get(&id).and_then(|at: &usize| match &changes[*at] {
            AppChange::Create(app) | AppChange::Update(app) => Some(app),
            AppChange::Reuse { .. } => None,
            _ => None,
        });
        let current = pending.or(record.as_ref().map(|record| record.app.as_ref()));
        if current.is_none() && !may_create {
            return Err(ApiError::AppUnknown(id));
        }
        match change_for_update(
            update,
            id.clone(),
            record.as_ref(),
            current,
            (partial, request.now()),
            &path,
        ) {
            Ok(change) => {
                latest.insert(id, changes.len());
                changes.push(change);
            }
            Err(ApiError::NotValid { details }) => errors.extend(details),
            Err(other) => return Err(other),
        }
    }
    if errors.is_empty() { Ok(changes) } else { Err(ApiError::NotValid { details: errors }) }
}

/// `POST /v2/apps/{id}/restart`.
pub(crate) async fn restart(
    call: &RequestContext,
    id: AppId,
    force: bool,
) -> Result<Reply, ApiError> {
    refuse_pod(call, &id)?;
    let started = change::change_apps(call, vec![AppChange::Restart(id)], force).await?;
    Ok(change::result(StatusCode::OK, &started))
}

/// `DELETE /v2/apps/{id}`; unlike elsewhere, `force` is true by default.
pub(crate) async fn delete(
    call: &RequestContext,
    id: AppId,
    op: &op::RemoveApp,
) -> Result<Reply, ApiError> {
    let force = op.force.unwrap_or(true);
    refuse_pod(call, &id)?;
    let started = change::change_apps(call, vec![AppChange::Remove(id.clone())], force).await?;
    if op.wipe {
        change::wipe(call, |app| *app == id).await?;
    }
    Ok(change::result(StatusCode::OK, &started))
}

/// Rejects a pod id, because the app endpoints do not treat pods as apps.
fn refuse_pod(call: &RequestContext, id: &AppId) -> Result<(), ApiError> {
    if call.api().store.read(|state| state.pod(id).is_some()) {
        Err(ApiError::AppUnknown(id.clone()))
    } else {
        Ok(())
    }
}

/// Computes the change that an update makes to the `current` app.
fn change_for_update(
    update: &AppUpdate,
    id: AppId,
    record: Option<&AppRecord>,
    current: Option<&App>,
    (partial, now): (bool, Time),
    path: &str,
) -> Result<AppChange, ApiError> {
    if let Some(version) = update.rollback() {
        let record = record.ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
        let previous = record.at_version(version).cloned();
        let previous = previous.ok_or(ApiError::VersionUnknown(id, version))?;
        check_change(current, &previous, path)?;
        return Ok(AppChange::Update(previous));
    }
    let base = current.filter(|_| partial);
    let app = definition(update, id, (base, current), now, path)?;
    check_change(current, &app, path)?;
    Ok(if current.is_some() { AppChange::Update(app) } else { AppChange::Create(app) })
}

/// Returns the complete, normalized and validated definition that results from an update. The
/// definition is built on `base` and replaces `current`.
fn definition(
    update: &AppUpdate,
    id: AppId,
    (base, current): (Option<&App>, Option<&App>),
    now: Time,
    path: &str,
) -> Result<App, ApiError> {
    let app = normalize(update, id, base, now);
    let app = app.map_err(|details| not_valid(details, path))?;
    let mut violations = validate::validate(&app);
    violations.extend(validate::validate_new(current, &app));
    refuse(&violations, path)?;
    Ok(app)
}

/// Rejects changes that are not allowed for an app with volumes.
fn check_change(current: Option<&App>, app: &App, path: &str) -> Result<(), ApiError> {
    let violations = current.map(|current| validate::validate_change(current, app));
    refuse(&violations.unwrap_or_default(), path)
}

fn refuse(violations: &[Violation], path: &str) -> Result<(), ApiError> {
    if violations.is_empty() { Ok(()) } else { Err(not_valid(fields(violations), path)) }
}

fn not_valid(details: Vec<FieldError>, path: &str) -> ApiError {
    ApiError::NotValid {
        details: details.into_iter().map(|field| prefix_path(field, path)).collect(),
    }
}

/// Builds a new app from a definition that includes its id.
fn new_app(update: &AppUpdate, now: Time) -> Result<App, ApiError> {
    match id_from_body(update, "") {
        Err(ApiError::NotValid { mut details }) => {
            // Report all errors in one response: validate the rest with a placeholder id.
            let rest = definition(update, AppId::new("/x"), (None, None), now, "");
            if let Err(ApiError::NotValid { details: rest }) = rest {
                details.extend(rest);
            }
            Err(ApiError::NotValid { details })
        }
        id => definition(update, id?, (None, None), now, ""),
    }
}

/// Detects a group or pod definition sent to an app endpoint. The usual error about a missing
/// command would be misleading.
fn wrong_kind_error(body: &Value) -> Option<FieldError> {
    let has_array = |key: &str| body.get(key).is_some_and(Value::is_array);
    if ["cmd", "args", "container"].iter().any(|key| body.get(key).is_some()) {
        return None;
    }
    let hint = match (has_array("apps") || has_array("groups"), has_array("containers")) {
        (true, _) => "this is a group definition. Send it to /v2/groups",
        (_, true) => "this is a pod definition. Send it to /v2/pods",
        _ => return None,
    };
    Some(FieldError::new("/", hint))
}

fn no_id(path: &str) -> FieldError {
    FieldError::new(format!("{path}/id"), "error.path.missing")
}

/// Resolves the id in a definition relative to the root group.
fn id_from_body(update: &AppUpdate, path: &str) -> Result<AppId, ApiError> {
    let Some(text) = update.id.given() else {
        return Err(wrong_type(vec![no_id(path)]));
    };
    resolve_id(text, "/")
        .map_err(|error| ApiError::NotValid { details: vec![prefix_path(error, path)] })
}

/// Prefixes an error's path with the app's index in the list.
fn prefix_path(field: FieldError, path: &str) -> FieldError {
    match (path, field.path.as_str()) {
        ("", _) => field,
        (_, "/") => FieldError { path: path.to_string(), ..field },
        _ => FieldError { path: format!("{path}{}", field.path), ..field },
    }
}

fn wrong_type(details: Vec<FieldError>) -> ApiError {
    ApiError::WrongType { details }
}
