//! Builds an agent's volume assignments.

use super::{Dispatcher, holders};
use bramble_core::level;
use bramble_core::model::{AgentId, State};
use bramble_protocol::volume::VolumeAssignments;
use std::collections::BTreeSet;

/// Returns `None` if the agent or the cluster does not support volume assignments.
pub(super) fn of(state: &State, agent_id: &AgentId) -> Option<(VolumeAssignments, Vec<AgentId>)> {
    state.agents.get(agent_id)?.storage.as_ref().filter(|_| state.level >= level::VOLUMES)?;
    let volumes = state.volume_assignments(agent_id);
    let records = volumes.keys().filter_map(|id| state.volumes.get(id));
    let owned = records.filter(|volume| volume.node.as_ref() == Some(agent_id));
    let receivers: BTreeSet<&AgentId> = owned.flat_map(|volume| volume.holders().skip(1)).collect();
    let receivers = receivers.into_iter().cloned().collect();
    Some((VolumeAssignments { volumes, peers: Vec::new() }, receivers))
}

/// Adds the addresses of the receivers. The state must not be locked.
pub(super) fn with_addresses(
    dispatcher: &Dispatcher,
    agent_id: &AgentId,
    (mut assignments, receivers): (VolumeAssignments, Vec<AgentId>),
) -> VolumeAssignments {
    if !receivers.is_empty() {
        assignments.peers = holders::addresses(dispatcher, agent_id, &receivers);
    }
    assignments
}
