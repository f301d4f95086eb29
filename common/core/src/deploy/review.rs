//! Tracks the progress and deadlines of rollouts.

use super::IdSource;
use super::instance_sets::InstanceSets;
use crate::command::Command;
use crate::model::{
    ActionKind, AppId, Deployment, DeploymentId, RollbackReason, Rollout, RolloutPhase, State, Time,
};

/// Returns the apps of the current step that have a rollout and still exist.
fn active_rollouts<'a>(
    deployment: &'a Deployment,
    state: &'a State,
    now: Time,
) -> impl Iterator<Item = (&'a AppId, &'a Rollout, bool)> {
    let actions = deployment.current_actions().iter().filter(|a| a.kind == ActionKind::Restart);
    actions.filter_map(move |action| {
        let id = &action.app_id;
        let rollout = deployment.rollouts.get(id)?;
        let app = &state.apps.get(id)?.app;
        let ready = InstanceSets::of(state, id).available_count(state, now)
            >= rollout.desired_new_instances(app.instances);
        Some((id, rollout, ready))
    })
}

/// Returns the phases that rollouts have reached but that are not recorded yet.
pub(crate) fn review(
    deployment: &Deployment,
    state: &State,
    now: Time,
) -> Vec<(AppId, RolloutPhase)> {
    let next = |(id, rollout, ready): (&AppId, &Rollout, bool)| {
        let phase = match (rollout.phase, ready) {
            (RolloutPhase::Trying, true) => RolloutPhase::Waiting,
            // An instance has failed in the meantime, so the deadline starts over.
            (RolloutPhase::Waiting, false) => RolloutPhase::Trying,
            (RolloutPhase::Rolling, true) if rollout.deadline.is_some() => RolloutPhase::Proven,
            _ => return None,
        };
        Some((id.clone(), phase))
    };
    active_rollouts(deployment, state, now).filter_map(next).collect()
}

/// Returns the reason to roll back a deployment at `now`, if any.
pub(crate) fn overdue(deployment: &Deployment, state: &State, now: Time) -> Option<RollbackReason> {
    let is_overdue = |rollout: &Rollout| rollout.deadline.is_some_and(|deadline| deadline <= now);
    // This runs for every deployment on every pass, and most have no rollout.
    if !deployment.rollouts.values().any(is_overdue) {
        return None;
    }
    let (id, rollout, _) =
        active_rollouts(deployment, state, now).find(|(_, r, ready)| is_overdue(r) && !ready)?;
    let after_ms = rollout.rollback_after_ms.unwrap_or_default();
    Some(RollbackReason::Overdue { app_id: id.clone(), after_ms })
}

/// Returns the command that rolls back a deployment whose deadline has passed at `now`.
///
/// It supersedes the commands from [`advance`](super::advance), which would keep deploying the
/// version being rolled back.
pub fn roll_back_overdue(
    deployment: &Deployment,
    state: &State,
    now: Time,
    ids: &mut dyn IdSource,
) -> Option<Command> {
    let reason = overdue(deployment, state, now)?;
    let (id, deployment_id) = (deployment.id.clone(), DeploymentId::new(ids.uuid()));
    Some(Command::RollBack { id, deployment_id, reason })
}

/// Returns the next time after `now` at which a new instance will have been ready for long enough.
pub fn next_available(state: &State, now: Time) -> Option<Time> {
    let actions = state.deployments.values().flat_map(|deployment| deployment.current_actions());
    let restarts = actions.filter(|action| action.kind == ActionKind::Restart);
    let deadlines = restarts.flat_map(|action| {
        let app = state.apps.get(&action.app_id).map(|record| &record.app);
        let tasks = state.instances_of(&action.app_id).filter_map(|i| i.task.as_ref());
        tasks.filter_map(move |task| state.proven_at(app?, task))
    });
    deadlines.filter(|at| *at > now).min()
}

/// Returns the earliest deadline, including past ones. Nothing else wakes the deployer for it.
pub fn next_deadline(state: &State) -> Option<Time> {
    state.deployments.values().flat_map(|d| d.rollouts.values()).filter_map(|r| r.deadline).min()
}
