//! Startup recovery. Before handling any events, the reconciler adopts, reports or removes the
//! tasks left by a previous agent process.

use super::Reconciler;
use crate::checks::InitialCheckState;
use crate::reconciler::adopt::{Recovery, recovery};
use crate::reconciler::driver::{Container, Driver};
use crate::reconciler::event::{Event, TaskEvent};
use crate::reconciler::task_runner::{Origin, StopRequest, running_update};

use bramble_core::converge::ObservedState;
use bramble_core::model::{TaskId, TaskState};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::oneshot;

impl<P: Driver> Reconciler<P> {
    pub(super) async fn take_over(&mut self) {
        let mut recovered = self.driver.recover(&self.task_table.assignments).await;
        let ids: BTreeSet<TaskId> = recovered
            .keys()
            .chain(self.task_table.assignments.keys())
            .chain(self.task_table.records.keys())
            .cloned()
            .collect();
        let mut exited = Vec::new();
        for id in ids {
            let assignment = self.task_table.assignments.get(&id).cloned();
            let record = self.task_table.records.get(&id);
            let recovered_task = recovered.remove(&id);
            let has_artifacts = recovered_task.is_some();
            match recovery(assignment.as_deref(), record, recovered_task, self.task_table.boot_id())
            {
                Recovery::AdoptCreated(container) => self.adopt(&id, Origin::Created(container)),
                Recovery::AdoptRunning(container) => self.adopt_running(&id, container),
                Recovery::Report(terminal) => {
                    self.driver.release(&id).await;
                    exited.push((id, terminal));
                }
                Recovery::StartFresh if has_artifacts => self.release_and_clean(&id).await,
                Recovery::StartFresh => {}
                Recovery::AlreadyReported => {
                    self.release_and_clean(&id).await;
                    self.task_states.set(&id, ObservedState::Exited);
                }
                Recovery::Clean => {
                    self.release_and_clean(&id).await;
                    self.forget(&id);
                }
                Recovery::Discard(container) => self.discard(&id, container),
            }
        }
        // The ledger commits the reports together only if nothing waits between them. Each commit costs two flushes.
        let reported = Vec::from_iter(exited.into_iter().map(|(id, terminal)| {
            let (durable, persisted) = oneshot::channel();
            self.report_terminal(&id, terminal, durable);
            (persisted, id)
        }));
        for (persisted, id) in reported {
            if persisted.await.is_ok() {
                self.clean(&id).await;
            }
        }
    }

    fn adopt_running(&mut self, id: &TaskId, container: P::Container) {
        let record = self.task_table.records.get(id);
        let resumed = InitialCheckState {
            healthy: record.and_then(|record| record.healthy),
            probes: record.and_then(|record| record.probes.clone()),
            running_since_ms: record
                .and_then(|record| record.running_since_ms)
                .unwrap_or_else(crate::clock::uptime_ms),
        };
        let size_version = record.and_then(|record| record.size.as_ref()).map(|size| size.version);
        if record.is_none_or(|record| record.state != TaskState::Running) {
            self.report(id, TaskState::Running, running_update(container.ip(), None), || {});
        }
        tracing::info!(task_id = %id, "adopted a running task");
        self.adopt(id, Origin::Running(container, resumed, size_version));
    }

    fn adopt(&mut self, id: &TaskId, origin: Origin<P::Container>) {
        let Some(assignment) = self.task_table.assignments.get(id).cloned() else { return };
        let observed = if matches!(origin, Origin::Created(_)) {
            ObservedState::Starting
        } else {
            ObservedState::Running
        };
        let grace_ms = assignment.spec.kill_grace_ms;
        self.spawn_runner(assignment, origin, observed);
        let stop_reason =
            self.task_table.records.get(id).and_then(|record| record.stop_reason.clone());
        if let Some(reason) = stop_reason {
            self.stop(id, StopRequest { grace_ms, reason: Some(reason) });
        }
    }

    async fn release_and_clean(&self, id: &TaskId) {
        self.driver.release(id).await;
        self.clean(id).await;
    }

    async fn clean(&self, id: &TaskId) {
        for id in self.task_table.artifact_ids(id) {
            self.driver.clean(&id).await;
        }
    }

    /// Stops a container that belongs to no assignment, or to a task that has ended.
    fn discard(&mut self, id: &TaskId, container: P::Container) {
        tracing::warn!(task_id = %id, "stopping unassigned container");
        let (driver, id) = (Arc::clone(&self.driver), id.clone());
        let artifact_ids = self.task_table.artifact_ids(&id);
        if self.task_table.assignments.contains_key(&id) {
            // The leader may not have the terminal status yet, and the task must not start again.
            self.task_states.set(&id, ObservedState::Exited);
            self.terminating.insert(id.clone());
        } else {
            self.forget(&id);
        }
        self.discarding.insert(id.clone());
        let events = self.sender.clone();
        self.runners.spawn(async move {
            container.stop(0).await;
            container.wait().await;
            driver.release(&id).await;
            for artifact_id in &artifact_ids {
                driver.clean(artifact_id).await;
            }
            // Fails only when the agent is exiting.
            let _ = events.send(Event::Task(id, TaskEvent::Cleaned)).await;
        });
    }
}
