//! Runs one task from assignment to exit: fetch, create, start, monitor, report.
//!
//! ```text
//! fetch (bounded) -> create + start (bounded) -> run, checks -> exit -> release -> report -> clean
//! ```
//!
//! A runner does not decide whether its task should run. It receives stop requests from the
//! reconciler and reports every event back to it.

use super::concurrency::{ConcurrencyLimits, StartPermit};
use super::driver::{Container, Driver};
use super::event::{Event, TaskEvent};
use super::pod::task_ids;
use super::task_table::StatusUpdate;
use super::terminal_status::{TerminalStatus, terminal_status};
use super::watching::TaskMonitor;
use crate::checks::{InitialCheckState, awaiting_image_check};
use crate::ledger::StopReason;
use bramble_core::lease::may_start;
use bramble_core::model::{Assignment, SizeReport, TaskId, TaskSpec, TaskState, Time};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// Minimum interval between fetch progress reports, since each report is a Raft entry.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A request to stop the task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StopRequest {
    pub grace_ms: u64,
    /// Reported instead of the exit code, if set.
    pub reason: Option<StopReason>,
}

/// The reconciler's channels to a runner.
pub(super) struct TaskControls {
    pub stop_requests: watch::Sender<Option<StopRequest>>,
    /// The current assignment. Only the size (CPU and memory) can change while a task is running.
    pub assigned: watch::Sender<Arc<Assignment>>,
}

/// The state of a task when its runner starts.
pub(super) enum Origin<C> {
    Fresh,
    Created(C),
    /// Running, with the app version of the last reported size.
    Running(C, InitialCheckState, Option<Time>),
}

pub(super) struct TaskRunner<P: Driver> {
    pub driver: Arc<P>,
    pub assignment: Arc<Assignment>,
    pub stop_requests: watch::Receiver<Option<StopRequest>>,
    pub assigned: watch::Receiver<Arc<Assignment>>,
    pub events: mpsc::Sender<Event>,
    pub limits: Arc<ConcurrencyLimits>,
    /// The lease deadline, for tasks that need a lease.
    pub lease: watch::Receiver<u64>,
}

impl<P: Driver> TaskRunner<P> {
    /// Runs the task until it has exited and its terminal status is persisted.
    pub(super) async fn run_to_completion(self, origin: Origin<P::Container>) {
        let mut terminal = self.run_until_exit(origin).await;
        let id = self.id();
        if terminal.state == TaskState::Failed {
            for part in task_ids(&self.assignment).filter(|_| terminal.exit_code.is_some()) {
                if terminal.last_output.is_empty() {
                    terminal.last_output = self.driver.last_output(part).await;
                }
            }
            terminal.explain_page_size(bramble_storage::page_bytes());
        }
        // Release ports and addresses first, because the cluster may reassign them as soon as it
        // learns of the exit.
        self.driver.release(id).await;
        let (durable, persisted) = oneshot::channel();
        self.send_event(TaskEvent::Exited { terminal, durable }).await;
        // Remove the exit record only once the ledger holds the terminal status. An error means
        // that the agent is exiting, and the next process will find the record.
        if persisted.await.is_ok() {
            for id in task_ids(&self.assignment) {
                self.driver.clean(id).await;
            }
            self.send_event(TaskEvent::Cleaned).await;
        }
    }

    async fn run_until_exit(&self, origin: Origin<P::Container>) -> TerminalStatus {
        match origin {
            Origin::Running(container, resumed, size_version) => {
                // The latest size may be in the ledger without having been applied to the
                // container.
                self.run(container, resumed, size_version, true).await
            }
            Origin::Created(container) => {
                if !self.wait_for_lease().await {
                    container.stop(0).await;
                    container.wait().await;
                    return self.never_ran();
                }
                let permit = self.limits.acquire_start(self.id()).await;
                self.start(container, permit).await
            }
            Origin::Fresh => match self.fetch().await {
                Err(terminal) => terminal,
                Ok(image) => self.create(image).await,
            },
        }
    }

    async fn fetch(&self) -> Result<P::Image, TerminalStatus> {
        let last_report: Mutex<Option<Instant>> = Mutex::new(None);
        let progress = |text: String| {
            let mut last_report = last_report.lock();
            if last_report.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                *last_report = Some(Instant::now());
                let task_id = self.id().clone();
                // Drop the report if the reconciler's queue is full; the next report supersedes it
                // anyway.
                let _ = self.events.try_send(Event::Task(task_id, TaskEvent::Progress(text)));
            }
        };
        let work = async {
            self.driver.wait_for_volumes(&self.assignment, &progress).await;
            // `acquire` fails only on a closed semaphore, and this one is never closed. A command
            // task has no image, so it does not queue behind pulls from an unresponsive registry.
            let _permit = if has_image(&self.assignment.spec) {
                Some(self.limits.fetches.acquire().await)
            } else {
                None
            };
            self.driver.fetch(&self.assignment, &progress).await
        };
        tokio::select! {
            biased;
            () = self.stop_requested() => Err(self.never_ran()),
            fetched = work => fetched,
        }
    }

    /// Waits for a valid lease if the task needs one. Returns false if a stop is requested first.
    async fn wait_for_lease(&self) -> bool {
        if !self.assignment.spec.disconnect.needs_lease() {
            return true;
        }
        let mut lease = self.lease.clone();
        let lease_valid = |until: &u64| {
            may_start(self.assignment.spec.disconnect.deadline(*until), crate::clock::uptime_ms())
        };
        tokio::select! {
            biased;
            () = self.stop_requested() => false,
            // Fails only if the reconciler, which owns the sender, has exited.
            result = lease.wait_for(lease_valid) => result.is_ok(),
        }
    }

    /// Starts a container, granting it the lease first if it needs one.
    async fn start_container(&self, container: &P::Container) -> Result<(), TerminalStatus> {
        if self.assignment.spec.disconnect.needs_lease() {
            let until_ms = *self.lease.borrow();
            container.renew(self.assignment.spec.disconnect.deadline(until_ms)).await;
        }
        container.start().await
    }

    async fn create(&self, image: P::Image) -> TerminalStatus {
        if !self.wait_for_lease().await {
            return self.never_ran();
        }
        let permit = tokio::select! {
            biased;
            () = self.stop_requested() => return self.never_ran(),
            permit = self.limits.acquire_start(self.id()) => permit,
        };
        self.send_event(TaskEvent::Starting).await;
        let image_digests = P::image_digests(&self.assignment, &image);
        let container = match self.driver.create(&self.assignment, image).await {
            Ok(container) => container,
            Err(failure) if self.stop_request().is_none() => return failure,
            Err(_) => return self.never_ran(),
        };
        if self.stop_request().is_some() {
            container.stop(0).await;
            container.wait().await;
            return self.never_ran();
        }
        if let Err(failure) = self.start_container(&container).await {
            return self.failed_to_start(container, failure).await;
        }
        drop(permit);
        self.running(container, image_digests).await
    }

    /// Starts a container that a previous agent process created.
    async fn start(&self, container: P::Container, permit: StartPermit<'_>) -> TerminalStatus {
        let started = self.start_container(&container).await;
        drop(permit);
        match started {
            Ok(()) => self.running(container, BTreeMap::new()).await,
            Err(failure) => self.failed_to_start(container, failure).await,
        }
    }

    async fn failed_to_start(
        &self,
        container: P::Container,
        failure: TerminalStatus,
    ) -> TerminalStatus {
        container.stop(0).await;
        let exit = container.wait().await;
        let reason = StopReason::Other(failure.message.clone());
        let TerminalStatus { containers, .. } =
            terminal_status(&exit, &self.assignment.spec, Some(&reason));
        TerminalStatus { containers, ..failure }
    }

    async fn running(
        &self,
        container: P::Container,
        image_digests: BTreeMap<String, String>,
    ) -> TerminalStatus {
        let version = self.assignment.app_version;
        let spec = &self.assignment.spec;
        let awaits_check = spec.docker_lifecycle && container.image_check().is_some();
        let probes = awaits_check.then(|| awaiting_image_check(spec));
        self.send_event(TaskEvent::Running {
            ip: container.ip(),
            version,
            probes: probes.clone(),
            image_digests,
        })
        .await;
        let running_since_ms = crate::clock::uptime_ms();
        let resumed = InitialCheckState { healthy: None, probes, running_since_ms };
        self.run(container, resumed, Some(version), false).await
    }

    /// Monitors a running container until it exits. `size_version` is the app version of the last
    /// reported size. `resize` forces the size to be reapplied.
    async fn run(
        &self,
        container: P::Container,
        resumed: InitialCheckState,
        mut size_version: Option<Time>,
        resize: bool,
    ) -> TerminalStatus {
        let (driver, probe_permits) = (&self.driver, &self.limits.probes);
        let mut monitor =
            TaskMonitor::begin(driver, &self.assignment, &container, resumed, probe_permits);
        let mut stop_requests = self.stop_requests.clone();
        stop_requests.mark_changed();
        let mut assigned = self.assigned.clone();
        if resize {
            assigned.mark_changed();
        }
        let mut lease = self.lease.clone();
        lease.mark_changed();
        let leased = self.assignment.spec.disconnect.needs_lease();
        let mut applied = Arc::clone(&self.assignment);
        let mut exit = pin!(container.wait());
        let exit = loop {
            tokio::select! {
                exit = &mut exit => break exit,
                Ok(()) = stop_requests.changed() => {
                    let request = stop_requests.borrow_and_update().clone();
                    if let Some(request) = request {
                        monitor.end();
                        // Draining the connections may take longer than the lease lasts.
                        tokio::select! {
                            () = container.stop(request.grace_ms) => {}
                            () = self.keep_lease(&container, &mut lease), if leased => {}
                        }
                    }
                }
                event = monitor.next() => self.send_event(event).await,
                Ok(()) = lease.changed(), if leased => {
                    let until_ms = *lease.borrow_and_update();
                    container.renew(self.assignment.spec.disconnect.deadline(until_ms)).await;
                }
                Ok(()) = assigned.changed() => {
                    let desired = assigned.borrow_and_update().clone();
                    if self.resize(&container, &desired, &mut size_version).await {
                        applied = desired;
                    }
                }
            }
        };
        let reason = self.stop_request().and_then(|request| request.reason);
        terminal_status(&exit, &applied.spec, reason.as_ref())
    }

    /// Passes each lease renewal on to the container. Never returns.
    async fn keep_lease(&self, container: &P::Container, lease: &mut watch::Receiver<u64>) {
        while lease.changed().await.is_ok() {
            let until_ms = *lease.borrow_and_update();
            container.renew(self.assignment.spec.disconnect.deadline(until_ms)).await;
        }
        std::future::pending().await
    }

    /// Applies the assigned size to a running container, and reports the result once per app
    /// version. Returns whether the size was applied.
    async fn resize(
        &self,
        container: &P::Container,
        desired: &Assignment,
        size_version: &mut Option<Time>,
    ) -> bool {
        if self.stop_request().is_some() {
            return false;
        }
        let error = container.resize(&desired.spec).await.err().map(|failure| failure.message);
        let (version, resized) = (desired.app_version, error.is_none());
        if let Some(why) = &error {
            tracing::warn!(task_id = %self.id(), why, "failed to resize task, keeping its previous size");
        }
        if size_version.replace(version) != Some(version) {
            self.send_event(TaskEvent::Resized(SizeReport { version, refused: error })).await;
        }
        resized
    }

    fn never_ran(&self) -> TerminalStatus {
        let reason = self.stop_request().and_then(|request| request.reason);
        TerminalStatus::never_ran(reason.as_ref())
    }

    fn id(&self) -> &TaskId {
        &self.assignment.task_id
    }

    fn stop_request(&self) -> Option<StopRequest> {
        self.stop_requests.borrow().clone()
    }

    /// Resolves when the task has to stop.
    async fn stop_requested(&self) {
        let mut stop_requests = self.stop_requests.clone();
        if stop_requests.wait_for(Option::is_some).await.is_err() {
            // The reconciler is gone, so no stop request will arrive. This future is about to be
            // dropped.
            std::future::pending::<()>().await;
        }
    }

    async fn send_event(&self, event: TaskEvent) {
        // Fails only if the reconciler has exited, in which case the event is not needed.
        let _ = self.events.send(Event::Task(self.id().clone(), event)).await;
    }
}

/// Returns whether a task or any of its pod containers has an image.
fn has_image(spec: &TaskSpec) -> bool {
    spec.image.is_some() || spec.pod.iter().any(|task| task.spec.image.is_some())
}

/// Returns the status update for a newly started or adopted task.
pub(super) fn running_update(ip: Option<String>, size: Option<SizeReport>) -> StatusUpdate {
    let running_since_ms = Some(crate::clock::uptime_ms());
    StatusUpdate { ip, running_since_ms, size, ..StatusUpdate::default() }
}
