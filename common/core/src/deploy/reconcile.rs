//! Reconciles apps with their definitions between deployments.

use super::instance_sets::InstanceSets;
use super::select::has_valid_placement;
use super::{IdSource, Moves, migration, scale, to_commands};
use crate::command::Command;
use crate::model::{AppId, Deployment, Goal, Instance, Scope, State};
use crate::scheduler::CapacityPlan;
use std::collections::BTreeSet;

/// Maintains the instance count of every app that no deployment touches, and migrates its misplaced
/// tasks. Stopping instances do not count. Leftover instances of removed apps are stopped.
///
/// Tasks also migrate once their app's deployment steps are done, because another app in the
/// deployment may await promotion indefinitely.
pub fn reconcile(state: &State, ids: &mut dyn IdSource) -> Vec<Command> {
    reconcile_drifted(state, &drifted(state, &Scope::All), ids)
}

/// Returns the apps within `scope` whose instance count differs from their definition.
pub fn drifted(state: &State, scope: &Scope<AppId>) -> BTreeSet<AppId> {
    let active = |i: &&Instance| i.goal == Goal::Running && !state.is_inactive(&i.id);
    let has_drifted = |id: &&AppId| {
        let count = state.instances_of(id).filter(active).count();
        state.apps.get(*id).is_some_and(|record| count != record.app.instances as usize)
    };
    scope.keys(state.apps.keys()).into_iter().filter(has_drifted).cloned().collect()
}

/// Like [`reconcile`], for a caller that keeps track of the [`drifted`] apps.
pub fn reconcile_drifted(
    state: &State,
    drifted: &BTreeSet<AppId>,
    ids: &mut dyn IdSource,
) -> Vec<Command> {
    let touched = touched(state);
    let misplaced: BTreeSet<&AppId> = state.misplaced().map(|(id, _)| id).collect();
    let is_unlocked = |id: &AppId| {
        !touched.contains(id) || (misplaced.contains(id) && held_by(state, id).next().is_none())
    };
    let migrating = misplaced.iter().copied().filter(|id| state.apps.contains_key(*id));
    let apps: BTreeSet<&AppId> = drifted.iter().chain(migrating).collect();
    let mut plan = None;
    apps.into_iter()
        .chain(state.terminating.keys())
        .filter(|id| is_unlocked(id))
        .flat_map(|id| to_commands(state, id, moves(state, id, &mut plan), ids))
        .collect()
}

fn touched(state: &State) -> BTreeSet<&AppId> {
    let deployments = state.deployments.values();
    deployments.flat_map(|d| d.original.apps.keys().chain(d.target.apps.keys())).collect()
}

/// Returns the deployments that affect an app and have not finished its steps.
pub(super) fn held_by<'a>(
    state: &'a State,
    app_id: &'a AppId,
) -> impl Iterator<Item = &'a Deployment> {
    state.deployments_touching(app_id).filter(move |deployment| {
        let remaining_steps = deployment.plan.steps.iter().skip(deployment.current_step as usize);
        remaining_steps.flat_map(|step| &step.actions).any(|action| action.app_id == *app_id)
    })
}

/// Returns the moves that maintain an app's count while later steps of its deployment run. If a
/// task has to migrate, [`reconcile`] handles both the count and the migration.
pub(super) fn maintain_count(state: &State, app_id: &AppId) -> Moves {
    let sets = InstanceSets::of(state, app_id);
    let must_migrate = |i: &Instance| i.goal == Goal::Running && !has_valid_placement(i);
    match sets.app {
        Some(_) if state.instances_of(app_id).any(must_migrate) => Moves::default(),
        Some(app) => scale::to_count(state, app, &sets),
        None => sets.stop_all(),
    }
}

fn moves<'a>(state: &'a State, app_id: &'a AppId, plan: &mut Option<CapacityPlan<'a>>) -> Moves {
    let sets = InstanceSets::of(state, app_id);
    match sets.app {
        Some(app) => migration::moves(state, app, &sets, plan)
            .unwrap_or_else(|| scale::to_count(state, app, &sets)),
        None => sets.stop_all(),
    }
}
