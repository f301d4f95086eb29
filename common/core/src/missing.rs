//! How many instances an app still lacks, and which earlier instances are reused with their data.

use crate::model::{App, AppId, AppRecord, Goal, Instance, InstanceId, Reservation, State, Time};
use std::cmp::Reverse;

/// Returns the current version and its desired instance count, which is lower during a canary.
pub(crate) fn current(state: &State, record: &AppRecord) -> (Time, u32) {
    let app = &record.app;
    let desired = state
        .staged_rollout(&app.id)
        .map_or(app.instances, |rollout| rollout.desired_new_instances(app.instances));
    (app.version, desired)
}

/// Handles a request for `requested` instances of a version whose desired count is `desired`.
/// Returns the instances that would be reused with their data, and the number of new instances to
/// add.
pub(crate) fn addable(
    state: &State,
    record: &AppRecord,
    version: Time,
    desired: u32,
    requested: usize,
) -> (Vec<InstanceId>, usize) {
    let has_same_config = |i: &&Instance| record.same_config(i.assigned_version(), version);
    // The replacement of a misplaced instance is added before that instance is stopped.
    let is_active = |i: &&Instance| {
        !state.is_inactive(&i.id) && i.task.as_ref().is_none_or(|task| task.misplaced.is_none())
    };
    let all = state.instances_of(&record.app.id);
    let running = all.filter(|i| i.goal == Goal::Running).filter(is_active);
    let headroom =
        (desired as usize).saturating_sub(running.filter(has_same_config).count()).min(requested);
    // A new version may have volumes that the stable version lacks.
    let app = record.at_version(version).unwrap_or(&record.app);
    let mut reusable = parked(state, app, headroom);
    // A change that also scales the app down does so only after its rollout.
    let stable_count = state.stable_version(&record.app.id).map_or(0, |stable| stable.instances);
    let max_instances = app.instances.max(record.app.instances).max(stable_count);
    let additional =
        new_instance_capacity(state, app, max_instances).min(headroom - reusable.len());
    let reused = reusable_retained(state, app, additional);
    let new_count = additional - reused.len();
    reusable.extend(reused);
    (reusable, new_count)
}

/// Returns how many instances of an app's current version would be added now.
pub(crate) fn addable_current(state: &State, app_id: &AppId) -> u32 {
    let Some(record) = state.apps.get(app_id) else { return 0 };
    count(state, record, current(state, record))
}

/// Returns how many instances of an app's stable version would be added now.
pub(crate) fn addable_stable(state: &State, app_id: &AppId) -> u32 {
    let Some((record, stable)) = state.apps.get(app_id).zip(state.stable_version(app_id)) else {
        return 0;
    };
    count(state, record, (stable.version, stable.instances))
}

fn count(state: &State, record: &AppRecord, (version, desired): (Time, u32)) -> u32 {
    let (reusable, new_count) = addable(state, record, version, desired, desired as usize);
    u32::try_from(reusable.len() + new_count).unwrap_or(desired)
}

/// Returns up to `count` parked instances that the app can reuse, with their volumes if it has any. Instances on reachable
/// agents come first, and among them the most recently parked, because their data is newest.
fn parked(state: &State, app: &App, count: usize) -> Vec<InstanceId> {
    let fits = |r: &Reservation| state.fits(r, app);
    let is_reachable = |i: &Instance| i.reservation.as_ref().is_some_and(|r| state.is_in_reach(r));
    let usable =
        |i: &&Instance| i.is_parked() && i.reservation.as_ref().map_or(!app.is_resident(), fits);
    let mut parked: Vec<&Instance> = state.instances_of(&app.id).filter(usable).collect();
    parked.sort_by_key(|i| (!is_reachable(i), Reverse(i.since), &i.id));
    parked.into_iter().take(count).map(|i| i.id.clone()).collect()
}

/// Returns how many entirely new instances an app may get. An app with volumes has at most
/// `max_instances` instances in total, including stopping instances, which are reused once they
/// have stopped. Instances of a version without volumes do not count.
fn new_instance_capacity(state: &State, app: &App, max_instances: u32) -> usize {
    if !app.is_resident() {
        return usize::MAX;
    }
    let record = state.apps.get(&app.id);
    let has_volumes = |i: &Instance| {
        let instance_app = record.and_then(|record| record.at_version(i.assigned_version()));
        instance_app.is_none_or(App::is_resident)
    };
    let counts = |i: &&Instance| match i.goal {
        Goal::Running => has_volumes(i),
        Goal::Stopped => i.reservation.as_ref().is_some_and(|r| state.fits(r, app)),
        Goal::Decommissioned => false,
    };
    let existing = state.instances_of(&app.id).filter(counts).count();
    (max_instances as usize).saturating_sub(existing)
}

/// Returns up to `count` instances whose retained data an app can reuse, newest first. The app does
/// not wait for data on an unreachable node, which may be why the user removed it.
fn reusable_retained(state: &State, app: &App, count: usize) -> Vec<InstanceId> {
    if count == 0 || !app.is_resident() {
        return Vec::new();
    }
    let mut usable = Vec::from_iter(state.retained_where(|_, app_id| *app_id == app.id));
    usable.retain(|(_, data)| {
        state.fits(&data.reservation, app) && state.is_worth_reusing(&data.reservation)
    });
    usable.sort_by_key(|(id, data)| (Reverse(data.since), id.clone()));
    usable.into_iter().take(count).map(|(id, _)| id).collect()
}
