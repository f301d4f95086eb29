//! Accepts API requests that other nodes forward.

use super::Relayed;
use super::pipe::QuicPipe;
use crate::store::Store;
use bramble_net::Link;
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
        if !store.read(|state| state.nodes.contains_key(node)) {
            tracing::info!(%node, "rejected forwarded request from a node that is not a member");
            link.connection.close(CLOSE_NOT_MEMBER.into(), b"not admitted");
            return;
        }
        let Ok((send, receive)) = streams else { return };
        let pipe = Box::new(QuicPipe::new(send, receive));
        // This fails only once the API has stopped.
        if relayed
            .send(Relayed { from: node.clone(), is_restricted: peer.is_restricted, pipe })
            .await
            .is_err()
        {
            return;
        }
    }
}
