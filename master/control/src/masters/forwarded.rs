//! Accepts API requests that other nodes forward.

use super::pipe::QuicPipe;
use super::{Relayed, RelayingAgent};
use crate::store::Store;
use bramble_core::model::NodeRole;
use bramble_net::Link;
use bramble_net::PeerAddress;
use std::sync::Arc;
use tokio::sync::mpsc;

/// QUIC close code for a node that is not a cluster member.
const CLOSE_NOT_MEMBER: u32 = 1;

/// Hands each stream of a link to the API until the link closes or its node is removed from the
/// cluster.
pub async fn serve_forwarded(link: Link, store: Arc<Store>, relayed: mpsc::Sender<Relayed>) {
    let Some(peer) = &link.peer else { return };
    let node = &peer.node_id;
    loop {
        let streams = link.connection.accept_bi().await;
        // Check membership for every stream, because a removed node's certificate is still valid.
        let Some(role) = store.read(|state| Some(state.nodes.get(node)?.role)) else {
            tracing::info!(%node, "rejected forwarded request from a node that is not a member");
            link.connection.close(CLOSE_NOT_MEMBER.into(), b"not admitted");
            return;
        };
        let Ok((send, receive)) = streams else { return };
        let agent = (role == NodeRole::Agent || !peer.is_master()).then(|| RelayingAgent {
            id: node.agent(),
            address: link.connection.peer_address(),
            is_restricted: peer.is_restricted
                || store.read(|state| state.is_unconfirmed(&node.agent())),
        });
        // This fails only once the API has stopped.
        if relayed
            .send(Relayed { agent, pipe: Box::new(QuicPipe::new(send, receive)) })
            .await
            .is_err()
        {
            return;
        }
    }
}

/// Hands each stream of a master's link to the API of an agent, which has no state to check the master against.
pub async fn serve_forwarded_by_master(link: Link, relayed: mpsc::Sender<Relayed>) {
    while let Ok((send, receive)) = link.connection.accept_bi().await {
        let pipe = Box::new(QuicPipe::new(send, receive));
        if relayed.send(Relayed { agent: None, pipe }).await.is_err() {
            return;
        }
    }
}
