//! The failures of disks, and the reasons why a node waits for one.

use crate::process::ProgramError;
use bramble_image_format::layout::DISKS_DIR;
use std::fmt::Display;
use std::io;
use thiserror::Error;

/// The data directory is not available yet. The worker tries again, and shows this as its activity.
#[derive(Debug, Error)]
pub enum NotReady {
    #[error("waiting for its data disk ({0}). Connect it, and the node continues")]
    DataDisk(DiskError),
    #[error("waiting for the data disk in bramble.toml ({0})")]
    ConfiguredDisk(DiskError),
    #[error("waiting for its new data disk ({0})")]
    NewDataDisk(DiskError),
    #[error("waiting for the disk to install on")]
    InstallTarget,
    #[error(
        "installed. Remove {source_disk}, and power the node on. To start a new node from this disk, create a file \
         named reset next to bramble.toml"
    )]
    Installed { source_disk: String },
    #[error("shutting down")]
    ShuttingDown,
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// An operation has failed. It is reported, and not repeated unless it keeps the node from starting.
#[derive(Debug, Error)]
pub enum DiskError {
    #[error("failed to {action} {target}: {cause}")]
    Failed { action: &'static str, target: String, cause: Box<dyn std::error::Error> },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error("{file}, which says where the data is, is unreadable: {cause}")]
    UnreadableRecord { file: &'static str, cause: io::Error },
    #[error("no connected disk has {0}")]
    NotFound(String),
    #[error("several file systems have {0}")]
    Ambiguous(String),
    #[error("the disk is missing")]
    Missing,
    #[error("no disk with bramble partitions found; disks: {}", disks.join(" "))]
    NoBootDisk { disks: Vec<String> },
    #[error("{0} is the data disk")]
    IsDataDisk(String),
    #[error("{spec} is {kind}; use ext4, btrfs, exFAT or FAT")]
    Unsupported { spec: String, kind: String },
    #[error("{spec} is {kind}, not ext4")]
    NotExt4 { spec: String, kind: String },
    #[error("{0} is not empty")]
    NotEmpty(String),
    #[error("it applies at the first boot after this update is confirmed")]
    UnconfirmedUpdate,
    #[error("this node has no disk {0}")]
    Unknown(String),
    #[error("{0} has changed since it was listed. List the disks again")]
    Changed(String),
    #[error("the node is about to reboot")]
    Rebooting,
    #[error("bramble.toml names the data disk. Change disks.data there")]
    DataDiskConfigured,
    #[error("{0} is in use")]
    InUse(String),
    #[error("{0} must be erased for this")]
    NeedsErasing(String),
    #[error("{0} can only be a data disk: its sectors are not 512 bytes")]
    SectorSize(String),
    #[error("invalid name {name:?}; {hint}")]
    InvalidName { name: String, hint: String },
    #[error("the disk has no ext4, btrfs, exFAT or FAT file system, so it must be erased")]
    NoFileSystem,
    #[error("bramble.toml mounts {DISKS_DIR}/{0}. Remove disks.{0} there")]
    MountConfigured(String),
    #[error("no disk is mounted at {DISKS_DIR}/{0}")]
    NotMounted(String),
    #[error("{disk} is too small; {needed_mib} MiB are needed")]
    TooSmall { disk: String, needed_mib: u64 },
    #[error("{0} has no file system after formatting, and may be broken")]
    Broken(String),
}

/// Returns a function that adds the action and its target to an error.
pub fn failed_to<E: Into<Box<dyn std::error::Error>>>(
    action: &'static str,
    target: impl Display,
) -> impl FnOnce(E) -> DiskError {
    move |cause| DiskError::Failed { action, target: target.to_string(), cause: cause.into() }
}
