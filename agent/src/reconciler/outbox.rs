//! Statuses that are on disk and not acknowledged yet: what a session has to send.

use bramble_core::model::TaskStatus;
use bramble_protocol::message::StatusKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// Maximum number of statuses in one frame.
const FRAME_STATUSES_MAX: usize = 256;

/// The reconciler adds a status once the ledger has it on disk; the session reads them.
pub struct Outbox {
    statuses: Mutex<BTreeMap<StatusKey, TaskStatus>>,
    changed: watch::Sender<()>,
}

impl Outbox {
    /// Starts with the statuses that the ledger still has.
    pub fn new(statuses: BTreeMap<StatusKey, TaskStatus>) -> Self {
        Self { statuses: Mutex::new(statuses), changed: watch::Sender::new(()) }
    }

    /// Changes whenever a status was added.
    pub fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Statuses not among `sent`, in the order of their sequence within a task, marked as sent.
    pub fn take_unsent(&self, sent: &mut BTreeSet<StatusKey>) -> Vec<TaskStatus> {
        let statuses = self.lock();
        sent.retain(|key| statuses.contains_key(key));
        let unsent: Vec<TaskStatus> = statuses
            .iter()
            .filter(|(key, _)| !sent.contains(key))
            .take(FRAME_STATUSES_MAX)
            .map(|(_, status)| status.clone())
            .collect();
        sent.extend(unsent.iter().map(key_of));
        unsent
    }

    /// Returns whether no status waits for a master.
    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub(super) fn put(&self, superseded: &[StatusKey], status: TaskStatus) {
        {
            let mut statuses = self.lock();
            for key in superseded {
                statuses.remove(key);
            }
            statuses.insert(key_of(&status), status);
        }
        self.changed.send_replace(());
    }

    pub(super) fn remove(&self, keys: &[StatusKey]) {
        let mut statuses = self.lock();
        for key in keys {
            statuses.remove(key);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<StatusKey, TaskStatus>> {
        self.statuses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The key of a status.
pub fn key_of(status: &TaskStatus) -> StatusKey {
    StatusKey { task_id: status.task_id.clone(), sequence: status.sequence }
}
