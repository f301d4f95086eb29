//! Errors from opening, bootstrapping or using a voter.

use super::disk::DiskError;
use super::lock::LockError;
use super::log_store::LogError;
use super::record::RecordError;
use super::snapshot::SnapshotError;
use bramble_core::model::NodeId;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum ConsensusError {
    #[error("invalid node id '{0}': expected a hex-encoded key hash")]
    NodeIdMalformed(NodeId),
    #[error("failed to create directory {path}")]
    CreateDir {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to write {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "this master's Raft log was damaged, so it has nothing to recover: recover on another \
         master, or run `bramble restore`"
    )]
    LogLost,
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error("failed to open the Raft log")]
    OpenLog(#[source] DiskError),
    #[error("failed to read the Raft log")]
    ReadLog(#[source] LogError),
    #[error("failed to open the Raft snapshots")]
    OpenSnapshots(#[source] SnapshotError),
    /// Entries up to `purged` were removed from the log because a snapshot covered them, but that
    /// snapshot is missing. Starting would lose acknowledged changes.
    #[error(
        "the Raft log starts after index {purged}, but no readable snapshot in {dir} covers \
         that index"
    )]
    SnapshotMissing { dir: PathBuf, purged: u64, snapshot: Option<u64> },
    #[error("failed to start Raft")]
    Start(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("failed to bootstrap the cluster")]
    Bootstrap(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("failed to encode or decode the cluster state")]
    Snapshot(#[source] SnapshotError),
    #[error("{dir} already contains a Raft log")]
    NotEmpty { dir: PathBuf },
    #[error(
        "{dir} contains no cluster state: this node has never received it from a leader. \
         Recover on another master, or restore a backup"
    )]
    Empty { dir: PathBuf },
    #[error(
        "node {0} was removed from the cluster's masters, so its log is out of date. \
         Recover on another master, or restore a backup"
    )]
    NotAMaster(NodeId),
    #[error(
        "this master has no copy of the cluster's data key, so it could neither read secrets \
         nor admit nodes. It joined, or the keys were rotated, just before the other masters \
         were lost. Recover on another master, or restore a backup"
    )]
    NoDataKey,
    #[error("this node is already the only master. Start it with `bramble up`")]
    AlreadyOnlyMaster,
    #[error("failed to read or write the Raft log")]
    Storage(#[source] io::Error),
    #[error("failed to write the Raft snapshot")]
    WriteSnapshot(#[source] SnapshotError),
    #[error("no leader elected within {0:?}")]
    NoLeader(Duration),
    #[error("raft stopped: {0}")]
    Failed(String),
}

impl ConsensusError {
    /// Returns whether the log or its snapshots are damaged. An entry that cannot be decoded does
    /// not count as damage: sled has verified its checksum, so it was written by a newer release.
    pub(super) fn is_damage(&self) -> bool {
        match self {
            Self::OpenLog(error) | Self::ReadLog(LogError::Disk(error)) => error.is_damage(),
            Self::ReadLog(LogError::Record(error)) => {
                matches!(error, RecordError::Parts { .. } | RecordError::Key(_))
            }
            Self::ReadLog(LogError::Damage(_)) | Self::SnapshotMissing { .. } => true,
            _ => false,
        }
    }
}
