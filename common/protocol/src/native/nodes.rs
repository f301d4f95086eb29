//! Cluster membership, and the identity and system image of each node.

use crate::message::OsSlots;
use bramble_core::remedy::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/bramble/node`: the node that received the request, even if it is not the
/// leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LocalNode {
    pub id: String,
    pub name: String,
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

/// A master that responded within this many seconds counts as reachable.
const REACHABLE_WITHIN_S: u64 = 10;

impl MasterView {
    pub fn is_reachable(&self) -> bool {
        self.answers || self.heard_seconds_ago.is_some_and(|ago| ago < REACHABLE_WITHIN_S)
    }

    /// Returns whether the cluster lacks quorum while the node with this ID is off.
    pub fn needed_for_quorum(masters: &[MasterView], id: &str) -> bool {
        let voters = || masters.iter().filter(|master| master.standing == "voter");
        let others = voters().filter(|master| master.id != id && master.is_reachable());
        others.count() <= voters().count() / 2
    }

    /// Returns why the node with this ID must not restart now. With one or two masters, every restart
    /// loses quorum, so that blocks it only if another voter is unreachable.
    pub fn restart_blocker(masters: &[MasterView], id: &str) -> Option<String> {
        let mut others =
            masters.iter().filter(|master| master.standing == "voter" && master.id != id);
        let unreachable = others.find(|master| !master.is_reachable())?;
        Self::needed_for_quorum(masters, id).then(|| {
            format!(
                "{0} is unreachable, so restarting this node would lose quorum. Bring it back, or \
                 remove it permanently with `{1}`",
                unreachable.name,
                Operation::remove_node(&unreachable.name)
            )
        })
    }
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

/// Response to `POST /v1/bramble/keys/rotate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotatedKeys {
    /// The nodes that have not received the new CA yet.
    pub outdated_nodes: Vec<String>,
    pub has_new_https_ca: bool,
    /// The secrets with the ACME certificates that are ordered again.
    pub reordered_certificates: Vec<String>,
    /// The secrets that the lost node may have had, and that bramble cannot replace.
    pub exposed_secrets: Vec<String>,
    /// The users whose password hashes the lost node had.
    pub exposed_passwords: Vec<String>,
}

/// `GET /v1/bramble/token`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Token {
    pub token: String,
    /// Absent if the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

/// The `ttl` of a token for nodes that are flashed in advance.
pub const NEVER_EXPIRES: &str = "never";

/// Body of `POST /v1/bramble/token`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRequest {
    /// `master`, the default, or `agent`. A master's token also admits agents.
    pub role: Option<bramble_core::model::TokenRole>,
    /// A duration, or `never`. The default is `24h`.
    pub ttl: Option<String>,
}

/// The body of `PUT /v1/bramble/os/time`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewDate {
    /// An RFC 3339 timestamp.
    pub date: String,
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

/// Response to `GET /v1/bramble/agents/{agent}/os/log`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OsLog {
    pub text: String,
}

/// The body of `PUT /v1/bramble/node/binds/{group}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BindRequest {
    /// The paths of this node that the group's apps may mount.
    pub paths: Vec<BoundPath>,
    /// Paths that stay permitted if they are.
    pub keep: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BoundPath {
    pub path: String,
    pub writable: bool,
}
