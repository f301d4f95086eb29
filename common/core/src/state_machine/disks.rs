//! Gives a disk its items back when its node rejoins, and stops their apps when it goes back in time.

use super::{items, removal, rotation, volume_owners};
use crate::event::Event;
use crate::model::{
    AgentId, DataItem, DepartedVolume, DiskRecord, DiskStamp, ItemEvent, ItemState, NodeId,
    NodeRole, Replica, ReplicaState, State, VolumeId, VolumeRecord,
};
use std::collections::BTreeMap;

pub(super) fn record(state: &mut State, agent_id: &AgentId, stamp: &DiskStamp) -> Vec<Event> {
    let Some(name) = state.agents.get(agent_id).map(|agent| agent.name.clone()) else {
        return Vec::new();
    };
    if let Some(disk) = state.disks.get_mut(agent_id) {
        disk.name = name;
        let previous = std::mem::replace(&mut disk.latest, stamp.clone());
        if !stamp.is_older_image_of(&previous) && !stamp.returns_to(disk.displaced.as_ref()) {
            return Vec::new();
        }
        let has_returned = stamp.returns_to(disk.displaced.as_ref());
        disk.displaced = if has_returned { None } else { disk.displaced.take().or(Some(previous)) };
        let waiting = items_in(state, agent_id, ItemState::Stale);
        // Items that have continued on the older image are newer there.
        let stale = items_in(state, agent_id, ItemState::Present);
        let events = stale
            .iter()
            .flat_map(|item| items::stop_users(state, item, ItemEvent::Rewind))
            .collect();
        if has_returned {
            waiting.iter().for_each(|item| items::resume(state, item));
        }
        return events;
    }
    let (first, latest) = (stamp.clone(), stamp.clone());
    let disk =
        DiskRecord { name: name.clone(), first, latest, displaced: None, volumes: BTreeMap::new() };
    state.disks.insert(agent_id.clone(), disk);
    // Under another name, it is more likely a clone whose original is switched off.
    match state.predecessor_named(agent_id, &name).cloned() {
        Some(old) => succeed(state, &old, agent_id),
        None => Vec::new(),
    }
}

/// Returns an agent's items in one state that have no replica to compare with.
fn items_in(state: &State, agent_id: &AgentId, wanted: ItemState) -> Vec<DataItem> {
    let volumes = state.volumes.values().filter(|volume| {
        volume.node.as_ref() == Some(agent_id)
            && volume.state == wanted
            && volume.active_replicas().next().is_none()
    });
    let paths = state
        .path_records()
        .filter(|(_, record)| record.holder.as_ref() == Some(agent_id) && record.state == wanted);
    volumes
        .map(|volume| DataItem::Volume(volume.name.clone()))
        .chain(paths.map(|(directory, _)| DataItem::Path(directory.clone())))
        .collect()
}

/// Gives `new` everything that `old` had on their common disk, and removes `old`. Epochs stay the same, so that a
/// volume that has continued elsewhere, unknown to a restored state, is still adopted there.
pub(super) fn succeed(state: &mut State, old: &AgentId, new: &AgentId) -> Vec<Event> {
    let mut events = Vec::new();
    let held = state.volumes.iter().filter(|(_, volume)| volume.holders().any(|id| id == old));
    for id in Vec::from_iter(held.map(|(id, _)| id.clone())) {
        events.extend(take_over(state, &id, old, new));
    }
    for volume in state.released_volumes.values_mut() {
        let copy = volume.replicas.remove(old);
        volume.replicas.extend(copy.map(|copy| (new.clone(), copy)));
    }
    for (waiting, departed) in state.disks.remove(old).into_iter().flat_map(|disk| disk.volumes) {
        give_back(state, &waiting, departed, new);
    }
    for record in state.backup_items.values_mut() {
        if record.holder.as_ref() == Some(old) {
            record.state = record.state_on(old);
            record.holder = Some(new.clone());
        }
    }
    if let Some(settings) = state.agent_settings.get(old).cloned() {
        state.agent_settings.entry(new.clone()).or_insert(settings);
    }
    let is_master = |state: &State, id: &AgentId| {
        state.nodes.get(&NodeId::new(id.as_str())).is_some_and(|node| node.role != NodeRole::Agent)
    };
    // The disk may have traces of a master's keys. Otherwise the join tokens stay valid, for the next node that rejoins.
    if is_master(state, old) && !is_master(state, new) {
        rotation::request(state);
    }
    let old = NodeId::new(old.as_str());
    if let Ok(member) = removal::Member::find(state, &old) {
        events.extend(member.remove(state, true));
    }
    events
}

fn take_over(state: &mut State, id: &VolumeId, old: &AgentId, new: &AgentId) -> Vec<Event> {
    let Some(volume) = state.volumes.get(id) else { return Vec::new() };
    let is_owner = volume.node.as_ref() == Some(old);
    if let Some(operation) = volume.operation.as_ref().map(|operation| operation.id)
        && (is_owner || volume.moving_to() == Some(old))
    {
        volume_owners::end(state, operation, Some("a node has rejoined"));
    }
    let reason = "its node has rejoined";
    let events = if is_owner { volume_owners::evict(state, id, reason) } else { Vec::new() };
    let added = state.applied_index;
    state.volumes.update(id, |volume| {
        let copy = volume.replicas.remove(old);
        if is_owner {
            volume.node = Some(new.clone());
            volume.replicas.remove(new);
        } else if let Some(copy) = copy
            && volume.node.as_ref() != Some(new)
        {
            let state = if copy.state.is_complete() { ReplicaState::Stale } else { copy.state };
            volume.replicas.entry(new.clone()).or_insert(Replica { state, added, ..copy });
        }
    });
    events
}

fn give_back(state: &mut State, waiting: &VolumeId, departed: DepartedVolume, new: &AgentId) {
    let still_waits = state.volumes.get(waiting).is_some_and(|volume| {
        volume.state == ItemState::Lost && volume.node.is_none() && volume.epoch == departed.epoch
    });
    let is_free = *waiting == departed.id || !state.volumes.contains_key(&departed.id);
    if !still_waits || !is_free {
        return;
    }
    let Some(mut volume) = state.volumes.get(waiting).cloned() else { return };
    state.volumes.remove(waiting);
    volume.state.apply(ItemEvent::Release);
    volume.state.apply(ItemEvent::Provision);
    (volume.node, volume.format) = (Some(new.clone()), departed.format);
    if volume.format == crate::model::VolumeFormat::Directory {
        volume.replication = None;
    }
    state.restores.remove(&DataItem::Volume(volume.name.clone()));
    state.volumes.insert(departed.id, volume);
}

/// Returns the volumes whose current data an agent has. Call this before its removal.
pub(super) fn present_on(state: &State, agent_id: &AgentId) -> Vec<(VolumeId, VolumeRecord)> {
    let owned = state.volumes.iter().filter(|(_, volume)| {
        volume.node.as_ref() == Some(agent_id) && volume.state == ItemState::Present
    });
    owned.map(|(id, volume)| (id.clone(), volume.clone())).collect()
}

/// Records which of the volumes [`present_on`] a removed agent now wait for their data.
pub(super) fn record_departure(
    state: &mut State,
    agent_id: &AgentId,
    before: Vec<(VolumeId, VolumeRecord)>,
) {
    let departed = before.into_iter().filter_map(|(id, earlier)| {
        let (waiting, volume) = state.volume_named(&earlier.name)?;
        let departed = DepartedVolume { id, format: earlier.format, epoch: volume.epoch };
        (volume.state == ItemState::Lost).then(|| (waiting.clone(), departed))
    });
    let departed = departed.collect();
    if let Some(disk) = state.disks.get_mut(agent_id) {
        disk.volumes = departed;
    }
    let State { disks, agents, removed, .. } = state;
    disks
        .retain(|id, _| agents.contains_key(id) || removed.contains_key(&NodeId::new(id.as_str())));
}
