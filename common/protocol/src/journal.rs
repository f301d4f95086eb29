//! The entries of the journal, which records what happened in a cluster and who did it.

use bramble_core::model::{AppId, ExitReason, Outcome, TaskId, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    #[default]
    Info,
    Warning,
    Error,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

impl FromStr for Severity {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let all = [Self::Info, Self::Warning, Self::Error];
        all.into_iter()
            .find(|severity| severity.as_str() == text)
            .ok_or("expected info, warning or error")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    /// The date of the last occurrence.
    pub date: Time,
    /// The number of occurrences that the entry stands for.
    pub count: u64,
    pub record: Record,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The path of the app, group, job or secret. Reading the record needs a role for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<AppId>,
    /// A node's name. For a request, it is the node that the client contacted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor: Option<Actor>,
    pub activity: Activity,
}

/// The client of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    pub user: Option<String>,
    /// The name of the user's token.
    pub token: Option<String>,
    /// `None` for the node's Unix socket.
    pub address: Option<String>,
}

/// Why a node has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartCause {
    Boot,
    /// bramble had exited unexpectedly, while the host kept running.
    Crash,
    /// The host had stopped without a shutdown.
    PowerLoss,
    #[serde(other)]
    Start,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStart {
    pub cause: StartCause,
    pub version: String,
}

/// The names of an alert's kind and subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlertKey {
    pub kind: String,
    pub subject: String,
}

/// The variants' names are the `kind` of the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Activity {
    NodeStarted(NodeStart),
    /// A master was stopped on request.
    NodeStopped,
    NodeJoined,
    NodeRemoved,
    NodeOffline,
    NodeOnline,
    DrainStarted,
    DrainEnded,
    LeaderElected,
    KeysRotated,
    /// The date has jumped on a master, which has misdated its entries from the cluster time `wrong_since` on.
    DateChanged {
        from: Time,
        wrong_since: Option<Time>,
    },
    BackupFinished,
    BackupFailed {
        error: String,
    },
    AlertRaised {
        key: AlertKey,
        what: String,
    },
    AlertEnded {
        key: AlertKey,
    },
    DeploymentFinished,
    /// The new version was not healthy in time, and is rolled back.
    DeploymentTimedOut,
    Autoscaled {
        before: u32,
        after: u32,
        reason: String,
    },
    TaskExited {
        task: TaskId,
        code: Option<i32>,
        reason: Option<ExitReason>,
        /// The error if the task could not start, and so has no log.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<String>,
    },
    TaskHealthy,
    TaskUnhealthy,
    RunEnded {
        outcome: Outcome,
        duration_ms: u64,
        code: Option<i32>,
        reason: Option<ExitReason>,
        /// The error if the task could not start, and so has no log.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<String>,
    },
    Deployed,
    Scaled {
        before: u32,
        after: u32,
    },
    Restarted,
    RolledBack,
    Deleted,
    /// A change that a user has requested. The record's path is that of an affected app or group.
    Changed {
        verb: Verb,
        object: Object,
        name: String,
    },
    /// The record has the app, and the node that has gone offline.
    TaskUnreachable,
    /// Any other change, or a sensitive read. There is no status if the client did not wait for it.
    Request {
        line: String,
        status: Option<u16>,
    },
    LoggedIn,
    LoginRefused,
    /// The record has the volume's scope and its new owner.
    VolumeFailedOver {
        volume: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verb {
    Created,
    Changed,
    Deleted,
    Started,
    Stopped,
    Restarted,
    Moved,
    RolledBack,
    Replaced,
    Restored,
    GivenUp,
    Protected,
    Recovered,
    /// A command or a terminal was started in a task.
    Entered,
    /// Files were copied to or from a task.
    Copied,
    Downloaded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Object {
    Node,
    /// An app, a project or a job.
    Workload,
    Volume,
    /// A volume or a host path, as an item of backups.
    Data,
    Secret,
    Network,
    Image,
    Registry,
    User,
    Token,
    Setting,
    Grant,
    Backup,
    BackupSchedule,
    Snapshot,
    Middleware,
    Role,
    Project,
}

impl Activity {
    /// Returns whether the record's node is the one that has changed, and not the one that a client contacted.
    pub fn is_about_node(&self) -> bool {
        matches!(
            self,
            Self::NodeRemoved
                | Self::DrainStarted
                | Self::DrainEnded
                | Self::VolumeFailedOver { .. }
                | Self::Changed { object: Object::Node, .. }
        )
    }
    pub fn severity(&self) -> Severity {
        match self {
            Self::NodeStarted(NodeStart {
                cause: StartCause::Crash | StartCause::PowerLoss,
                ..
            })
            | Self::NodeOffline
            | Self::BackupFailed { .. }
            | Self::DeploymentTimedOut
            | Self::VolumeFailedOver { .. }
            | Self::RunEnded { outcome: Outcome::Failed, .. } => Severity::Error,
            Self::TaskExited { code: Some(0), reason: None | Some(ExitReason::Exited), .. } => {
                Severity::Info
            }
            Self::TaskExited { .. } => Severity::Error,
            Self::AlertRaised { .. }
            | Self::DateChanged { .. }
            | Self::TaskUnhealthy
            | Self::TaskUnreachable
            | Self::RunEnded { outcome: Outcome::Unknown, .. } => Severity::Warning,
            _ if self.is_refusal() => Severity::Warning,
            _ => Severity::Info,
        }
    }

    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::LoginRefused | Self::Request { status: Some(400..), .. })
    }

    pub fn kind(&self) -> String {
        let value = serde_json::to_value(self).unwrap_or_default();
        let name = value.as_str().or_else(|| Some(value.as_object()?.keys().next()?));
        name.unwrap_or_default().into()
    }
}

impl Record {
    pub fn new(activity: Activity) -> Self {
        Self { path: None, node: None, actor: None, activity }
    }

    pub fn of(path: &AppId, activity: Activity) -> Self {
        Self { path: Some(path.clone()), ..Self::new(activity) }
    }

    pub fn on(self, node: &str) -> Self {
        Self { node: Some(node.into()), ..self }
    }
}

/// Selects entries. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct JournalFilter {
    pub since: Option<Time>,
    pub until: Option<Time>,
    /// An app, a group or a job.
    pub app: Option<String>,
    pub node: Option<String>,
    pub user: Option<String>,
    /// The lowest severity.
    pub severity: Severity,
    /// A part of the path or of the node's name.
    pub text: Option<String>,
}
