//! The part of the service table that describes the nodes of the overlay and gateway settings.

use crate::model::{AgentId, Ipv4Cidr, OverlayTransport, Published, State, Time};
use ::core::net::{IpAddr, Ipv4Addr};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Number of nodes that relay traffic between nodes that cannot reach each other.
const RELAYS: usize = 2;
/// In a larger cluster, a check tests only the tunnels to the relays.
const FULL_CHECK_NODES_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterNetwork {
    pub range: Option<Ipv4Cidr>,
    pub transport: OverlayTransport,
    /// Ordered by subnet. Unreachable nodes are included, because they may still reach other nodes.
    pub nodes: Vec<OverlayNode>,
    /// The nodes that may relay traffic, in order of preference.
    pub relays: Vec<AgentId>,
    /// Whether a tunnel check is in progress.
    pub check: bool,
    pub cluster_address: Option<Ipv4Addr>,
    /// Networks in CIDR notation.
    pub trusted_proxies: Vec<String>,
    /// The restricted agents, each with what it may serve.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub restricted: BTreeMap<AgentId, Published>,
}

/// A node that has a subnet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayNode {
    pub id: AgentId,
    pub name: String,
    pub subnet: Ipv4Cidr,
    pub public_key: [u8; 32],
    pub port: u16,
    /// The advertised address.
    pub ip: Option<IpAddr>,
    /// The address at which the leader sees the node, if it differs, as it does behind NAT.
    pub observed_ip: Option<IpAddr>,
}

impl ClusterNetwork {
    /// Returns the node whose subnet contains an address.
    pub fn node_of(&self, address: Ipv4Addr) -> Option<&OverlayNode> {
        let after = self.nodes.partition_point(|node| node.subnet.address() <= address);
        self.nodes.get(after.checked_sub(1)?).filter(|node| node.subnet.contains(address))
    }

    pub fn subnets_of(&self, ids: &BTreeSet<AgentId>) -> Vec<Ipv4Cidr> {
        let nodes = ids.iter().filter_map(|id| self.nodes.iter().find(|node| node.id == *id));
        nodes.map(|node| node.subnet).collect()
    }

    pub fn relays(&self) -> impl Iterator<Item = &OverlayNode> {
        self.relays.iter().filter_map(|id| self.nodes.iter().find(|node| node.id == *id))
    }

    /// Returns the nodes to which a node opens tunnels during a check.
    pub fn check_peers(&self, id: &AgentId) -> BTreeSet<&AgentId> {
        let is_relay = self.relays().any(|relay| relay.id == *id);
        let mut peers: BTreeSet<&AgentId> = if is_relay || self.nodes.len() <= FULL_CHECK_NODES_MAX
        {
            self.nodes.iter().map(|node| &node.id).collect()
        } else {
            self.relays().map(|node| &node.id).collect()
        };
        peers.remove(id);
        peers
    }
}

/// Builds the cluster network of a state at `now`. Also returns the next time at which it changes
/// even if the state does not.
pub fn cluster_network(state: &State, now: Time) -> (ClusterNetwork, Option<Time>) {
    let nodes = state.overlay.subnets.iter().filter_map(|(id, subnet)| {
        let agent = state.agents.get(id)?;
        let tunnel = agent.tunnel.as_ref()?;
        Some(OverlayNode {
            id: id.clone(),
            name: agent.name.clone(),
            subnet: subnet.cidr,
            public_key: tunnel.public_key,
            port: tunnel.port,
            ip: agent.reach.ip.parse().ok(),
            observed_ip: tunnel.observed_ip,
        })
    });
    let mut nodes: Vec<OverlayNode> = nodes.collect();
    nodes.sort_by_key(|node| node.subnet);
    let mut relays: Vec<&OverlayNode> = nodes
        .iter()
        .filter(|node| node.observed_ip.is_none() && !state.is_restricted(&node.id))
        .collect();
    relays.sort_by_key(|node| state.unreachable_since.contains_key(&node.id));
    let relays = relays.into_iter().take(RELAYS).map(|node| node.id.clone()).collect();
    let check_until = Some(state.overlay.check_until).filter(|until| now < *until);
    let network = ClusterNetwork {
        range: state.overlay.range,
        transport: state.settings.network_transport.unwrap_or_default(),
        nodes,
        relays,
        check: check_until.is_some(),
        cluster_address: state.settings.cluster_address,
        trusted_proxies: state.settings.trusted_proxies.clone(),
        restricted: state
            .restricted
            .iter()
            .map(|(id, restriction)| (id.clone(), restriction.published.clone()))
            .collect(),
    };
    (network, check_until)
}
