//! Scales an app to its desired instance count, regardless of the instances' configuration.

use super::Moves;
use super::instance_sets::InstanceSets;
use super::select::choose_to_stop;
use super::upgrade::Bounds;
use crate::model::{App, ReadyWhen, State};

/// Returns the next moves of a Scale action. Scaling up waits until all instances are ready.
/// Scaling down does not wait, because it must also work for an app whose tasks keep failing.
pub(super) fn moves(state: &State, app: &App, sets: &InstanceSets<'_>, scaling_up: bool) -> Moves {
    let Moves { add, stop, .. } = to_count(state, app, sets);
    let settled = sets.desired_count() == app.instances && sets.stopping == 0;
    let ready = match state.ready_when(app) {
        ReadyWhen::Started => sets.started_count(),
        ReadyWhen::Healthy | ReadyWhen::Completed => sets.ready_count(),
    };
    let is_ready = !scaling_up || ready >= app.instances;
    let done = add == 0 && stop.is_empty() && settled && is_ready;
    Moves { add, stop, done, ..Moves::default() }
}

/// Returns the moves that add missing instances or stop surplus ones.
pub(super) fn to_count(state: &State, app: &App, sets: &InstanceSets<'_>) -> Moves {
    let current = sets.desired_count();
    let surplus = current.saturating_sub(app.instances);
    // A single-instance app starts its next task only after the previous task has exited.
    let is_exclusive =
        app.is_single_instance() || app.stops_before_start() || app.restarts_in_place();
    let still_stopping = if is_exclusive { sets.stopping } else { 0 };
    // The app's bounds apply during a migration, so a stopping task counts until it has exited.
    let headroom = if !sets.leaving {
        u32::MAX
    } else {
        Bounds::of(app).max_capacity.saturating_sub(current.saturating_add(sets.stopping))
    };
    let add = app.instances.saturating_sub(current.saturating_add(still_stopping)).min(headroom);
    Moves { add, stop: choose_to_stop(state, app, sets, surplus), ..Moves::default() }
}
