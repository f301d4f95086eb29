//! Diagnostics that the control loops collect for the API.

use crate::leader::queue::QueueEntry;
use bramble_core::model::{AppId, Offer, TaskId, Time};
use bramble_core::scheduler::Placement;
use parking_lot::Mutex;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct LoopDiagnostics {
    /// Results of the last scheduling pass for apps that are still pending. Read by `/v2/queue`.
    pending_apps: Mutex<BTreeMap<AppId, QueueEntry>>,
    metric_errors: Mutex<BTreeMap<AppId, String>>,
    prefetches: Mutex<BTreeMap<AppId, (TaskId, String)>>,
}

impl LoopDiagnostics {
    #[cfg(feature = "testing")]
    pub fn pending_apps(&self) -> parking_lot::MutexGuard<'_, BTreeMap<AppId, QueueEntry>> {
        self.pending_apps.lock()
    }

    /// Returns why an app's instances could not be placed, or `None` if no placement failed recently.
    pub fn refusals(&self, app_id: &AppId) -> Option<QueueEntry> {
        self.pending_apps.lock().get(app_id).cloned()
    }

    /// Returns the error from reading an autoscaled app's custom metric.
    pub fn metric_error(&self, app_id: &AppId) -> Option<String> {
        self.metric_errors.lock().get(app_id).cloned()
    }

    /// Returns an old task that keeps running while an update pulls its images, and a message.
    pub fn prefetch(&self, app_id: &AppId) -> Option<(TaskId, String)> {
        self.prefetches.lock().get(app_id).cloned()
    }

    pub(crate) fn record_prefetches(&self, progress: BTreeMap<AppId, (TaskId, String)>) {
        *self.prefetches.lock() = progress;
    }

    /// Records the declined offers of this pass, and drops apps that are no longer pending.
    pub(crate) fn record_placement(&self, placement: &Placement, offers: &[Offer], now: Time) {
        let mut entries = self.pending_apps.lock();
        let mut updated: BTreeMap<AppId, QueueEntry> = BTreeMap::new();
        for unplaced in &placement.refused {
            let previous = entries.remove(&unplaced.app_id);
            updated
                .entry(unplaced.app_id.clone())
                .or_insert_with(|| previous.unwrap_or_default())
                .refuse(unplaced, offers, now);
        }
        *entries = updated;
    }

    /// Stores the metric errors of this pass, and returns those that are new.
    pub(crate) fn record_metric_errors(
        &self,
        errors: BTreeMap<AppId, String>,
    ) -> Vec<(AppId, String)> {
        let mut previous = self.metric_errors.lock();
        let new = errors.iter().filter(|(app, _)| !previous.contains_key(*app));
        let new = new.map(|(app, why)| (app.clone(), why.clone())).collect();
        *previous = errors;
        new
    }
}
