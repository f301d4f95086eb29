//! The errors of volume operations.

use bramble_core::model::{SnapshotId, VolumeId};
use bramble_core::remedy::Operation;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

#[derive(Debug, Error)]
pub enum VolumeError {
    #[error("volume ID '{0}' is not a valid directory name")]
    Name(VolumeId),
    #[error("the data of volume {0} is missing from this node; is its disk mounted?")]
    Missing(VolumeId),
    #[error("failed to {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{0} is not installed")]
    ProgramMissing(&'static str),
    #[error("{program} failed: {output}")]
    Program { program: &'static str, output: String },
    #[error("the data on this node is from epoch {stored}, but the leader assigned {assigned}")]
    OldEpoch { stored: u64, assigned: u64 },
    #[error("the owner's data went back in time, and a replica has newer data")]
    Reverted,
    #[error("this node is not the volume's owner")]
    NotOwner,
    #[error("this node does not expect data of the volume from this sender")]
    UnexpectedSender,
    #[error("snapshot {0} does not exist on this node")]
    SnapshotUnknown(SnapshotId),
    #[error("replication depends on snapshot {0}; it expires automatically")]
    SnapshotNeeded(SnapshotId),
    #[error("snapshot {0} is in use by an export or a rollback. Try again when that has finished")]
    SnapshotInUse(SnapshotId),
    #[error("only replicated volumes have snapshots. Enable them with `bramble volume update`")]
    NoSnapshots,
    #[error("the volume holds {mib} MiB, which is more than its size")]
    TooLarge { mib: u64 },
    #[error(
        "it needs {needed_mib} MiB more disk space, but only {free_mib} MiB are free. Free up space \
         on the node"
    )]
    DiskFull { needed_mib: u64, free_mib: u64 },
    #[error("remove snapshot {0} first, with `{remove}`", remove = Operation::remove_snapshot("NAME", .0))]
    HasSnapshot(SnapshotId),
    #[error(
        "it contains btrfs subvolumes, which no copy, snapshot or export includes. Replace them with directories; `find -inum 256` lists them"
    )]
    NestedSubvolumes,
    #[error("{} is not empty. Move its files away first", .0.display())]
    Occupied(PathBuf),
    #[error("this node has a newer version of bramble than the leader. Finish the upgrade first")]
    OlderLeader,
    #[error("another restore of this path is running")]
    RestoreRunning,
    #[error("the node has no room for a local copy")]
    NoRoomForCopy,
    #[error(
        "the copy differs from the original, which is unchanged. Check the disks and memory of both nodes"
    )]
    CopyDiffers,
    #[error("the tar archive is incomplete")]
    ArchiveTruncated,
    #[error("the transfer was interrupted")]
    Transfer(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("{0}")]
    Remote(String),
    #[error("failed to fetch the volume's initial files: {0}")]
    Seed(String),
}

impl VolumeError {
    /// Returns a function that wraps an I/O error.
    pub(super) fn io<E: Into<io::Error>>(
        action: &'static str,
        path: &Path,
    ) -> impl FnOnce(E) -> Self + use<E> {
        let path = path.to_path_buf();
        move |source| Self::Io { action, path, source: source.into() }
    }

    /// Whether the kernel found no valid file system in a loop file.
    pub(super) fn is_bad_file_system(&self) -> bool {
        let Self::Io { action: "mount", source, .. } = self else { return false };
        matches!(source.raw_os_error(), Some(libc::EINVAL | libc::EIO | libc::EUCLEAN))
    }

    pub(super) fn transfer(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Transfer(error.into())
    }

    /// Formats the error with its causes.
    pub fn describe(&self) -> String {
        bramble_core::error_chain::chain(self)
    }
}
