//! Address gossip between masters. A master greets the others, so that both sides learn each
//! other's address and the addresses of other masters.
//!
//! With multicast discovery, this only confirms known addresses. Without it, this is how the leader
//! finds a master that joined through a configured address.

use super::Peers;
use super::message::{PeerReply, PeerRequest};
use crate::consensus::Leadership;
use bramble_core::model::NodeId;
use bramble_net::{Alpn, Endpoint};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Timeout for one master's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between rounds without a leader, and with a known leader.
const LEADERLESS_INTERVAL: Duration = Duration::from_millis(500);
const GREET_INTERVAL: Duration = Duration::from_secs(30);
/// Delay after a change, because addresses often change several times in a row.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(200);
/// Additional delay after an agent's address has changed, because a greeting lists all nodes.
const DELAY_PER_NODE: Duration = Duration::from_millis(3);

impl Peers {
    /// Greets the other masters periodically, and whenever an address or the leader changes.
    pub async fn greet(
        &self,
        endpoint: Arc<Endpoint>,
        mut leadership: watch::Receiver<Leadership>,
        stop: CancellationToken,
    ) {
        let directory = self.links.directory();
        let (mut masters, mut nodes) = (directory.master_changes(), directory.changes());
        loop {
            masters.mark_unchanged();
            nodes.mark_unchanged();
            let has_leader = leadership.borrow_and_update().leader.is_some();
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.greet_all(&endpoint) => {}
            }
            // A node that the cluster has rejected uses the longer interval.
            let is_member = endpoint.dismissal().borrow().is_none();
            let interval =
                if has_leader || !is_member { GREET_INTERVAL } else { LEADERLESS_INTERVAL };
            let nodes_changed = async {
                _ = nodes.changed().await;
                let count = u32::try_from(directory.node_count()).unwrap_or(u32::MAX);
                tokio::time::sleep(DELAY_PER_NODE * count).await;
            };
            let changed = async {
                tokio::select! {
                    () = nodes_changed => {}
                    _ = masters.changed() => {}
                    _ = leadership.changed() => {}
                }
                tokio::time::sleep(DEBOUNCE_DELAY).await;
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(interval) => {}
                () = changed => {}
            }
        }
    }

    async fn greet_all(&self, endpoint: &Endpoint) {
        let masters = self.links.directory().masters();
        let known_ids: BTreeSet<NodeId> = masters
            .iter()
            .filter_map(|(id, _)| id.clone())
            .filter(|id| *id != self.node_id)
            .collect();
        let seeds = masters.iter().filter(|(id, _)| id.is_none()).map(|(_, address)| *address);
        let identify_seeds = join_all(seeds.map(|address| self.identify(endpoint, address)));
        tokio::join!(join_all(known_ids.iter().map(|id| self.greet_master(id))), identify_seeds);
    }

    /// Identifies the node at an unknown address.
    async fn identify(&self, endpoint: &Endpoint, address: SocketAddr) {
        let dialled = endpoint.connect(address, Alpn::Raft, None);
        let Ok(Ok(link)) = tokio::time::timeout(RESPONSE_TIMEOUT, dialled).await else { return };
        let Some(peer) = link.peer else { return };
        link.connection.close(0u32.into(), b"now known");
        if peer.node_id != self.node_id {
            self.links.directory().record(&peer.node_id, peer.role, address);
            self.greet_master(&peer.node_id).await;
        }
    }

    async fn greet_master(&self, node: &NodeId) {
        let directory = self.links.directory();
        let request = PeerRequest::Greet { observations: directory.gossip(node) };
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.request(node, &request)).await {
            Ok(Ok(PeerReply::Greeted { observations, .. })) => {
                let others =
                    observations.iter().filter(|observation| observation.node_id != self.node_id);
                others.for_each(|observation| directory.record_gossip(observation));
            }
            Ok(Ok(_)) => tracing::debug!(node_id = %node, "unexpected response to greeting"),
            Ok(Err(error)) => tracing::debug!(node_id = %node, %error, "failed to greet master"),
            Err(_) => tracing::debug!(node_id = %node, "greeting to master timed out"),
        }
    }
}
