//! Wakes an app that was scaled to zero automatically.

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use bramble_core::command::Command;
use bramble_core::model::{AppId, DeploymentId};
use bramble_core::scaling::policy;
use uuid::Uuid;

/// `POST wake/{app}`. Does nothing for a running app, and responds with 409 for an app that a user
/// stopped.
pub(crate) async fn wake(call: &RequestContext, id: &AppId) -> Result<(), ApiError> {
    let found = call.api().store.read(|state| {
        let record = state.apps.get(id)?;
        let instances = policy(&record.app).map_or(1, |policy| policy.min.max(1));
        Some((record.app.instances, record.scaled_to_zero, record.app.version, instances))
    });
    let (current_instances, scaled_to_zero, version, instances) =
        found.ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
    if current_instances > 0 {
        return Ok(());
    }
    if !scaled_to_zero {
        return Err(ApiError::Stopped(id.clone()));
    }
    let deployment_id = DeploymentId::new(Uuid::new_v4().to_string());
    let (app_id, reason) = (id.clone(), "a request arrived".to_string());
    let scale = Command::Scale { deployment_id, app_id, version, instances, reason };
    change::commit(call, scale).await?;
    Ok(())
}
