//! Abstracts which masters can serve requests and how to connect to them, so that the API does not
//! depend on consensus or the network.
//!
//! The trait has two implementations: [`PeerMasters`] on a master, and [`RemoteMasters`] on any
//! other node.

mod forwarded;
mod peer_masters;
mod pipe;
mod remote;

pub use forwarded::{serve_forwarded, serve_forwarded_by_master};
pub use peer_masters::{PeerMasters, Ping};
pub use remote::RemoteMasters;

use bramble_core::model::{AgentId, NodeId};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

/// A bidirectional connection between two nodes. If it is dropped before it is shut down, the peer
/// gets an error.
pub trait Pipe: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Pipe for T {}

pub type BoxPipe = Box<dyn Pipe>;

/// The masters that can currently serve requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LeaderRoute {
    /// This node is the leader in this term, and its state is up to date.
    Local { term: u64 },
    /// Another master is the leader.
    Remote(NodeId),
    /// No leader is known to this master.
    #[default]
    NoLeader,
    /// This node is not a master. Lists the known masters in order of preference.
    Masters(Vec<NodeId>),
}

impl LeaderRoute {
    /// Returns whether requests may be routed to `node`.
    pub fn routes_to(&self, node: &NodeId) -> bool {
        match self {
            LeaderRoute::Remote(leader) => leader == node,
            LeaderRoute::Masters(masters) => masters.contains(node),
            LeaderRoute::Local { .. } | LeaderRoute::NoLeader => false,
        }
    }
}

#[derive(Debug, Error)]
#[error("{node} is unreachable")]
pub struct OpenError {
    pub node: NodeId,
    #[source]
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

pub type OpenFuture<'a> = Pin<Box<dyn Future<Output = Result<BoxPipe, OpenError>> + Send + 'a>>;
pub type UnavailableReasonFuture<'a> = Pin<Box<dyn Future<Output = String> + Send + 'a>>;

/// The masters of the cluster, as this node sees them.
pub trait Masters: Send + Sync + 'static {
    /// Subscribes to changes of the leader.
    fn leader_route(&self) -> watch::Receiver<LeaderRoute>;

    /// Connects to the API of a master. On a master, `node` can also be an agent.
    fn open<'a>(&'a self, node: &'a NodeId) -> OpenFuture<'a>;

    /// Returns the number of packets received on the connection to a master's API, if known.
    fn packets(&self, _node: &NodeId) -> Option<u64> {
        None
    }

    /// Explains to users why no master can serve requests, for example `no leader: 1 of 3 masters
    /// is reachable`.
    fn unavailable_reason(&self) -> UnavailableReasonFuture<'_>;
}

/// A connection on which another node forwards an API request.
pub struct Relayed {
    /// `None` if a master has opened the connection.
    pub agent: Option<RelayingAgent>,
    pub pipe: BoxPipe,
}

/// An agent that forwards its clients' requests. It was a member when it opened the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayingAgent {
    pub id: AgentId,
    pub address: SocketAddr,
    pub is_restricted: bool,
}
