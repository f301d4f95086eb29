//! Creates, replaces, scales, rolls back and deletes groups, and serves dry runs.
//!
//! Each request starts one deployment. This module parses the request and builds the changes;
//! `core` decides whether they are allowed.

use super::read::{existing, require_version, unknown};
use crate::authorization;
use crate::call::RequestContext;
use crate::change::{self, StartedDeployment};
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::{Command, GroupChange, Rejection};
use bramble_core::event::Event;
use bramble_core::model::{AppId, DeploymentId, GroupId, Plan, Time};
use bramble_core::state_machine;
use bramble_protocol::normalize::group::{
    GroupChanges, check_exclusive, define, resolve_group_id, restore, scale,
};
use bramble_protocol::operations as op;
use bramble_protocol::rest::deployment::step;
use bramble_protocol::rest::error::FieldError;
use bramble_protocol::rest::event::EventBody;
use bramble_protocol::rest::group::GroupUpdate;
use bramble_protocol::rest::parse;
use bramble_protocol::timestamp;
use http::{HeaderValue, StatusCode, header};
use serde_json::{Value, json};
use uuid::Uuid;

/// `POST /v2/groups/{base}`: the id in the body is relative to the path.
pub(crate) async fn create(
    call: &RequestContext,
    base: GroupId,
    force: bool,
    body: Body,
) -> Result<Reply, ApiError> {
    let update = read(call, body).await?;
    let base = checked(&base)?;
    let id = id_from_body(&update, &base)?.unwrap_or(base);
    let _guard = call.shared.edit_locks.lock_all().await;
    if call.api().store.read(|state| state.group(&id).is_some()) {
        return Err(ApiError::from(bramble_master::propose::ProposeError::from(
            Rejection::GroupExists(id),
        )));
    }
    let mut changes = compute_changes(call, &update, &id)?;
    // Use `Create` so that the state machine rejects the change if the group was created
    // concurrently.
    for change in &mut changes.groups {
        if let GroupChange::Put { id: put, dependencies } = change
            && *put == id
        {
            let dependencies = std::mem::take(dependencies);
            *change = GroupChange::Create { id: id.clone(), dependencies };
        }
    }
    let started = start(call, &id, changes, force).await?;
    let mut response = change::result(StatusCode::CREATED, &started);
    if let Ok(location) = HeaderValue::try_from(format!("http://{}/v2/groups{id}", call.host())) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// `PUT /v2/groups/{id}`: creates or replaces a group. A body with only `scaleBy` scales the group,
/// and a body with only `version` rolls it back.
pub(crate) async fn put(
    call: &RequestContext,
    path: GroupId,
    op: &op::PutGroup,
    body: Body,
) -> Result<Reply, ApiError> {
    let update = read(call, body).await?;
    let path = checked(&path)?;
    // An id in the body identifies a group below the path. Replacing the path's group instead would
    // stop all of its apps.
    let id = id_from_body(&update, &path)?.unwrap_or(path);
    let _guard = call.shared.edit_locks.lock_all().await;
    let changes = compute_changes(call, &update, &id)?;
    if op.dry_run {
        let placeholder_id = DeploymentId::new("");
        authorization::permit(call, &command(&placeholder_id, &id, changes.clone(), false))?;
        let plan = call
            .api()
            .store
            .read(|state| {
                let apps = changes.apps.into_iter().map(|change| change.keeping_digests(state));
                state_machine::preview(state, &changes.groups, &Vec::from_iter(apps))
            })
            .map_err(bramble_master::propose::ProposeError::from)?;
        return Ok(reply::json(StatusCode::OK, &steps(&plan)));
    }
    let started = start(call, &id, changes, op.force).await?;
    if update.scale_by_ppm.given() == Some(&0) {
        let apps: Vec<AppId> = call
            .api()
            .store
            .read(|state| state.apps_below(&id).map(|(app, _)| app.clone()).collect());
        change::stay_stopped(call, apps).await?;
    }
    Ok(change::result(StatusCode::OK, &started))
}

/// Returns the command with which a group replaces the deployed one.
pub(crate) fn replacement(call: &RequestContext, body: &Value) -> Result<Command, ApiError> {
    let update = parse::group_update(body).map_err(|details| ApiError::WrongType { details })?;
    let id = id_from_body(&update, &GroupId::root())?.unwrap_or(GroupId::root());
    Ok(command(&DeploymentId::new(""), &id, compute_changes(call, &update, &id)?, false))
}

/// `DELETE /v2/groups/{id}`: removes the group and its contents. With `wipe`, also deletes their
/// data.
pub(crate) async fn delete(
    call: &RequestContext,
    id: GroupId,
    op: &op::RemoveGroup,
) -> Result<Reply, ApiError> {
    let changes = GroupChanges { groups: vec![GroupChange::Remove(id.clone())], apps: Vec::new() };
    let started = start(call, &id, changes, op.force).await?;
    if op.wipe {
        let prefix = id.prefix();
        change::wipe(call, |app| app.as_str().starts_with(&prefix)).await?;
    }
    Ok(change::result(StatusCode::OK, &started))
}

/// `PATCH /v2/groups/{id}`: supports only `enforceRole`, and only for top-level groups.
pub(crate) async fn enforce_role(
    call: &RequestContext,
    id: GroupId,
    body: Body,
) -> Result<Reply, ApiError> {
    let enforce = parse::enforce_role(&value(call, body).await?)
        .map_err(|details| ApiError::WrongType { details })?;
    if call.api().store.read(|state| state.group(&id).is_none()) {
        return Err(unknown(&id));
    }
    if GroupId::parent_of(id.as_str()) != Some(GroupId::root()) {
        let message = "enforceRole can only be set on groups directly below the root";
        return Err(ApiError::NotValid { details: vec![FieldError::new("/enforceRole", message)] });
    }
    change::commit(call, Command::EnforceRole { group: id, enforce }).await?;
    Ok(reply::empty(StatusCode::OK))
}

async fn value(call: &RequestContext, body: Body) -> Result<Value, ApiError> {
    Ok(call.definition(body::any_json(&call.headers, body).await?))
}

async fn read(call: &RequestContext, body: Body) -> Result<GroupUpdate, ApiError> {
    let value = value(call, body).await?;
    parse::group_update(&value).map_err(|details| ApiError::WrongType { details })
}

/// Validates a group id from the URL path, which may contain invalid characters.
fn checked(path: &GroupId) -> Result<GroupId, ApiError> {
    resolve_group_id(path.as_str(), &GroupId::root())
        .map_err(|error| ApiError::NotValid { details: vec![error] })
}

/// Resolves the id in the body, if any, relative to the group in the path.
fn id_from_body(update: &GroupUpdate, base: &GroupId) -> Result<Option<GroupId>, ApiError> {
    let id = update.id.given().map(|text| resolve_group_id(text, base)).transpose();
    id.map_err(|error| ApiError::NotValid { details: vec![error] })
}

/// Computes the changes that the request makes to the current state.
fn compute_changes(
    call: &RequestContext,
    update: &GroupUpdate,
    id: &GroupId,
) -> Result<GroupChanges, ApiError> {
    let not_valid = |details| ApiError::NotValid { details };
    check_exclusive(update).map_err(not_valid)?;
    let store = &call.api().store;
    let compact = |changes: GroupChanges| {
        let apps = changes.apps.into_iter();
        let apps = store.read(|state| apps.map(|change| change.compact(state)).collect());
        GroupChanges { apps, groups: changes.groups }
    };
    if let Some(version) = update.version.given() {
        let (now, previous) = store.read(|state| (state.root(), state.root_at(*version)));
        let previous = require_version(&previous, id, *version)
            .map_err(|e| ApiError::Argument(e.to_string()))?;
        return Ok(compact(restore(&now, id, &previous)));
    }
    if let Some(factor) = update.scale_by_ppm.given() {
        let root = store.read(|state| existing(state, id))?;
        return scale(&root, id, *factor).map(compact).map_err(not_valid);
    }
    let root = store.read(|state| state.root());
    define(update, id, &root, store.now()).map_err(not_valid)
}

fn command(id: &DeploymentId, group: &GroupId, changes: GroupChanges, force: bool) -> Command {
    Command::ChangeGroup {
        project: None,
        operation: None,
        deployment_id: id.clone(),
        group: group.clone(),
        groups: changes.groups,
        apps: changes.apps,
        force,
        replaces: None,
    }
}

async fn start(
    call: &RequestContext,
    group: &GroupId,
    changes: GroupChanges,
    force: bool,
) -> Result<StartedDeployment, ApiError> {
    let api = call.api();
    let id = DeploymentId::new(Uuid::new_v4().to_string());
    let committed =
        change::commit(call, command(&id, group, changes, force)).await.inspect_err(|error| {
            api.publish(EventBody::GroupChangeFailed {
                group_id: group.to_string(),
                version: timestamp::format(api.store.now()),
                reason: error.to_string(),
            });
        })?;
    let version = committed.events.iter().find_map(|event| match event {
        Event::GroupChanged { version, .. } => Some(*version),
        _ => None,
    });
    let version: Time = version.unwrap_or_else(|| api.store.read(|state| state.now));
    tracing::info!(deployment_id = %id, group_id = %group, "group changed");
    Ok(StartedDeployment { id, version })
}

fn steps(plan: &Plan) -> Value {
    json!({ "steps": plan.steps.iter().map(step).collect::<Vec<_>>() })
}
