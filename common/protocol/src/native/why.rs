//! Placement forecasts, and diagnostics for apps that are not in their desired state.

use bramble_core::model::ExitReason;
use bramble_core::remedy::Remedy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where an app's instances would be placed, and why the rest cannot be. Response to `POST` and
/// `PUT` of an app with `dryRun=true`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ForecastView {
    pub app: String,
    /// Number of instances to place. Only [`considered`](Self::considered) of them were simulated.
    pub wanted: u32,
    pub considered: u32,
    pub placements: Vec<PlacementView>,
    pub unplaced: u32,
    /// For each agent, the reasons why it cannot take another instance. Empty if all instances can
    /// be placed.
    pub agents: Vec<ObstacleView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlacementView {
    pub agent_id: String,
    pub host: String,
    pub instances: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObstacleView {
    pub agent_id: String,
    pub host: String,
    /// Whether the agent currently has an offer. An unreachable agent has none.
    pub offers: bool,
    pub reasons: Vec<ReasonView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReasonView {
    /// Marathon's name for the reason.
    pub reason: String,
    /// The requirement that is not met, and the shortfall.
    pub missing: String,
    /// The smallest change that would remove this obstacle.
    pub change: String,
    #[serde(default, skip_serializing_if = "Remedy::is_empty")]
    pub steps: Remedy,
}

/// `GET /v1/bramble/why/{app}`: why an app does not run as defined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Why {
    /// Set if no leader responds; the other fields are then the last known state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<super::AlertView>,
    pub app: String,
    pub instances: u32,
    /// The count with which a stopped app starts again.
    #[serde(default)]
    pub start_instances: u32,
    pub running: u32,
    /// Why the last deployment of the app's project has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_deployment: Option<String>,
    /// Running, but unhealthy or not ready.
    pub not_ready: u32,
    pub staging: u32,
    /// Not placed yet.
    pub waiting: u32,
    /// Instances that have exited with code 0 and are not restarted.
    #[serde(default)]
    pub completed: u32,
    /// Seconds until the next launch is allowed, after failures.
    pub delay_seconds: u64,
    /// IDs of the deployments that affect the app.
    pub deployments: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// Task and status message of each task that is not ready.
    pub progress: Vec<(String, String)>,
    /// Recent tasks that exited unexpectedly, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<TaskExitView>,
    /// Agents that the scheduler avoids because the app recently failed there repeatedly.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub avoided: Vec<AvoidedView>,
    /// Set if the current version was restored by a rollback after a failed change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_back: Option<RolledBackView>,
    /// The most recent autoscaling decision and its reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaled: Option<String>,
    /// The backup, restore or other volume operation for which pending instances wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// Why the autoscaling metric cannot be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unread_metric: Option<String>,
    /// The version that `rollback` would restore: the most recent other version that worked.
    #[serde(default)]
    pub way_back: Option<RollbackTargetView>,
    pub outlook: ForecastView,
    /// The app's service ports that some nodes cannot serve.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_ports: Vec<PortConflictView>,
    /// One message for each node that cannot reach the app's tasks on other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<String>,
    /// The alerts about the app, and about the nodes, volumes, images and hostnames that it uses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<super::AlertView>,
}

/// A service port that belongs to another app, or to other processes on some nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PortConflictView {
    pub port: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
}

/// An unexpected task exit; also an item of `GET /v1/bramble/ended`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskExitView {
    #[serde(default)]
    pub app: String,
    pub task_id: String,
    pub host: String,
    /// The terminal state, such as `TASK_FAILED`.
    pub state: String,
    pub message: String,
    /// Absent if the cluster or the agent predates exit reasons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<ExitReason>,
    /// Exit code, or 128 + signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    pub at: String,
    pub seconds_ago: u64,
    /// How long the task ran. `None` if it never started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ran_seconds: Option<u64>,
    /// Number of times the agent restarted the task locally.
    pub restarts: u32,
    /// The last lines that the task wrote to its standard error.
    #[serde(rename = "lastWords")]
    pub last_output: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AvoidedView {
    pub agent_id: String,
    pub host: String,
    /// Number of consecutive failures.
    pub failures: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolledBackView {
    /// The version that was rolled back.
    pub version: String,
    pub at: String,
    pub reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackTargetView {
    pub version: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
}
