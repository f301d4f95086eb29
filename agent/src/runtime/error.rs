//! Errors of the runtime, named by the operation that failed.

use super::cgroup::CgroupError;
use super::config::ConfigError;
use super::seccomp::SeccompProfileError;
use bramble_protocol::codec::CodecError;
use std::io;
use std::path::PathBuf;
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
    #[error("failed to set up the terminal")]
    Terminal(#[source] io::Error),
    #[error("the command could not be run: {0}")]
    NotExecuted(String),
}
