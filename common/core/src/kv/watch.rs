//! The history of a key space, and which of its changes a watcher sees.

use crate::command::{KeyError, KeyErrorKind};
use crate::fingerprint::fingerprint;
use crate::model::{KeyAction, KeyChange, KeyNode, KeySpace};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// As in etcd.
pub const HISTORY_CHANGES_MAX: usize = 1000;
pub const HISTORY_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// The changes that a watcher waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFilter {
    pub key: String,
    pub recursive: bool,
    /// The lowest index.
    pub since: u64,
    /// Whether the change was made before the watch began. As in etcd, hidden keys below `key` then
    /// count, and so does the removal of a directory that did not contain `key`.
    pub is_replay: bool,
}

/// Returns the rest of `key` after the directory `dir`, with its leading slash.
fn relative<'a>(key: &'a str, dir: &str) -> Option<&'a str> {
    key.strip_prefix(dir.trim_end_matches('/')).filter(|rest| rest.starts_with('/'))
}

impl KeyFilter {
    pub fn matches(&self, change: &KeyChange) -> bool {
        let key = &*change.node.key;
        let is_visible = |rest: &str| self.is_replay || !rest.contains("/_");
        let was_removed =
            || self.is_replay || change.removed.binary_search(&fingerprint(&self.key)).is_ok();
        let is_watched = key == self.key
            || self.recursive && relative(key, &self.key).is_some_and(is_visible)
            || change.removes_dir() && relative(&self.key, key).is_some() && was_removed();
        is_watched && !change.is_refresh && change.index() >= self.since
    }
}

impl KeyChange {
    pub fn index(&self) -> u64 {
        self.node.modified
    }

    pub fn removes_dir(&self) -> bool {
        self.node.is_dir && matches!(self.action, KeyAction::Delete | KeyAction::Expire)
    }

    /// Returns its size in the history.
    pub fn bytes(&self) -> u64 {
        let bytes = |node: &KeyNode| node.key.len() + node.value.as_deref().map_or(0, str::len);
        let removed = size_of_val(&self.removed[..]);
        (bytes(&self.node) + self.previous.as_ref().map_or(0, bytes) + removed) as u64
    }
}

impl KeySpace {
    /// Returns the first past change that matches.
    ///
    /// # Errors
    /// The history no longer reaches back to the filter's index.
    pub fn first_change(&self, filter: &KeyFilter) -> Result<Option<Arc<KeyChange>>, KeyError> {
        let start = self.history.front().map_or(self.index + 1, |oldest| oldest.index());
        let Some(skipped) = filter.since.checked_sub(start) else {
            let cause =
                format!("the requested history has been cleared [{start}/{}]", filter.since);
            return Err(self.error(KeyErrorKind::HistoryCleared, &cause));
        };
        let mut changes = self.history.iter().skip(skipped.try_into().unwrap_or(usize::MAX));
        Ok(changes.find(|change| filter.matches(change)).cloned())
    }

    pub(super) fn record(&mut self, change: KeyChange) -> Arc<KeyChange> {
        let change = Arc::new(change);
        self.index = change.index();
        self.history_bytes += change.bytes();
        self.history.push_back(change.clone());
        while self.history.len() > HISTORY_CHANGES_MAX || self.history_bytes > HISTORY_BYTES_MAX {
            let Some(oldest) = self.history.pop_front() else { break };
            self.history_bytes -= oldest.bytes();
        }
        change
    }
}
