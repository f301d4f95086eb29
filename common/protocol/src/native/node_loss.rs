//! The cost of losing a node, and its replacement.

use bramble_core::model::DataItem;
use bramble_core::remedy::Remedy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An element of the response to `GET /v1/bramble/what-if`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeLossView {
    pub node: String,
    pub id: String,
    pub quorum_holds: bool,
    pub quorum_remedy: Option<String>,
    /// The apps that lose a task.
    pub apps: Vec<AppLossView>,
    pub data: Vec<DataLossView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppLossView {
    pub app: String,
    pub outcome: AppFate,
    /// The nodes that get new tasks.
    pub moves_to: Vec<String>,
    pub message: String,
    pub remedy: Option<String>,
    #[serde(default, skip_serializing_if = "Remedy::is_empty")]
    pub steps: Remedy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AppFate {
    Moves,
    /// Its tasks on other nodes keep running, and the lost ones are not replaced.
    Continues,
    Down,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataLossView {
    pub item: DataItem,
    /// The best copy that is not on the node.
    pub copy: CopyKind,
    pub age_seconds: Option<u64>,
    /// The directory of a backup that is not in the repository.
    pub directory: Option<String>,
    pub message: String,
    pub remedy: Option<String>,
    #[serde(default, skip_serializing_if = "Remedy::is_empty")]
    pub steps: Remedy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum CopyKind {
    Replica,
    Backup,
    None,
}

/// The body of `POST /v1/bramble/agents/{agent}/replace`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ReplaceRequest {
    /// The successor. By default, it is the reachable node with the same name.
    pub node: Option<String>,
    /// Also restores the data from the scheduled backups. Otherwise, its apps wait for a restore.
    pub restore: bool,
    /// Restores even if the data seems too large for the successor, as with sparse files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_space: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeReplacement {
    pub old: String,
    pub new: String,
    pub data: Vec<DataLossView>,
}
