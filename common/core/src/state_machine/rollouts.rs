//! The lifecycle of rollouts (canary, blue/green and automatic rollback).

use crate::command::{ProjectCommit, Rejection};
use crate::deploy::review;
use crate::event::Event;
use crate::model::{
    ActionKind, App, AppId, AppRecord, Deployment, DeploymentId, Rollout, RolloutKind,
    RolloutPhase, State, Time,
};
use crate::replay;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the rollouts of a new deployment: one for each app that gets a new version, not just new
/// tasks, and whose labels request one.
pub(super) fn of(
    state: &State,
    deployment: &Deployment,
    project: Option<&ProjectCommit>,
) -> BTreeMap<AppId, Rollout> {
    let actions = deployment.plan.steps.iter().flat_map(|step| &step.actions);
    let restarts = actions.filter(|action| action.kind == ActionKind::Restart);
    restarts
        .filter_map(|action| {
            let id = &action.app_id;
            let old = deployment.original.apps.get(id)?;
            let new = deployment.target.apps.get(id)?;
            let has_new_inputs = project.is_some_and(|commit| commit.with_new_inputs.contains(id));
            Some((id.clone(), new_rollout(state, old, new, has_new_inputs)?))
        })
        .collect()
}

fn new_rollout(state: &State, old: &App, new: &App, has_new_inputs: bool) -> Option<Rollout> {
    let same_config = old.has_config_of(new);
    // A version whose own rollout is unfinished is not a rollback target.
    let untrusted = state.rollout(&old.id).filter(|previous| !previous.is_trusted());
    let (stable, stable_instances) = match untrusted {
        // The instance count that the user sets applies to the app, whichever version runs.
        Some(previous) if same_config => (previous.stable, new.instances),
        Some(previous) => (previous.stable, previous.stable_instances),
        None if same_config && !has_new_inputs => return None,
        // The version that was scaled to zero serves requests during the rollout.
        None if state.apps.get(&old.id).is_some_and(|record| record.scaled_to_zero) => {
            (stable_version(state, old), new.instances)
        }
        None => (stable_version(state, old), old.instances),
    };
    // A change of only labels gives no instance anything to try.
    let changes_only_labels = state.follows(replay::ROUTING_LABELS)
        && untrusted.is_none()
        && new.tasks_since() == old.tasks_since()
        && new.has_size_of(old);

    // Files and secrets are shared by all versions, so no canary can try them alone.
    let changes_only_inputs = same_config && untrusted.is_none();
    // With no stable instances to keep running, a staged rollout is unnecessary.
    let is_staged = stable_instances > 0 && !changes_only_labels && !changes_only_inputs;
    let kind = if is_staged { new.rollout_kind() } else { RolloutKind::Rolling };
    let rollback_after_ms =
        new.policy().rollback_after_ms().or_else(|| state.update_rollback_ms(old, new));
    let needs_rollout = kind != RolloutKind::Rolling || rollback_after_ms.is_some();
    needs_rollout.then(|| Rollout {
        kind,
        phase: RolloutPhase::Pending,
        stable,
        stable_instances,
        rollback_after_ms,
        deadline: None,
        stable_delay: <_>::default(),
    })
}

/// Returns the rollback target for a change of `old`: `old` itself, unless it never worked and
/// another version did.
fn stable_version(state: &State, old: &App) -> Time {
    let record = state.apps.get(&old.id).filter(|_| state.follows(replay::HISTORY));
    let never_worked = |record: &&AppRecord| {
        let is_fallback = super::migrate::trusts_rollbacks(state)
            && record.last_rollback.as_ref().is_some_and(|it| it.by == old.version);
        !is_fallback
            && !record.known_good.contains(&old.last_config_change)
            && !state.has_healthy_task(&old.id)
    };
    record
        .filter(never_worked)
        .and_then(AppRecord::rollback_target)
        .map_or(old.version, |app| app.version)
}

/// Starts the rollouts of the deployment's current step.
pub(super) fn enter_step(deployment: &mut Deployment, now: Time) {
    let apps: Vec<AppId> =
        deployment.current_actions().iter().map(|action| action.app_id.clone()).collect();
    for id in apps {
        let Some(rollout) = deployment.rollouts.get_mut(&id) else { continue };
        if rollout.phase == RolloutPhase::Pending {
            let staged = rollout.kind != RolloutKind::Rolling;
            rollout.enter(if staged { RolloutPhase::Trying } else { RolloutPhase::Rolling }, now);
        }
    }
}

/// Completes the rollouts of the finished step, which lifts the limits on their new versions.
pub(super) fn leave_step(deployment: &mut Deployment, now: Time) {
    let apps: Vec<AppId> =
        deployment.current_actions().iter().map(|action| action.app_id.clone()).collect();
    for id in apps {
        if let Some(rollout) = deployment.rollouts.get_mut(&id)
            && rollout.phase != RolloutPhase::Pending
        {
            rollout.enter(RolloutPhase::Proven, now);
        }
    }
}

/// Records the phase changes that [`review`] finds. If there are none, the state is unchanged.
pub(super) fn record(state: &mut State, id: &DeploymentId) -> Result<Vec<Event>, Rejection> {
    let deployment = known(state, id)?;
    let outcome = review(deployment, state, state.now);
    Ok(enter(state, id, outcome))
}

pub(super) fn promote(state: &mut State, id: &DeploymentId) -> Result<Vec<Event>, Rejection> {
    let deployment = known(state, id)?;
    let in_phase = |phase| deployment.apps_in_phase(phase).cloned();
    if !deployment.can_be_promoted() {
        let still = in_phase(RolloutPhase::Trying).collect();
        return Err(Rejection::NotWaiting { id: id.clone(), still });
    }
    let promoted = in_phase(RolloutPhase::Waiting).map(|id| (id, RolloutPhase::Rolling)).collect();
    Ok(enter(state, id, promoted))
}

fn known<'a>(state: &'a State, id: &DeploymentId) -> Result<&'a Deployment, Rejection> {
    let known = state.deployments.get(id).map(Arc::as_ref);
    known.ok_or_else(|| Rejection::DeploymentUnknown(id.clone()))
}

fn enter(state: &mut State, id: &DeploymentId, phases: Vec<(AppId, RolloutPhase)>) -> Vec<Event> {
    let now = state.now;
    let Some(deployment) = state.deployments.get_mut(id).map(Arc::make_mut) else {
        return Vec::new();
    };
    let mut events = Vec::new();
    for (app_id, phase) in phases {
        if let Some(rollout) = deployment.rollouts.get_mut(&app_id) {
            rollout.enter(phase, now);
            events.push(Event::RolloutChanged { id: id.clone(), app_id, phase });
        }
    }
    events
}
