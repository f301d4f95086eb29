//! Frames between an agent and the gateway of its node, on the gateway's socket in the run
//! directory.

use crate::message::ServiceUpdate;
use crate::secret::Secret;
pub use crate::usage::AppTraffic;
use bramble_core::model::{AgentId, AppId, HostAlert, Ipv4Cidr, TunnelReport};
use bramble_core::services::{PortExposure, ServiceTable};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

/// The gateway's socket in the run directory.
pub const GATEWAY_SOCKET: &str = "gateway.sock";
/// The port for DNS.
pub const DNS_PORT: u16 = 53;
/// The port on which the gateway serves DNS to tasks on networks. nftables redirects their queries
/// to it, so that another DNS server can have port 53 on all of the host's addresses.
pub const REDIRECTED_DNS_PORT: u16 = 7453;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToGateway {
    /// The addresses on which to serve DNS. Replaces the previous list.
    #[serde(rename = "Names")]
    DnsListeners(Vec<DnsListener>),
    Services(ServiceUpdate),
    /// HTTPS certificates by host, each a PEM chain and private key. Replaces the previous set.
    Certificates(BTreeMap<String, Secret>),
    /// The node's network configuration. Replaces the previous message.
    #[serde(rename = "Machine")]
    Network(NodeNetwork),
    /// Requests a [`FromGateway::Traffic`] response.
    Traffic,
    /// Like `Traffic`, but without the access log.
    Counts,
    /// Requests a [`FromGateway::HandoverState`] response. The gateway keeps running.
    State,
    /// Sent by a newer gateway to take over the listening sockets, after which this gateway exits.
    /// The response is [`FromGateway::HandoverSockets`], followed by the sockets.
    HandOver,
    Stop,
}

/// The network configuration of a gateway's node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeNetwork {
    /// The nftables table for service ports; `None` if the node serves no service ports.
    pub services: Option<String>,
    /// The clients that may use the service ports.
    pub open_to: PortExposure,
    /// Clients outside the cluster may use only the HTTP routes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub route_only: bool,
    /// The node's advertised address, if it has a network.
    pub reach: Option<IpAddr>,
    /// The container bridge's address and prefix length.
    pub bridge: Option<(Ipv4Addr, u8)>,
    /// Published ports of containers, with the containers' own addresses.
    pub published: Vec<PortForward>,
    /// Host ports used by tasks on this node.
    #[serde(rename = "held")]
    pub task_ports: Vec<u16>,
    /// `None` from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlay: Option<OverlayIdentity>,
}

/// The data with which a gateway takes part in the overlay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayIdentity {
    pub agent_id: AgentId,
    /// The node's WireGuard private key.
    pub private_key: Secret,
    pub port: u16,
    /// The name of the container bridge.
    pub bridge: String,
    /// The addresses at which the agent has seen other nodes, latest first. Unlike those in the
    /// service table, they are updated without a master.
    pub discovered: BTreeMap<AgentId, Vec<IpAddr>>,
}

/// The state of a node's part of the overlay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayStatus {
    /// The node's subnet, while it has its address there.
    pub subnet: Option<Ipv4Cidr>,
    /// The addresses of the local tasks whose isolation rules are in place.
    pub admitted: BTreeSet<Ipv4Addr>,
    /// The problem that keeps tasks from being admitted.
    pub failure: Option<HostAlert>,
    /// The host's own networks inside the cluster range. Their addresses belong to other hosts.
    pub shadowed: Vec<Ipv4Cidr>,
    /// The MTU for the interfaces of new tasks.
    pub mtu: u32,
    pub tunnels: TunnelReport,
    /// Whether other nodes may depend on this node to reach each other.
    pub is_relay: bool,
}

/// A host port that is forwarded to a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortForward {
    pub udp: bool,
    pub port: u16,
    pub to: SocketAddrV4,
}

/// An address on which the gateway serves DNS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DnsListener {
    pub ip: IpAddr,
    pub clients: DnsClients,
    #[serde(default = "dns_port")]
    pub port: u16,
}

fn dns_port() -> u16 {
    DNS_PORT
}

/// The clients whose DNS queries the gateway serves on an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DnsClients {
    /// Any client, for cluster names only.
    Anyone,
    /// Resolves all names, but only for clients in the listener's subnet, which has this prefix
    /// length. These clients are the containers and the host.
    #[serde(rename = "Near")]
    Subnet(u8),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromGateway {
    /// The current DNS listen addresses. Sent after every [`ToGateway::DnsListeners`] and on every
    /// change.
    #[serde(rename = "Listens")]
    Listening {
        at: Vec<IpAddr>,
        /// Requested addresses whose port is in use by another process.
        #[serde(rename = "taken")]
        in_use: Vec<IpAddr>,
    },
    /// The number of the service table that the gateway is using to route connections.
    #[serde(rename = "Serves")]
    TableApplied(u64),
    /// Service ports that the gateway cannot serve because other host processes use them.
    Occupied(Vec<u16>),
    /// The addresses of the sockets that follow. Each address has a UDP socket, then a TCP socket.
    #[serde(rename = "HandsOver")]
    HandoverSockets(Vec<SocketAddr>),
    Traffic(Box<Traffic>),
    /// The gateway's state, sent after the sockets. The old gateway keeps serving its open
    /// connections and needs every update that its successor receives. Also the response to
    /// [`ToGateway::State`].
    #[serde(rename = "Knows")]
    HandoverState(Box<HandoverState>),
    /// Why the gateway cannot write its nftables rules; `None` when it can.
    Alert(Option<HostAlert>),
    Overlay(OverlayStatus),
    /// The problem with the floating cluster address, if there is one.
    ClusterAddressAlert(Option<HostAlert>),
}

/// Statistics of the requests that a gateway has served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Length of the counting period in seconds.
    pub seconds: u64,
    pub apps: BTreeMap<AppId, AppTraffic>,
    /// The most recent requests, oldest first.
    pub log: Vec<AccessLogEntry>,
}

/// A line of the access log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessLogEntry {
    pub unix_ms: u64,
    pub client: IpAddr,
    pub method: String,
    pub host: String,
    /// Excludes the query string, which may contain secrets.
    pub path: String,
    pub status: u16,
    pub took_ms: u64,
    pub app: Option<AppId>,
}

/// State that a gateway hands over to its successor, or to a restarted agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandoverState {
    pub table: ServiceTable,
    pub number: u64,
    #[serde(rename = "machine")]
    pub network: NodeNetwork,
    pub certificates: BTreeMap<String, Secret>,
}
