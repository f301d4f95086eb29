//! Kills individual instances of a pod. The deployer replaces them.

use super::read::unknown;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::model::{AppId, InstanceId};
use bramble_protocol::rest::parse;
use bramble_protocol::rest::pod::{InstanceJson, instance};
use http::StatusCode;

/// `DELETE /v2/pods/{id}::instances/{instance}`. With `wipe`, also releases the instance's volumes.
pub(crate) async fn kill_one(
    call: &RequestContext,
    id: &AppId,
    name: &str,
    wipe: bool,
) -> Result<Reply, ApiError> {
    let mut killed = kill_instances(call, id, &[name.to_string()], wipe).await?;
    match killed.pop() {
        Some(killed) => Ok(reply::json(StatusCode::OK, &killed)),
        None => Err(ApiError::InstanceUnknown(name.to_string())),
    }
}

/// `DELETE /v2/pods/{id}::instances` with a list of ids; unknown ids are skipped.
pub(crate) async fn kill_many(
    call: &RequestContext,
    id: &AppId,
    wipe: bool,
    body: Body,
) -> Result<Reply, ApiError> {
    let value = body::json(&call.headers, body).await?;
    let names = parse::instance_ids(&value).map_err(|details| ApiError::WrongType { details })?;
    Ok(reply::json(StatusCode::OK, &kill_instances(call, id, &names, wipe).await?))
}

/// Kills the named instances of a pod and returns their previous state.
async fn kill_instances(
    call: &RequestContext,
    id: &AppId,
    names: &[String],
    wipe: bool,
) -> Result<Vec<InstanceJson>, ApiError> {
    let views: Vec<InstanceJson> = call.api().store.read(|state| {
        let record = state.pod(id).ok_or_else(|| unknown(id))?;
        let selected =
            state.instances_of(id).filter(|i| names.iter().any(|name| name == i.id.as_str()));
        let views = selected.map(|i| instance(state, state.app_of(i).unwrap_or(&record.app), i));
        Ok::<_, ApiError>(views.collect())
    })?;
    let ids: Vec<InstanceId> = views.iter().map(|i| InstanceId::new(&*i.instance_id)).collect();
    if !ids.is_empty() {
        let command = if wipe {
            tracing::info!(instances = ?ids, "wiping instances and their volumes");
            Command::Wipe { ids }
        } else {
            Command::Decommission { ids }
        };
        change::commit(call, command).await?;
    }
    Ok(views)
}
