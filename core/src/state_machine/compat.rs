//! Migrates the state when the feature level rises.

use crate::command::Rejection;
use crate::event::Event;
use crate::level::{NETWORKS, SUBNETS, VOLUMES};
use crate::model::{AgentId, State};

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
