//! JSON types of bramble's own endpoints under `/v1/bramble/`, served by the master and read by the
//! CLI. Amounts use Marathon's units (cores, MiB), so one table can show both.
//!
//! Types of the Marathon-compatible API do not belong here.

mod agents;
mod apps;
mod backups;
mod certificates;
mod compose;
mod deployments;
mod events;
mod frameworks;
mod images;
mod jobs;
mod middlewares;
mod networks;
mod node_loss;
mod nodes;
mod plan;
mod projects;
mod registries;
mod secrets;
mod status;
mod users;
mod volumes;
mod why;

pub use agents::*;
pub use apps::*;
pub use backups::*;
pub use certificates::*;
pub use compose::*;
pub use deployments::*;
pub use events::*;
pub use frameworks::*;
pub use images::*;
pub use jobs::*;
pub use middlewares::*;
pub use networks::*;
pub use node_loss::*;
pub use nodes::*;
pub use plan::*;
pub use projects::*;
pub use registries::*;
pub use secrets::*;
pub use status::*;
pub use users::*;
pub use volumes::*;
pub use why::*;

use bramble_core::remedy::Remedy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Value of the `Upgrade` header of an exec request. After the 101 response, the client sends
/// [`crate::message::ExecInput`] and the server sends [`crate::message::ExecOutput`], as
/// [`crate::codec`] frames. Closing either direction terminates the session.
pub const EXEC_UPGRADE: &str = "bramble-exec/1";

/// Body of every error response under `/v1/bramble/`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorResponse {
    pub message: String,
    /// The possible matches for an ambiguous task name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<String>,
    /// Why a test of the new values failed. `force=true` skips the test.
    #[serde(default, rename = "failedTest", skip_serializing_if = "Option::is_none")]
    pub failed_test: Option<String>,
    /// The remedy that the message names.
    #[serde(default, skip_serializing_if = "Remedy::is_empty")]
    pub steps: Remedy,
}

/// The values of settings, by name.
pub type SettingValues = std::collections::BTreeMap<String, String>;
/// The IDs of the agents from which each image was removed.
pub type RemovedImages = std::collections::BTreeMap<String, Vec<String>>;
