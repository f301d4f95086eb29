//! Keeps the previous version of an app running while its update pulls images.
//!
//! A deployment that supersedes the update inherits the wait, because the new version has still never run.

use super::draft::Draft;
use crate::command::Rejection;
use crate::event::Event;
use crate::model::{
    ActionKind, App, AppId, Deployment, DeploymentAction, DeploymentId, ImageWait, StableVersion,
    State,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The version that each app keeps launching. A stopped app has no instances of it.
pub(super) type Inherited = BTreeMap<AppId, StableVersion>;

/// Records that an app's update waits for its images, or that it no longer does. A wait begins only once.
pub(super) fn record(
    state: &mut State,
    id: &DeploymentId,
    app_id: &AppId,
    wait: ImageWait,
) -> Result<Vec<Event>, Rejection> {
    let deployment =
        state.deployments.get_mut(id).ok_or_else(|| Rejection::DeploymentUnknown(id.clone()))?;
    let restarts =
        |action: &DeploymentAction| action.kind == ActionKind::Restart && action.app_id == *app_id;
    let is_new = wait == ImageWait::Done || !deployment.image_waits.contains_key(app_id);
    if is_new && deployment.current_actions().iter().any(restarts) {
        Arc::make_mut(deployment).image_waits.insert(app_id.clone(), wait);
    }
    Ok(Vec::new())
}

/// Returns the waits that continue after a draft has superseded the `cancelled` deployments.
pub(super) fn inherited(state: &State, draft: &Draft, cancelled: &[DeploymentId]) -> Inherited {
    let inherit = |new: &App| {
        let record = state.apps.get(&new.id)?;
        let mut cancelled = cancelled.iter().filter_map(|id| state.deployments.get(id));
        // Whoever changes a stopped app may have prepared its data for the new version.
        let of_stopped = record.stopped_during_pull.filter(|_| new.has_config_of(&record.app));
        let stable = cancelled.find_map(|old| old.awaits_images(&new.id)).or(of_stopped)?;
        let is_scaled = new.instances != record.app.instances;
        let instances = if is_scaled { new.instances } else { stable.instances };
        let is_undone = new.has_config_of(record.at_version(stable.version)?);
        (!is_undone).then(|| (new.id.clone(), StableVersion { instances, ..stable }))
    };
    draft.apps.values().flatten().filter_map(|app| inherit(app)).collect()
}

/// Returns the apps whose update the new deployment must resume.
pub(super) fn resumed(inherited: &Inherited) -> impl Iterator<Item = (&AppId, &StableVersion)> {
    inherited.iter().filter(|(_, stable)| stable.instances > 0)
}

/// Gives the inherited waits of the `changed` apps to their new deployment, or to the app if it is stopped.
pub(super) fn hand_over(
    state: &mut State,
    deployment: &mut Deployment,
    changed: &[AppId],
    inherited: &Inherited,
) {
    for (id, stable) in resumed(inherited) {
        if !deployment.rollouts.get(id).is_some_and(|rollout| rollout.is_staged()) {
            deployment.image_waits.insert(id.clone(), ImageWait::Pulling(*stable));
        }
    }
    for id in changed {
        let stopped = inherited.get(id).copied().filter(|stable| stable.instances == 0);
        if let Some(record) = state.apps.get_mut(id) {
            record.stopped_during_pull = stopped;
        }
    }
}
