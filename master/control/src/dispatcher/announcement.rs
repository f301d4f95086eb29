//! Tells the agents about a new leader.
//!
//! An agent needs a heartbeat and three more seconds to notice that the previous leader has lost
//! power. That remains the fallback for an agent that the leader cannot connect to.

use super::Dispatcher;
use bramble_core::model::{NodeId, NodeRole};
use bramble_net::{Alpn, write_frame};
use bramble_protocol::peer::PeerRequest;
use futures_util::{StreamExt, stream};
use std::time::Duration;
use tokio::time::timeout;

/// Each announcement needs a handshake.
const CONCURRENT_MAX: usize = 32;
/// An agent that is down holds up the others for this long.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between attempts to contact the restricted agents that are not connected.
const CONTACT_INTERVAL: Duration = Duration::from_secs(1);
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

impl Dispatcher {
    /// Skips the nodes that run a master, because they know the result of the election.
    pub(super) async fn announce_leadership(&self) {
        let nodes: Vec<NodeId> = self.store.read(|state| {
            let agents = state.nodes.values().filter(|node| node.role == NodeRole::Agent);
            let expected = agents.filter(|node| state.is_reachable(&node.id.agent()));
            expected.map(|node| node.id.clone()).collect()
        });
        let announce = |node| async move { _ = timeout(TIMEOUT, self.announce_to(node)).await };
        stream::iter(nodes).for_each_concurrent(CONCURRENT_MAX, announce).await;
    }

    /// Starts handshakes with restricted agents, which opens a path through this node's NAT and tells them its
    /// address. Runs until it is dropped.
    pub(super) async fn open_paths(&self) {
        let Some(links) = &self.links else { return };
        let mut changes = self.store.watch_cluster();
        loop {
            changes.mark_unchanged();
            let date = self.store.date();
            let mut targets = self.store.read(|state| {
                let nodes = state
                    .restricted
                    .iter()
                    .filter_map(|(id, node)| Some((Some(id.clone()), node.address.clone()?)));
                let tokens = state
                    .join_tokens
                    .values()
                    .filter(|token| token.used_by.is_none() && token.is_valid_at(date));
                Vec::from_iter(
                    nodes.chain(tokens.filter_map(|token| Some((None, token.address.clone()?)))),
                )
            });
            if targets.is_empty() {
                _ = changes.changed().await;
                continue;
            }
            targets
                .retain(|(id, _)| id.as_ref().is_none_or(|id| !self.sessions().contains_key(id)));
            let contact = |(_, address): (_, String)| async move {
                let resolved = bramble_net::resolve_address(&address).await.unwrap_or_default();
                let attempts = resolved
                    .into_iter()
                    .map(|address| links.endpoint().connect(address, Alpn::Peer, None));
                _ = timeout(CONTACT_TIMEOUT, futures_util::future::join_all(attempts)).await;
            };
            stream::iter(targets).for_each_concurrent(CONCURRENT_MAX, contact).await;
            tokio::time::sleep(CONTACT_INTERVAL).await;
        }
    }

    async fn announce_to(&self, node: NodeId) -> Option<()> {
        if self.sessions().contains_key(&node.agent()) {
            return None;
        }
        let (endpoint, addresses) =
            (self.links.as_ref()?.endpoint(), self.directory.observed_addresses(&node));
        let link = endpoint.connect_to_any(&addresses, Alpn::Peer, &node).await?;
        let (mut send, mut receive) = link.connection.open_bi().await.ok()?;
        write_frame(&mut send, &PeerRequest::NewLeader).await.ok()?;
        // Closing the link before the agent responds could lose the request.
        receive.read_chunk(1, true).await.ok().map(drop)
    }
}
