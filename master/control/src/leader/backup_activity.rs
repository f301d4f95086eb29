//! The full backup that this leader is taking, of which there is at most one, and the volumes whose apps
//! it keeps stopped.

use bramble_core::volumes::Paused;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub struct BackupActivity(watch::Sender<Option<RunningBackup>>);

#[derive(Clone, Debug, Default)]
pub struct RunningBackup {
    pub progress: String,
}

/// Marks a backup as running until it is dropped.
pub struct ActivityGuard<'a>(&'a BackupActivity);

impl BackupActivity {
    /// Returns `None` while another backup is running.
    pub fn begin(&self) -> Option<ActivityGuard<'_>> {
        let has_begun = self.0.send_if_modified(|current| {
            let is_idle = current.is_none();
            current.get_or_insert_default();
            is_idle
        });
        has_begun.then(|| ActivityGuard(self))
    }

    pub fn current(&self) -> Option<RunningBackup> {
        self.0.borrow().clone()
    }

    pub fn watch(&self) -> watch::Receiver<Option<RunningBackup>> {
        self.0.subscribe()
    }
}

impl ActivityGuard<'_> {
    pub fn update(&self, change: impl FnOnce(&mut RunningBackup)) {
        self.0.0.send_modify(|current| change(current.get_or_insert_default()));
    }
}

impl Drop for ActivityGuard<'_> {
    fn drop(&mut self) {
        self.0.0.send_replace(None);
    }
}

/// The volumes and apps that a backup or an update of files needs without tasks.
#[derive(Debug, Default)]
pub struct Pauses(watch::Sender<Vec<Paused>>);

/// Keeps a pause from ending until it is dropped.
pub struct PauseGuard<'a>(&'a Pauses, Paused);

impl Pauses {
    pub fn hold(&self, subject: Paused) -> PauseGuard<'_> {
        self.0.send_modify(|held| held.push(subject.clone()));
        PauseGuard(self, subject)
    }

    pub fn watch(&self) -> watch::Receiver<Vec<Paused>> {
        self.0.subscribe()
    }
}

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|held| {
            drop(held.iter().position(|id| *id == self.1).map(|at| held.swap_remove(at)))
        });
    }
}
