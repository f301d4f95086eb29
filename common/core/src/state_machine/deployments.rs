//! Advances and cancels deployments, and resets launch delays.

use super::rollouts;
use crate::command::Rejection;
use crate::event::Event;
use crate::model::{
    ActionKind, AppId, Deployment, DeploymentAction, DeploymentId, LaunchDelay, State,
};
use crate::replay;
use std::sync::Arc;

/// Maximum number of concurrent deployments (Marathon's `max_running_deployments`).
pub const DEPLOYMENTS_MAX: u32 = 100;
/// Plans with more steps than this skip their no-op steps.
const REPORTED_STEPS_MAX: usize = 100;

pub(super) fn advance(
    state: &mut State,
    id: &DeploymentId,
    from_step: u32,
) -> Result<Vec<Event>, Rejection> {
    let skipped = state.deployments.get(id).map_or(0, |deployment| empty_steps(state, deployment));
    let deployment =
        state.deployments.get_mut(id).ok_or_else(|| Rejection::DeploymentUnknown(id.clone()))?;
    let at = deployment.current_step;
    if at != from_step {
        return Err(Rejection::StepMismatch { id: id.clone(), at, from: from_step });
    }
    let next = at + 1 + skipped;
    if next as usize >= deployment.plan.steps.len() {
        let deployment = deployment.clone();
        state.deployments.remove(id);
        if state.follows(replay::HISTORY) {
            mark_known_good(state, deployment.target.apps.keys());
        }
        return Ok(vec![Event::DeploymentFinished { id: id.clone(), deployment }]);
    }
    let changed = Arc::make_mut(deployment);
    rollouts::leave_step(changed, state.now);
    changed.current_step = next;
    rollouts::enter_step(changed, state.now);
    let snapshot = deployment.clone();
    let restarts: Vec<AppId> = deployment
        .current_actions()
        .iter()
        .filter(|a| a.kind == ActionKind::Restart)
        .map(|a| a.app_id.clone())
        .collect();
    for app_id in restarts {
        // Old tasks may have failed before this step, which is not the fault of the new
        // configuration. Marathon also resets the delay when a restart begins.
        if let Some(record) = state.apps.get_mut(&app_id) {
            record.delay = LaunchDelay::default();
        }
    }
    Ok(vec![Event::DeploymentStep { id: id.clone(), step: next, deployment: snapshot }])
}

/// The number of steps after the current one that only scale apps without instances to zero.
///
/// Each step costs a pass over the whole plan, so a long chain of dependencies would take quadratic
/// time. Short plans keep all steps, because clients follow their events.
fn empty_steps(state: &State, deployment: &Deployment) -> u32 {
    if !state.follows(replay::LARGE_INPUT) || deployment.plan.steps.len() <= REPORTED_STEPS_MAX {
        return 0;
    }
    let is_empty = |action: &DeploymentAction| {
        action.kind == ActionKind::Scale
            && state.apps.get(&action.app_id).is_some_and(|record| record.app.instances == 0)
            && state.instances_of(&action.app_id).next().is_none()
    };
    let later = deployment.plan.steps.iter().skip(deployment.current_step as usize + 1);
    later.take_while(|step| step.actions.iter().all(is_empty)).count() as u32
}

/// Marks the configurations of a finished deployment as known good.
fn mark_known_good<'a>(state: &mut State, apps: impl Iterator<Item = &'a AppId>) {
    for id in apps {
        if state.has_healthy_task(id)
            && let Some(record) = state.apps.get_mut(id)
        {
            record.known_good.insert(record.app.last_config_change);
        }
    }
}

pub(super) fn cancel(state: &mut State, id: &DeploymentId) -> Result<Vec<Event>, Rejection> {
    let deployment =
        state.deployments.remove(id).ok_or_else(|| Rejection::DeploymentUnknown(id.clone()))?;
    Ok(vec![Event::DeploymentCancelled { id: id.clone(), deployment }])
}

pub(super) fn reset_delay(state: &mut State, app_id: &AppId) -> Result<Vec<Event>, Rejection> {
    let record = state.apps.get_mut(app_id).ok_or_else(|| Rejection::AppUnknown(app_id.clone()))?;
    record.delay = LaunchDelay::default();
    if let Some(delay) = state.stable_delay_mut(app_id) {
        *delay = LaunchDelay::default();
    }
    Ok(vec![Event::DelayReset { app_id: app_id.clone() }])
}
