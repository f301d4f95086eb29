//! The entries of the journal.

use crate::journal::Severity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The default and the maximum number of events in a response.
pub const EVENTS_DEFAULT: u32 = 1000;
pub const EVENTS_MAX: u32 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EventView {
    pub time: String,
    /// For example `task-exited`, `alert-raised` or `request`.
    pub kind: String,
    pub severity: Severity,
    pub message: String,
    /// The number of occurrences, of which this is the last.
    pub count: u64,
    /// The app, group, job or secret.
    pub app: Option<String>,
    /// The task that exited.
    pub task: Option<String>,
    pub node: Option<String>,
    pub user: Option<String>,
    /// The name of the user's token. Only administrators see it.
    pub token: Option<String>,
    pub address: Option<String>,
}
