//! Networks, and the tunnels between nodes.

use bramble_core::model::{TunnelDevice, TunnelState};
use bramble_core::remedy::Remedy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET /v1/bramble/networks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Networks {
    pub networks: Vec<NetworkView>,
    /// The apps and pods on networks, by id. Present only with `?members=true`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<String, NetworkMember>,
}

/// The networks of an app or pod, and the ports at which other clients reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkMember {
    pub networks: Vec<String>,
    /// The service ports that nodes serve. Marathon's JSON also lists the unpublished ones.
    pub service_ports: Vec<u16>,
    /// The instances that have an address, by id.
    pub instances: BTreeMap<String, MemberInstance>,
}

/// An instance whose task is on networks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberInstance {
    pub address: String,
    pub networks: Vec<String>,
    /// The host ports that the task has reserved, but that accept no connections.
    pub closed_host_ports: Vec<u16>,
}

/// A network. Its users and tasks are filtered to the client's groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkView {
    pub name: String,
    /// Whether the network gives no access to the outside.
    pub internal: bool,
    pub labels: BTreeMap<String, String>,
    /// An RFC 3339 timestamp.
    pub created_at: String,
    /// `user`, `first-use` or `project`.
    pub origin: String,
    /// The Compose project that created the network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    pub apps: Vec<String>,
    pub pods: Vec<String>,
    pub jobs: Vec<String>,
    /// Present only in `GET /v1/bramble/networks/{network}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<Vec<NetworkTask>>,
}

/// A task on a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NetworkTask {
    pub id: String,
    /// The id of the app or pod, or the path of the job.
    pub app: String,
    pub address: String,
    pub node: String,
    pub ready: bool,
    /// The task's DNS names within the network.
    pub names: Vec<String>,
}

/// Body of `POST /v1/bramble/networks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewNetwork {
    pub name: String,
    #[serde(default)]
    pub internal: bool,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

/// Response to `GET /v1/bramble/tunnels` and `POST /v1/bramble/tunnels/check`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tunnels {
    /// Always true. The previous release's CLI would otherwise deploy without networks.
    pub supported: bool,
    /// Whether `problems` is empty.
    pub ok: bool,
    /// The cluster range; `None` until it is first needed.
    pub range: Option<String>,
    /// `wireguard` or `plain`.
    pub transport: String,
    pub problems: Vec<TunnelProblem>,
    pub nodes: Vec<TunnelNode>,
}

/// A condition that keeps a node from taking part in networks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TunnelProblem {
    pub kind: TunnelProblemKind,
    /// The node's name, or `cluster` if the problem affects all nodes.
    pub node: String,
    pub message: String,
    pub fix: String,
    #[serde(skip_serializing_if = "Remedy::is_empty")]
    pub steps: Remedy,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TunnelProblemKind {
    Unreachable,
    /// The node has no subnet, or its subnet is full.
    AddressesExhausted,
    /// The node reports the problem as a host alert too.
    Host,
    /// A tunnel carries no traffic, or was not tested in time.
    Tunnel,
    /// A kind introduced by a newer version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A node and its tunnels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TunnelNode {
    pub name: String,
    pub subnet: Option<String>,
    /// `None` while the node needs no tunnel.
    pub device: Option<TunnelDevice>,
    /// The state of each tunnel, by the name of the other node.
    pub peers: BTreeMap<String, TunnelState>,
}
