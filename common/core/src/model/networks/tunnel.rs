//! The status of a node's tunnels. Sent with offers, never stored.

use crate::model::{AgentId, HostAlert};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelReport {
    /// Whether the node has set up its part of the overlay and inspected its firewall.
    pub ready: bool,
    pub problems: Vec<HostAlert>,
    /// `None` while the node needs no tunnel, or cannot open its device.
    pub device: Option<TunnelDevice>,
    /// The nodes to which this node needs a tunnel.
    pub peers: BTreeMap<AgentId, TunnelState>,
}

impl TunnelReport {
    /// Returns the nodes to which the tunnels are down.
    pub fn unreachable(&self) -> std::collections::BTreeSet<AgentId> {
        self.peers
            .iter()
            .filter(|(_, state)| **state == TunnelState::Down)
            .map(|(id, _)| id.clone())
            .collect()
    }
}

/// The implementation that carries a node's traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TunnelDevice {
    Kernel,
    Userspace,
    Plain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TunnelState {
    /// The tunnel is new and has not carried a probe yet.
    Connecting,
    Direct,
    /// Traffic passes through a third node.
    Relayed,
    Down,
}

impl TunnelState {
    pub fn is_up(self) -> bool {
        matches!(self, TunnelState::Direct | TunnelState::Relayed)
    }
}
