//! App history and translated definitions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/bramble/history/{app}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppHistory {
    /// Newest first.
    pub changes: Vec<AppChange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppChange {
    pub at: String,
    /// Absent for a local user on the node, and with `open-api`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client's address.
    pub from: String,
    /// `created`, `changed`, `restarted`, `taken back`, `promoted` or `tasks stopped`.
    pub what: String,
    /// Differences from the previous version, for example `instances: 1 -> 3`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differs: Vec<String>,
}

/// Response to `POST /v1/bramble/translate`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TranslatedDefinition {
    /// An app, a group or an array of apps, to be sent to Marathon's endpoints.
    pub definition: serde_json::Value,
    /// One sentence for each setting that was changed or dropped.
    pub notes: Vec<String>,
}

/// An element of `GET /v1/bramble/logs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LogRecord {
    /// The text ends with a newline, unless it is the end of a log or a part of a line of more than 16 KiB.
    Line { time: Option<String>, task: String, node: String, stderr: bool, text: String },
    /// The name of a node whose lines are missing.
    Unreachable(String),
}
