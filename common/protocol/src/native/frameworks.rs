//! Mesos frameworks, and the roles by which they share the cluster with apps and jobs.

use super::Amounts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One item of `GET /v1/bramble/frameworks`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FrameworkView {
    pub id: String,
    pub name: String,
    pub roles: Vec<String>,
    /// The bramble user who subscribed, if any.
    pub user: Option<String>,
    pub connected: bool,
    pub failover_timeout_seconds: u64,
    pub used: Amounts,
    pub offered: Amounts,
    pub active_tasks: u64,
    /// The active and the recently completed tasks; only in the response for one framework.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<FrameworkTaskView>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FrameworkTaskView {
    pub id: String,
    /// The name of its framework.
    #[serde(default)]
    pub framework: String,
    pub name: String,
    pub state: String,
    pub message: String,
    pub node: String,
    /// The task id for logs and `exec`. Tasks with a custom executor share it.
    pub container: String,
    pub resources: Amounts,
}

/// One item of `GET /v1/bramble/roles`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RoleView {
    pub name: String,
    pub weight: f64,
    pub quota: Quota,
    pub used: Amounts,
    /// The largest fraction of any of the cluster's resources that the role holds.
    pub dominant_share: f64,
    pub frameworks: Vec<String>,
    pub mounts: Vec<String>,
}

/// The body of `PUT /v1/bramble/roles/{role}`. An absent field has its default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleUpdate {
    pub weight: Option<f64>,
    #[serde(default)]
    pub quota: Quota,
    /// Host paths for the role's frameworks, as `PATH` or `PATH:ro`.
    #[serde(default)]
    pub mounts: Vec<String>,
}

/// Limits in the units of [`Amounts`]. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Quota {
    pub cpus: Option<f64>,
    pub mem: Option<f64>,
    pub disk: Option<f64>,
    pub gpus: Option<u32>,
}
