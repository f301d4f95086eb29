//! A fake host and an agent for tests. The host behaves as the test configures it and records every
//! call.

use super::*;
use crate::checks::CommandRunner;
use crate::ledger::Ledger;
use bramble_core::model::{Assignment, TaskId, TaskState, VolumeId};
use bramble_core::model::{TaskSpec, TaskStatus};
use bramble_io::SealError;
use bramble_protocol::executor::ExitRecord;
use bramble_protocol::message::AssignmentSet;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Timeout for events that must happen. No test result depends on its value.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A fake host that tests control.
#[derive(Default)]
pub(crate) struct FakeHost {
    pub(crate) state: Mutex<FakeHostState>,
    pub(crate) changed: watch::Sender<u64>,
}

#[derive(Default)]
pub(crate) struct FakeHostState {
    /// Containers by task, each with the exit that the test has set, if any.
    pub(crate) containers: BTreeMap<TaskId, FakeContainerState>,
    pub(crate) log: Vec<String>,
    pub(crate) creating: usize,
    pub(crate) creating_max: usize,
    pub(crate) hold_fetch: bool,
    /// Like `hold_fetch`, but only for tasks with an image.
    pub(crate) hold_images: bool,
    pub(crate) hold_create: bool,
    pub(crate) refuse: Option<TerminalStatus>,
    pub(crate) refuse_start: Option<TaskId>,
    /// Tasks in which a command was run.
    pub(crate) probed: BTreeSet<TaskId>,
    pub(crate) refuse_resize: Option<TerminalStatus>,
    pub(crate) found: Vec<(TaskId, &'static str)>,
    /// The lease deadline of each container.
    pub(crate) leases: BTreeMap<TaskId, u64>,
}

#[derive(Clone, Default)]
pub(crate) struct FakeContainerState {
    pub(crate) exit: Option<ContainerExit>,
}

impl FakeHost {
    pub(crate) fn with<R>(&self, change: impl FnOnce(&mut FakeHostState) -> R) -> R {
        let result = change(&mut self.state.lock());
        self.changed.send_modify(|n| *n += 1);
        result
    }

    pub(crate) fn note(&self, action: &str, id: &TaskId) {
        self.with(|state| state.log.push(format!("{action} {id}")));
    }

    pub(crate) fn log(&self) -> Vec<String> {
        self.with(|state| state.log.clone())
    }

    pub(crate) async fn until(&self, mut ready: impl FnMut(&FakeHostState) -> bool) {
        let mut changed = self.changed.subscribe();
        loop {
            if ready(&self.state.lock()) {
                return;
            }
            changed.changed().await.unwrap();
        }
    }

    pub(crate) fn exit(&self, id: &str, exit: ContainerExit) {
        self.with(|state| {
            state.containers.entry(TaskId::new(id)).or_default().exit = Some(exit);
        });
    }
}

pub(crate) struct FakeContainer {
    host: Arc<FakeHost>,
    id: TaskId,
}

impl Container for FakeContainer {
    async fn start(&self) -> Result<(), TerminalStatus> {
        self.host.note("start", &self.id);
        if self.host.with(|state| state.refuse_start.as_ref() == Some(&self.id)) {
            Err(TerminalStatus::failed("no such program"))
        } else {
            Ok(())
        }
    }

    async fn resize(&self, spec: &TaskSpec) -> Result<(), TerminalStatus> {
        let bytes = spec.mem_limit_bytes.unwrap_or_default();
        self.host.note(&format!("resize({bytes})"), &self.id);
        match self.host.with(|state| state.refuse_resize.clone()) {
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }

    async fn renew(&self, until_ms: u64) {
        self.host.with(|state| state.leases.insert(self.id.clone(), until_ms));
    }

    async fn stop(&self, grace_ms: u64) {
        self.host.note(&format!("stop({grace_ms})"), &self.id);
        self.host.exit(self.id.as_str(), ContainerExit::Exited(exited(143, true)));
    }

    async fn wait(&self) -> ContainerExit {
        self.host.until(|state| state.containers[&self.id].exit.is_some()).await;
        self.host.with(|state| state.containers[&self.id].exit.clone()).unwrap()
    }

    fn ip(&self) -> Option<String> {
        Some("172.30.0.2".into())
    }
}

pub(crate) struct FakeDriver(Arc<FakeHost>);

impl FakeDriver {
    async fn create_one(&self, id: &TaskId) -> Result<FakeContainer, TerminalStatus> {
        let id = id.clone();
        self.0.with(|state| {
            state.creating += 1;
            state.creating_max = state.creating_max.max(state.creating);
        });
        self.0.until(|state| !state.hold_create).await;
        self.0.note("create", &id);
        self.0.with(|state| {
            state.creating -= 1;
            state.containers.insert(id.clone(), FakeContainerState::default());
        });
        match self.0.with(|state| state.refuse.clone()) {
            Some(failure) => Err(failure),
            None => Ok(FakeContainer { host: Arc::clone(&self.0), id }),
        }
    }
}

impl CommandRunner for FakeDriver {
    async fn run_inside(&self, id: &TaskId, line: &str) -> Result<(i32, String), String> {
        self.0.with(|state| state.probed.insert(id.clone()));
        Ok((i32::from(line == "false"), String::new()))
    }
}

impl Driver for FakeDriver {
    type Image = ();
    type Container = TaskContainers<FakeContainer>;

    fn seal(
        &self,
        set: &mut AssignmentSet,
        _: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> Result<(), SealError> {
        set.secrets.clear();
        Ok(())
    }

    async fn fetch(&self, task: &Assignment, progress: Progress<'_>) -> Result<(), TerminalStatus> {
        if let Some(image) = &task.spec.image {
            progress(format!("pulling {}", image.reference));
        }
        let has_image = task.spec.image.is_some();
        self.0.until(|state| !(state.hold_fetch || has_image && state.hold_images)).await;
        Ok(())
    }

    async fn create(
        &self,
        task: &Assignment,
        (): (),
    ) -> Result<TaskContainers<FakeContainer>, TerminalStatus> {
        if task.spec.pod.is_empty() {
            return Ok(TaskContainers::One(self.create_one(&task.task_id).await?));
        }
        let mut parts = Vec::new();
        for container in &task.spec.pod {
            parts.push(PodPart::Live(self.create_one(&container.task_id).await?));
        }
        Ok(TaskContainers::Pod(Pod::new(task, parts)))
    }

    async fn release(&self, id: &TaskId) {
        self.0.note("release", id);
    }

    async fn clean(&self, id: &TaskId) {
        self.0.note("clean", id);
    }

    async fn recover(
        &self,
        assignments: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> BTreeMap<TaskId, RecoveredTask<TaskContainers<FakeContainer>>> {
        let recovered = self.0.with(|state| std::mem::take(&mut state.found));
        let recovered = recovered.into_iter().map(|(id, kind)| {
            self.0.with(|state| state.containers.insert(id.clone(), FakeContainerState::default()));
            let container = FakeContainer { host: Arc::clone(&self.0), id: id.clone() };
            let recovered = match kind {
                "created" => RecoveredTask::Created(container),
                "running" => RecoveredTask::Running(container),
                "exited" => RecoveredTask::Exited(ContainerExit::Exited(exited(1, false))),
                "finished" => RecoveredTask::Exited(ContainerExit::Exited(exited(0, false))),
                _ => RecoveredTask::Dead,
            };
            (id, recovered)
        });
        assemble(assignments, recovered.collect())
    }

    async fn sweep(&self, _: BTreeSet<TaskId>, _: std::time::Instant) {}

    async fn remove_volumes(&self, ids: BTreeSet<VolumeId>) -> BTreeSet<VolumeId> {
        let (stuck, removed): (BTreeSet<_>, BTreeSet<_>) =
            ids.into_iter().partition(|id| id.as_str().starts_with("stuck"));
        for id in stuck.iter().chain(&removed) {
            self.0.note("remove", &TaskId::new(id.as_str()));
        }
        removed
    }
}

pub(crate) fn exited(code: i32, stopped: bool) -> ExitRecord {
    ExitRecord { code, oom: false, stopped, failure: None, lease_over: false }
}

/// An agent running on a fake host, with a real ledger.
pub(crate) struct Agent {
    pub(crate) handle: ReconcilerHandle,
    pub(crate) host: Arc<FakeHost>,
    shutdown: CancellationToken,
    running: tokio::task::JoinHandle<()>,
    pub(crate) generation: u64,
}

impl Agent {
    /// Starts an agent that is connected to a leader.
    pub(crate) async fn start(directory: &Path, host: &Arc<FakeHost>, boot_id: &str) -> Agent {
        let agent = Self::start_disconnected(directory, host, boot_id).await;
        agent.handle.set_connected(true).await;
        agent
    }

    /// Starts an agent that has not reached a master yet.
    pub(crate) async fn start_disconnected(
        directory: &Path,
        host: &Arc<FakeHost>,
        boot_id: &str,
    ) -> Agent {
        let (ledger, contents) = Ledger::open(directory, &directory.join("run")).unwrap();
        let fake = Arc::new(FakeDriver(Arc::clone(host)));
        let generation = contents.generation;
        let (reconciler, handle) =
            Reconciler::recover(fake, ledger, contents, boot_id.into()).await;
        let shutdown = CancellationToken::new();
        let running = tokio::spawn(reconciler.run(shutdown.clone()));
        Agent { handle, host: Arc::clone(host), shutdown, running, generation }
    }

    /// Simulates the agent process exiting while its containers keep running.
    pub(crate) async fn leave(self) {
        self.shutdown.cancel();
        self.running.await.unwrap();
    }

    pub(crate) async fn assign(&mut self, put: Vec<Assignment>) {
        self.generation += 1;
        let set = AssignmentSet { generation: self.generation, put, ..AssignmentSet::default() };
        assert_eq!(self.handle.apply_assignments(set).await.unwrap(), ApplyOutcome::Applied);
    }

    /// Waits until all earlier events have been handled, relying on their in-order processing.
    pub(crate) async fn settle(&self) {
        let set = AssignmentSet::default();
        assert_eq!(self.handle.apply_assignments(set).await.unwrap(), ApplyOutcome::Stale);
    }

    /// Returns all unacknowledged statuses.
    pub(crate) fn waiting(&self) -> Vec<TaskStatus> {
        self.handle.outbox.take_unsent(&mut BTreeSet::new())
    }

    pub(crate) async fn until(
        &self,
        mut ready: impl FnMut(&[TaskStatus]) -> bool,
    ) -> Vec<TaskStatus> {
        let mut changed = self.handle.outbox.watch();
        let waiting = async {
            loop {
                let waiting = self.waiting();
                if ready(&waiting) {
                    return waiting;
                }
                changed.changed().await.unwrap();
            }
        };
        within(waiting).await
    }

    pub(crate) async fn until_state(&self, id: &str, state: TaskState) -> TaskStatus {
        let is_match = |s: &TaskStatus| s.task_id.as_str() == id && s.state == state;
        let statuses = self.until(|waiting| waiting.iter().any(is_match)).await;
        statuses.into_iter().find(is_match).unwrap()
    }

    pub(crate) async fn until_logged(&self, line: &str) {
        within(self.host.until(|state| state.log.iter().any(|l| l == line))).await;
    }
}

pub(crate) async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, future).await.expect("timed out")
}
