//! Carries transfers between agents, and users' requests to agents, over the simulated network.

use super::Storage;
use crate::port::Port;
use bramble_agent::volumes::{Incoming, Peers, Pending, Stream, Volumes};
use bramble_core::model::{AgentId, NodeId};
use bramble_net::read_frame;
use bramble_protocol::message::StreamRequest;
use bramble_protocol::peer::PeerRequest;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, DuplexStream, ReadBuf, ReadHalf, split};

struct Receiver(ReadHalf<DuplexStream>);

impl AsyncRead for Receiver {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl Incoming for Receiver {
    /// Simulated data is so small that the sender never waits for the receiver.
    fn refuse_rest(&mut self) {}
}

pub struct SimulatedPeers(pub Arc<Port>, pub Storage);

impl Peers for SimulatedPeers {
    fn dial<'a>(&'a self, to: &'a AgentId) -> Pending<'a, Stream> {
        let (receive, send) = split(self.0.dial(self.1.index_of(to)));
        let stream: Stream = (Box::new(send), Box::new(Receiver(receive)));
        Box::pin(async { Ok(stream) })
    }
}

/// Serves a stream from another agent, or from a master if there is no `peer`.
pub async fn serve(volumes: Volumes, stream: DuplexStream, peer: Option<NodeId>) {
    let (receive, mut send) = split(stream);
    let mut receive = Receiver(receive);
    let served = if let Some(peer) = peer {
        match read_frame(&mut receive).await {
            Ok(Some(PeerRequest::Volume(request))) => {
                volumes.serve_transfer(request, &peer, &mut send, &mut receive).await
            }
            Ok(Some(PeerRequest::VolumeHash(request))) => {
                volumes.serve_hash(request, &mut send).await
            }
            _ => return,
        }
    } else {
        let Ok(Some(StreamRequest::Volume { id, request })) = read_frame(&mut receive).await else {
            return;
        };
        volumes.serve_request(&id, request, &mut send, &mut receive).await
    };
    tracing::debug!(?served, "served a stream");
}
