//! Cluster status and alerts.

use super::agents::AgentView;
use bramble_core::alerts::Alert;
use serde::{Deserialize, Serialize};

/// `GET /v1/bramble/status`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// `None` until the cluster is bootstrapped.
    pub cluster: Option<String>,
    /// Name of the responding node.
    pub node: String,
    /// Version of bramble.
    pub version: String,
    /// The cluster's feature level; 0 if the responding node is too old to report it.
    #[serde(default)]
    pub feature_level: u32,
    /// `host:port` of the leader's API; `None` while there is none.
    pub leader: Option<String>,
    /// Whether the responding node is the leader.
    pub elected: bool,
    /// The floating cluster address, if one is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_address: Option<String>,
    pub uptime_seconds: u64,
    pub agents: Vec<AgentView>,
    pub apps: u64,
    #[serde(default)]
    pub pods: u64,
    /// Number of non-terminal tasks.
    pub tasks: u64,
    pub deployments: u64,
    /// Set if this node may no longer take part in the cluster, with instructions for the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<String>,
    /// Nodes whose key is also used by a second host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clones: Vec<CloneView>,
    /// Active alerts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attention: Vec<AlertView>,
}

/// An alert: a condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertView {
    /// For example `machine-away` or `app-fails`.
    pub kind: String,
    /// The affected node, app or job.
    pub subject: String,
    pub what: String,
    /// The suggested fix.
    pub remedy: String,
}

impl AlertView {
    /// The kind of [`AlertView::no_quorum`].
    pub const NO_QUORUM: &str = "no-quorum";

    /// Builds the alert for a cluster without a leader. `absence` describes which masters are
    /// reachable.
    pub fn no_quorum(absence: &str) -> Self {
        Self {
            kind: Self::NO_QUORUM.into(),
            subject: "cluster".into(),
            what: format!(
                "no quorum ({absence}). Nothing can be deployed or rescheduled. Tasks keep running, \
                 except those labelled MARATHON_SINGLE_INSTANCE_APP, which stop when their lease \
                 expires"
            ),
            remedy: "bring a majority of the voting masters back; `bramble doctor` on a master \
                     reports a damaged log. If they are lost for good, run `bramble recover` on a \
                     remaining master, or `bramble restore` with a backup"
                .into(),
        }
    }
}

impl From<&Alert> for AlertView {
    fn from(alert: &Alert) -> Self {
        Self {
            kind: alert.kind.kind().into(),
            subject: alert.subject.name().into(),
            what: alert.describe(),
            remedy: alert.remedy(),
        }
    }
}

/// A second host with the same key as a node. It is rejected while the first host is running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CloneView {
    pub id: String,
    pub name: String,
    /// The addresses of the first and the second host.
    pub address: String,
    pub refused: String,
    pub seconds_ago: u64,
}
