//! Diagnostics that the control loops collect for the API.

use crate::findings::{AppDiagnostics, QueueEntry};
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

impl AppDiagnostics for LoopDiagnostics {
    fn refusals(&self, app_id: &AppId) -> Option<QueueEntry> {
        self.pending_apps.lock().get(app_id).cloned()
    }

    fn metric_error(&self, app_id: &AppId) -> Option<String> {
        self.metric_errors.lock().get(app_id).cloned()
    }

    fn prefetch(&self, app_id: &AppId) -> Option<(TaskId, String)> {
        self.prefetches.lock().get(app_id).cloned()
    }
}

impl LoopDiagnostics {
    pub(super) fn record_prefetches(&self, progress: BTreeMap<AppId, (TaskId, String)>) {
        *self.prefetches.lock() = progress;
    }

    /// Records the declined offers of this pass, and drops apps that are no longer pending.
    pub(super) fn record_placement(&self, placement: &Placement, offers: &[Offer], now: Time) {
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
    pub(super) fn record_metric_errors(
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
