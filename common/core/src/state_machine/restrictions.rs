//! Restricted agents and their tokens.

use super::{agents, membership};
use crate::command::Rejection;
use crate::event::Event;
use crate::model::{AGENT_TOKENS_MAX, RestrictionChange, State};

pub(super) fn change(
    state: &mut State,
    change: &RestrictionChange,
) -> Result<Vec<Event>, Rejection> {
    match change {
        RestrictionChange::CreateToken { sha256, token } => {
            let all = &mut state.agent_tokens;
            let oldest =
                all.iter().min_by_key(|(_, token)| token.expires_at).map(|(key, _)| key.clone());
            if let Some(oldest) = oldest.filter(|_| all.len() >= AGENT_TOKENS_MAX) {
                all.remove(&oldest);
            }
            all.insert(sha256.clone(), token.clone());
            Ok(Vec::new())
        }
        RestrictionChange::Admit { node, token_sha256 } => {
            let token = state
                .agent_tokens
                .get_mut(token_sha256)
                .filter(|token| token.used_by.as_ref().is_none_or(|id| *id == node.id));
            let token = token.ok_or_else(|| Rejection::NotAdmitted(node.id.agent()))?;
            if token.used_by.replace(node.id.clone()).is_some() {
                return Ok(Vec::new());
            }
            state.restricted.entry(node.id.agent()).or_default().address.clone_from(&token.address);
            membership::admit(state, node)
        }
        RestrictionChange::Set { agent_id, restriction } => {
            let current = state
                .restricted
                .get_mut(agent_id)
                .ok_or_else(|| Rejection::AgentUnknown(agent_id.clone()))?;
            current.clone_from(restriction);
            agents::mark_misplaced(state, agent_id);
            Ok(vec![Event::AgentChanged { agent_id: agent_id.clone() }])
        }
    }
}
