//! Stops tasks whose device was unplugged, so that the app can move if the device is plugged into
//! another node.

use super::Reconciler;
use crate::ledger::StopReason;
use crate::reconciler::driver::Driver;
use crate::reconciler::task_runner::StopRequest;
use bramble_core::converge::ObservedState;
use bramble_core::model::TaskId;
use std::collections::BTreeSet;

/// Message for a device that is not plugged in.
pub const UNPLUGGED: &str = "no longer connected to this node";

impl<P: Driver> Reconciler<P> {
    /// Stops tasks that hold a device not listed in `here`. They are reported as killed instead of
    /// failed, so no launch backoff applies.
    pub(super) fn stop_tasks_with_missing_devices(&mut self, here: &BTreeSet<String>) {
        let living = self.task_states.snapshot().into_iter();
        let living = living
            .filter(|(_, seen)| matches!(seen, ObservedState::Starting | ObservedState::Running));
        let orders: Vec<(TaskId, StopRequest)> = living
            .filter_map(|(id, _)| {
                let spec = &self.task_table.assignments.get(&id)?.spec;
                let gone = spec.devices.iter().find(|d| !here.contains(&d.held.key))?;
                let reason = Some(StopReason::Other(format!("device {}: {UNPLUGGED}", gone.id)));
                Some((id, StopRequest { grace_ms: spec.kill_grace_ms, reason }))
            })
            .collect();
        for (id, order) in orders {
            self.stop(&id, order);
        }
    }
}
