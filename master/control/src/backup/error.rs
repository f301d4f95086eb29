//! The failures of full backups and their restores. Users read them in alerts and in the last frame of a response, so
//! each message includes its cause.

use super::BackupError;
use crate::leader::LeaderError;
use crate::streams::StreamError;
use crate::vault::VaultError;
use bramble_core::backup::{ItemError, RestorePlanError, UndecidedCopies};
use bramble_io::backup::FileError;
use std::fmt;
use std::time::Duration;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum FullBackupError {
    #[error("{step}: {cause}")]
    Context { step: String, cause: Box<FullBackupError> },
    #[error(transparent)]
    Leader(#[from] LeaderError),
    #[error(transparent)]
    State(#[from] BackupError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Interrupted(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Undecided(#[from] UndecidedCopies),
    #[error(transparent)]
    Item(#[from] ItemError),
    #[error("the copy took longer than the {} for which its apps may stop. Raise the label BRAMBLE_BACKUP_PAUSE_LIMIT, or \
    replicate the volume", bramble_core::units::format_age(.0.as_secs()))]
    PauseTooLong(Duration),
    #[error("the repository is damaged: {0}")]
    Damaged(String),
    #[error("no backup in the repository has {0}")]
    NoCopy(bramble_core::model::DataItem),
    #[error("the volume {0} does not exist")]
    NoVolume(String),
    #[error("no node can take the volume")]
    NoDestination,
    #[error(
        "{node} has {} free where it would keep {item}, and the data for that disk has {}. Free some space. If the data \
         has large sparse files, add --ignore-space",
        bramble_core::units::format_size(*free_bytes),
        bramble_core::units::format_size(*need_bytes)
    )]
    NoSpace { node: String, item: bramble_core::model::DataItem, need_bytes: u64, free_bytes: u64 },
    #[error(transparent)]
    RestorePlan(#[from] RestorePlanError),
    /// The API or an agent has refused a step, with this message.
    #[error("{0}")]
    Rejected(String),
    #[error("another backup is running. Try again when it has finished")]
    Busy,
    #[error("the client has stopped reading")]
    ClientStalled,
    #[error("there is no passphrase. Set one with `bramble backup schedule`")]
    NoPassphrase,
    #[error("this backup has only the state. Restore it with `bramble restore FILE` on a node")]
    OnlyState,
    #[error("no connected node has the image {image}. Start {}, or load it again", nodes.join(" or "))]
    ImageUnavailable { image: String, nodes: Vec<String> },
    #[error("its node is unreachable, or the pause was cancelled")]
    PauseCancelled,
    #[error("a task or job run still uses it after 15 minutes")]
    StillInUse,
    #[error("{apps} started again during the copy")]
    Resumed { apps: String },
    #[error("exit code {code}{stderr}")]
    Exited { code: i32, stderr: LastLines },
    #[error("the task or its node has stopped{stderr}")]
    TaskStopped { stderr: LastLines },
    #[error("no result after {} s{stderr}", timeout.as_secs())]
    TimedOut { timeout: Duration, stderr: LastLines },
    #[error("no progress for 30 minutes{stderr}")]
    Stalled { stderr: LastLines },
    #[error("its output is too long")]
    OutputTooLong,
    #[error("restic backup printed no summary")]
    NoSummary,
    #[error("the item has no snapshot")]
    NoSnapshot,
    #[error("restic's task is not valid at {path}: {}", errors.join(", "))]
    InvalidTask { path: String, errors: Vec<String> },
    #[error("{place} cannot run restic, which needs 0.1 CPUs and {memory_mib} MiB on a node that is not drained{}",
    if *is_local { ", and allow-host-volumes for its repository" } else { "" })]
    Unschedulable { place: String, memory_mib: u32, is_local: bool },
    #[error("failed to start {image}: {reason}")]
    NotStarted { image: String, reason: String },
    #[error("restic's task is not running")]
    NoTask,
    #[error(
        "the repository is a directory on {holder}, which {node} cannot read. Move the volume to {holder} first"
    )]
    RepositoryElsewhere { holder: String, node: String },
}

/// The end of a command's error output.
#[derive(Debug, Default)]
pub struct LastLines(pub Vec<String>);

impl fmt::Display for LastLines {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { Ok(()) } else { write!(formatter, ": {}", self.0.join("; ")) }
    }
}

impl From<StreamError> for FullBackupError {
    fn from(error: StreamError) -> Self {
        Self::Leader(error.into())
    }
}

impl FullBackupError {
    #[must_use]
    pub fn context(self, step: impl Into<String>) -> Self {
        Self::Context { step: step.into(), cause: Box::new(self) }
    }

    /// Returns the error without its context.
    pub fn root_cause(&self) -> &Self {
        match self {
            Self::Context { cause, .. } => cause.root_cause(),
            other => other,
        }
    }

    /// Whether restic has printed a text. It has no exit codes for some outcomes.
    pub(super) fn is_reported_as(&self, text: &str) -> bool {
        matches!(self.root_cause(), Self::Exited { stderr, .. } if stderr.0.iter().any(|line| line.contains(text)))
    }

    /// Whether the same request can succeed later, without a change by the user.
    pub fn is_retryable(&self) -> bool {
        match self.root_cause() {
            Self::Leader(error) => error.is_retryable(),
            Self::Item(error) => matches!(error, ItemError::Unreachable(_)),
            other => matches!(
                other,
                Self::Busy
                    | Self::PauseCancelled
                    | Self::Resumed { .. }
                    | Self::TaskStopped { .. }
                    | Self::TimedOut { .. }
                    | Self::Stalled { .. }
                    | Self::State(BackupError::DataKeyChanged)
            ),
        }
    }
}
