//! The streams that carry requests and data. The simulation has its own.

use super::VolumeError;
use super::disk::Pending;
use bramble_core::model::{AgentId, NodeId};
use bramble_net::{Alpn, Links, RecvStream, quic_stream};
use tokio::io::{AsyncRead, AsyncWrite};

/// The QUIC error code with which a receiver stops a stream.
const STOPPED: u32 = 1;

pub trait Outgoing: AsyncWrite + Unpin + Send {}

impl<T: AsyncWrite + Unpin + Send> Outgoing for T {}

pub trait Incoming: AsyncRead + Unpin + Send {
    /// Makes the sender's further writes fail.
    fn refuse_rest(&mut self);
}

impl Incoming for RecvStream {
    fn refuse_rest(&mut self) {
        self.stop(STOPPED);
    }
}

pub type Stream = (Box<dyn Outgoing>, Box<dyn Incoming>);

/// Opens streams to other nodes.
pub trait Peers: Send + Sync + 'static {
    fn dial<'a>(&'a self, to: &'a AgentId) -> Pending<'a, Stream>;
}

impl Peers for Links {
    fn dial<'a>(&'a self, to: &'a AgentId) -> Pending<'a, Stream> {
        Box::pin(async move {
            let opening = self.open(&NodeId::new(to.as_str()), Alpn::Peer).await;
            let (send, receive) = quic_stream(opening.map_err(VolumeError::transfer)?);
            Ok::<Stream, _>((Box::new(send), Box::new(receive)))
        })
    }
}
