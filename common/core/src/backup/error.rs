//! Why a backup or a restore cannot be planned.

use crate::command::Rejection;
use crate::model::VolumeConflict;
use crate::remedy::Operation;
use thiserror::Error;

/// Why a backup cannot copy one item.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ItemError {
    #[error(
        "no agent is named {0}. If it was replaced, name its successor. Otherwise, run `{replace}`, or leave the path out",
        replace = Operation::replace_node(.0)
    )]
    UnknownNode(String),
    #[error("{0} is unreachable. Start or replace that node")]
    Unreachable(String),
    #[error("it still waits for its data from a backup. Finish that restore")]
    AwaitsRestore,
    #[error("its data went back in time. See `bramble doctor`")]
    Reverted,
    #[error(
        "its apps could not start again after a pause, because {0} is drained. Run `{undrain}`, or stop them first",
        undrain = Operation::Undrain { node: .0.clone() }
    )]
    Drained(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "these volumes are in use and have no snapshots: {}. Add --pause to stop their apps during the \
     copy, or --live to copy them while the apps write, which can corrupt the copy of a database",
    .0.join(", ")
)]
pub struct UndecidedCopies(pub Vec<String>);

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
