//! Errors of the runtime, named by the operation that failed.

use super::cgroup::CgroupError;
use super::seccomp::SeccompProfileError;
use bramble_core::docker::ParameterError;
use bramble_protocol::codec::CodecError;
use bramble_protocol::settings::how_to_allow;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

#[derive(Debug, Error)]
pub enum RuntimeError {
    #[error("{path}")]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("task ID {0:?} is not a valid directory name")]
    TaskId(String),
    #[error("task {0} already has a run directory")]
    Exists(String),
    #[error(
        "containers need Linux 5.12 or newer, but this node runs {release}. Upgrade the \
         kernel"
    )]
    OldKernel { release: String },
    #[error("task {0} is not running on this node")]
    NoTask(String),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("seccomp")]
    Seccomp(#[from] SeccompProfileError),
    #[error("cgroup")]
    Cgroup(#[from] CgroupError),
    #[error("failed to start {executable}")]
    Spawn {
        executable: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to connect to the executor")]
    Connect(#[source] io::Error),
    #[error("failed to read from the executor")]
    Receive(#[source] io::Error),
    #[error("failed to write to the executor")]
    Send(#[source] io::Error),
    #[error("invalid executor frame")]
    Frame(#[source] CodecError),
    #[error("the executor did not respond within {0} seconds")]
    Timeout(u64),
    #[error("the container could not be created: {0}")]
    NotCreated(String),
    #[error("the container could not be started: {0}")]
    NotStarted(String),
    #[error("the executor died")]
    ExecutorDied,
    #[error("executor {pid} survived SIGKILL")]
    ExecutorStuck { pid: i32 },
    #[error("a background step was cancelled")]
    Cancelled,
    #[error("the command has no arguments")]
    NoCommand,
    #[error("the task does not accept a client: it is not an interactive run, or already had one")]
    NotAttachable(#[source] io::Error),
    #[error("failed to set up the terminal")]
    Terminal(#[source] io::Error),
    #[error("the command could not be run: {0}")]
    NotExecuted(String),
}

impl RuntimeError {
    pub(super) fn file(path: &Path, source: io::Error) -> Self {
        RuntimeError::File { path: path.to_path_buf(), source }
    }
}

/// Why a task's definition cannot be turned into a container on this node.
#[derive(Debug, Error)]
pub enum ConfigError {
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    #[error(
        "this node does not allow apps to mount {path}: {}",
        how_to_allow("allow-host-volumes")
    )]
    HostVolume { path: String },
    #[error(
        "the app requests {asked} open files (ulimit nofile), but this node allows {most}. \
         Request fewer, or raise the node's limit (sysctl -w fs.nr_open={asked})"
    )]
    OpenFiles { asked: u64, most: u64 },
    #[error("host path {path:?} of a volume must be absolute")]
    VolumePath { path: String },
    #[error("container path {path:?} of a volume must not be the root directory")]
    VolumeTarget { path: String },
    #[error("volume path {path} does not exist on this node")]
    VolumeAbsent { path: String },
    #[error(
        "volume path {path} is not on a disk of this node. Use a path below {}, or mount a disk in /mnt",
        bramble_image_format::layout::PERSISTENT_DIRS.join(", ")
    )]
    VolumeNotPersistent { path: String },
    #[error("{0} volumes are not supported")]
    VolumeKind(&'static str),
    #[error(
        "this node does not allow apps to access devices by path ({path}): {way}, or \
         request the device with the label BRAMBLE_DEVICES"
    )]
    HostDevice { path: String, way: String },
    #[error(
        "device {path} does not exist on this node. Use the label BRAMBLE_DEVICES to \
         schedule the app on the node that has the device"
    )]
    DeviceAbsent { path: String },
    #[error("this node does not allow privileged containers: {}", how_to_allow("allow-privileged"))]
    Privileged,
    #[error("a node in trial mode (--isolation none) cannot run images")]
    ImageWithoutIsolation,
    #[error("the app has no command. Set cmd or args, or use an image with a default command")]
    NoCommand,
    #[error("{path} is under {root}, which command tasks can read. Choose another data directory")]
    DataDirVisible { path: String, root: String },
    #[error("environment variable {0:?} has an invalid name or value")]
    Environment(String),
    #[error("the OCI configuration is malformed")]
    Malformed(#[source] serde_json::Error),
}
