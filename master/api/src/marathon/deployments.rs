//! `/v2/deployments` (Marathon's contract, section 2.4).

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use bramble_core::command::Command;
use bramble_core::model::{AppId, DeploymentId, RollbackReason, State};
use bramble_protocol::rest::deployment;
use bramble_protocol::rest::probing::{ReadinessCheckResultJson, readiness_results};
use http::StatusCode;

pub(crate) fn list(call: &RequestContext) -> Result<Reply, ApiError> {
    let all: Vec<_> = call.api().store.read(|state| {
        let readiness = |app_id: &AppId| readiness_of_new_tasks(state, app_id);
        let mut running: Vec<_> = state.deployments.values().collect();
        // Ids are random, so only the version gives a useful order.
        running.sort_by_key(|deployment| deployment.version);
        running.into_iter().map(|d| deployment::deployment(d, &readiness)).collect()
    });
    Ok(reply::json(StatusCode::OK, &all))
}

/// Returns the readiness check results of the tasks that run an app's current configuration.
fn readiness_of_new_tasks(state: &State, app_id: &AppId) -> Vec<ReadinessCheckResultJson> {
    let Some(record) = state.apps.get(app_id) else { return Vec::new() };
    let new = state.instances_of(app_id).filter(|i| record.is_current(i.version));
    new.filter_map(|i| i.task.as_ref()).flat_map(readiness_results).collect()
}

/// Rolls back a deployment. With `force=true`, cancels it without a rollback.
pub(crate) async fn delete(
    call: &RequestContext,
    id: String,
    force: bool,
) -> Result<Reply, ApiError> {
    let id = DeploymentId::new(id);
    if force {
        change::commit(call, Command::CancelDeployment { id }).await?;
        return Ok(reply::empty(StatusCode::ACCEPTED));
    }
    let started = change::roll_back(call, id, RollbackReason::Requested).await?;
    Ok(change::result(StatusCode::OK, &started))
}
