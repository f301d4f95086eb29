//! Recovers the containers left by a previous agent process, then groups them into pods.

use super::{ContainerDriver, Drain, ManagedContainer, bridge_ports, chain, clean_runtime};
use crate::network::NetworkError;
use crate::reconciler::{ContainerExit, RecoveredTask, TaskContainers, assemble, owners};
use crate::runtime::{Adopted, Phase, TaskHandle};
use bramble_core::model::{Assignment, TaskId};
use bramble_protocol::executor::ExitRecord;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

const READMISSION_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a task at recovery.
enum RecoveredState {
    Live(TaskHandle),
    Ended(ExitRecord),
    Dead,
}

/// IP addresses by task. `None` means the task could not be attached to the network.
type Addresses = BTreeMap<TaskId, Option<Ipv4Addr>>;

/// Recovers the tasks in the run directory, adopts their networks and removes orphaned networks.
pub(super) async fn recover(
    driver: &ContainerDriver,
    assignments: &BTreeMap<TaskId, Arc<Assignment>>,
) -> BTreeMap<TaskId, RecoveredTask<TaskContainers<ManagedContainer>>> {
    let ids = driver.runtime.list().unwrap_or_else(|error| {
        let error: &dyn std::error::Error = &error;
        tracing::error!(error, "failed to read the run directory, cannot adopt running tasks");
        Vec::new()
    });
    let inspections = ids.into_iter().map(|id| async {
        let recovered = inspect(driver, &id).await;
        (TaskId::new(id), recovered)
    });
    let recovered = join_all(inspections).await;
    let owners = owners(assignments);
    // The network belongs to the task's assignment, or to the assignment of its pod.
    let owner = |id: &TaskId| owners.get(id).copied().or(assignments.get(id)).map(Arc::as_ref);
    let mut addresses = adopt_networks(driver, owner, &recovered).await;
    let mut tasks = BTreeMap::new();
    for (task_id, recovered) in recovered {
        let task = match recovered {
            RecoveredState::Live(handle) => {
                adopt_live(driver, owner(&task_id), &task_id, handle, &mut addresses).await
            }
            RecoveredState::Ended(record) => RecoveredTask::Exited(ContainerExit::Exited(record)),
            RecoveredState::Dead => RecoveredTask::Dead,
        };
        tasks.insert(task_id, task);
    }
    assemble(assignments, tasks)
}

async fn inspect(driver: &ContainerDriver, id: &str) -> RecoveredState {
    match driver.runtime.adopt(id).await {
        Ok(Adopted::Live(handle)) => RecoveredState::Live(handle),
        Ok(Adopted::Exited(record)) => RecoveredState::Ended(record),
        Ok(Adopted::Dead) => {
            // The container's processes may still be running even though its executor has exited.
            clean_runtime(&driver.runtime, &TaskId::new(id)).await;
            RecoveredState::Dead
        }
        Err(error) => {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(task_id = id, error, "failed to adopt task from its run directory");
            RecoveredState::Dead
        }
    }
}

/// Returns the addresses of running tasks that are still attached, and detaches all other tasks.
async fn adopt_networks<'a>(
    driver: &ContainerDriver,
    owner: impl Fn(&TaskId) -> Option<&'a Assignment>,
    recovered: &[(TaskId, RecoveredState)],
) -> Addresses {
    let mut addresses = Addresses::new();
    for (task_id, recovered) in recovered {
        let RecoveredState::Live(handle) = recovered else { continue };
        let Some(owner) = owner(task_id) else { continue };
        let Some(ports) = bridge_ports(owner) else { continue };
        if addresses.contains_key(&owner.task_id) {
            continue;
        }
        match driver.network.adopt(&owner.task_id, handle.init().pid, ports).await {
            Ok(attached) => {
                addresses.insert(owner.task_id.clone(), Some(attached.ip));
                if let Err(error) = driver.kv.open(owner, handle.init().pid).await {
                    tracing::warn!(%task_id, error = chain(&error), "failed to reopen the key-value endpoint");
                }
            }
            Err(error) => log_network_error(task_id, &error, "failed to adopt the task's network"),
        }
    }
    let connected: Vec<TaskId> = addresses.keys().cloned().collect();
    if let Err(error) = driver.network.prune(&connected).await {
        let error: &dyn std::error::Error = &error;
        tracing::warn!(error, "failed to remove the networks of exited tasks");
    }
    addresses
}

async fn adopt_live(
    driver: &ContainerDriver,
    owner: Option<&Assignment>,
    task_id: &TaskId,
    handle: TaskHandle,
    addresses: &mut Addresses,
) -> RecoveredTask<ManagedContainer> {
    let created = handle.phase() == Some(Phase::Created);
    // This cannot collide with other claims: no task has claimed devices since the agent started.
    let devices = owner.map_or(&[][..], |owner| &owner.spec.devices);
    if let Err(error) = driver.claims.claim(task_id, devices) {
        tracing::error!(%task_id, %error, "device is claimed by two tasks");
    }
    if let Some(owner) = owner
        && let Err(error) = driver.docker_sockets.open(owner, &handle).await
    {
        tracing::error!(%task_id, %error, "failed to reopen the task's Docker socket, stopping it");
        clean_runtime(&driver.runtime, task_id).await;
        return RecoveredTask::Dead;
    }
    let drain = owner.map(|owner| Drain::of(&owner.spec)).unwrap_or_default();
    let mut container = driver.wrap_container(task_id, handle, drain);
    if let Some((owner, ports)) = owner.and_then(|owner| Some((owner, bridge_ports(owner)?))) {
        // The address is missing if the agent exited between creating and attaching the container,
        // or if the container's network was removed.
        let ip = match addresses.get(&owner.task_id) {
            Some(ip) => *ip,
            None if !is_admitted(driver, owner, created).await => None,
            None => driver.connect(owner, &container.handle, ports).await.map_or_else(
                |failure| {
                    let message = failure.message;
                    tracing::error!(%task_id, message, "failed to reconnect task to the network, stopping it");
                    None
                },
                Some,
            ),
        };
        addresses.insert(owner.task_id.clone(), ip);
        if ip.is_none() {
            clean_runtime(&driver.runtime, task_id).await;
            return RecoveredTask::Dead;
        }
        container = driver.with_address(container, ip, driver.host_address(owner).await);
    }
    if created { RecoveredTask::Created(container) } else { RecoveredTask::Running(container) }
}

/// An admission may need the leader, to which the agent connects only after the recovery. A container that has not
/// started is cheaper to replace than to wait for.
async fn is_admitted(driver: &ContainerDriver, owner: &Assignment, is_created: bool) -> bool {
    let Some(at) = owner.spec.overlay else { return true };
    !is_created
        && matches!(
            tokio::time::timeout(READMISSION_TIMEOUT, driver.gateway.admission(at)).await,
            Ok(Ok(_))
        )
}

fn log_network_error(task_id: &TaskId, error: &NetworkError, message: &'static str) {
    tracing::warn!(%task_id, error = chain(error), "{message}");
}
