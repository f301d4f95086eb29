//! Cluster membership, and the identity and system image of each node.

use crate::message::OsSlots;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/bramble/node`: the node that received the request, even if it is not the
/// leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LocalNode {
    pub id: String,
    pub name: String,
    /// This field and the uptime are absent before version 0.2.0.
    pub version: Option<String>,
    pub uptime_seconds: Option<u64>,
}

/// One item of `GET /v1/bramble/masters`, as seen by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MasterView {
    pub id: String,
    pub name: String,
    /// `voter`, `learner` or `outside` (admitted, but not yet a Raft member).
    pub standing: String,
    pub leader: bool,
    /// Whether this is the responding master.
    pub answers: bool,
    /// Seconds since the responding master last had contact with this master. `None` if it never
    /// had, or if this is the responding master.
    pub heard_seconds_ago: Option<u64>,
    /// Replication lag in log entries. Known only to the leader.
    pub lag: Option<u64>,
    /// Last known addresses, in order of preference.
    pub addresses: Vec<String>,
    /// Other masters or agents of the same name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub same_name: Vec<String>,
}

/// Response to `DELETE /v1/bramble/nodes/{node}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemovedNode {
    pub id: String,
    pub name: String,
    /// Whether the node was a master. If so, the CA and the data key are being rotated.
    pub master: bool,
    /// Number of tasks on the node. They are rescheduled on other agents.
    pub tasks: u64,
}

/// `GET /v1/bramble/token`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    pub token: String,
}

/// One item of `GET /v1/bramble/os`: the system image that a node runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OsView {
    /// For a node without an agent, the node's own id.
    pub agent_id: String,
    pub host: String,
    /// Whether the node is a master without an agent, and so has nothing to drain.
    #[serde(default)]
    pub master_only: bool,
    /// `None` if the node did not report its slots.
    pub slots: Option<OsSlots>,
    /// Why `slots` is missing: the node is unreachable, its version does not support the request,
    /// or it does not run from a system image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}
