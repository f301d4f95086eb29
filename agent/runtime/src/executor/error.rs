//! Errors of an executor, named by the step that failed.

use super::workload::NO_SUCH_PROGRAM;
use bramble_protocol::codec::CodecError;
use libcontainer::error::LibcontainerError;
use std::io;
use std::path::PathBuf;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum ExecutorError {
    #[error("failed to mount {share}: {reason}")]
    Share { share: String, reason: String },
    #[error("failed to start the endpoint of the executor API")]
    Endpoint(#[source] io::Error),
    #[error("failed to read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "cannot mount over {path} in the container: failed to create the target of its symlink"
    )]
    LinkTarget {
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
    #[error("failed to decode {path}")]
    Decode {
        path: PathBuf,
        #[source]
        source: CodecError,
    },
    #[error("unsupported spec version {0}; this executor supports version {1}")]
    Protocol(u32, u32),
    #[error("{step}")]
    Process {
        step: &'static str,
        #[source]
        source: nix::Error,
    },
    #[error("failed to mount the root file system ({layers} layers) on {mountpoint}")]
    Overlay {
        layers: usize,
        mountpoint: String,
        #[source]
        source: nix::Error,
    },
    #[error("failed to create working directory {path} in the image")]
    WorkDir {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("user: {0}")]
    User(#[from] super::users::UserError),
    #[error("invalid OCI configuration")]
    OciConfig(#[source] serde_json::Error),
    #[error("the OCI configuration has no {0}")]
    OciPart(&'static str),
    #[error("cgroup")]
    Cgroup(#[from] crate::runtime::cgroup::CgroupError),
    #[error("failed to create the container")]
    Create(#[source] Box<LibcontainerError>),
    #[error("failed to start the container")]
    Start(#[source] Box<LibcontainerError>),
    #[error("failed to run a command in the container")]
    Exec(#[source] Box<LibcontainerError>),
    #[error("cannot join the network namespace of process {pid}: the process has exited")]
    NetworkGone { pid: i32 },
    #[error("the container sent no terminal")]
    NoTerminal,
    #[error(transparent)]
    Plain(io::Error),
    #[error("a node in trial mode (--isolation none) cannot run a command as another user")]
    UserWithoutIsolation,
}

/// Formats an error and all its causes on one line.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = bramble_core::error_chain::chain(error);
    // libcontainer stringifies this error and prefixes it with all its steps; strip the prefix.
    match text.find(NO_SUCH_PROGRAM) {
        Some(at) => text.split_off(at),
        None => text,
    }
}
