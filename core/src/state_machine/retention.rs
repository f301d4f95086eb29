//! Retains the data of removed instances for a while, in case a user still needs it.

use super::compat;
use crate::level;
use crate::model::{
    AgentId, App, Goal, Instance, InstanceId, RETAINED_DISK_DIVISOR, Reservation, RetainedData,
    State, Time, VolumeId,
};
use std::cmp::Reverse;

/// Retains or releases the data of a removed instance.
pub(super) fn retain_or_release(state: &mut State, instance: Instance) {
    let Some(reservation) = instance.reservation else { return };
    if instance.wiped || state.level < level::RETAINED_DATA {
        return release(state, reservation);
    }
    let agent_id = reservation.agent_id.clone();
    let data = RetainedData {
        app_id: instance.app_id,
        reservation,
        incarnation: instance.incarnation.saturating_add(u32::from(instance.task.is_some())),
        since: state.now,
    };
    state.retained_data.insert(instance.id, data);
    evict_oldest(state, &agent_id);
}

/// Releases the volumes of a reservation, except those that have since become named volumes.
pub(super) fn release(state: &mut State, reservation: Reservation) {
    for volume in reservation.volumes {
        match state.volumes.get(&volume.id) {
            Some(record) if record.instance_of.is_none() => {}
            Some(_) => release_record(state, &volume.id),
            None => compat::release_unrecorded(state, &reservation.agent_id, volume),
        }
    }
}

/// Removes a volume's record, and marks all its copies for deletion by their agents.
pub(super) fn release_record(state: &mut State, id: &VolumeId) {
    let Some(volume) = state.volumes.remove(id) else { return };
    for agent_id in volume.holders().filter(|agent_id| state.agents.contains_key(agent_id)) {
        let released = state.released_volumes.entry(agent_id.clone()).or_default();
        released.insert(id.clone(), volume.reserved_bytes());
    }
}

/// Releases the retained data of an instance.
pub(super) fn forget(state: &mut State, id: &InstanceId) {
    if let Some(data) = state.retained_data.remove(id) {
        release(state, data.reservation);
    }
}

/// Releases the oldest retained data on an agent while the total exceeds its share of the disk. The
/// newest is always retained.
fn evict_oldest(state: &mut State, agent_id: &AgentId) {
    let quota =
        state.agents.get(agent_id).map(|agent| agent.total.disk_bytes / RETAINED_DISK_DIVISOR);
    let on_agent =
        state.retained_data.iter().filter(|(_, data)| data.reservation.agent_id == *agent_id);
    let mut on_agent: Vec<_> = on_agent
        .map(|(id, data)| (Reverse(data.since), id.clone(), data.reservation.resources()))
        .collect();
    on_agent.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
    let mut sum = 0u64;
    for (at, (_, id, resources)) in on_agent.into_iter().enumerate() {
        sum = sum.saturating_add(resources.disk_bytes);
        if at > 0 && quota.is_some_and(|quota| sum > quota) {
            forget(state, &id);
        }
    }
}

/// Recreates an instance from its retained data, if there is any.
pub(super) fn revive(state: &mut State, id: &InstanceId) {
    let Some(data) = state.retained_data.remove(id) else { return };
    let mut instance = Instance::waiting(id.clone(), data.app_id, Time(0), state.now);
    instance.incarnation = data.incarnation;
    instance.reservation = Some(data.reservation);
    state.instances.insert(id.clone(), instance);
}

/// Handles an app that is recreated while instances of the removed app are still stopping.
/// Instances whose data the new app can use are parked once they stop, and later reused with their
/// data.
pub(super) fn inherit(state: &mut State, app: &App) {
    if state.level < level::RETAINED_DATA {
        return;
    }
    let is_usable = |r: &Reservation| state.fits(r, app) && state.is_reachable(&r.agent_id);
    let usable = state.instances_of(&app.id).filter(|i| !i.wiped);
    let usable = usable.filter(|i| i.reservation.as_ref().is_some_and(is_usable));
    for id in usable.map(|instance| instance.id.clone()).collect::<Vec<_>>() {
        if let Some(instance) = state.instances.get_mut(&id) {
            instance.goal = Goal::Stopped;
        }
    }
}

/// Returns the instance whose retained data includes a volume.
pub(super) fn owner(state: &State, volume: &VolumeId) -> Option<InstanceId> {
    let mut retained = state.retained_data.iter();
    retained.find(|(_, data)| data.reservation.holds(volume)).map(|(id, _)| id.clone())
}
