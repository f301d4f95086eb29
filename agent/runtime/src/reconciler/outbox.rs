//! The queue of persisted, unacknowledged statuses that a session must send.

use bramble_core::model::TaskStatus;
use bramble_protocol::message::StatusKey;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// Maximum number of statuses in one frame.
const FRAME_STATUSES_MAX: usize = 256;

/// Unacknowledged statuses. The reconciler adds each status once it is persisted, and the session
/// sends it.
pub struct Outbox {
    statuses: Mutex<BTreeMap<StatusKey, TaskStatus>>,
    changed: watch::Sender<()>,
}

impl Outbox {
    /// Creates an outbox with the statuses remaining in the ledger.
    pub fn new(statuses: BTreeMap<StatusKey, TaskStatus>) -> Self {
        Self { statuses: Mutex::new(statuses), changed: watch::Sender::new(()) }
    }

    /// Returns a receiver that is notified whenever a status is added.
    pub fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns up to one frame of statuses that are not in `sent`, in sequence order per task, and
    /// adds them to `sent`.
    pub fn take_unsent(&self, sent: &mut BTreeSet<StatusKey>) -> Vec<TaskStatus> {
        let statuses = self.statuses.lock();
        sent.retain(|key| statuses.contains_key(key));
        let mut unsent = Vec::new();
        for (_, status) in
            statuses.iter().filter(|(key, _)| !sent.contains(key)).take(FRAME_STATUSES_MAX)
        {
            unsent.push(status.clone());
            // Several of these may not fit into one frame.
            if !status.executor_updates.is_empty() {
                break;
            }
        }
        sent.extend(unsent.iter().map(key_of));
        unsent
    }

    /// Returns whether all statuses have been acknowledged.
    pub fn is_empty(&self) -> bool {
        self.statuses.lock().is_empty()
    }

    /// Adds a persisted status in place of those that it supersedes.
    pub fn put(&self, superseded: &[StatusKey], status: TaskStatus) {
        {
            let mut statuses = self.statuses.lock();
            for key in superseded {
                statuses.remove(key);
            }
            statuses.insert(key_of(&status), status);
        }
        self.changed.send_replace(());
    }

    pub(super) fn contains_all(&self, keys: &[StatusKey]) -> bool {
        let statuses = self.statuses.lock();
        keys.iter().all(|key| statuses.contains_key(key))
    }

    pub(super) fn remove(&self, keys: &[StatusKey]) {
        let mut statuses = self.statuses.lock();
        for key in keys {
            statuses.remove(key);
        }
    }
}

/// The key of a status.
pub fn key_of(status: &TaskStatus) -> StatusKey {
    StatusKey { task_id: status.task_id.clone(), sequence: status.sequence }
}
