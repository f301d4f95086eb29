//! Adds, stops and removes instances. An instance with volumes is parked between tasks, so that its
//! data is kept. So is the instance of an app that restarts in place, which keeps its identity.

use super::{framework_tasks, layers, retention, runs};
use crate::command::Rejection;
use crate::event::Event;
use crate::missing::{addable, current};
use crate::model::{
    AgentId, AppId, Goal, Instance, InstanceId, Reservation, State, Time, VolumeId,
};
use crate::replay;
use std::collections::BTreeSet;

/// Adds pending instances, at most as many as the app's current configuration still lacks. Parked
/// instances are reused before new ones are created.
///
/// A user may scale down after the deployer has counted but before its command is applied. The
/// limit is therefore checked here, where no other change can intervene, and surplus ids are
/// ignored.
pub(super) fn add(
    state: &mut State,
    app_id: &AppId,
    ids: &[InstanceId],
) -> Result<Vec<Event>, Rejection> {
    let record = state.apps.get(app_id).ok_or_else(|| Rejection::AppUnknown(app_id.clone()))?;
    let (version, desired) = current(state, record);
    add_instances_of_version(state, app_id, version, desired, ids)
}

/// Adds waiting instances of the app's stable version, at most as many as it lacks. Adds none once the
/// app has no such version.
pub(super) fn add_stable(
    state: &mut State,
    app_id: &AppId,
    ids: &[InstanceId],
) -> Result<Vec<Event>, Rejection> {
    if !state.apps.contains_key(app_id) {
        return Err(Rejection::AppUnknown(app_id.clone()));
    }
    let Some(stable) = state.stable_version(app_id) else { return Ok(Vec::new()) };
    add_instances_of_version(state, app_id, stable.version, stable.instances, ids)
}

/// Adds instances of a version until `desired` instances have its configuration.
fn add_instances_of_version(
    state: &mut State,
    app_id: &AppId,
    version: Time,
    desired: u32,
    ids: &[InstanceId],
) -> Result<Vec<Event>, Rejection> {
    let mut seen = BTreeSet::new();
    if let Some(duplicate) =
        ids.iter().find(|id| state.instances.contains_key(id) || !seen.insert(*id))
    {
        return Err(Rejection::InstanceExists(duplicate.clone()));
    }
    let prefix = InstanceId::prefix(app_id);
    if let Some(id) = ids.iter().find(|id| !id.as_str().starts_with(&prefix)) {
        return Err(Rejection::InstanceMisnamed(id.clone(), app_id.clone()));
    }
    let (reused, new_count) = addable(state, &state.apps[app_id], version, desired, ids.len());
    let mut events = Vec::new();
    for id in reused.iter().chain(ids.iter().take(new_count)) {
        let now = state.now;
        retention::revive(state, id);
        let new = || Instance::waiting(id.clone(), app_id.clone(), version, now);
        let mut instance = state.instances.remove(id).unwrap_or_else(new);
        layers::follow_version(state, &mut instance, version);
        let (goal, since, completed) = (Goal::Running, now, false);
        state
            .instances
            .insert(id.clone(), Instance { version, goal, since, completed, ..instance });
        let (instance_id, app_id) = (id.clone(), app_id.clone());
        events.push(Event::InstanceAdded { instance_id, app_id, version });
    }
    Ok(events)
}

/// Stops instances. An instance with volumes is parked while its app exists; any other is removed
/// once its task has exited. Unknown ids are skipped, because those instances are already gone.
pub(super) fn decommission(state: &mut State, ids: &[InstanceId]) -> Vec<Event> {
    stop(state, ids, false)
}

/// Stops instances and deletes them with their volumes, even if they are already parked or removed.
pub(super) fn wipe(state: &mut State, ids: &[InstanceId]) -> Vec<Event> {
    stop(state, ids, true)
}

fn stop(state: &mut State, ids: &[InstanceId], wipe: bool) -> Vec<Event> {
    let mut events = Vec::new();
    for id in ids {
        if wipe {
            retention::forget(state, id);
        }
        let parks = !wipe && parks(state, id);
        let Some(instance) = state.instances.get_mut(id) else { continue };
        if instance.owner.run().is_some() {
            events.extend(runs::stop(state, std::slice::from_ref(id), false));
            continue;
        }
        instance.wiped |= wipe && replay::RETAINED_DATA.applies_at(state.level);
        let goal = if parks { Goal::Stopped } else { Goal::Decommissioned };
        if instance.goal == Goal::Decommissioned || instance.goal == goal {
            continue;
        }
        instance.goal = goal;
        events.push(Event::InstanceDecommissioned {
            instance_id: id.clone(),
            app_id: instance.app_id.clone(),
        });
        if instance.task.is_none() && !parks {
            remove(state, id, &mut events);
        }
    }
    events
}

/// Returns whether an instance is retained when it stops.
fn parks(state: &State, id: &InstanceId) -> bool {
    let Some(instance) = state.instances.get(id) else { return false };
    let Some(record) = state.apps.get(&instance.app_id) else { return false };
    let is_last = || {
        let mut others = state.instances_of(&instance.app_id).filter(|other| other.id != *id);
        others.all(|other| other.goal == Goal::Decommissioned)
    };
    instance.reservation.is_some()
        || (state.follows(replay::DOCKER_LIFECYCLE) && record.app.restarts_in_place() && is_last())
}

/// Parks or removes an instance whose last task has exited and that will not be relaunched.
pub(super) fn retire(state: &mut State, id: &InstanceId, events: &mut Vec<Event>) {
    let parks = parks(state, id);
    match state.instances.get_mut(id) {
        Some(instance) if instance.goal != Goal::Decommissioned && parks => {
            instance.goal = Goal::Stopped
        }
        _ => remove(state, id, events),
    }
}

/// Gives up an instance whose task has an unknown outcome. A job run is retried if it has retries
/// left.
pub(super) fn lose(state: &mut State, id: &InstanceId, events: &mut Vec<Event>) {
    if state.instances.get(id).is_some_and(|instance| instance.owner.run().is_some()) {
        return events.extend(runs::lost(state, id));
    }
    framework_tasks::container_lost(state, id);
    remove(state, id, events);
}

/// Removes an instance. If it was the last instance of a removed app, the app's record is dropped
/// too.
pub(super) fn remove(state: &mut State, id: &InstanceId, events: &mut Vec<Event>) {
    let Some(instance) = state.instances.remove(id) else { return };
    state.inactive.remove(id);
    let app_id = instance.app_id.clone();
    retention::retain_or_release(state, Instance { layer: None, ..instance });
    events.push(Event::InstanceRemoved { instance_id: id.clone(), app_id: app_id.clone() });
    if state.terminating.contains_key(&app_id) && state.instances_of(&app_id).next().is_none() {
        state.terminating.remove(&app_id);
        events.push(Event::AppTerminated { app_id });
    }
}

/// Releases a volume by id, unless a task uses it or is about to.
pub(super) fn release_volume(
    state: &mut State,
    agent_id: &AgentId,
    id: &VolumeId,
) -> Result<Vec<Event>, Rejection> {
    if state.volumes.get(id).is_some_and(|volume| volume.instance_of.is_none()) {
        return Err(Rejection::VolumeInUse(id.clone()));
    }
    let owns = |r: &Reservation| r.holds(id);
    let owner = state.instances.values().find(|i| i.reservation.as_ref().is_some_and(owns));
    let owner = owner.map(|instance| (instance.id.clone(), instance.is_parked()));
    match owner.or_else(|| Some((retention::owner(state, id)?, true))) {
        Some((_, false)) => Err(Rejection::VolumeInUse(id.clone())),
        Some((instance_id, true)) => Ok(wipe(state, &[instance_id])),
        None if !state.agents.contains_key(agent_id) => {
            Err(Rejection::AgentUnknown(agent_id.clone()))
        }
        None => {
            // An orphaned volume has no reservation, so its size is recorded as 0.
            retention::release_orphan(state, agent_id.clone(), id, 0);
            Ok(Vec::new())
        }
    }
}

/// Records that these volumes have been deleted, which frees their reserved disk space.
pub(super) fn record_volumes_deleted(state: &mut State, agent_id: &AgentId, ids: &[VolumeId]) {
    retention::forget_copies(state, agent_id, |id| ids.contains(id));
}
