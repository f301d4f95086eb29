//! Finds the addresses of nodes that have an image or a volume, based on their sessions with this master.

use super::Dispatcher;
use super::restriction::AgentRights;
use bramble_core::model::{AgentId, NodeId};
use bramble_net::PeerAddress;
use bramble_protocol::message::NodeObservation;
use std::net::SocketAddr;

/// Returns the connected nodes that have an image, with addresses that the requesting agent can
/// use.
pub(super) fn of(
    dispatcher: &Dispatcher,
    requester: &AgentId,
    reference: &str,
    digest: Option<&str>,
) -> Vec<NodeObservation> {
    let mut holders = dispatcher.leader_state.images.of(reference, digest, requester);
    // With a digest, the requester verifies what it receives.
    if digest.is_none() {
        dispatcher
            .store
            .read(|state| holders.retain(|id| AgentRights::of(state, id).may_supply(reference)));
    }
    addresses(dispatcher, requester, &holders)
}

/// Returns this master, which relays images to restricted agents.
pub(super) fn relay(dispatcher: &Dispatcher) -> Vec<NodeObservation> {
    let own = dispatcher.store.read(|state| state.nodes.get(dispatcher.node_id.as_ref()?).cloned());
    Vec::from_iter(own.map(|node| NodeObservation {
        node_id: node.id,
        role: node.role,
        addresses: Vec::new(),
    }))
}

/// Returns those of `agents` that are connected, with addresses that `requester` can use.
pub(super) fn addresses(
    dispatcher: &Dispatcher,
    requester: &AgentId,
    agents: &[AgentId],
) -> Vec<NodeObservation> {
    let observed_address = |agent_id: &AgentId| {
        let sessions = dispatcher.sessions();
        let connection = sessions.get(agent_id).and_then(|session| session.link.connection());
        connection.map(|connection| canonical(connection.peer_address()))
    };
    let requester_is_local =
        observed_address(requester).is_some_and(|address| address.ip().is_loopback());
    let located: Vec<(NodeId, SocketAddr)> = agents
        .iter()
        .filter_map(|agent_id| Some((NodeId::new(agent_id.as_str()), observed_address(agent_id)?)))
        .collect();
    dispatcher.store.read(|state| {
        let holder = |(node_id, address): (NodeId, SocketAddr)| {
            let role = state.nodes.get(&node_id)?.role;
            // This host's loopback address is useless on another host.
            let useful = requester_is_local || !address.ip().is_loopback();
            let addresses = useful.then_some(address).into_iter().collect();
            Some(NodeObservation { node_id, role, addresses })
        };
        located.into_iter().filter_map(holder).collect()
    })
}

/// Converts an IPv4-mapped address from a dual-stack socket to plain IPv4.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
