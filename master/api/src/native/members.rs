//! Cluster membership endpoints: list masters, remove nodes and rotate the join token.

use super::agents::LiveAgents;
use crate::call::RequestContext;
use crate::change::with_propose_timeout;
use crate::endpoint::RouteMatch;
use crate::error::ApiError;
use bramble_core::model::AgentId;
use bramble_master::membership::administration::Administration;
use bramble_protocol::native::{MasterView, RemovedNode};
use bramble_protocol::operations::{self as op, Operation};
use http::Method;
use std::sync::Arc;
use std::time::Duration;

/// A master counts as reachable if it sent a message within this time.
const REACHABLE_SECONDS: u64 = 5;
const NODE_PATH: &str = op::RemoveNode::ENDPOINT.path;

pub(crate) fn masters(call: &RequestContext) -> Result<Vec<MasterView>, ApiError> {
    views(call)
}

/// Returns all masters as this master sees them.
///
/// # Errors
/// This node is not a master.
pub(crate) fn views(call: &RequestContext) -> Result<Vec<MasterView>, ApiError> {
    let membership = call.api().roster().ok_or(ApiError::NoLeader)?;
    let mut views = call.api().store.read(|state| membership.views(state));
    // A follower serves this request only if no leader responds, but Raft still reports the last
    // known leader.
    views.iter_mut().for_each(|view| view.leader &= call.shared.is_leader());
    Ok(views)
}

fn administration(call: &RequestContext) -> Result<&Arc<Administration>, ApiError> {
    Ok(&call.api().master()?.administration)
}

pub(crate) async fn remove_node(
    call: &RequestContext,
    name: &str,
    force: bool,
) -> Result<RemovedNode, ApiError> {
    super::volumes::take_from(call, name, force).await?;
    // The task continues even if the client disconnects: a leader that is being removed transfers
    // leadership midway, and the removal must not stop there.
    let (administration, name) = (administration(call)?.clone(), name.to_string());
    let removal = tokio::spawn(async move { administration.remove(&name).await });
    let removed = with_propose_timeout(removal).await?.map_err(|_| ApiError::NoLeader)?;
    match removed.map_err(ApiError::from) {
        Ok(removed) => Ok(removed),
        Err(ApiError::Ambiguous { name, candidates, .. }) => {
            let unreachable = unreachable_nodes(call, &candidates);
            Err(ApiError::Ambiguous { name, candidates, away: unreachable })
        }
        Err(error) => Err(error),
    }
}

/// Returns this node, if the request is to remove it and it is still a member. The cluster closes a
/// node's connections when it removes the node, so the leader's response may never arrive.
pub(crate) fn own_removal(call: &RequestContext, target: &RouteMatch) -> Option<RemovedNode> {
    let (api, name) = (call.api(), target.params.first());
    let is_removal = call.method == Method::DELETE && target.resource.path == NODE_PATH;
    let is_own = || {
        name == call.shared.hostname
            || api.store.read(|state| state.abbreviates(name, api.node_id.as_str()))
    };
    (is_removal && is_own() && api.dismissal().is_none()).then(|| RemovedNode {
        id: api.node_id.to_string(),
        name: call.shared.hostname.clone(),
        master: api.is_master(),
        tasks: api.store.read(|state| state.tasks_on(&api.node_id.agent()).count() as u64),
    })
}

pub(super) fn is_responsive(master: &MasterView) -> bool {
    master.answers || master.heard_seconds_ago.is_some_and(|ago| ago < REACHABLE_SECONDS)
}

/// Returns the nodes that have no session with this leader and no recent contact as masters.
pub(super) fn unreachable_nodes(call: &RequestContext, ids: &[String]) -> Vec<String> {
    let live = LiveAgents::of(call);
    let membership = call.api().roster();
    let masters =
        call.api().store.read(|state| membership.map(|membership| membership.views(state)));
    let responds =
        |id: &String| masters.iter().flatten().filter(|master| master.id == *id).any(is_responsive);
    let is_reachable = |id: &String| live.is_connected(&AgentId::new(id.as_str())) || responds(id);
    ids.iter().filter(|id| !is_reachable(id)).cloned().collect()
}

/// Whether a node is unreachable. A lost master counts as reachable for longer than its agent, so this waits that long.
pub(super) async fn stays_silent(call: &RequestContext, id: &AgentId) -> bool {
    let is_silent = || !unreachable_nodes(call, &[id.to_string()]).is_empty();
    if !is_silent() {
        tokio::time::sleep(Duration::from_secs(REACHABLE_SECONDS)).await;
    }
    is_silent()
}
