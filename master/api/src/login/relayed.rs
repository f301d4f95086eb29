//! Authenticates the requests that other nodes forward. A master's word about its client counts, and an agent's does not.

use super::{Credentials, Principal, login, verify_current};
use crate::access::Peer;
use crate::call::Shared;
use crate::error::ApiError;
use crate::relay::{Claim, Origin};
use bramble_core::model::{AgentId, TaskId};
use bramble_master::masters::RelayingAgent;
use http::HeaderMap;
use std::sync::Arc;

/// # Errors
/// The credentials are invalid, or the user no longer exists.
pub(crate) async fn authenticate_relayed(
    shared: &Arc<Shared>,
    origin: &Origin,
    headers: &HeaderMap,
) -> Result<Principal, ApiError> {
    let Origin { peer, claim, .. } = origin;
    match (&origin.agent, claim) {
        (Some(agent), Claim::Guest(task)) => {
            Ok(Principal::Guest(task.clone().filter(|task| runs_on(shared, task, &agent.id))))
        }
        (Some(agent), _) => of_agent(shared, agent, origin, headers).await,
        (None, Claim::Trusted) => Ok(Principal::Trusted),
        (None, Claim::Loopback) => Ok(Principal::Loopback),
        (None, Claim::Agent(id)) => Ok(Principal::Agent(id.clone())),
        (None, Claim::Guest(task)) => Ok(Principal::Guest(task.clone())),
        (None, Claim::Unverified) => verify_current(shared, *peer, headers).await,
        (None, Claim::User(name)) => {
            let login = shared.api.store.read(|state| login(state, name));
            login.map(Principal::User).ok_or(ApiError::InvalidCredentials)
        }
    }
}

fn runs_on(shared: &Shared, task: &TaskId, agent: &AgentId) -> bool {
    shared.api.store.read(|state| state.task(task).is_some_and(|(_, task)| task.agent_id == *agent))
}

async fn of_agent(
    shared: &Arc<Shared>,
    agent: &RelayingAgent,
    origin: &Origin,
    headers: &HeaderMap,
) -> Result<Principal, ApiError> {
    let is_admitted_by_agent = origin.claim == Claim::Trusted;
    let implicit = match () {
        () if shared.open_api => Some(Principal::Trusted),
        () => is_admitted_by_agent.then(|| Principal::Agent(agent.id.clone())),
    };
    let could_be_user = Credentials::of(headers)
        .map(|credentials| shared.api.store.read(|state| credentials.could_match_user(state)));
    let verify = || verify_current(shared, Peer::remote(agent.address), headers);
    match (could_be_user, implicit) {
        (None | Some(false), Some(principal)) => Ok(principal),
        (None, None) => Err(ApiError::AccessDenied {
            peer: origin.peer.address().unwrap_or(agent.address.ip()),
        }),
        // Root on the agent must learn that its login has expired.
        (Some(_), Some(principal)) if origin.peer != Peer::Unix => {
            Ok(verify().await.unwrap_or(principal))
        }
        (Some(_), _) => verify().await,
    }
}
