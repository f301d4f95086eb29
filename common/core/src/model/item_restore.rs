//! The restores from a repository that the leader completes by itself.

use super::{DAY_MS, DataItem, Repository, State, Time};
use serde::{Deserialize, Serialize};

/// How long the outcome of a restore is kept if no client has received it, in milliseconds.
pub const RESTORE_OUTCOME_MS: u64 = DAY_MS;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreIntent {
    /// The log index of the request.
    pub id: u64,
    pub requested_at: Time,
    pub source: RestoreSource,
    /// `None` until the restore has ended.
    pub outcome: Option<RestoreOutcome>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreSource {
    pub repository: Repository,
    /// `None` for the item's newest copy.
    pub copy: Option<StoredCopy>,
}

/// An item's data in a restic repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCopy {
    pub snapshot: String,
    /// The path in the snapshot.
    pub path: String,
    /// Whether that is a tar archive, and not a directory.
    pub is_archive: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreOutcome {
    /// `previous` is the path at which the files that were replaced are kept.
    Restored {
        previous: Option<String>,
    },
    Failed {
        message: String,
    },
}

impl State {
    pub fn pending_restore(&self, item: &DataItem) -> Option<&RestoreIntent> {
        self.restores.get(item).filter(|intent| intent.outcome.is_none())
    }

    /// Returns why the last restore of an item has failed.
    pub fn restore_failure(&self, item: &DataItem) -> Option<&str> {
        match self.restores.get(item)?.outcome.as_ref()? {
            RestoreOutcome::Failed { message } => Some(message),
            RestoreOutcome::Restored { .. } => None,
        }
    }
}
