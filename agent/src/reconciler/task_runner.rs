//! Runs one task from its assignment to its end: fetch, create, start, watch, report.
//!
//! ```text
//! fetch (bounded) -> create + start (bounded) -> run, checks -> ended -> release -> told -> clean
//! ```
//!
//! A runner does not decide whether its task should run: orders come from the reconciler, and
//! everything that happens is reported to it.

use super::concurrency::{ConcurrencyLimits, StartPermit};
use super::driver::{Container, Driver};
use super::pod::task_ids;
use super::task_table::StatusUpdate;
use super::terminal_status::{TerminalStatus, terminal_status};
use super::watching::TaskMonitor;
use super::{Event, TaskEvent};
use crate::checks::InitialCheckState;
use crate::ledger::StopReason;
use bramble_core::lease::may_begin;
use bramble_core::model::{Assignment, SizeReport, TaskId, TaskSpec, TaskState, Time};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// Shortest time between two progress reports of a fetch; each report is a Raft entry.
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
    pub orders: watch::Sender<Option<StopRequest>>,
    /// The present assignment. For a running task only the size ever changes.
    pub assigned: watch::Sender<Arc<Assignment>>,
}

/// The state in which a runner gets its task.
pub(super) enum Origin<C> {
    Fresh,
    Created(C),
    /// Running, with the version of the size that was reported last.
    Running(C, InitialCheckState, Option<Time>),
}

pub(super) struct TaskRunner<P: Driver> {
    pub driver: Arc<P>,
    pub assignment: Arc<Assignment>,
    pub orders: watch::Receiver<Option<StopRequest>>,
    pub assigned: watch::Receiver<Arc<Assignment>>,
    pub events: mpsc::Sender<Event>,
    pub gates: Arc<ConcurrencyLimits>,
    /// Time until which the task may run, if it needs a lease.
    pub lease: watch::Receiver<u64>,
}

impl<P: Driver> TaskRunner<P> {
    /// Runs the task until it has exited and its end is on disk.
    pub(super) async fn run_to_completion(self, origin: Origin<P::Container>) {
        let mut terminal = self.run_until_exit(origin).await;
        let id = self.id();
        if terminal.state == TaskState::Failed {
            for part in task_ids(&self.assignment).filter(|_| terminal.exit_code.is_some()) {
                if terminal.last_output.is_empty() {
                    terminal.last_output = self.driver.last_output(part).await;
                }
            }
        }
        // Ports and addresses first: once the cluster knows of the end, it may give them to other
        // tasks.
        self.driver.release(id).await;
        let (durable, told) = oneshot::channel();
        self.send_event(TaskEvent::Ended { terminal, durable }).await;
        // The exit record is removed only when the ledger has the end. An error means that the
        // agent is ending: the next process finds the record.
        if told.await.is_ok() {
            for id in task_ids(&self.assignment) {
                self.driver.clean(id).await;
            }
            self.send_event(TaskEvent::Cleaned).await;
        }
    }

    async fn run_until_exit(&self, origin: Origin<P::Container>) -> TerminalStatus {
        match origin {
            Origin::Running(container, resumed, sized) => {
                // The container may not have got its latest size, although that is in the ledger.
                self.run(container, resumed, sized, true).await
            }
            Origin::Created(container) => {
                if !self.may_begin().await {
                    container.stop(0).await;
                    container.wait().await;
                    return self.never_ran();
                }
                let turn = self.gates.acquire_start(self.id()).await;
                self.start(container, turn).await
            }
            Origin::Fresh => match self.fetch().await {
                Err(terminal) => terminal,
                Ok(image) => self.create(image).await,
            },
        }
    }

    async fn fetch(&self) -> Result<P::Image, TerminalStatus> {
        let told: Mutex<Option<Instant>> = Mutex::new(None);
        let progress = |text: String| {
            let mut told = told.lock().unwrap_or_else(PoisonError::into_inner);
            if told.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                *told = Some(Instant::now());
                let task_id = self.id().clone();
                // Dropped if the reconciler's queue is full: the next progress report is newer
                // anyway.
                let _ = self.events.try_send(Event::Task(task_id, TaskEvent::Progress(text)));
            }
        };
        let work = async {
            // `acquire` fails only on a closed semaphore, and this one is never closed. A command
            // task has no image, so it does not queue behind pulls from an unresponsive registry.
            let _permit = match has_image(&self.assignment.spec) {
                true => Some(self.gates.fetches.acquire().await),
                false => None,
            };
            self.driver.fetch(&self.assignment, &progress).await
        };
        tokio::select! {
            biased;
            () = self.stop_requested() => Err(self.never_ran()),
            fetched = work => fetched,
        }
    }

    /// Waits until the task may start, which is at once unless it needs a lease; false if it has to
    /// stop instead.
    async fn may_begin(&self) -> bool {
        if !self.assignment.spec.alone.needs_lease() {
            return true;
        }
        let mut lease = self.lease.clone();
        let holds = |until: &u64| {
            may_begin(self.assignment.spec.alone.deadline(*until), crate::clock::uptime_ms())
        };
        tokio::select! {
            biased;
            () = self.stop_requested() => false,
            // Fails only if the reconciler has exited, which owns the sender.
            held = lease.wait_for(holds) => held.is_ok(),
        }
    }

    /// Let a container run, under the lease where it needs one.
    async fn start_container(&self, container: &P::Container) -> Result<(), TerminalStatus> {
        if self.assignment.spec.alone.needs_lease() {
            let until_ms = *self.lease.borrow();
            container.renew(self.assignment.spec.alone.deadline(until_ms)).await;
        }
        container.start().await
    }

    async fn create(&self, image: P::Image) -> TerminalStatus {
        if !self.may_begin().await {
            return self.never_ran();
        }
        let turn = tokio::select! {
            biased;
            () = self.stop_requested() => return self.never_ran(),
            turn = self.gates.acquire_start(self.id()) => turn,
        };
        self.send_event(TaskEvent::Starting).await;
        let container = match self.driver.create(&self.assignment, image).await {
            Ok(container) => container,
            Err(refusal) if self.stop_request().is_none() => return refusal,
            Err(_) => return self.never_ran(),
        };
        if self.stop_request().is_some() {
            container.stop(0).await;
            container.wait().await;
            return self.never_ran();
        }
        if let Err(refusal) = self.start_container(&container).await {
            return self.failed_to_start(container, refusal).await;
        }
        drop(turn);
        self.running(container).await
    }

    /// Starts a container that a previous agent process created.
    async fn start(&self, container: P::Container, turn: StartPermit<'_>) -> TerminalStatus {
        let started = self.start_container(&container).await;
        drop(turn);
        match started {
            Ok(()) => self.running(container).await,
            Err(refusal) => self.failed_to_start(container, refusal).await,
        }
    }

    async fn failed_to_start(
        &self,
        container: P::Container,
        refusal: TerminalStatus,
    ) -> TerminalStatus {
        container.stop(0).await;
        let ending = container.wait().await;
        let TerminalStatus { containers, .. } =
            terminal_status(&ending, &self.assignment.spec, Some(&refusal.message));
        TerminalStatus { containers, ..refusal }
    }

    async fn running(&self, container: P::Container) -> TerminalStatus {
        let version = self.assignment.app_version;
        self.send_event(TaskEvent::Running { ip: container.ip(), version }).await;
        let running_since_ms = crate::clock::uptime_ms();
        let resumed = InitialCheckState { healthy: None, probes: None, running_since_ms };
        self.run(container, resumed, Some(version), false).await
    }

    /// Watches a running container until its end. `sized` is the version of the size that was
    /// reported last; `resize` sets the size again in any case.
    async fn run(
        &self,
        container: P::Container,
        resumed: InitialCheckState,
        mut sized: Option<Time>,
        resize: bool,
    ) -> TerminalStatus {
        let (performer, gate) = (&self.driver, &self.gates.probes);
        let mut watch = TaskMonitor::begin(performer, &self.assignment, &container, resumed, gate);
        let mut orders = self.orders.clone();
        orders.mark_changed();
        let mut assigned = self.assigned.clone();
        if resize {
            assigned.mark_changed();
        }
        let mut lease = self.lease.clone();
        lease.mark_changed();
        let leased = self.assignment.spec.alone.needs_lease();
        let mut in_force = Arc::clone(&self.assignment);
        let mut ending = pin!(container.wait());
        let ending = loop {
            tokio::select! {
                ending = &mut ending => break ending,
                Ok(()) = orders.changed() => {
                    let order = orders.borrow_and_update().clone();
                    if let Some(order) = order {
                        watch.end();
                        container.stop(order.grace_ms).await;
                    }
                }
                news = watch.next() => self.send_event(news).await,
                Ok(()) = lease.changed(), if leased => {
                    let until_ms = *lease.borrow_and_update();
                    container.renew(self.assignment.spec.alone.deadline(until_ms)).await;
                }
                Ok(()) = assigned.changed() => {
                    let wanted = assigned.borrow_and_update().clone();
                    if self.resize(&container, &wanted, &mut sized).await {
                        in_force = wanted;
                    }
                }
            }
        };
        let reason = self.stop_request().and_then(|order| order.reason);
        terminal_status(&ending, &in_force.spec, reason.as_ref().map(StopReason::text))
    }

    /// Gives a running container its assigned size, and reports the result for a version not
    /// reported yet. Returns whether the container has that size.
    async fn resize(
        &self,
        container: &P::Container,
        wanted: &Assignment,
        sized: &mut Option<Time>,
    ) -> bool {
        if self.stop_request().is_some() {
            return false;
        }
        let refused = container.resize(&wanted.spec).await.err().map(|refusal| refusal.message);
        let (version, done) = (wanted.app_version, refused.is_none());
        if let Some(why) = &refused {
            tracing::warn!(task_id = %self.id(), why, "failed to resize task, keeping its previous size");
        }
        if sized.replace(version) != Some(version) {
            self.send_event(TaskEvent::Resized(SizeReport { version, refused })).await;
        }
        done
    }

    fn never_ran(&self) -> TerminalStatus {
        let reason = self.stop_request().and_then(|order| order.reason);
        TerminalStatus::killed(reason.as_ref().map_or("stopped before it ran", StopReason::text))
    }

    fn id(&self) -> &TaskId {
        &self.assignment.task_id
    }

    fn stop_request(&self) -> Option<StopRequest> {
        self.orders.borrow().clone()
    }

    /// Resolves when the task has to stop.
    async fn stop_requested(&self) {
        let mut orders = self.orders.clone();
        if orders.wait_for(Option::is_some).await.is_err() {
            // Without a reconciler no order comes; this future is about to be dropped.
            std::future::pending::<()>().await;
        }
    }

    async fn send_event(&self, news: TaskEvent) {
        // Fails only when the reconciler has exited; then the report is not needed.
        let _ = self.events.send(Event::Task(self.id().clone(), news)).await;
    }
}

/// Returns whether a task, or a container of it, has an image.
fn has_image(spec: &TaskSpec) -> bool {
    spec.image.is_some() || spec.pod.iter().any(|task| task.spec.image.is_some())
}

/// The report of a task that runs, or continues to run.
pub(super) fn running_update(ip: Option<String>, size: Option<SizeReport>) -> StatusUpdate {
    let running_since_ms = Some(crate::clock::uptime_ms());
    StatusUpdate { ip, running_since_ms, size, ..StatusUpdate::default() }
}
