//! The addresses at which a node has been seen.

use bramble_core::model::{NodeId, NodeRole};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A node and its known addresses, the most recently seen one first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeObservation {
    pub node_id: NodeId,
    pub role: NodeRole,
    pub addresses: Vec<SocketAddr>,
}
