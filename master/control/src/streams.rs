//! Lets the API open log, exec and image streams to agents without depending on the dispatcher.

use bramble_core::model::{AgentId, NodeId, Snapshot};
use bramble_net::{
    Alpn, Links, RecvStream, SendStream, Stream, quic_stream, read_data, read_frame, write_frame,
};
use bramble_protocol::message::{StreamReply, StreamRequest};
use bramble_protocol::peer::PeerRequest;
use bramble_protocol::volume::VolumeOutcome;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::pin::Pin;
use thiserror::Error;

/// A bidirectional stream whose request the agent accepted with `StreamReply::Ready`.
pub struct AgentStream {
    pub send: SendStream,
    pub receive: RecvStream,
}

#[derive(Debug, Error)]
pub enum StreamError {
    #[error("agent {0} is not connected")]
    AgentNotConnected(AgentId),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Failed(String),
    #[error("agent {agent} did not respond: {reason}")]
    NoResponse { agent: AgentId, reason: String },
    #[error("the connection to the node was lost")]
    ConnectionLost,
}

impl AgentStream {
    /// Sends a request on a new stream. `framed` is the request in the format that the peer
    /// expects.
    pub async fn request(
        (mut send, mut receive): Stream,
        framed: &impl serde::Serialize,
        agent: &AgentId,
    ) -> Result<AgentStream, StreamError> {
        let failed = |reason: &dyn std::fmt::Display| StreamError::no_response(agent, reason);
        write_frame(&mut send, framed).await.map_err(|error| failed(&error))?;
        match read_frame(&mut receive).await.map_err(|error| failed(&error))? {
            Some(StreamReply::Ready) => Ok(AgentStream { send, receive }),
            Some(StreamReply::NotFound(reason)) => Err(StreamError::NotFound(reason)),
            Some(StreamReply::Failed(reason)) => Err(StreamError::Failed(reason)),
            None => Err(failed(&"it closed the stream")),
        }
    }

    /// Reads the agent's single-frame response.
    pub async fn read_response<T: DeserializeOwned>(mut self) -> Result<T, StreamError> {
        let failed = |reason: String| StreamError::Failed(reason);
        let response =
            read_frame(&mut self.receive).await.map_err(|error| failed(error.to_string()));
        response?.ok_or_else(|| failed("the agent sent no response".into()))
    }

    /// Reads the result that ends a request about a volume.
    pub async fn outcome(&mut self) -> Result<Option<Snapshot>, StreamError> {
        let outcome: Option<VolumeOutcome> = read_frame(&mut self.receive).await.ok().flatten();
        outcome.ok_or(StreamError::ConnectionLost)?.map_err(StreamError::Failed)
    }

    /// Returns the next chunk of an archive, or `None` after a complete one.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, StreamError> {
        let mut chunk = Vec::new();
        match read_data(&mut self.receive, &mut chunk).await {
            Ok(true) => Ok(Some(chunk)),
            _ => self.outcome().await.map(|_| None),
        }
    }

    /// Sends a request to a node that has no agent session with this node: a master without an
    /// agent, or this node itself.
    pub async fn open_to_node(
        links: &Links,
        node: &NodeId,
        request: StreamRequest,
    ) -> Result<AgentStream, StreamError> {
        let agent = node.agent();
        let opened = links.open(node, Alpn::Peer).await;
        let streams = opened.map_err(|error| StreamError::no_response(&agent, &error))?;
        AgentStream::request(quic_stream(streams), &PeerRequest::Node(request), &agent).await
    }
}

impl StreamError {
    pub(crate) fn no_response(agent: &AgentId, reason: &dyn std::fmt::Display) -> StreamError {
        StreamError::NoResponse { agent: agent.clone(), reason: reason.to_string() }
    }
}

pub type StreamFuture<'a> =
    Pin<Box<dyn Future<Output = Result<AgentStream, StreamError>> + Send + 'a>>;

/// Implemented by the dispatcher; the API uses it as `Arc<dyn OpenStream>`.
pub trait OpenStream: Send + Sync + 'static {
    /// Opens a stream to `agent` and waits until the agent is ready.
    fn open(&self, agent: &AgentId, request: StreamRequest) -> StreamFuture<'_>;

    /// Returns the agents with an open session, ordered by id.
    fn connected(&self) -> Vec<AgentId>;

    /// Returns the connected agents that are not restricted.
    fn trusted(&self) -> Vec<AgentId> {
        self.connected()
    }
}
