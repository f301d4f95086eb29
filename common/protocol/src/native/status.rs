//! Cluster status and alerts.

use super::agents::AgentView;
use bramble_core::alerts::{Alert, AlertKind, AlertScope};
use bramble_core::remedy::Remedy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// `GET /v1/bramble/status`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// `None` until the cluster is bootstrapped.
    pub cluster: Option<String>,
    /// Name of the responding node.
    pub node: String,
    /// Version of bramble.
    pub version: String,
    /// The cluster's feature level.
    #[serde(default)]
    pub feature_level: u32,
    /// `host:port` of the leader's API; `None` while there is none.
    pub leader: Option<String>,
    /// Whether the responding node is the leader.
    pub elected: bool,
    /// The floating cluster address, if one is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_address: Option<String>,
    /// The date that schedules, tokens and certificates follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date: Option<String>,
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
    /// Conditions that may be intended, such as join tokens that never expire. Only administrators get them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<AlertView>,
}

/// An alert: a condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertView {
    /// For example `machine-away` or `app-fails`.
    pub kind: String,
    /// The affected node, app, job, volume, image or hostname, or `cluster`.
    pub subject: String,
    pub what: String,
    /// The suggested fix.
    pub remedy: String,
    /// The same fix, with its operations.
    #[serde(default, skip_serializing_if = "Remedy::is_empty")]
    pub steps: Remedy,
}

impl AlertView {
    pub fn new(kind: &str, subject: String, what: String, steps: Remedy) -> Self {
        Self { kind: kind.into(), subject, what, remedy: steps.to_string(), steps }
    }
    /// Returns the scope of the alert's kind. An unknown kind counts as a problem of the cluster.
    pub fn scope(&self) -> AlertScope {
        AlertKind::named(&self.kind).map_or(AlertScope::Cluster, AlertKind::scope)
    }
}

/// Writes the problem, and the remedy on an indented second line.
impl fmt::Display for AlertView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}\n  {}", self.subject, self.what, self.remedy)
    }
}

impl From<Alert> for AlertView {
    fn from(Alert { subject, kind, what, remedy }: Alert) -> Self {
        Self::new(kind.name(), subject.name().into(), what, remedy)
    }
}

/// A second host with the same key as a node. It is rejected while the first host is running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CloneView {
    pub id: String,
    pub name: String,
    /// The addresses of the first and the second host.
    pub address: String,
    pub refused: String,
    pub seconds_ago: u64,
}
