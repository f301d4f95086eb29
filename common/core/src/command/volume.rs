//! The commands that change volumes, and the reasons for rejecting them.

use super::rejection::user_list;
use crate::model::{
    AgentId, AppId, OperationKind, ReplicaState, Replication, SnapshotId, StoredVolume, Time,
    VolumeId,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeChange {
    Create(Box<NewVolume>),
    /// Grows a volume or changes its replication.
    Update {
        id: VolumeId,
        size_bytes: u64,
        replication: Option<Replication>,
    },
    /// Deletes a named volume. With `force`, any volume is deleted even if it is in use, and its
    /// apps start with a new, empty volume.
    Remove {
        id: VolumeId,
        force: bool,
    },
    /// Begins an operation. A move includes the volumes that are mounted with this one.
    Begin {
        id: VolumeId,
        kind: OperationKind,
    },
    /// Stops the tasks of an operation's volumes, and starts no others until it ends.
    StopTasks {
        operation: u64,
    },
    /// Stops these apps for a backup of their bound paths, and lets all others start again.
    PauseApps {
        apps: std::collections::BTreeSet<crate::model::AppId>,
    },
    /// Ends an operation, successfully unless there is an error.
    End {
        operation: u64,
        error: Option<String>,
    },
    /// Records that the owner has created the data.
    Provisioned {
        id: VolumeId,
    },
    /// Adds, changes or forgets a replica, if the volume is still in `epoch`.
    SetReplica {
        id: VolumeId,
        epoch: u64,
        agent_id: AgentId,
        state: Option<ReplicaState>,
    },
    /// Makes a replica the owner, if the volume is still in `epoch`. An automatic failover also
    /// requires that the owner has been unreachable ever since `unreachable_since`.
    Failover {
        id: VolumeId,
        epoch: u64,
        to: AgentId,
        unreachable_since: Option<Time>,
    },
    /// Makes the node on which the data was found the owner, if the volume is still in `epoch`.
    Adopt {
        id: VolumeId,
        epoch: u64,
        found: FoundVolume,
    },
    /// Makes a drain move all volumes, not only the replicated ones.
    Evacuate {
        agent_id: AgentId,
    },
    /// Ends the tasks of a volume whose owner went back in time.
    FenceReverted {
        id: VolumeId,
        epoch: u64,
    },
    /// Prepares an import into a volume whose owner has lost the data.
    AwaitRestore {
        id: VolumeId,
        epoch: u64,
    },
    /// Sets [`crate::model::VolumeRecord::grows`].
    SetGrowth {
        id: VolumeId,
        grows: bool,
    },
    /// Sets [`crate::model::Replica::uncompared`].
    SetUncompared {
        id: VolumeId,
        agent_id: AgentId,
        snapshot: Option<SnapshotId>,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewVolume {
    pub name: String,
    pub scope: String,
    pub labels: BTreeMap<String, String>,
    pub node: Option<AgentId>,
    pub size_bytes: u64,
    pub replication: Option<Replication>,
    pub seed: Option<String>,
    /// Existing data that becomes the named volume, in place and with its id: a persistent volume,
    /// or data that has no record.
    pub from: Option<(VolumeId, Option<FoundVolume>)>,
    /// No task mounts the volume until data has been imported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_data: bool,
}

/// Data that an agent has reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundVolume {
    pub agent_id: AgentId,
    pub data: StoredVolume,
}

#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum VolumeRejection {
    #[error("volume '{0}' does not exist")]
    Unknown(String),
    #[error("volume '{0}' already exists")]
    Exists(String),
    #[error("too many volumes (limit {max}). Remove an unused volume")]
    Full { max: u32 },
    #[error("volume '{name}' is in use by {}", user_list(users))]
    InUse { name: String, users: Vec<AppId> },
    #[error("a {operation} of volume '{name}' is in progress")]
    Busy { name: String, operation: String },
    #[error("volume '{0}' has no data yet, because it has not been used")]
    Unused(String),
    #[error("volume '{0}' is already a named volume")]
    AlreadyNamed(String),
    #[error("volume '{0}' needs a size to be replicated")]
    SizeMissing(String),
    #[error("volume '{0}' is replicated and cannot shrink. Export it and import it into a new one")]
    Shrinks(String),
    #[error("cannot use node {node} for volume '{name}': {reason}")]
    Unsuitable { name: String, node: String, reason: String },
    #[error("volume '{name}' has no complete copy on {node}")]
    NoCopy { name: String, node: String },
    #[error("the volume was changed concurrently. Try again")]
    Outdated,
}
