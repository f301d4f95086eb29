//! Replaces an app's old instances with new ones, within its bounds.
//!
//! Marathon uses counters: it kills an initial batch, then one instance for each new healthy
//! instance. This module derives the same order from the state, by retaining only as many old
//! instances as are needed to reach the minimum together with the ready new ones.

use super::Moves;
use super::instance_sets::{InstanceSets, count};
use super::select::{age_order, has_valid_placement};
use super::upgrade::Bounds;
use crate::model::{App, Instance, InstanceId};

/// Returns the next moves of a Restart action. `new_proven` is the number of new instances that
/// have been ready for long enough.
///
/// The action always terminates. The two bounds are never equal, so when all new instances are
/// healthy and none is stopping, either an old instance exceeds the minimum and is stopped, or
/// there is capacity for a new instance.
pub(super) fn moves(app: &App, sets: &InstanceSets<'_>, new_proven: u32) -> Moves {
    let bounds = Bounds::of(app);
    let new = count(&sets.new);
    // An unscheduled old instance serves nothing, so there is no point in launching it.
    let (waiting, placed): (Vec<&Instance>, Vec<&Instance>) =
        sets.old.iter().partition(|i| i.task.is_none());
    let min_old = bounds.min_healthy.saturating_sub(new_proven);
    let old_surplus = count(&placed).saturating_sub(min_old);
    // There are more new instances than desired if an unfinished deployment was superseded by one
    // with a lower count.
    let new_surplus = new.saturating_sub(app.instances);

    let mut stop: Vec<InstanceId> = waiting.iter().map(|i| i.id.clone()).collect();
    stop.extend(stop_candidates(app, sets, &placed, old_surplus));
    stop.extend(stop_candidates(app, sets, &sets.new, new_surplus));
    let used = new.saturating_add(count(&placed)).saturating_add(sets.stopping);
    let headroom = bounds.max_capacity.saturating_sub(used);
    let add = app.instances.saturating_sub(new).min(headroom);
    let done =
        new == app.instances && new_proven == new && sets.old.is_empty() && sets.stopping == 0;
    Moves { add, stop, done, ..Moves::default() }
}

/// Returns the `surplus` instances to stop first: those not serving, then those being resized, then
/// misplaced ones, then by the app's `killSelection`.
pub(super) fn stop_candidates<'a>(
    app: &App,
    sets: &InstanceSets<'_>,
    instances: &[&'a Instance],
    surplus: u32,
) -> impl Iterator<Item = InstanceId> + use<'a> {
    let mut sorted = instances.to_vec();
    sorted.sort_by_key(|i| {
        let state = (sets.serves(&i.id), sets.is_ready(i), has_valid_placement(i));
        (state, age_order(app, i), &i.id)
    });
    sorted.truncate(surplus as usize);
    sorted.into_iter().map(|i| i.id.clone())
}
