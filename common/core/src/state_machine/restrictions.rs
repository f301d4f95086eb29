//! Join tokens and restricted agents.

use super::{agents, membership};
use crate::command::Rejection;
use crate::event::Event;
use crate::model::{JOIN_TOKENS_MAX, RestrictionChange, State};

pub(super) fn change(
    state: &mut State,
    change: &RestrictionChange,
) -> Result<Vec<Event>, Rejection> {
    match change {
        RestrictionChange::CreateToken { sha256, token } => {
            let all = &mut state.join_tokens;
            let expiring = || {
                let of_role = all.iter().filter(|(_, other)| other.role == token.role);
                of_role.filter_map(|(key, other)| Some((other.expires_at?, key)))
            };
            if expiring().count() >= JOIN_TOKENS_MAX
                && let Some(oldest) = expiring().min().map(|(_, key)| key.clone())
            {
                all.remove(&oldest);
            }
            all.insert(sha256.clone(), token.clone());
            Ok(Vec::new())
        }
        RestrictionChange::Admit { node, token_sha256 } => {
            let token = state
                .join_tokens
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
