//! The reconciler's state and event loop. Each submodule adds the handling of one topic.

mod devices;
mod disconnected;
mod local_tasks;
mod released_volumes;
mod stateful;
mod takeover;

pub use devices::UNPLUGGED;

use super::assignment_diff::{AssignmentDiff, diff_assignments};
use super::concurrency::ConcurrencyLimits;
use super::driver::Driver;
use super::event::{ApplyOutcome, Event, ReconcileError, TaskEvent};
use super::handle::{ReconcilerHandle, TaskStates};
use super::outbox::Outbox;
use super::task_runner::{Origin, StopRequest, TaskControls, TaskRunner, running_update};
use super::task_table::{Allocated, Report, StatusUpdate, TaskTable};
use super::terminal_status::TerminalStatus;
use crate::ledger::{Change, Contents, Ledger, StopReason};
use bramble_core::converge::{Action, DesiredTask, ObservedState, converge};
use bramble_core::model::{Assignment, ExitReason, SizeReport, TaskId, TaskState};
use bramble_protocol::message::AssignmentSet;
use disconnected::Connectivity;
use released_volumes::ReleasedVolumes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Capacity of the event queue. Senders wait when it is full.
const EVENTS_MAX: usize = 1024;
/// Sandboxes are collected this long after an exit, so that one collection covers a burst.
const SWEEP_DELAY: Duration = Duration::from_secs(5);

/// Reconciles the containers on this node with its assignments.
pub struct Reconciler<P: Driver> {
    driver: Arc<P>,
    ledger: Ledger,
    task_table: TaskTable,
    task_states: Arc<TaskStates>,
    outbox: Arc<Outbox>,
    allocated: watch::Sender<Allocated>,
    limits: Arc<ConcurrencyLimits>,
    controls: BTreeMap<TaskId, TaskControls>,
    runners: JoinSet<()>,
    /// The latest collection of sandboxes.
    sweeping: Option<tokio::task::AbortHandle>,
    sweep_due: Option<Instant>,
    released_volumes: ReleasedVolumes,
    events: mpsc::Receiver<Event>,
    sender: mpsc::Sender<Event>,
    /// Set by `bramble down`, after which no task is started.
    shutting_down: bool,
    shutdown_waiters: Vec<oneshot::Sender<()>>,
    /// Tasks whose terminal status is not yet persisted, or whose files are not yet removed.
    terminating: BTreeSet<TaskId>,
    /// Containers without an assignment that are being stopped.
    discarding: BTreeSet<TaskId>,
    connectivity: Connectivity,
}

impl<P: Driver> Reconciler<P> {
    /// Recovers from a previous agent process: adopts running tasks, and reports and cleans up
    /// exited tasks.
    pub async fn recover(
        driver: Arc<P>,
        ledger: Ledger,
        contents: Contents,
        boot_id: String,
    ) -> (Self, ReconcilerHandle) {
        let task_table = TaskTable::new(&contents, boot_id);
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let (allocated, allocated_rx) = watch::channel(task_table.allocated());
        let (released_volumes, removed) = ReleasedVolumes::new();
        let mut reconciler = Self {
            driver,
            ledger,
            task_table,
            task_states: Arc::default(),
            outbox: Arc::new(Outbox::new(contents.statuses)),
            allocated,
            limits: Arc::new(ConcurrencyLimits::new()),
            controls: BTreeMap::new(),
            runners: JoinSet::new(),
            sweeping: None,
            sweep_due: Some(Instant::now() + SWEEP_DELAY),
            released_volumes,
            events,
            sender: sender.clone(),
            shutting_down: false,
            shutdown_waiters: Vec::new(),
            terminating: BTreeSet::new(),
            discarding: BTreeSet::new(),
            connectivity: Connectivity::new(),
        };
        reconciler.take_over().await;
        let handle = ReconcilerHandle {
            events: sender,
            outbox: Arc::clone(&reconciler.outbox),
            allocated: allocated_rx,
            task_states: Arc::clone(&reconciler.task_states),
            removed,
            lease: reconciler.connectivity.lease.clone(),
        };
        (reconciler, handle)
    }

    /// Prevents any task from starting, for `bramble down` when no agent is running.
    pub fn disable_starts(&mut self) {
        self.shutting_down = true;
    }

    /// Reconciles until `shutdown` is cancelled. Containers keep running without the agent.
    pub async fn run(mut self, shutdown: CancellationToken) {
        self.converge();
        loop {
            let disconnected_check =
                self.next_disconnected_check().and_then(|delay| Instant::now().checked_add(delay));
            tokio::select! {
                () = shutdown.cancelled() => break,
                () = sleep_until(disconnected_check) => self.reconcile_disconnected(),
                () = sleep_until(self.sweep_due) => self.sweep(),
                Some(event) = self.events.recv() => self.handle(event).await,
                Some(result) = self.runners.join_next() => {
                    if let Err(error) = result {
                        tracing::error!(%error, "task runner exited unexpectedly");
                    }
                }
            }
        }
    }

    async fn handle(&mut self, event: Event) {
        match event {
            Event::Assignments { set, reply } => {
                let result = self.apply_assignments(set).await;
                // The session may have closed in the meantime; the assignments remain valid.
                let _ = reply.send(result);
            }
            Event::Acknowledged(keys) => {
                self.outbox.remove(&keys);
                let acknowledged = self.task_table.acknowledge(keys);
                // After a crash they are sent again, as if the acknowledgement had been lost.
                self.ledger.defer(acknowledged.into_iter().map(Change::RemoveStatus));
            }
            Event::LeaderConnected(connected) => self.set_connected(connected),
            Event::Task(id, task_event) => self.handle_task_event(&id, task_event),
            // The caller may have stopped waiting.
            Event::ListTasks(reply) => drop(reply.send(self.local_tasks())),
            Event::VolumesReleased(ids) => self.release_volumes(ids),
            Event::VolumesRemoved(acknowledged) => self.volumes_removed(acknowledged),
            Event::Devices(present) => self.stop_tasks_with_missing_devices(&present),
            Event::StopAll { done } => {
                self.shutting_down = true;
                self.shutdown_waiters.push(done);
                self.stop_everything();
            }
        }
    }

    async fn apply_assignments(
        &mut self,
        mut set: AssignmentSet,
    ) -> Result<ApplyOutcome, ReconcileError> {
        let sealed = self.driver.seal(&mut set, &self.task_table.assignments);
        sealed.map_err(ReconcileError::Seal)?;
        self.adjust_leases(&mut set.put);
        let (generation, reported) = (set.generation, std::mem::take(&mut set.reported));
        let layers = set.layers.take();
        let (put, mut remove) =
            match diff_assignments(self.task_table.generation, &self.task_table.assignments, set) {
                AssignmentDiff::Stale => return Ok(ApplyOutcome::Stale),
                AssignmentDiff::Gap => return Ok(ApplyOutcome::Gap),
                AssignmentDiff::Change { put, remove } => (put, remove),
            };
        if self.shutting_down {
            remove.retain(|id| !self.retains_across_reboot(id, &put));
            remove.extend(self.superseded_by(&put));
        }
        let mut changes = self.task_table.changes_of(generation, &put, &remove);
        changes.extend(self.task_table.missing_records(&reported));
        self.ledger.write(changes).await.map_err(ReconcileError::Ledger)?;
        for assignment in &put {
            self.resize(assignment);
        }
        self.task_table.apply(generation, put, &remove);
        if let Some(layers) = layers {
            self.driver.retain_layers(layers);
            self.schedule_sweep();
        }
        for (id, sequence) in reported {
            // The leader has reports from this task, but this node has no record of it. Restarting
            // it under the same ID would silently repeat a job run, so report it as killed and let
            // the leader decide.
            if !self.task_table.continue_after(&id, sequence)
                && self.task_states.state_of(&id).is_none()
            {
                let (durable, _) = oneshot::channel();
                self.report_terminal(
                    &id,
                    TerminalStatus::killed(
                        ExitReason::NodeLost,
                        "the node has no record of this task",
                    ),
                    durable,
                );
            }
        }
        self.publish_held();
        self.converge();
        self.remove_volumes();
        Ok(ApplyOutcome::Applied)
    }

    fn handle_task_event(&mut self, id: &TaskId, event: TaskEvent) {
        let defaults = StatusUpdate::default();
        match event {
            TaskEvent::Progress(message) => {
                self.report(id, TaskState::Staging, StatusUpdate { message, ..defaults }, || {});
            }
            TaskEvent::Starting => self.report(id, TaskState::Starting, defaults, || {}),
            TaskEvent::Running { ip, version, probes, image_digests } => {
                let size = Some(SizeReport { version, refused: None });
                self.report(
                    id,
                    TaskState::Running,
                    StatusUpdate { probes, image_digests, ..running_update(ip, size) },
                    || {},
                );
                if self.task_states.state_of(id) == Some(ObservedState::Starting) {
                    self.task_states.set(id, ObservedState::Running);
                }
            }
            TaskEvent::Resized(size) => {
                let event = StatusUpdate { size: Some(size), ..defaults };
                self.report(id, TaskState::Running, event, || {});
            }
            TaskEvent::Probed { healthy, probes } => {
                let event = StatusUpdate { healthy, probes: Some(probes), ..defaults };
                self.report(id, TaskState::Running, event, || {});
            }
            TaskEvent::Containers { containers, healthy, probes } => {
                let exited = containers.iter().filter(|c| c.state.is_terminal());
                self.task_states
                    .mark_containers_exited(id, exited.map(|container| container.name.as_str()));
                if self.task_table.pod_status_changed(id, &containers, healthy) {
                    let event =
                        StatusUpdate { containers, healthy, probes: Some(probes), ..defaults };
                    self.report(id, TaskState::Running, event, || {});
                }
            }
            TaskEvent::Unhealthy { container } => self.stop_unhealthy(id, container),
            TaskEvent::Exited { terminal, durable } => {
                self.terminating.insert(id.clone());
                self.report_terminal(id, terminal, durable);
                self.converge();
            }
            TaskEvent::Cleaned => {
                self.schedule_sweep();
                self.terminating.remove(id);
                if self.discarding.remove(id) {
                    self.converge();
                }
                self.notify_if_all_stopped();
            }
        }
    }

    fn stop_unhealthy(&mut self, id: &TaskId, container: Option<String>) {
        let Some(assignment) = self.task_table.assignments.get(id) else { return };
        let grace_ms = assignment.spec.kill_grace_ms;
        let reason = Some(StopReason::unhealthy(container.as_deref()));
        self.stop(id, StopRequest { grace_ms, reason });
    }

    /// Reports a task's terminal status. `durable` is notified once the report is on disk.
    fn report_terminal(
        &mut self,
        id: &TaskId,
        terminal: TerminalStatus,
        durable: oneshot::Sender<()>,
    ) {
        let TerminalStatus { state, reason, message, exit_code, containers, last_output } =
            terminal;
        let (reason, defaults) = (Some(reason), StatusUpdate::default());
        let is_executor =
            self.task_table.assignments.get(id).is_some_and(|task| task.spec.is_mesos_executor());
        let executor_updates =
            if is_executor { self.driver.executor_updates(id) } else { Vec::new() };
        let update = StatusUpdate {
            reason,
            message,
            exit_code,
            containers,
            last_output,
            executor_updates,
            ..defaults
        };
        // The receiver is dropped only when the agent exits.
        self.report(id, state, update, move || {
            let _ = durable.send(());
        });
        self.update_backoff(id);
        self.controls.remove(id);
        self.task_states.set(id, ObservedState::Exited);
    }

    /// Assigns a report its sequence number, writes it to the ledger, queues it in the outbox, then
    /// calls `durable`.
    fn report(
        &mut self,
        id: &TaskId,
        state: TaskState,
        update: StatusUpdate,
        durable: impl FnOnce() + Send + 'static,
    ) {
        let Some(report) = self.task_table.report(id, state, update) else { return };
        self.write(report, durable);
    }

    /// Writes a report to the ledger, then queues it in the outbox.
    fn write(&mut self, report: Report, durable: impl FnOnce() + Send + 'static) {
        let id = report.status.task_id.clone();
        tracing::info!(
            task_id = %id,
            state = report.status.state.as_str(),
            message = report.status.message,
            healthy = report.status.healthy,
            "task status changed"
        );
        let outbox = Arc::clone(&self.outbox);
        let result = self.ledger.write_with_retry(report.changes, move || {
            outbox.put(&report.superseded, report.status);
            durable();
        });
        if let Err(error) = result {
            tracing::error!(task_id = %id, error = &error as &dyn std::error::Error, "failed to persist status report");
        }
    }

    fn persist(&self, changes: Vec<Change>) {
        if !changes.is_empty() {
            self.persist_then(changes, || {});
        }
    }

    fn persist_then(&self, changes: Vec<Change>, durable: impl FnOnce() + Send + 'static) {
        if let Err(error) = self.ledger.write_with_retry(changes, durable) {
            tracing::error!(error = &error as &dyn std::error::Error, "ledger is closed");
        }
    }

    fn converge(&mut self) {
        let desired = self
            .task_table
            .assignments
            .iter()
            .map(|(id, a)| {
                let desired = DesiredTask { run: a.run, kill_grace_ms: a.spec.kill_grace_ms };
                (id.clone(), desired)
            })
            .collect();
        for action in converge(&desired, &self.task_states.snapshot()) {
            self.perform(action);
        }
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Start(_) if self.shutting_down => {}
            Action::Start(id) => {
                // If another task holds the volume, its exit triggers the next pass.
                let ready =
                    self.task_table.assignments.get(&id).filter(|a| !self.volume_is_busy(a));
                if let Some(assignment) = ready.cloned() {
                    self.spawn_runner(assignment, Origin::Fresh, ObservedState::Starting);
                }
            }
            Action::Stop { task_id, grace_ms } => {
                self.stop(&task_id, StopRequest { grace_ms, reason: None });
            }
            Action::ReportNeverStarted(id) => {
                // The task left no files to remove, so nothing needs to wait for the report to be
                // persisted.
                let (durable, _) = oneshot::channel();
                self.report_terminal(&id, TerminalStatus::never_ran(None), durable);
            }
            Action::Forget(id) => self.forget(&id),
        }
    }

    fn spawn_runner(
        &mut self,
        assignment: Arc<Assignment>,
        origin: Origin<P::Container>,
        observed: ObservedState,
    ) {
        let id = assignment.task_id.clone();
        let ran = self.task_table.records.get(&id).is_some_and(|record| record.ran);
        let fresh = matches!(origin, Origin::Fresh);
        let assignment =
            if ran && fresh { disconnected::without_downloads(assignment) } else { assignment };
        let (stop_sender, stop_receiver) = watch::channel(None);
        let (assign, assigned) = watch::channel(Arc::clone(&assignment));
        let runner = TaskRunner {
            driver: Arc::clone(&self.driver),
            assignment,
            stop_requests: stop_receiver,
            assigned,
            events: self.sender.clone(),
            limits: Arc::clone(&self.limits),
            lease: self.connectivity.lease.subscribe(),
        };
        self.controls
            .insert(id.clone(), TaskControls { stop_requests: stop_sender, assigned: assign });
        self.task_states.set(&id, observed);
        self.task_states.set_containers(&runner.assignment);
        self.runners.spawn(runner.run_to_completion(origin));
    }

    /// Sends a persisted assignment to its task's runner, if the app version has changed.
    fn resize(&self, assignment: &Arc<Assignment>) {
        let Some(controls) = self.controls.get(&assignment.task_id) else { return };
        controls.assigned.send_if_modified(|current| {
            let changed = current.app_version != assignment.app_version;
            if changed {
                *current = Arc::clone(assignment);
            }
            changed
        });
    }

    fn stop(&mut self, id: &TaskId, request: StopRequest) {
        let Some(controls) = self.controls.get(id) else { return };
        controls.stop_requests.send_replace(Some(request.clone()));
        self.task_states.set(id, ObservedState::Stopping);
        if let Some(reason) = request.reason {
            let changes = self.task_table.record_stop_reason(id, &reason);
            self.persist(changes);
        }
    }

    fn stop_everything(&mut self) {
        for (id, observed) in self.task_states.snapshot() {
            if matches!(observed, ObservedState::Starting | ObservedState::Running) {
                let assignment = self.task_table.assignments.get(&id);
                let grace_ms = assignment.map_or(0, |a| a.spec.kill_grace_ms);
                self.stop(&id, StopRequest { grace_ms, reason: Some(StopReason::NodeShutdown) });
            }
        }
        self.notify_if_all_stopped();
    }

    fn notify_if_all_stopped(&mut self) {
        let all_exited =
            self.task_states.snapshot().values().all(|observed| *observed == ObservedState::Exited);
        if self.shutting_down && all_exited && self.terminating.is_empty() {
            for done in self.shutdown_waiters.drain(..) {
                // The caller may have stopped waiting.
                let _ = done.send(());
            }
        }
    }

    fn forget(&mut self, id: &TaskId) {
        self.task_states.remove(id);
        self.connectivity.forget(id);
        let (keys, changes) = self.task_table.forget(id);
        if self.outbox.contains_all(&keys) {
            self.outbox.remove(&keys);
            return self.ledger.defer(changes);
        }
        let outbox = Arc::clone(&self.outbox);
        // Go through the ledger, so that any report still being written reaches the outbox before
        // this removal.
        self.persist_then(changes, move || outbox.remove(&keys));
    }

    fn publish_held(&self) {
        let allocated = self.task_table.allocated();
        self.allocated.send_if_modified(|old| {
            let modified = *old != allocated;
            *old = allocated;
            modified
        });
    }

    fn schedule_sweep(&mut self) {
        self.sweep_due.get_or_insert(Instant::now() + SWEEP_DELAY);
    }

    /// Garbage-collects old sandboxes and layers, or postpones that while a collection is running.
    fn sweep(&mut self) {
        let is_running = self.sweeping.as_ref().is_some_and(|sweep| !sweep.is_finished());
        self.sweep_due = is_running.then(|| Instant::now() + SWEEP_DELAY);
        if is_running {
            return;
        }
        let mut keep = self.task_table.assigned_ids();
        keep.extend(self.task_states.active_ids());
        let (driver, listed_at) = (Arc::clone(&self.driver), std::time::Instant::now());
        self.sweeping =
            Some(self.runners.spawn(async move { driver.sweep(keep, listed_at).await }));
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
