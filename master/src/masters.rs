//! Which masters can answer requests, and how to connect to them, so that the API does not depend
//! on consensus or network.
//!
//! The trait is here, with its implementations: [`Others`] on a master, [`Distant`] on a node that
//! is not a master.

mod answer;
mod distant;
mod others;
mod pipe;

pub use answer::answer;
pub use distant::Distant;
pub use others::{Others, Ping};

use bramble_core::model::NodeId;
use std::future::Future;
use std::pin::Pin;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

/// Both directions of a connection between two nodes. If it is dropped before its end, the other
/// side gets an error.
pub trait Pipe: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Pipe for T {}

pub type BoxPipe = Box<dyn Pipe>;

/// The masters that can answer requests now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Lead {
    /// This node leads, in this term, and its state is up to date.
    Here { term: u64 },
    /// Another master leads.
    At(NodeId),
    /// No leader is known to this master.
    #[default]
    Nobody,
    /// This node is not a master; these nodes are, the best first.
    Masters(Vec<NodeId>),
}

impl Lead {
    /// Whether requests may go to `node`.
    pub fn is_through(&self, node: &NodeId) -> bool {
        match self {
            Lead::At(leader) => leader == node,
            Lead::Masters(masters) => masters.contains(node),
            Lead::Here { .. } | Lead::Nobody => false,
        }
    }
}

#[derive(Debug, Error)]
#[error("{node} cannot be reached")]
pub struct OpenError {
    pub node: NodeId,
    #[source]
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

pub type OpenFuture<'a> = Pin<Box<dyn Future<Output = Result<BoxPipe, OpenError>> + Send + 'a>>;
pub type AbsenceFuture<'a> = Pin<Box<dyn Future<Output = String> + Send + 'a>>;

/// The masters of the cluster, as this node sees them.
pub trait Masters: Send + Sync + 'static {
    /// The present leader, with a notification of every change.
    fn lead(&self) -> watch::Receiver<Lead>;

    /// Connect to the API of a master.
    fn open<'a>(&'a self, node: &'a NodeId) -> OpenFuture<'a>;

    /// The number of packets received on the connection to a master's API; `None` if unknown.
    fn packets(&self, _node: &NodeId) -> Option<u64> {
        None
    }

    /// The reason why no master can answer, as a text for users: `no leader: 1 of 3 masters
    /// answers`.
    fn absence(&self) -> AbsenceFuture<'_>;
}

/// A connection from another node, for the API.
pub struct Relayed {
    /// The node that opened the connection; it was a member at that time.
    pub from: NodeId,
    pub pipe: BoxPipe,
}
