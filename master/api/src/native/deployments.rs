//! `/v1/bramble/deployments`: rollout progress, and promoting or withdrawing canary and blue/green
//! deployments.

use crate::call::RequestContext;
use crate::change::{self, StartedDeployment};
use crate::error::ApiError;
use crate::transport::response::Typed;
use bramble_core::command::Command;
use bramble_core::deploy::{Progress, Stage, VersionProgress, progress};
use bramble_core::model::{Deployment, DeploymentId, RollbackReason, State};
use bramble_protocol::native::{DeploymentView, InstanceSetView, RollbackView, RolloutView};
use bramble_protocol::rest::deployment::DeploymentResult;
use bramble_protocol::timestamp;
use http::StatusCode;

pub(crate) fn deployments(call: &RequestContext) -> Result<Vec<DeploymentView>, ApiError> {
    Ok(call.api().store.read(|state| state.deployments.values().map(|d| view(d, state)).collect()))
}

/// Promotes a canary or blue/green deployment, so that the new versions replace the old ones.
pub(crate) async fn promote(
    call: &RequestContext,
    id: String,
) -> Result<Typed<DeploymentResult>, ApiError> {
    let id = DeploymentId::new(id);
    let version = call.api().store.read(|state| state.deployments.get(&id).map(|d| d.version));
    let version = version.ok_or_else(|| ApiError::DeploymentUnknown(id.clone()))?;
    change::commit(call, Command::Promote { id: id.clone() }).await?;
    tracing::info!(deployment_id = %id, "deployment promoted");
    Ok(change::typed_result(StatusCode::OK, &StartedDeployment { id, version }))
}

/// Withdraws a canary or blue/green deployment and keeps the old versions. Responds with the
/// rollback deployment.
pub(crate) async fn withdraw(
    call: &RequestContext,
    id: String,
) -> Result<Typed<DeploymentResult>, ApiError> {
    let id = DeploymentId::new(id);
    let started = change::roll_back(call, id, RollbackReason::Withdrawn).await?;
    Ok(change::typed_result(StatusCode::OK, &started))
}

pub(super) fn view(deployment: &Deployment, state: &State) -> DeploymentView {
    let apps = progress(deployment, state);
    let is_waiting =
        |app: &Progress<'_>| matches!(app.stage, Stage::CanaryWaiting | Stage::GreenWaiting);
    let is_starting = |app: &Progress<'_>| matches!(app.stage, Stage::Canary | Stage::Green);
    let steps = u32::try_from(deployment.plan.steps.len()).unwrap_or(u32::MAX);
    DeploymentView {
        id: deployment.id.to_string(),
        version: timestamp::format(deployment.version),
        current_step: deployment.current_step.saturating_add(1).min(steps),
        total_steps: steps,
        waiting: apps.iter().any(is_waiting) && !apps.iter().any(is_starting),
        undoes: deployment.rollback_of.as_ref().map(|undo| RollbackView {
            deployment_id: undo.id.to_string(),
            reason: undo.reason.to_string(),
        }),
        apps: apps.iter().map(rollout).collect(),
    }
}

fn rollout(app: &Progress<'_>) -> RolloutView {
    let deadline = app.rollout.and_then(|rollout| rollout.deadline);
    RolloutView {
        app: app.app_id.to_string(),
        phase: phase(app.stage).into(),
        old: set(&app.old),
        new: set(&app.new),
        stopping: app.stopping,
        deadline: deadline.map(timestamp::format),
    }
}

fn set(set: &VersionProgress) -> InstanceSetView {
    InstanceSetView {
        version: set.version.map(timestamp::format),
        wanted: set.desired,
        instances: set.instances,
        ready: set.ready,
        live: set.live,
    }
}

fn phase(stage: Stage) -> &'static str {
    match stage {
        Stage::Pending => "pending",
        Stage::Starting => "starting",
        Stage::Stopping => "stopping",
        Stage::Scaling => "scaling",
        Stage::Rolling => "rolling",
        Stage::Canary => "canary",
        Stage::CanaryWaiting => "canary-waiting",
        Stage::Green => "green",
        Stage::GreenWaiting => "green-waiting",
        Stage::Promoted => "promoted",
        Stage::Done => "done",
    }
}
