//! Retains the data of removed instances for a while, in case a user still needs it, and releases data.

use super::old_levels;
use crate::model::{
    AgentId, App, Goal, Instance, InstanceId, RETAINED_DISK_DIVISOR, Replica, ReplicaState,
    Reservation, RetainedData, State, Time, VolumeId, VolumeRecord,
};
use crate::replay;
use std::cmp::Reverse;

/// Retains or releases the data of a removed instance.
pub(super) fn retain_or_release(state: &mut State, instance: Instance) {
    let Some(reservation) = instance.reservation else { return };
    if instance.wiped || !state.follows(replay::RETAINED_DATA) {
        return release(state, reservation);
    }
    let node = state.node_of(&reservation).cloned();
    let data = RetainedData {
        app_id: instance.app_id,
        reservation,
        incarnation: instance.incarnation.saturating_add(u32::from(instance.task.is_some())),
        since: state.now,
    };
    retain(state, instance.id, data);
    node.iter().for_each(|agent_id| evict_oldest(state, agent_id));
}

pub(super) fn retain(state: &mut State, instance_id: InstanceId, data: RetainedData) {
    if !state.follows(replay::VOLUME_RECORDS) {
        state.legacy_retained.insert(instance_id, data);
        return;
    }
    for (id, retention) in data.retentions(&instance_id) {
        state.volumes.update(&id, |volume| volume.retention = Some(retention));
    }
}

/// Ends the retention of an instance's data, and returns the data.
fn take(state: &mut State, instance_id: &InstanceId) -> Option<RetainedData> {
    let data = state.retained_of(instance_id)?;
    state.legacy_retained.remove(instance_id);
    for id in data.reservation.volume_ids() {
        state.volumes.update(id, |volume| volume.retention = None);
    }
    Some(data)
}

/// Releases the volumes of a reservation, except those that have since become named volumes.
pub(super) fn release(state: &mut State, reservation: Reservation) {
    for volume in reservation.volumes {
        match state.volumes.get(&volume.id) {
            Some(record) if record.instance_of.is_none() => {}
            Some(_) => release_record(state, &volume.id),
            None => {
                old_levels::release_unrecorded(state, reservation.legacy_agent.as_ref(), volume)
            }
        }
    }
}

/// Removes a volume's record, and marks all its copies for deletion by their agents.
pub(super) fn release_record(state: &mut State, id: &VolumeId) {
    let Some(volume) = state.volumes.remove(id) else { return };
    state.backup_items.remove(&crate::model::DataItem::Volume(volume.name.clone()));
    let holders = volume.holders().filter(|agent_id| state.agents.contains_key(agent_id));
    for agent_id in holders.cloned().collect::<Vec<_>>() {
        release_copy(state, agent_id, id, &volume);
    }
}

/// Marks data that has no record for deletion.
pub(super) fn release_orphan(state: &mut State, agent_id: AgentId, id: &VolumeId, size_bytes: u64) {
    if !state.is_released(&agent_id, id) {
        let volume =
            VolumeRecord { size_bytes, ..VolumeRecord::new(id.to_string(), "/".into(), state.now) };
        release_copy(state, agent_id, id, &volume);
    }
}

fn release_copy(state: &mut State, agent_id: AgentId, id: &VolumeId, volume: &VolumeRecord) {
    if !state.follows(replay::VOLUME_RECORDS) {
        state
            .legacy_released
            .entry(agent_id)
            .or_default()
            .insert(id.clone(), volume.reserved_bytes());
        return;
    }
    let released = state.released_volumes.entry(id.clone()).or_insert_with(|| {
        let mut released = volume.clone();
        released.reset();
        released
    });
    released.replicas.insert(agent_id, Replica::new(ReplicaState::Former, state.applied_index));
}

/// Forgets the released copies on an agent that are gone, which frees their reserved disk space.
pub(super) fn forget_copies(
    state: &mut State,
    agent_id: &AgentId,
    is_gone: impl Fn(&VolumeId) -> bool,
) {
    state.released_volumes.retain(|id, volume| {
        volume.replicas.retain(|holder, _| holder != agent_id || !is_gone(id));
        !volume.replicas.is_empty()
    });
    old_levels::forget_copies(state, agent_id, is_gone);
}

/// Releases the retained data of an instance.
pub(super) fn forget(state: &mut State, id: &InstanceId) {
    if let Some(data) = take(state, id) {
        release(state, data.reservation);
    }
}

/// Releases the oldest retained data on an agent while the total exceeds its share of the disk. The
/// newest is always retained.
fn evict_oldest(state: &mut State, agent_id: &AgentId) {
    let quota =
        state.agents.get(agent_id).map(|agent| agent.total.disk_bytes / RETAINED_DISK_DIVISOR);
    let on_agent = state
        .retained_data()
        .into_iter()
        .filter(|(_, data)| state.node_of(&data.reservation) == Some(agent_id));
    let mut on_agent: Vec<_> = on_agent
        .map(|(id, data)| (Reverse(data.since), id, data.reservation.resources()))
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
    let Some(data) = take(state, id) else { return };
    let mut instance = Instance::waiting(id.clone(), data.app_id, Time(0), state.now);
    instance.incarnation = data.incarnation;
    instance.reservation = Some(data.reservation);
    state.instances.insert(id.clone(), instance);
}

/// Handles an app that is recreated while instances of the removed app are still stopping.
/// Instances whose data the new app can use are parked once they stop, and later reused with their
/// data.
pub(super) fn inherit(state: &mut State, app: &App) {
    if !state.follows(replay::RETAINED_DATA) {
        return;
    }
    let is_usable = |r: &Reservation| state.fits(r, app) && state.is_worth_reusing(r);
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
    let mut retained = state.retained_data().into_iter();
    retained.find(|(_, data)| data.reservation.holds(volume)).map(|(id, _)| id)
}
