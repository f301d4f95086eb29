//! Runs several containers as one task. They start and stop together, and the pod terminates by the
//! rules of Mesos' default executor.
//!
//! If a container succeeds, the others keep running; if it fails, they are stopped. Creating the
//! containers is the driver's job.

mod assemble;
mod status;
mod watching;

#[cfg(test)]
mod tests;

pub use assemble::{assemble, owners};
pub(super) use status::merge_container_statuses;
pub(super) use watching::PodWatch;

use super::driver::Container;
use super::exit::{ContainerExit, PodExits};
use super::terminal_status::TerminalStatus;
use bramble_core::model::{Assignment, HealthCheck, PodTask, TaskId, TaskSpec};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// Returns the assignment for one container of a pod: its own spec plus the pod's network.
pub fn member(pod: &Assignment, task: &PodTask) -> Assignment {
    let spec = TaskSpec {
        network: pod.spec.network.clone(),
        host_ports: pod.spec.host_ports.clone(),
        disconnect: pod.spec.disconnect,
        drain_ms: pod.spec.drain_ms,
        ..task.spec.clone()
    };
    Assignment { task_id: task.task_id.clone(), spec, ..pod.clone() }
}

/// Returns the IDs under which a task has files on its node: each pod container's, then its own.
pub fn task_ids(assignment: &Assignment) -> impl Iterator<Item = &TaskId> {
    let containers = assignment.spec.pod.iter().map(|task| &task.task_id);
    containers.chain([&assignment.task_id])
}

/// The containers of one assignment: a single container for an app, or several for a pod.
#[derive(Debug)]
pub enum TaskContainers<C> {
    One(C),
    Pod(Pod<C>),
}

/// One container of a newly created or recovered pod.
#[derive(Debug)]
pub enum PodPart<C> {
    Live(C),
    /// The container had exited before the agent started.
    Exited(ContainerExit),
}

/// The containers of a pod. Dropping this leaves them running.
#[derive(Debug)]
pub struct Pod<C> {
    members: Vec<Member<C>>,
    ip: Option<String>,
    exits: watch::Sender<PodExits>,
    /// Whether a stop has been requested for all containers.
    stopping: AtomicBool,
}

#[derive(Debug)]
struct Member<C> {
    name: String,
    kill_grace_ms: u64,
    /// `None`: the container had exited before the agent started.
    container: Option<C>,
}

impl<C: Container> Pod<C> {
    /// Groups the containers of `pod`. `parts` must be in definition order.
    pub fn new(pod: &Assignment, parts: Vec<PodPart<C>>) -> Self {
        let mut exits = PodExits { exits: vec![None; parts.len()], first_failure: None };
        let mut members = Vec::with_capacity(parts.len());
        for (index, (task, part)) in pod.spec.pod.iter().zip(parts).enumerate() {
            let container = match part {
                PodPart::Live(container) => Some(container),
                PodPart::Exited(exit) => {
                    exits.record(index, exit);
                    None
                }
            };
            let kill_grace_ms = task.spec.kill_grace_ms;
            members.push(Member { name: task.name.clone(), kill_grace_ms, container });
        }
        let ip = members.iter().find_map(|member| member.container.as_ref()?.ip());
        Self { members, ip, exits: watch::Sender::new(exits), stopping: AtomicBool::new(false) }
    }

    /// Stops all running containers, each within the shorter of `grace_ms` and its own grace
    /// period.
    async fn stop_all(&self, grace_ms: u64) {
        self.stopping.store(true, Ordering::Relaxed);
        let exited: Vec<bool> = self.exits.borrow().exits.iter().map(Option::is_some).collect();
        let running = self.members.iter().zip(exited).filter(|(_, exited)| !exited);
        let stops = running.filter_map(|(member, _)| {
            let container = member.container.as_ref()?;
            Some(container.stop(grace_ms.min(member.kill_grace_ms)))
        });
        join_all(stops).await;
    }

    async fn renew(&self, until_ms: u64) {
        let containers = self.members.iter().filter_map(|member| member.container.as_ref());
        join_all(containers.map(|container| container.renew(until_ms))).await;
    }

    async fn start(&self) -> Result<(), TerminalStatus> {
        let first_failure = self.exits.borrow().first_failure;
        if let Some(index) = first_failure {
            let name = &self.members[index].name;
            return Err(TerminalStatus::failed(format!(
                "container {name} exited before all containers had started"
            )));
        }
        for member in &self.members {
            let Some(container) = &member.container else { continue };
            container.start().await.map_err(|failure| failure.of_container(&member.name))?;
        }
        Ok(())
    }

    /// Applies to each running container the limits from its own spec.
    async fn resize(&self, spec: &TaskSpec) -> Result<(), TerminalStatus> {
        let exited: Vec<bool> = self.exits.borrow().exits.iter().map(Option::is_some).collect();
        for ((member, task), exited) in self.members.iter().zip(&spec.pod).zip(exited) {
            if let (Some(container), false) = (&member.container, exited) {
                let resized = container
                    .resize(&TaskSpec { drain_ms: spec.drain_ms, ..task.spec.clone() })
                    .await;
                resized.map_err(|failure| failure.of_container(&member.name))?;
            }
        }
        Ok(())
    }

    /// Waits for all containers to exit. If one fails, stops the others.
    async fn wait(&self) -> PodExits {
        let waits = self.members.iter().enumerate().filter_map(|(index, member)| {
            let container = member.container.as_ref()?;
            Some(async move { (index, container.wait().await) })
        });
        let mut waits: FuturesUnordered<_> = waits.collect();
        loop {
            let failed = self.exits.borrow().first_failure.is_some();
            if failed && !self.stopping.load(Ordering::Relaxed) {
                self.stop_all(u64::MAX).await;
            }
            let Some((index, exit)) = waits.next().await else { break };
            self.exits.send_if_modified(|exits| {
                let new = exits.exits[index].is_none();
                if new {
                    exits.record(index, exit);
                }
                new
            });
        }
        self.exits.borrow().clone()
    }
}

impl<C: Container> Container for TaskContainers<C> {
    async fn start(&self) -> Result<(), TerminalStatus> {
        match self {
            TaskContainers::One(container) => container.start().await,
            TaskContainers::Pod(pod) => pod.start().await,
        }
    }

    async fn resize(&self, spec: &TaskSpec) -> Result<(), TerminalStatus> {
        match self {
            TaskContainers::One(container) => container.resize(spec).await,
            TaskContainers::Pod(pod) => pod.resize(spec).await,
        }
    }

    async fn renew(&self, until_ms: u64) {
        match self {
            TaskContainers::One(container) => container.renew(until_ms).await,
            TaskContainers::Pod(pod) => pod.renew(until_ms).await,
        }
    }

    async fn stop(&self, grace_ms: u64) {
        match self {
            TaskContainers::One(container) => container.stop(grace_ms).await,
            TaskContainers::Pod(pod) => pod.stop_all(grace_ms).await,
        }
    }

    async fn wait(&self) -> ContainerExit {
        match self {
            TaskContainers::One(container) => container.wait().await,
            TaskContainers::Pod(pod) => ContainerExit::Pod(pod.wait().await),
        }
    }

    fn ip(&self) -> Option<String> {
        match self {
            TaskContainers::One(container) => container.ip(),
            TaskContainers::Pod(pod) => pod.ip.clone(),
        }
    }

    fn image_check(&self) -> Option<HealthCheck> {
        match self {
            TaskContainers::One(container) => container.image_check(),
            TaskContainers::Pod(_) => None,
        }
    }

    fn pod_exits(&self) -> Option<watch::Receiver<PodExits>> {
        match self {
            TaskContainers::One(_) => None,
            TaskContainers::Pod(pod) => Some(pod.exits.subscribe()),
        }
    }
}
