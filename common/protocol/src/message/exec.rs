//! The options and frames of an exec stream.

use serde::{Deserialize, Serialize};

/// How a command differs from the container's own process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecOptions {
    /// `USER` or `USER:GROUP`, by name or number.
    pub user: Option<String>,
    /// `NAME=VALUE`.
    pub env: Vec<String>,
    pub workdir: Option<String>,
    /// Replaces the command.
    pub builtin: Option<Builtin>,
}

impl ExecOptions {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// An operation that needs no program in the container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Builtin {
    /// Connects to the standard streams of an interactive run.
    Attach,
    /// Writes a tar archive of `path`, in which it has the name `name`.
    Pack { path: String, name: String },
    /// Reads a tar archive, and copies it to `path`. `name` is the source's name, unless only its
    /// contents are copied.
    Unpack { path: String, name: Option<String> },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecInput {
    Stdin(Vec<u8>),
    StdinClosed,
    Resize {
        rows: u16,
        columns: u16,
    },
    /// Like `Stdin`, but as a byte string, which is much faster than an array.
    Bulk(#[serde(with = "crate::codec::octets")] Vec<u8>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecOutput {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// Last frame. The exit code, or 128 + signal.
    Exited(i32),
    /// Last frame: the command could not be started.
    Failed(String),
    /// Like `Stdout`, but as a byte string.
    Bulk(#[serde(with = "crate::codec::octets")] Vec<u8>),
}
