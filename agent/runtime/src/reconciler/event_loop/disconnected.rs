//! Disconnected operation. While no master is reachable, the reconciler restarts exited tasks and
//! stops tasks whose apps must not run without a master. `core::disconnected` defines the rules;
//! this module applies them.
//!
//! A restarted task keeps its ID: an unacknowledged terminal status is withdrawn, and the next
//! report says that the task is starting. If a master did receive the terminal status, it unassigns
//! the task, which stops it.

use super::Reconciler;
use crate::ledger::StopReason;
use crate::reconciler::driver::Driver;
use crate::reconciler::task_runner::{Origin, StopRequest};
use bramble_core::converge::ObservedState;
use bramble_core::disconnected::{self, ExitedTask};
use bramble_core::model::{Assignment, LaunchDelay, TaskId, TaskState};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Maximum interval between checks, so that a host that was suspended catches up on overdue
/// actions.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The agent's connection state, with the restart backoffs and lease that depend on it.
pub(super) struct Connectivity {
    /// When the last session with a leader ended, or `None` while connected.
    disconnected_at_ms: Option<u64>,
    /// Backoff before each failing task is restarted locally.
    delays: BTreeMap<TaskId, LaunchDelay>,
    /// The lease deadline, or 0 if no lease has been granted.
    pub(super) lease: watch::Sender<u64>,
}

impl Connectivity {
    /// Starts disconnected, since a new agent has no session yet.
    pub(super) fn new() -> Self {
        let disconnected_at_ms = Some(crate::clock::uptime_ms());
        Self { disconnected_at_ms, delays: BTreeMap::new(), lease: watch::Sender::new(0) }
    }

    pub(super) fn forget(&mut self, id: &TaskId) {
        self.delays.remove(id);
    }
}

impl<P: Driver> Reconciler<P> {
    /// Records that a session with a leader started or ended.
    pub(super) fn set_connected(&mut self, connected: bool) {
        let disconnected_at_ms = &mut self.connectivity.disconnected_at_ms;
        if connected {
            *disconnected_at_ms = None
        } else {
            disconnected_at_ms.get_or_insert_with(crate::clock::uptime_ms);
        }
    }

    /// Updates the local restart backoff of a task that has just exited.
    pub(super) fn update_backoff(&mut self, id: &TaskId) {
        let (Some(task), Some(record)) =
            (self.task_table.assignments.get(id), self.task_table.records.get(id))
        else {
            return;
        };
        let delay = self.connectivity.delays.entry(id.clone()).or_default();
        let (strategy, now) = (&task.spec.disconnect.backoff, crate::clock::uptime_ms());
        *delay = disconnected::delay_after(*delay, record.state, strategy, now);
    }

    /// Returns the time until [`Reconciler::reconcile_disconnected`] must be called again.
    pub(super) fn next_disconnected_check(&self) -> Option<Duration> {
        let disconnected_at_ms =
            self.connectivity.disconnected_at_ms.filter(|_| !self.shutting_down)?;
        let tasks = self.task_states.snapshot();
        let due = tasks
            .iter()
            .filter_map(|(id, observed)| self.due(id, *observed, disconnected_at_ms))
            .min()?;
        let remaining = due.saturating_sub(crate::clock::uptime_ms());
        Some(Duration::from_millis(remaining).min(POLL_INTERVAL))
    }

    /// Starts and stops the tasks that are due.
    pub(super) fn reconcile_disconnected(&mut self) {
        let Some(disconnected_at_ms) =
            self.connectivity.disconnected_at_ms.filter(|_| !self.shutting_down)
        else {
            return;
        };
        let now = crate::clock::uptime_ms();
        for (id, observed) in self.task_states.snapshot() {
            if self.due(&id, observed, disconnected_at_ms).is_none_or(|at| at > now) {
                continue;
            }
            match observed {
                ObservedState::Exited => self.restart(&id),
                _ => {
                    let grace_ms =
                        self.task_table.assignments.get(&id).map_or(0, |a| a.spec.kill_grace_ms);
                    self.stop(
                        &id,
                        StopRequest { grace_ms, reason: Some(StopReason::Disconnected) },
                    );
                }
            }
        }
    }

    /// Returns the time at which a task is due to be restarted or stopped.
    fn due(&self, id: &TaskId, observed: ObservedState, disconnected_at_ms: u64) -> Option<u64> {
        let task = self.task_table.assignments.get(id)?;
        let policy = &task.spec.disconnect;
        match observed {
            ObservedState::Starting | ObservedState::Running => {
                disconnected::stop_at(policy, disconnected_at_ms)
            }
            ObservedState::Stopping => None,
            // The old container is still being removed, and the new container would have the same
            // name.
            ObservedState::Exited if self.terminating.contains(id) || self.volume_is_busy(task) => {
                None
            }
            ObservedState::Exited => {
                disconnected::restart_at(policy, &self.exited_task(id, task), disconnected_at_ms)
            }
        }
    }

    fn exited_task(&self, id: &TaskId, task: &Assignment) -> ExitedTask {
        let record = self.task_table.records.get(id);
        let reason = record.and_then(|record| record.stop_reason.as_ref());
        ExitedTask {
            should_run: task.run,
            acknowledged: !self.task_table.has_unacknowledged_exit(id),
            stopped_by_shutdown: reason == Some(&StopReason::NodeShutdown),
            stopped_by_partition: reason == Some(&StopReason::Disconnected),
            state: record.map_or(TaskState::Failed, |record| record.state),
            restarts: record.map_or(0, |record| record.restarts),
            not_before_ms: self.connectivity.delays.get(id).map_or(0, |delay| delay.until.0),
        }
    }

    fn restart(&mut self, id: &TaskId) {
        let Some(task) = self.task_table.assignments.get(id).cloned() else { return };
        let Some(report) = self.task_table.withdraw_exit(id) else { return };
        tracing::info!(task_id = %id, why = report.status.message, "restarting task while disconnected");
        self.write(report, || {});
        self.spawn_runner(task, Origin::Fresh, ObservedState::Starting);
    }
}

/// Returns the assignment for restarting a task that has run before. Its files and image are
/// already on this node, so downloads are disabled in case the network is down.
pub(super) fn without_downloads(task: Arc<Assignment>) -> Arc<Assignment> {
    let mut offline = (*task).clone();
    let containers = offline.spec.pod.iter_mut().map(|container| &mut container.spec);
    for spec in containers {
        spec.fetch.clear();
        spec.image.iter_mut().for_each(|image| image.force_pull = false);
    }
    offline.spec.fetch.clear();
    offline.spec.image.iter_mut().for_each(|image| image.force_pull = false);
    Arc::new(offline)
}

#[cfg(test)]
mod tests;
