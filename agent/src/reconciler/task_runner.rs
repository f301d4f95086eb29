//! Runs one task from its assignment to its end: fetch, create, start, watch, report.
//!
//! ```text
//! fetch (bounded) -> create + start (bounded) -> run, checks -> ended -> release -> told -> clean
//! ```
//!
//! A runner does not decide whether its task should run: orders come from the reconciler, and
//! everything that happens is reported to it.

use super::book::News;
use super::ending::{TaskEnd, judge};
use super::gates::{Gates, Turn};
use super::performer::{Container, Performer};
use super::pod::task_ids;
use super::watching::Watch;
use super::{Event, TaskNews};
use crate::checks::Resumed;
use crate::ledger::StopReason;
use bramble_core::lease::may_begin;
use bramble_core::model::{Assignment, SizeReport, TaskId, TaskSpec, TaskState, Time};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// Shortest time between two progress reports of a fetch; each report is a Raft entry.
const PROGRESS_PAUSE: Duration = Duration::from_secs(5);

/// A request to stop the task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Order {
    pub grace_ms: u64,
    /// Reported instead of the exit code, if set.
    pub reason: Option<StopReason>,
}

/// The reconciler's channels to a runner.
pub(super) struct TaskControls {
    pub orders: watch::Sender<Option<Order>>,
    /// The present assignment. For a running task only the size ever changes.
    pub assigned: watch::Sender<Arc<Assignment>>,
}

/// The state in which a runner gets its task.
pub(super) enum Origin<C> {
    Fresh,
    Created(C),
    /// Running, with the version of the size that was reported last.
    Running(C, Resumed, Option<Time>),
}

pub(super) struct TaskRunner<P: Performer> {
    pub performer: Arc<P>,
    pub assignment: Arc<Assignment>,
    pub orders: watch::Receiver<Option<Order>>,
    pub assigned: watch::Receiver<Arc<Assignment>>,
    pub events: mpsc::Sender<Event>,
    pub gates: Arc<Gates>,
    /// Time until which the task may run, if it needs a lease.
    pub lease: watch::Receiver<u64>,
}

impl<P: Performer> TaskRunner<P> {
    /// Runs the task until it has exited and its end is on disk.
    pub(super) async fn live(self, origin: Origin<P::Container>) {
        let mut terminal = self.to_the_end(origin).await;
        let id = self.id();
        if terminal.state == TaskState::Failed {
            for part in task_ids(&self.assignment).filter(|_| terminal.exit_code.is_some()) {
                if terminal.last_words.is_empty() {
                    terminal.last_words = self.performer.last_words(part).await;
                }
            }
        }
        // Ports and addresses first: once the cluster knows of the end, it may give them to other
        // tasks.
        self.performer.release(id).await;
        let (durable, told) = oneshot::channel();
        self.tell(TaskNews::Ended { terminal, durable }).await;
        // The exit record is removed only when the ledger has the end. An error means that the
        // agent is ending: the next process finds the record.
        if told.await.is_ok() {
            for id in task_ids(&self.assignment) {
                self.performer.clean(id).await;
            }
            self.tell(TaskNews::Cleaned).await;
        }
    }

    async fn to_the_end(&self, origin: Origin<P::Container>) -> TaskEnd {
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
                let turn = self.gates.turn(self.id()).await;
                self.start(container, turn).await
            }
            Origin::Fresh => match self.fetch().await {
                Err(terminal) => terminal,
                Ok(image) => self.create(image).await,
            },
        }
    }

    async fn fetch(&self) -> Result<P::Image, TaskEnd> {
        let told: Mutex<Option<Instant>> = Mutex::new(None);
        let progress = |text: String| {
            let mut told = told.lock().unwrap_or_else(PoisonError::into_inner);
            if told.is_none_or(|at| at.elapsed() >= PROGRESS_PAUSE) {
                *told = Some(Instant::now());
                let task_id = self.id().clone();
                // Dropped if the reconciler's queue is full: the next progress report is newer
                // anyway.
                let _ = self.events.try_send(Event::Task(task_id, TaskNews::Progress(text)));
            }
        };
        let work = async {
            // `acquire` fails only on a closed semaphore, and this one is never closed. A command
            // task has no image, so it does not queue behind pulls from an unresponsive registry.
            let _permit = match has_image(&self.assignment.spec) {
                true => Some(self.gates.fetches.acquire().await),
                false => None,
            };
            self.performer.fetch(&self.assignment, &progress).await
        };
        tokio::select! {
            biased;
            () = self.ordered() => Err(self.never_ran()),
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
            () = self.ordered() => false,
            // Fails only if the reconciler has exited, which owns the sender.
            held = lease.wait_for(holds) => held.is_ok(),
        }
    }

    /// Let a container run, under the lease where it needs one.
    async fn let_run(&self, container: &P::Container) -> Result<(), TaskEnd> {
        if self.assignment.spec.alone.needs_lease() {
            let until_ms = *self.lease.borrow();
            container.renew(self.assignment.spec.alone.deadline(until_ms)).await;
        }
        container.start().await
    }

    async fn create(&self, image: P::Image) -> TaskEnd {
        if !self.may_begin().await {
            return self.never_ran();
        }
        let turn = tokio::select! {
            biased;
            () = self.ordered() => return self.never_ran(),
            turn = self.gates.turn(self.id()) => turn,
        };
        self.tell(TaskNews::Starting).await;
        let container = match self.performer.create(&self.assignment, image).await {
            Ok(container) => container,
            Err(refusal) if self.order().is_none() => return refusal,
            Err(_) => return self.never_ran(),
        };
        if self.order().is_some() {
            container.stop(0).await;
            container.wait().await;
            return self.never_ran();
        }
        if let Err(refusal) = self.let_run(&container).await {
            return self.failed_to_start(container, refusal).await;
        }
        drop(turn);
        self.running(container).await
    }

    /// Starts a container that a previous agent process created.
    async fn start(&self, container: P::Container, turn: Turn<'_>) -> TaskEnd {
        let started = self.let_run(&container).await;
        drop(turn);
        match started {
            Ok(()) => self.running(container).await,
            Err(refusal) => self.failed_to_start(container, refusal).await,
        }
    }

    async fn failed_to_start(&self, container: P::Container, refusal: TaskEnd) -> TaskEnd {
        container.stop(0).await;
        let ending = container.wait().await;
        let TaskEnd { containers, .. } =
            judge(&ending, &self.assignment.spec, Some(&refusal.message));
        TaskEnd { containers, ..refusal }
    }

    async fn running(&self, container: P::Container) -> TaskEnd {
        let version = self.assignment.app_version;
        self.tell(TaskNews::Running { ip: container.ip(), version }).await;
        let running_since_ms = crate::clock::uptime_ms();
        let resumed = Resumed { healthy: None, probes: None, running_since_ms };
        self.run(container, resumed, Some(version), false).await
    }

    /// Watches a running container until its end. `sized` is the version of the size that was
    /// reported last; `resize` sets the size again in any case.
    async fn run(
        &self,
        container: P::Container,
        resumed: Resumed,
        mut sized: Option<Time>,
        resize: bool,
    ) -> TaskEnd {
        let (performer, gate) = (&self.performer, &self.gates.probes);
        let mut watch = Watch::begin(performer, &self.assignment, &container, resumed, gate);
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
                news = watch.next() => self.tell(news).await,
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
        let reason = self.order().and_then(|order| order.reason);
        judge(&ending, &in_force.spec, reason.as_ref().map(StopReason::text))
    }

    /// Gives a running container its assigned size, and reports the result for a version not
    /// reported yet. Returns whether the container has that size.
    async fn resize(
        &self,
        container: &P::Container,
        wanted: &Assignment,
        sized: &mut Option<Time>,
    ) -> bool {
        if self.order().is_some() {
            return false;
        }
        let refused = container.resize(&wanted.spec).await.err().map(|refusal| refusal.message);
        let (version, done) = (wanted.app_version, refused.is_none());
        if let Some(why) = &refused {
            tracing::warn!(task_id = %self.id(), why, "failed to resize task, keeping its previous size");
        }
        if sized.replace(version) != Some(version) {
            self.tell(TaskNews::Resized(SizeReport { version, refused })).await;
        }
        done
    }

    fn never_ran(&self) -> TaskEnd {
        let reason = self.order().and_then(|order| order.reason);
        TaskEnd::killed(reason.as_ref().map_or("stopped before it ran", StopReason::text))
    }

    fn id(&self) -> &TaskId {
        &self.assignment.task_id
    }

    fn order(&self) -> Option<Order> {
        self.orders.borrow().clone()
    }

    /// Resolves when the task has to stop.
    async fn ordered(&self) {
        let mut orders = self.orders.clone();
        if orders.wait_for(Option::is_some).await.is_err() {
            // Without a reconciler no order comes; this future is about to be dropped.
            std::future::pending::<()>().await;
        }
    }

    async fn tell(&self, news: TaskNews) {
        // Fails only when the reconciler has exited; then the report is not needed.
        let _ = self.events.send(Event::Task(self.id().clone(), news)).await;
    }
}

/// Returns whether a task, or a container of it, has an image.
fn has_image(spec: &TaskSpec) -> bool {
    spec.image.is_some() || spec.pod.iter().any(|task| task.spec.image.is_some())
}

/// The report of a task that runs, or continues to run.
pub(super) fn running_news(ip: Option<String>, size: Option<SizeReport>) -> News {
    let running_since_ms = Some(crate::clock::uptime_ms());
    News { ip, running_since_ms, size, ..News::default() }
}
