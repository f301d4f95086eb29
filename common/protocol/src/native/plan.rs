//! The request and response of a deployment dry run.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Body of `POST /v1/bramble/plan`: definitions that replace the deployed ones.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PlanRequest {
    /// An array of apps.
    Apps(Value),
    Group(Value),
    Pod(Value),
}

/// Response to `POST /v1/bramble/plan`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentPlan {
    pub changes: Vec<PlannedChange>,
}

/// The planned change to one app or pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedChange {
    pub id: String,
    pub action: PlannedAction,
    pub instances_before: u32,
    pub instances: u32,
    /// The paths of the changed fields. Values are omitted, because they may be passwords.
    pub fields: Vec<String>,
    /// The container paths of the persistent volumes, or their names in a pod.
    pub volumes: Vec<String>,
    /// Whether a new app reuses the data that was retained when it was removed.
    pub reuses_data: bool,
    /// The named volumes that the app mounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named_volumes: Vec<String>,
    /// The digest that the image runs with, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The nodes on which a project's service is expected to run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// Whether the service has a schedule.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_job: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PlannedAction {
    Create,
    /// The definition changes, and the tasks are replaced.
    Restart,
    /// The definition changes, and the tasks keep running.
    Update,
    /// Only the number of instances changes.
    Scale,
    Remove,
    Unchanged,
}

impl PlannedChange {
    /// Describes the change to a service that has a schedule.
    pub fn of_job(id: String, action: PlannedAction) -> Self {
        Self {
            id,
            action,
            instances_before: 0,
            instances: 0,
            fields: Vec::new(),
            volumes: Vec::new(),
            reuses_data: false,
            named_volumes: Vec::new(),
            digest: None,
            nodes: Vec::new(),
            is_job: true,
        }
    }
}
