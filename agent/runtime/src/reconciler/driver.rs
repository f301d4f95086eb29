//! The driver traits through which the reconciler manages containers. The agent implements them
//! with libcontainer, images and networks; tests use a fake host.

use super::exit::{ContainerExit, PodExits};
use super::terminal_status::TerminalStatus;
use crate::checks::CommandRunner;
use bramble_core::model::{Assignment, ExecutorUpdate, HealthCheck, TaskId, TaskSpec, VolumeId};
use bramble_io::SealError;
use bramble_protocol::message::AssignmentSet;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use tokio::sync::watch;

/// The state in which a previous agent process left a task.
#[derive(Debug)]
pub enum RecoveredTask<C> {
    /// Created, but not started yet.
    Created(C),
    Running(C),
    Exited(ContainerExit),
    /// The executor is gone. No processes are running, but files may remain.
    Dead,
}

/// Reports the progress of a fetch to the user.
pub type Progress<'a> = &'a (dyn Fn(String) + Send + Sync);

/// A container, from creation to exit.
pub trait Container: Send + Sync + 'static {
    /// Starts the container's process.
    fn start(&self) -> impl Future<Output = Result<(), TerminalStatus>> + Send;

    /// Applies the limits of `spec` to the running container. Unchanged limits are a no-op.
    fn resize(&self, spec: &TaskSpec) -> impl Future<Output = Result<(), TerminalStatus>> + Send;

    /// Extends the container's lease, if it needs one, to `until_ms` (CLOCK_BOOTTIME). At that
    /// deadline the container is stopped even if no agent is running.
    fn renew(&self, until_ms: u64) -> impl Future<Output = ()> + Send;

    /// Sends SIGTERM, then SIGKILL after the grace period. A shorter grace period replaces a longer
    /// one. Use [`Container::wait`] to wait for the exit.
    fn stop(&self, grace_ms: u64) -> impl Future<Output = ()> + Send;

    /// Resolves when the container has exited. Cancel-safe.
    fn wait(&self) -> impl Future<Output = ContainerExit> + Send;

    /// Returns the container's IP address, if it has its own.
    fn ip(&self) -> Option<String>;

    /// Returns the image's health check, if the app defines none.
    fn image_check(&self) -> Option<HealthCheck> {
        None
    }

    /// Returns a receiver for the exits of a pod's containers, or `None` for an app.
    fn pod_exits(&self) -> Option<watch::Receiver<PodExits>> {
        None
    }
}

/// The operations that the reconciler performs on the host.
pub trait Driver: CommandRunner {
    type Image: Send;
    type Container: Container;

    /// Returns the registry digests of a task's fetched images, by qualified name.
    fn image_digests(_assignment: &Assignment, _image: &Self::Image) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Encrypts the secrets in a new assignment set before it is persisted. Tasks in `current` keep
    /// their existing values.
    fn seal(
        &self,
        set: &mut AssignmentSet,
        current: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> Result<(), SealError>;

    /// Waits until the task's volumes are usable, which may take indefinitely. Cancel-safe.
    fn wait_for_volumes(
        &self,
        _assignment: &Assignment,
        _progress: Progress<'_>,
    ) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Fetches the image and files that the task needs. Cancel-safe.
    fn fetch(
        &self,
        assignment: &Assignment,
        progress: Progress<'_>,
    ) -> impl Future<Output = Result<Self::Image, TerminalStatus>> + Send;

    /// Creates the sandbox, container and network without starting the command. Leaves nothing
    /// behind on failure. The future is never cancelled.
    fn create(
        &self,
        assignment: &Assignment,
        image: Self::Image,
    ) -> impl Future<Output = Result<Self::Container, TerminalStatus>> + Send;

    /// Releases an exited task's network and ports.
    fn release(&self, task_id: &TaskId) -> impl Future<Output = ()> + Send;

    /// Removes everything except the sandbox, including the exit record, which the ledger holds by
    /// then. For a pod, this is called for each container and finally for the pod itself.
    fn clean(&self, task_id: &TaskId) -> impl Future<Output = ()> + Send;

    /// Finds the running and exited containers left by the previous agent process, grouped by pod,
    /// and removes orphaned networks.
    fn recover(
        &self,
        assignments: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> impl Future<Output = BTreeMap<TaskId, RecoveredTask<Self::Container>>> + Send;

    /// Returns the last lines that a task wrote to stderr, if any.
    fn last_output(&self, _task_id: &TaskId) -> impl Future<Output = String> + Send {
        std::future::ready(String::new())
    }

    /// Returns the updates of a framework's executor that were not known to be committed when it exited.
    fn executor_updates(&self, _task_id: &TaskId) -> Vec<ExecutorUpdate> {
        Vec::new()
    }

    /// Returns the devices that a task has opened. One that was plugged in again has another key than in the assignment.
    fn held_devices(&self, _task_id: &TaskId) -> Option<Vec<bramble_core::model::HeldDevice>> {
        None
    }

    /// Sets the writable layers that later collections spare.
    fn retain_layers(&self, _ids: BTreeSet<TaskId>) {}

    /// Garbage-collects writable layers, and the sandboxes of exited tasks by age, count and size, except those in `keep`
    /// and those that were created after `listed_at`.
    fn sweep(
        &self,
        keep: BTreeSet<TaskId>,
        listed_at: std::time::Instant,
    ) -> impl Future<Output = ()> + Send;

    /// Removes volumes with their data; returns those that were removed.
    fn remove_volumes(
        &self,
        ids: BTreeSet<VolumeId>,
    ) -> impl Future<Output = BTreeSet<VolumeId>> + Send;
}
