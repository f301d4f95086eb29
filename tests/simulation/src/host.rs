//! An agent's simulated host. Its containers survive an agent crash but not a reboot. It records
//! what is actually running, which the invariants compare with the cluster state.

use crate::determinism;
use crate::executor::Executors;
use crate::host_data::DataDisk;
use bramble_agent::checks::CommandRunner;
use bramble_agent::reconciler::{
    Container, ContainerExit, Driver, Progress, RecoveredTask, TerminalStatus,
};
use bramble_agent::volumes::Volumes;
use bramble_core::model::{
    Assignment, ExecutorUpdate, Resources, TaskCommand, TaskId, TaskSpec, VolumeId,
};
use bramble_io::SealError;
use bramble_protocol::executor::ExitRecord;
use bramble_protocol::message::AssignmentSet;
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Longest time to fetch and to create a task, in milliseconds.
const FETCH_MS_MAX: u64 = 200;
const CREATE_MS_MAX: u64 = 40;
/// Longest time for a container to exit after a stop request, in milliseconds.
const STOP_MS_MAX: u64 = 300;
/// Percentage of containers that cannot be created.
const CREATE_FAILURE_PERCENT: u32 = 2;

/// One container of a task.
#[derive(Clone, Debug)]
pub struct Process {
    pub app_id: String,
    pub resources: Resources,
    /// The agent has restarted the task under the same id, without a master.
    pub restarted: bool,
    /// The open directories of its volumes.
    pub mounts: Vec<(VolumeId, Arc<File>)>,
    started: bool,
    /// The scheduled exit time and exit record.
    exit: Option<(Duration, ExitRecord)>,
    ended: Option<ExitRecord>,
    lifetime: Option<Duration>,
    /// When the lease expires and the container is killed, if it needs a lease.
    lease_ends: Option<Duration>,
}

impl Process {
    pub fn is_alive(&self) -> bool {
        self.ended.is_none()
    }

    pub fn has_started(&self) -> bool {
        self.started
    }

    pub fn holds_lease(&self) -> bool {
        self.started && self.lease_ends.is_some()
    }
}

/// A handle. Clones share the same host.
#[derive(Clone)]
pub struct SimulatedHost(Arc<Inner>);

struct Inner {
    processes: Mutex<BTreeMap<TaskId, Process>>,
    created: Mutex<BTreeSet<TaskId>>,
    executors: Mutex<Executors>,
    /// Boot counter, from which the boot ID is derived.
    boots: Mutex<u32>,
    changed: watch::Sender<u64>,
    expired_leases: AtomicUsize,
    /// How long containers outlive their lease. Zero, unless that bug is planted.
    extra_lease: Duration,
    /// The volumes of the running agent, in a run that has any.
    volumes: Mutex<Option<Volumes>>,
    data_disk: Option<DataDisk>,
}

impl SimulatedHost {
    pub fn new(extra_lease: Duration, data_disk: Option<DataDisk>) -> Self {
        let (processes, created, changed, expired_leases, volumes) = Default::default();
        let boots = Mutex::new(1);
        Self(Arc::new(Inner {
            processes,
            created,
            executors: Mutex::default(),
            boots,
            changed,
            expired_leases,
            extra_lease,
            volumes,
            data_disk,
        }))
    }

    pub fn data_disk(&self) -> Option<DataDisk> {
        self.0.data_disk.clone()
    }

    pub fn volumes(&self) -> Option<Volumes> {
        self.0.volumes.lock().clone()
    }

    pub fn set_volumes(&self, volumes: Option<Volumes>) {
        *self.0.volumes.lock() = volumes;
    }

    /// Opens a task's volumes, like the real driver.
    fn mount(&self, task: &Assignment) -> Result<Vec<(VolumeId, Arc<File>)>, TerminalStatus> {
        let Some(volumes) = self.volumes() else { return Ok(Vec::new()) };
        let open = |id: &VolumeId| {
            Some((id.clone(), Arc::new(File::open(volumes.ensure(id).ok()?).ok()?)))
        };
        let mounts: Option<Vec<_>> = task.spec.mounted_volumes().map(open).collect();
        let mounts = mounts.ok_or_else(|| TerminalStatus::failed("a volume is missing"))?;
        if let Some(disk) = &self.0.data_disk {
            disk.start(task, mounts.iter().filter_map(|(id, _)| volumes.ensure(id).ok()));
        }
        volumes.users().add(&task.task_id, &task.spec);
        Ok(mounts)
    }

    /// The number of containers that were killed because their lease expired.
    pub fn expired_leases(&self) -> usize {
        self.0.expired_leases.load(Ordering::Relaxed)
    }

    fn processes(&self) -> MutexGuard<'_, BTreeMap<TaskId, Process>> {
        self.0.processes.lock()
    }

    pub fn executors(&self) -> MutexGuard<'_, Executors> {
        self.0.executors.lock()
    }

    fn boots(&self) -> MutexGuard<'_, u32> {
        self.0.boots.lock()
    }

    pub fn boot_id(&self) -> String {
        format!("boot-{}", *self.boots())
    }

    /// Simulates a power failure, which kills all containers.
    pub fn reboot(&self) {
        *self.boots() += 1;
        self.processes().clear();
    }

    /// The running containers, by task.
    pub fn running_containers(&self) -> BTreeMap<TaskId, Process> {
        let processes = self.processes();
        processes
            .iter()
            .filter(|(_, process)| process.is_alive())
            .map(|(id, process)| (id.clone(), process.clone()))
            .collect()
    }

    /// Terminates the containers whose exit time or lease expiry has passed.
    pub fn advance(&self, now: Duration) {
        let mut changed = false;
        for (id, process) in self.processes().iter_mut().filter(|(_, process)| process.is_alive()) {
            self.executors().advance(id, now);
            if process.lease_ends.is_some_and(|due| due <= now) {
                process.ended = Some(ExitRecord { lease_over: true, ..exit(143, true) });
                self.0.expired_leases.fetch_add(1, Ordering::Relaxed);
                changed = true;
            }
            if let Some((_, exit)) = process.exit.as_ref().filter(|(due, _)| *due <= now) {
                process.ended = Some(exit.clone());
                changed = true;
            }
        }
        if changed {
            self.0.changed.send_modify(|n| *n += 1);
        }
    }
}

/// A handle to one container on the host.
pub struct SimulatedContainer {
    host: SimulatedHost,
    id: TaskId,
}

fn exit(code: i32, stopped: bool) -> ExitRecord {
    ExitRecord { code, oom: false, stopped, failure: None, lease_over: false }
}

impl Container for SimulatedContainer {
    async fn start(&self) -> Result<(), TerminalStatus> {
        let mut processes = self.host.processes();
        let Some(process) = processes.get_mut(&self.id) else {
            return Err(TerminalStatus::failed("it is gone"));
        };
        process.started = true;
        if let (Some(lifetime), None) = (process.lifetime, &process.exit) {
            process.exit = Some((determinism::now() + lifetime, exit(1, false)));
        }
        Ok(())
    }

    async fn resize(&self, spec: &TaskSpec) -> Result<(), TerminalStatus> {
        if let Some(process) = self.host.processes().get_mut(&self.id) {
            process.resources = spec.resources;
        }
        Ok(())
    }

    async fn renew(&self, until_ms: u64) {
        let until = determinism::since_begin(until_ms) + self.host.0.extra_lease;
        if let Some(process) = self.host.processes().get_mut(&self.id) {
            process.lease_ends = process.lease_ends.max(Some(until));
        }
    }

    async fn stop(&self, grace_ms: u64) {
        let delay_ms = rand::rng().random_range(0..=STOP_MS_MAX.min(grace_ms));
        let due = determinism::now() + Duration::from_millis(delay_ms);
        if let Some(process) = self.host.processes().get_mut(&self.id)
            && process.exit.as_ref().is_none_or(|(before, _)| *before > due)
        {
            process.exit = Some((due, exit(143, true)));
        }
    }

    async fn wait(&self) -> ContainerExit {
        let mut changed = self.host.0.changed.subscribe();
        loop {
            match self.host.processes().get(&self.id) {
                None => return ContainerExit::ExecutorDied,
                Some(process) => {
                    if let Some(exit) = &process.ended {
                        return ContainerExit::Exited(exit.clone());
                    }
                }
            }
            if changed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    fn ip(&self) -> Option<String> {
        None
    }
}

/// Returns how long a task runs before it exits: `run MILLISECONDS`, or `None` for any other
/// command.
fn run_time(command: &TaskCommand) -> Option<Duration> {
    let TaskCommand::Shell(line) = command else { return None };
    let ms = line.strip_prefix("run ")?.split(' ').next()?.parse().ok()?;
    Some(Duration::from_millis(ms))
}

impl CommandRunner for SimulatedHost {
    async fn run_inside(&self, _: &TaskId, _: &str) -> Result<(i32, String), String> {
        Ok((0, String::new()))
    }
}

impl Driver for SimulatedHost {
    type Image = ();
    type Container = SimulatedContainer;

    fn seal(
        &self,
        set: &mut AssignmentSet,
        _: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> Result<(), SealError> {
        set.secrets.clear();
        Ok(())
    }

    async fn wait_for_volumes(&self, task: &Assignment, progress: Progress<'_>) {
        if let Some(volumes) = self.volumes() {
            volumes.wait_for(&task.spec, progress).await;
        }
        if let Some(disk) = &self.0.data_disk {
            disk.wait_for_paths(task).await;
        }
    }

    async fn fetch(&self, _: &Assignment, _: Progress<'_>) -> Result<(), TerminalStatus> {
        let delay_ms = rand::rng().random_range(0..=FETCH_MS_MAX);
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        Ok(())
    }

    async fn create(
        &self,
        task: &Assignment,
        (): (),
    ) -> Result<SimulatedContainer, TerminalStatus> {
        let delay_ms = rand::rng().random_range(0..=CREATE_MS_MAX);
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        let created = || self.0.created.lock();
        let restarted = !created().insert(task.task_id.clone());
        if rand::rng().random_ratio(CREATE_FAILURE_PERCENT, 100) {
            return Err(TerminalStatus::failed("no such program"));
        }
        let process = Process {
            app_id: task.app_id.as_str().to_string(),
            resources: task.spec.resources,
            restarted,
            mounts: self.mount(task)?,
            started: false,
            exit: None,
            ended: None,
            lifetime: run_time(&task.spec.command),
            lease_ends: None,
        };
        self.processes().insert(task.task_id.clone(), process);
        self.executors().create(task);
        Ok(SimulatedContainer { host: self.clone(), id: task.task_id.clone() })
    }

    async fn release(&self, _: &TaskId) {}

    async fn clean(&self, id: &TaskId) {
        self.processes().remove(id);
        self.executors().remove(id);
        self.volumes().iter().for_each(|volumes| volumes.users().remove(id));
    }

    async fn recover(
        &self,
        assignments: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> BTreeMap<TaskId, RecoveredTask<SimulatedContainer>> {
        if let Some(volumes) = self.volumes() {
            let running = self.running_containers();
            let tasks = running.keys().filter_map(|id| assignments.get(id));
            tasks.for_each(|task| volumes.users().add(&task.task_id, &task.spec));
        }
        let recovered = |(id, process): (&TaskId, &Process)| {
            let container = SimulatedContainer { host: self.clone(), id: id.clone() };
            let recovered = match &process.ended {
                Some(exit) => RecoveredTask::Exited(ContainerExit::Exited(exit.clone())),
                None if process.started => RecoveredTask::Running(container),
                None => RecoveredTask::Created(container),
            };
            (id.clone(), recovered)
        };
        self.processes().iter().map(recovered).collect()
    }

    fn executor_updates(&self, id: &TaskId) -> Vec<ExecutorUpdate> {
        self.executors().journal(id)
    }

    async fn sweep(&self, _: BTreeSet<TaskId>, _: std::time::Instant) {}

    async fn remove_volumes(&self, ids: BTreeSet<VolumeId>) -> BTreeSet<VolumeId> {
        match self.volumes() {
            Some(volumes) => volumes.remove_all(ids).await,
            None => ids,
        }
    }
}
