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
    /// Stops tasks that hold a device not listed in `present`. They are reported as killed instead
    /// of failed, so no launch backoff applies.
    pub(super) fn stop_tasks_with_missing_devices(&mut self, present: &BTreeSet<String>) {
        let active = self.task_states.snapshot().into_iter();
        let active = active.filter(|(_, observed)| {
            matches!(observed, ObservedState::Starting | ObservedState::Running)
        });
        let requests: Vec<(TaskId, StopRequest)> = active
            .filter_map(|(id, _)| {
                let spec = &self.task_table.assignments.get(&id)?.spec;
                let assigned = || spec.devices.iter().map(|device| device.held.clone()).collect();
                let held = self.driver.held_devices(&id).unwrap_or_else(assigned);
                let missing =
                    spec.devices.get(held.iter().position(|it| !present.contains(&it.key))?)?;
                let reason = Some(StopReason::Other(format!("device {}: {UNPLUGGED}", missing.id)));
                Some((id, StopRequest { grace_ms: spec.kill_grace_ms, reason }))
            })
            .collect();
        for (id, request) in requests {
            self.stop(&id, request);
        }
    }
}
