//! Selects the tasks to migrate, because their agent no longer suits them or to rebalance.
//! Migrations respect the app's bounds and are limited to the tasks that fit elsewhere.
//!
//! A draining agent is emptied as fast as the bounds allow. Tasks that violate a constraint or are
//! being rebalanced migrate one at a time per app.

use super::Moves;
use super::instance_sets::{InstanceSets, count};
use super::restart;
use super::select::age_order;
use super::upgrade::Bounds;
use crate::model::{AgentId, App, Instance, InstanceId, PPM, State};
use crate::scheduler::{CapacityPlan, Reason};
use std::collections::BTreeSet;

/// The reason for a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The agent is draining, or is no longer suitable for the app.
    Misplaced,
    /// Another agent has more free capacity. The current placement is valid, so the move must not
    /// reduce the number of ready tasks.
    Rebalance,
}

/// The tasks of an app that migrate now.
pub(super) struct Migration<'a> {
    pub migrating: Vec<&'a Instance>,
    /// Tasks that should move but fit nowhere else.
    pub unmovable: Vec<&'a Instance>,
    /// For each agent, the reasons why those tasks do not fit there.
    pub blockers: Vec<(AgentId, Vec<Reason>)>,
    /// All active instances of the app.
    all: Vec<&'a Instance>,
    cause: Cause,
}

/// Selects the tasks of an app that migrate now; `None` if none needs to or may. The capacity that
/// they need is subtracted from `plan`, which is created lazily.
pub(super) fn plan_migration<'a>(
    state: &'a State,
    app: &'a App,
    sets: &InstanceSets<'a>,
    plan: &mut Option<CapacityPlan<'a>>,
) -> Option<Migration<'a>> {
    // Tasks with volumes follow their volumes. Tasks with devices stay, because the state does not
    // record which other agents have the device.
    if app.has_local_data() || app.wants_devices() {
        return None;
    }
    let (mut candidates, cause) = migration_candidates(state, sets)?;
    // After an interrupted change, instances of both configurations belong to the app.
    let all: Vec<&Instance> = sets.new.iter().chain(&sets.old).copied().collect();
    let tasks = all.iter().filter(|i| i.task.is_some()).count();
    let well_placed = u32::try_from(tasks - candidates.len()).unwrap_or(u32::MAX);
    // The plan already reserves capacity for pending instances and for instances that are still
    // missing.
    let total = count(&all);
    let waiting = total.saturating_sub(well_placed.saturating_add(count(&candidates)));
    let pending = waiting.saturating_add(app.instances.saturating_sub(total));
    let needed =
        app.instances.saturating_sub(well_placed.saturating_add(pending)).min(count(&candidates));
    let outcome = plan.get_or_insert_with(|| CapacityPlan::of(state)).reserve(app, needed);
    // A task that fits nowhere else is neither stopped nor replaced, because a misplaced task is
    // better than none. Enough such tasks stay to keep the app at its instance count, together with
    // its well-placed and migrated tasks.
    let unmovable_count = app.instances.saturating_sub(well_placed.saturating_add(outcome.placed));
    candidates.sort_by_key(|i| (sets.is_ready(i), age_order(app, i), &i.id));
    let unmovable = candidates.split_off(candidates.len().saturating_sub(unmovable_count as usize));
    Some(Migration { migrating: candidates, unmovable, blockers: outcome.blockers, all, cause })
}

/// Returns the tasks that should migrate next, and the reason.
fn migration_candidates<'a>(
    state: &State,
    sets: &InstanceSets<'a>,
) -> Option<(Vec<&'a Instance>, Cause)> {
    let agent = |i: &Instance| {
        let task = i.task.as_ref().filter(|task| task.misplaced.is_some())?;
        state.agents.get(&task.agent_id).filter(|agent| agent.reachable)
    };
    let drained = |i: &&Instance| agent(i).is_some_and(|agent| state.is_draining(&agent.id));
    let drained: Vec<&Instance> =
        sets.new.iter().chain(&sets.old).copied().filter(drained).collect();
    if !drained.is_empty() {
        return Some((drained, Cause::Misplaced));
    }
    // An interrupted app update takes priority, because the user requested it. Only a drain cannot
    // wait for it.
    if !sets.old.is_empty() {
        return None;
    }
    let misplaced: Vec<&Instance> =
        sets.new.iter().copied().filter(|i| agent(i).is_some()).collect();
    let is_rebalancing =
        |i: &Instance| i.task.as_ref().is_some_and(|task| task.rebalanced.is_some());
    match misplaced.iter().find(|i| !is_rebalancing(i)) {
        Some(candidate) => Some((vec![*candidate], Cause::Misplaced)),
        None => Some((vec![*misplaced.first()?], Cause::Rebalance)),
    }
}

/// Returns the next starts and stops of a migration, or `None` if no task needs to or can migrate
/// now.
pub(super) fn moves<'a>(
    state: &'a State,
    app: &'a App,
    sets: &InstanceSets<'a>,
    plan: &mut Option<CapacityPlan<'a>>,
) -> Option<Moves> {
    let migration = plan_migration(state, app, sets, plan)?;
    if migration.migrating.is_empty() {
        return None;
    }
    let migrating: BTreeSet<&InstanceId> =
        migration.migrating.iter().map(|instance| &instance.id).collect();
    let mut migration_sets = sets.clone();
    migration_sets.new = migration.all;
    migration_sets.new.retain(|instance| !migrating.contains(&instance.id));
    migration_sets.old = migration.migrating;
    Some(match migration.cause {
        Cause::Misplaced => restart::moves(app, &migration_sets, migration_sets.new_ready_count()),
        Cause::Rebalance => {
            // Rebalancing keeps all instances healthy, even if the upgrade strategy allows fewer.
            let mut strict_app = app.clone();
            strict_app.upgrade.min_health_ppm = PPM;
            restart::moves(&strict_app, &migration_sets, migration_sets.new_ready_count())
        }
    })
}

/// Returns whether an app may temporarily exceed its instance count.
pub(super) fn allows_surge(app: &App) -> bool {
    Bounds::of(app).max_capacity > app.instances
}
