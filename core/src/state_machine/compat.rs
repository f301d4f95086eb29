//! The behaviour of earlier feature levels, and the migrations when the level rises.
//!
//! Masters of all versions must compute the same state from the same log, so none of this may change.

use crate::command::Rejection;
use crate::event::Event;
use crate::level::{EXIT_REASONS, NETWORKS, REACH, SUBNETS, VOLUMES};
use crate::model::{Agent, AgentId, ExitReason, LocalVolume, State};

/// Records that every master supports `level`. The level is never lowered, because a master without
/// it could not read the log.
pub(super) fn raise_level(state: &mut State, level: u32) -> Result<Vec<Event>, Rejection> {
    let before = state.level;
    state.level = before.max(level);
    if before < SUBNETS && state.level >= SUBNETS {
        let agents: Vec<AgentId> = state.agents.keys().cloned().collect();
        agents.iter().for_each(|agent_id| state.allocate_subnet(agent_id));
    }
    if before < NETWORKS && state.level >= NETWORKS {
        state.overlay.since = Some(state.now);
    }
    if before < VOLUMES && state.level >= VOLUMES {
        state.record_all_reservations();
    }
    Ok(Vec::new())
}

/// Removes the fields of an agent's record that the level does not store.
pub(super) fn stored_agent(state: &State, agent: Agent) -> Agent {
    Agent {
        reach: if state.level >= REACH { agent.reach } else { <_>::default() },
        tunnel: agent.tunnel.filter(|_| state.level >= NETWORKS),
        storage: agent.storage.filter(|_| state.level >= VOLUMES),
        ..agent
    }
}

pub(super) fn stored_reason(state: &State, reason: Option<ExitReason>) -> Option<ExitReason> {
    reason.filter(|_| state.level >= EXIT_REASONS)
}

/// Returns the message of a run whose node was lost, if the level has its own.
pub(super) fn node_lost_message(state: &State) -> Option<&'static str> {
    (state.level < EXIT_REASONS)
        .then_some("its machine went away: it may have ended its work or not")
}

/// Marks a volume without a record for deletion by its agent.
pub(super) fn release_unrecorded(state: &mut State, agent_id: &AgentId, volume: LocalVolume) {
    if state.level < VOLUMES {
        let released = state.released_volumes.entry(agent_id.clone()).or_default();
        released.insert(volume.id, volume.size_bytes);
    }
}
