//! Runs canaries or a green set next to the stable version until a user promotes or withdraws the
//! new version. That decision is not made here.

use super::Moves;
use super::instance_sets::{InstanceSets, count};
use super::restart::stop_candidates;
use super::upgrade::Bounds;
use crate::model::{App, AppRecord, Instance, Rollout, RolloutKind};

/// Returns the next moves of a canary or blue/green rollout.
///
/// Canaries are added to the stable instances if the upgrade strategy has capacity for both;
/// otherwise they replace some. A green set is always added.
pub(super) fn moves(record: &AppRecord, rollout: &Rollout, sets: &InstanceSets<'_>) -> Moves {
    let app = &record.app;
    let bounds = bounds(app, rollout);
    let desired_new = rollout.desired_new_instances(app.instances);
    // Instances of neither version are left from an earlier rollout that was superseded.
    let (stable, stale): (Vec<&Instance>, Vec<&Instance>) =
        sets.old.iter().partition(|i| record.same_config(i.assigned_version(), rollout.stable));
    let desired_stable =
        rollout.stable_instances.min(bounds.max_capacity.saturating_sub(desired_new));

    let new_surplus = count(&sets.new).saturating_sub(desired_new);
    let stable_surplus = count(&stable).saturating_sub(desired_stable);
    let mut stop: Vec<_> = stop_candidates(app, sets, &sets.new, new_surplus).collect();
    stop.extend(stop_candidates(app, sets, &stale, count(&stale)));
    stop.extend(stop_candidates(app, sets, &stable, stable_surplus));
    // A serving instance is stopped only while enough others are serving.
    let mut spare = sets.serving_count().saturating_sub(bounds.min_healthy);
    stop.retain(|id| {
        let can_stop = !sets.serves(id) || spare > 0;
        spare -= u32::from(can_stop && sets.serves(id));
        can_stop
    });

    let used = sets.desired_count().saturating_add(sets.stopping);
    let headroom = bounds.max_capacity.saturating_sub(used);
    let add = desired_new.saturating_sub(count(&sets.new)).min(headroom);
    let add_stable = desired_stable.saturating_sub(count(&stable)).min(headroom - add);
    Moves { add, add_stable, stop, ..Moves::default() }
}

/// Returns whether a rollout may run more instances than either version has on its own.
pub(super) fn allows_surge(app: &App, rollout: &Rollout) -> bool {
    bounds(app, rollout).max_capacity > app.instances.max(rollout.stable_instances)
}

/// Returns the bounds for the larger of the old and new instance counts, because a change that also
/// scales the app down does so only after promotion.
fn bounds(app: &App, rollout: &Rollout) -> Bounds {
    let instances = app.instances.max(rollout.stable_instances);
    let bounds = Bounds::of(&App { instances, ..app.clone() });
    match rollout.kind {
        RolloutKind::BlueGreen => {
            let combined = app.instances.saturating_add(rollout.stable_instances);
            Bounds { max_capacity: combined.max(bounds.max_capacity), ..bounds }
        }
        RolloutKind::Rolling | RolloutKind::Canary { .. } => bounds,
    }
}
