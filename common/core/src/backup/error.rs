//! Why a backup or a restore cannot be planned.

use crate::command::Rejection;
use crate::model::VolumeConflict;
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BackupPlanError {
    #[error("cannot back up {node}:{path}: no agent is named {node}")]
    UnknownNode { node: String, path: String },
    #[error(
        "cannot back up {node}:{path}: {node} is unreachable. Start that node, or leave the path out"
    )]
    PathUnreachable { node: String, path: String },
    #[error(
        "cannot back up the volume {volume}: {node} is unreachable. Start that node, or add --exclude {volume}"
    )]
    VolumeUnreachable { volume: String, node: String },
    #[error(
        "cannot back up the volume {0}: it still waits for its data from a backup. Finish that restore, or add \
         --exclude {0}"
    )]
    AwaitsRestore(String),
    #[error(
        "cannot pause the apps of {item}: they could not start again, because {node} is drained. Run \
         `bramble node undrain {node}`, stop them first, or add --exclude {item}"
    )]
    Drained { item: String, node: String },
    #[error(
        "these volumes are in use and have no snapshots: {}. Add --pause to stop their apps during the \
         copy, or --live to copy them while the apps write, which can corrupt the copy of a database",
        .0.join(", ")
    )]
    Undecided(Vec<String>),
}

impl BackupPlanError {
    /// Whether the same options can succeed later, without a change by the user.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::PathUnreachable { .. } | Self::VolumeUnreachable { .. })
    }
}

/// Each of these needs a change to the request or to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RestorePlanError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error("the backup has Compose projects, so all masters must be upgraded first")]
    ProjectsUnsupported,
    #[error("the backup has no node named {node}. Its nodes are {}", known.join(", "))]
    UnknownOldNode { node: String, known: Vec<String> },
    #[error("this cluster has no available agent named {0}")]
    UnknownNewNode(String),
    #[error("this cluster has no available agent")]
    NoAgent,
    #[error("no node can hold the volume {volume}. On {node}: {}", conflict.describe())]
    NoRoom { volume: String, node: String, conflict: VolumeConflict },
}
