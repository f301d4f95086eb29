//! The driver traits through which the reconciler manages containers. The agent implements them
//! with libcontainer, images and networks; tests use a fake host.

use super::pod::PodExits;
use super::terminal_status::TerminalStatus;
use crate::checks::CommandRunner;
use bramble_core::model::{Assignment, HealthCheck, TaskId, TaskSpec, VolumeId};
use bramble_net::SealError;
use bramble_protocol::executor::ExitRecord;
use bramble_protocol::message::AssignmentSet;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use tokio::sync::watch;

/// The outcome of a container's exit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerExit {
    Exited(ExitRecord),
    /// Its executor died without a report; no process of the container runs anymore.
    ExecutorDied,
    /// Every container of a pod has exited.
    Pod(PodExits),
}

/// The state in which a previous agent process left a task.
#[derive(Debug)]
pub enum RecoveredTask<C> {
    /// Created, but not started yet.
    Created(C),
    Running(C),
    Ended(ContainerExit),
    /// Without an executor: no process runs, but files may be left.
    Dead,
}

/// Reports the progress of a fetch to the user.
pub type Progress<'a> = &'a (dyn Fn(String) + Send + Sync);

/// One container, from its creation to its end.
pub trait Container: Send + Sync + 'static {
    /// Starts the container's process.
    fn start(&self) -> impl Future<Output = Result<(), TerminalStatus>> + Send;

    /// Applies the limits of `spec` to the running container. Unchanged limits are a no-op.
    fn resize(&self, spec: &TaskSpec) -> impl Future<Output = Result<(), TerminalStatus>> + Send;

    /// Lets the container run until this time (CLOCK_BOOTTIME, milliseconds) if it needs a lease;
    /// it then ends by itself, also without an agent.
    fn renew(&self, until_ms: u64) -> impl Future<Output = ()> + Send;

    /// SIGTERM, then SIGKILL after the grace period. A shorter grace period replaces a longer one.
    /// Only [`Container::wait`] reports the end.
    fn stop(&self, grace_ms: u64) -> impl Future<Output = ()> + Send;

    /// Resolves when the container has exited. The future may be dropped and called again.
    fn wait(&self) -> impl Future<Output = ContainerExit> + Send;

    /// The container's own address, on networks that have one.
    fn ip(&self) -> Option<String>;

    /// The health check of its image, if its app defines none.
    fn image_check(&self) -> Option<HealthCheck> {
        None
    }

    /// The ends of a pod's containers as they happen; an app has none.
    fn ends(&self) -> Option<watch::Receiver<PodExits>> {
        None
    }
}

/// The operations that the reconciler performs on the host.
pub trait Driver: CommandRunner {
    type Image: Send;
    type Container: Container;

    /// Encrypts the secrets of a new set before any of it is written. Tasks in `held` keep the
    /// values they have.
    fn seal(
        &self,
        set: &mut AssignmentSet,
        held: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> Result<(), SealError>;

    /// Fetches the image and files that the task needs. The future may be dropped at any point.
    fn fetch(
        &self,
        assignment: &Assignment,
        progress: Progress<'_>,
    ) -> impl Future<Output = Result<Self::Image, TerminalStatus>> + Send;

    /// Creates sandbox, container and network; the program does not run yet. Leaves nothing behind
    /// if that fails. The future is never dropped before it resolves.
    fn create(
        &self,
        assignment: &Assignment,
        image: Self::Image,
    ) -> impl Future<Output = Result<Self::Container, TerminalStatus>> + Send;

    /// Releases what an exited task no longer needs (its network, its ports).
    fn release(&self, task_id: &TaskId) -> impl Future<Output = ()> + Send;

    /// Removes everything except the sandbox, also the exit record, which is in the ledger by then.
    /// For a pod it is called once for each container, and last for the pod itself.
    fn clean(&self, task_id: &TaskId) -> impl Future<Output = ()> + Send;

    /// Finds containers that run or have exited since the last agent process, those of a pod as
    /// one; removes networks that belong to none of them.
    fn recover(
        &self,
        assignments: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> impl Future<Output = BTreeMap<TaskId, RecoveredTask<Self::Container>>> + Send;

    /// The last lines that a task wrote to its standard error; empty if it wrote none.
    fn last_output(&self, _task_id: &TaskId) -> impl Future<Output = String> + Send {
        std::future::ready(String::new())
    }

    /// Removes sandboxes of exited tasks that are old, many or large; never those in `keep`.
    fn sweep(&self, keep: BTreeSet<TaskId>) -> impl Future<Output = ()> + Send;

    /// Removes volumes with their data; returns those that were removed.
    fn remove_volumes(
        &self,
        ids: BTreeSet<VolumeId>,
    ) -> impl Future<Output = BTreeSet<VolumeId>> + Send;
}
