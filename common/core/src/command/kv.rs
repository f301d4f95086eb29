//! The commands of the key-value store, and the reasons for rejecting them.

use crate::model::{SpaceId, Time};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvCommand {
    Write {
        space: SpaceId,
        write: KeyWrite,
    },
    /// Delete the keys whose deadline is not after `until`.
    Expire {
        until: Time,
    },
    /// Give every key its full TTL again.
    RestartTtls,
    RemoveSpace(SpaceId),
    /// Like `Expire`, and record that this time has really passed for the other keys.
    Count {
        until: Time,
    },
    /// Give every key the time that it had left at the last `Count`.
    ResumeTtls,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyWrite {
    pub key: String,
    pub operation: KeyOperation,
    pub condition: KeyCondition,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyOperation {
    Put(KeyContent),
    /// Create a key in the directory, named after the index of the change.
    Append(KeyContent),
    Delete {
        dir: bool,
        recursive: bool,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyContent {
    pub value: Arc<str>,
    pub dir: bool,
    /// In seconds.
    pub ttl: Option<u32>,
    /// Keep the value, and do not notify watchers.
    pub refresh: bool,
}

/// The preconditions of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyCondition {
    pub exists: Option<bool>,
    pub value: Option<String>,
    pub index: Option<u64>,
}

/// A failed request, with the index of its key space at that time.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{}: {cause}", kind.message())]
pub struct KeyError {
    pub kind: KeyErrorKind,
    pub cause: String,
    pub index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyErrorKind {
    NotFound,
    CompareFailed,
    NotFile,
    NotDirectory,
    Exists,
    RootReadOnly,
    DirectoryNotEmpty,
    PrevValueRequired,
    TtlNotNumber,
    IndexNotNumber,
    InvalidField,
    RefreshWithValue,
    RefreshWithoutTtl,
    /// The request failed, or its outcome is unknown.
    Unavailable,
    /// The request was not executed.
    NoLeader,
    HistoryCleared,
    TooLarge,
    Full,
    Throttled,
    InvalidForm,
}

impl KeyErrorKind {
    pub fn because(self, cause: impl Into<String>) -> KeyError {
        KeyError { kind: self, cause: cause.into(), index: 0 }
    }

    /// Returns etcd's error code, HTTP status and message. The codes from 600 are bramble's own.
    pub fn describe(self) -> (u16, u16, &'static str) {
        match self {
            Self::NotFound => (100, 404, "Key not found"),
            Self::CompareFailed => (101, 412, "Compare failed"),
            Self::NotFile => (102, 403, "Not a file"),
            Self::NotDirectory => (104, 400, "Not a directory"),
            Self::Exists => (105, 412, "Key already exists"),
            Self::RootReadOnly => (107, 400, "Root is read only"),
            Self::DirectoryNotEmpty => (108, 403, "Directory not empty"),
            Self::PrevValueRequired => (201, 400, "PrevValue is Required in POST form"),
            Self::TtlNotNumber => (202, 400, "The given TTL in POST form is not a number"),
            Self::IndexNotNumber => (203, 400, "The given index in POST form is not a number"),
            Self::InvalidField => (209, 400, "Invalid field"),
            Self::InvalidForm => (210, 400, "Invalid POST form"),
            Self::RefreshWithValue => (211, 400, "Value provided on refresh"),
            Self::RefreshWithoutTtl => (212, 400, "A TTL must be provided on refresh"),
            Self::Unavailable => (300, 500, "Raft Internal Error"),
            Self::NoLeader => (301, 500, "During Leader Election"),
            Self::HistoryCleared => {
                (401, 400, "The event in requested index is outdated and cleared")
            }
            Self::TooLarge => (600, 413, "Request too large"),
            Self::Full => (601, 403, "Storage limit reached"),
            Self::Throttled => (602, 429, "Too many requests"),
        }
    }

    pub fn message(self) -> &'static str {
        self.describe().2
    }
}
