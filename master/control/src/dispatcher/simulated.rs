//! Sessions over any pair of byte streams, for the simulation.

use super::Dispatcher;
use super::agent_link::AgentLink;
use bramble_core::model::NodeId;
use bramble_net::write_frame;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

impl Dispatcher {
    /// Like [`Dispatcher::serve`], but serves the session of `peer` over these streams. `packets`
    /// counts the received packets.
    pub async fn serve_streams(
        &self,
        peer: &NodeId,
        mut send: impl AsyncWrite + Unpin,
        receive: impl AsyncRead + Unpin,
        packets: Arc<AtomicU64>,
    ) {
        if !self.leadership.borrow().is_leader {
            // If the agent has already disconnected, it tries another master.
            let _ = write_frame(&mut send, &self.not_leader_message(Some(peer))).await;
            return;
        }
        let link = AgentLink::Memory { ended: CancellationToken::new(), packets };
        self.run_session(Some(peer), link, std::future::ready(Ok((send, receive)))).await;
    }
}
