//! Removes nodes.

use super::lost_node::{self, Awaited};
use super::membership::rotate_token;
use super::{disks, instances, networks, retention, rotation, volume_owners};
use crate::command::Rejection;
use crate::event::Event;
use crate::model::{
    Instance, InstanceId, NodeId, NodeRole, NodeTombstone, REMOVED_MAX, Reservation, SealedToken,
    State,
};

pub(super) fn remove_node(
    state: &mut State,
    node_id: &NodeId,
    digest: &str,
    sealed: Option<&SealedToken>,
    awaits_volumes: bool,
) -> Result<Vec<Event>, Rejection> {
    let member = Member::find(state, node_id)?;
    let mut events = member.revoke(state, digest, sealed)?;
    events.extend(member.remove(state, awaits_volumes));
    Ok(events)
}

/// A node that can be removed.
pub(super) struct Member {
    id: NodeId,
    name: String,
    is_master: bool,
}

impl Member {
    pub fn find(state: &State, id: &NodeId) -> Result<Self, Rejection> {
        let node = state.nodes.get(id);
        // A cluster that was restored from a backup has agents that it never admitted.
        let name = node.map(|n| &n.name).or(state.agents.get(&id.agent()).map(|agent| &agent.name));
        let name = name.cloned().ok_or_else(|| Rejection::NodeUnknown(id.clone()))?;
        let is_master = node.is_some_and(|node| node.role != NodeRole::Agent);
        let masters = state.nodes.values().filter(|other| other.role != NodeRole::Agent);
        if is_master && masters.count() < 2 {
            return Err(Rejection::LastMaster(id.clone()));
        }
        Ok(Self { id: id.clone(), name, is_master })
    }

    /// Replaces the join token, and the keys that a master knows.
    pub fn revoke(
        &self,
        state: &mut State,
        digest: &str,
        sealed: Option<&SealedToken>,
    ) -> Result<Vec<Event>, Rejection> {
        let events = rotate_token(state, digest, sealed)?;
        if self.is_master {
            rotation::request(state);
        }
        Ok(events)
    }

    pub fn remove(self, state: &mut State, awaits_volumes: bool) -> Vec<Event> {
        let agent_id = self.id.agent();
        let present = disks::present_on(state, &agent_id);
        let events = forget(state, self, awaits_volumes);
        disks::record_departure(state, &agent_id, present);
        events
    }
}

/// Removes a node's membership, its copy of the data key, and its agent with all tasks.
fn forget(state: &mut State, member: Member, awaits_volumes: bool) -> Vec<Event> {
    let Member { id: ref node_id, name, is_master } = member;
    let (agent_id, mut events) = (node_id.agent(), Vec::new());
    state.nodes.remove(node_id);
    // `recover` and `restore` remove a master but leave its agent.
    let was_master = state.follows(crate::replay::KEY_ROTATION)
        && state.removed.get(node_id).is_some_and(|earlier| earlier.master);
    let removed = NodeTombstone {
        name: name.clone(),
        master: is_master || was_master,
        restricted: state.is_restricted(&agent_id),
        at: state.now,
    };
    state.removed.insert(node_id.clone(), removed);
    prune_removed_nodes(state);
    if let Some(key) = &mut state.data_key {
        key.copies.remove(node_id);
    }
    state.rotations.outdated.remove(node_id);
    events.push(Event::NodeRemoved { node_id: node_id.clone(), name });
    let agent_name = state.agent_name(&agent_id);
    if state.agents.values().filter(|agent| agent.name == agent_name).count() == 1 {
        lost_node::await_paths(state, &agent_name, Awaited::BackedUp);
    }
    lost_node::remove_namesake(state, &agent_id);
    let awaited = if awaits_volumes { Awaited::Used } else { Awaited::BackedUp };
    events.extend(lost_node::await_volumes(state, &agent_id, awaited));
    events.extend(volume_owners::leave_node(state, &agent_id));
    let is_on_node = |i: &&Instance| {
        let placed = i.task.as_ref().is_some_and(|task| task.agent_id == agent_id);
        let is_reserved = |reservation: &Reservation| match &reservation.legacy_agent {
            Some(node) => *node == agent_id,
            // Its volumes with a copy have just failed over, and keep the instance alive.
            None => {
                let records = reservation.volume_ids().filter_map(|id| state.volumes.get(id));
                let mut nodes = records.filter_map(|volume| volume.node.as_ref());
                i.task.is_none()
                    && !state.is_unplaced(reservation)
                    && nodes.all(|node| *node == agent_id)
            }
        };
        placed || i.reservation.as_ref().is_some_and(is_reserved)
    };
    let ids: Vec<InstanceId> =
        state.instances.values().filter(is_on_node).map(|i| i.id.clone()).collect();
    for id in ids {
        instances::lose(state, &id, &mut events);
    }
    state.agents.remove(&agent_id);
    state.unreachable_since.remove(&agent_id);
    state.restricted.remove(&agent_id);
    state.dropouts.remove(&agent_id);
    state.unconfirmed.agents.remove(&agent_id);
    state.agent_settings.remove(&agent_id);
    state.draining.remove(&agent_id);
    state.arrived.remove(&agent_id);
    state.subnets.remove(&agent_id);
    networks::allocate_subnets(state);
    // The agent that could delete or restore the data is gone.
    retention::forget_copies(state, &agent_id, |_| true);
    state
        .legacy_retained
        .retain(|_, data| data.reservation.legacy_agent.as_ref() != Some(&agent_id));
    state.volumes.retain(|_, volume| volume.node.as_ref() != Some(&agent_id));
    events
}

fn prune_removed_nodes(state: &mut State) {
    while state.removed.len() > REMOVED_MAX as usize {
        let oldest = state.removed.iter().min_by_key(|(id, removed)| (removed.at, (*id).clone()));
        let Some(oldest) = oldest.map(|(id, _)| id.clone()) else { return };
        state.removed.remove(&oldest);
    }
}

#[cfg(test)]
mod tests;
