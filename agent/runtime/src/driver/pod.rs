//! Creates a pod: first its shared directories, then each container in order. All containers join
//! the first container's network namespace, which is attached to the bridge once.

use super::{ContainerDriver, ManagedContainer, bridge_ports, chain};
use crate::images::ImageOnDisk;
use crate::reconciler::{Driver, Pod, PodPart, Progress, TerminalStatus, member};
use crate::runtime::{PodContext, SharedDirectory};
use crate::sandboxes::SandboxError;
use bramble_core::model::{Assignment, PodTask, TaskNetwork};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Fetches the files and images of each container, in the order of their definition.
pub(super) async fn fetch(
    driver: &ContainerDriver,
    pod: &Assignment,
    progress: Progress<'_>,
) -> Result<Vec<Option<ImageOnDisk>>, TerminalStatus> {
    let mut images = Vec::with_capacity(pod.spec.pod.len());
    for task in &pod.spec.pod {
        let fetched = driver.fetch_one(&member(pod, task), progress).await;
        images.push(fetched.map_err(|failure| failure.of_container(&task.name))?);
    }
    Ok(images)
}

/// Creates every container of a pod without starting any. If one fails, all are removed.
pub(super) async fn create(
    driver: &ContainerDriver,
    pod: &Assignment,
    images: Vec<Option<ImageOnDisk>>,
) -> Result<Pod<ManagedContainer>, TerminalStatus> {
    let mut created = Vec::with_capacity(images.len());
    match create_all(driver, pod, images, &mut created).await {
        Ok(()) => Ok(Pod::new(pod, created.into_iter().map(PodPart::Live).collect())),
        Err(failure) => {
            for container in &created {
                driver.clean(&container.task_id).await;
            }
            Err(failure)
        }
    }
}

async fn create_all(
    driver: &ContainerDriver,
    pod: &Assignment,
    images: Vec<Option<ImageOnDisk>>,
    created: &mut Vec<ManagedContainer>,
) -> Result<(), TerminalStatus> {
    let directories = create_shared_dirs(driver, pod).map_err(|error| match error {
        SandboxError::Volume(_) => TerminalStatus::error(chain(&error)),
        error => TerminalStatus::failed(chain(&error)),
    })?;
    let own_network = matches!(pod.spec.network, TaskNetwork::Bridge(_));
    for (task, image) in pod.spec.pod.iter().zip(images) {
        let first = created.first().filter(|_| own_network);
        let network_of = first.map(|first| first.handle.init());
        let context =
            PodContext { network_of, shared: shared_mounts(task, &directories), owner_dir: None };
        let container = driver.create_one(&member(pod, task), image, context).await;
        created.push(container.map_err(|failure| failure.of_container(&task.name))?);
    }
    if let (Some(ports), Some(first)) = (bridge_ports(pod), created.first()) {
        let ip = driver.connect(pod, &first.handle, ports).await?;
        let gateway = driver.host_address(pod).await;
        for task in &pod.spec.pod {
            driver.configure_dns(pod, &member(pod, task)).await;
        }
        let connected = created
            .drain(..)
            .map(|unconnected| driver.with_address(unconnected, Some(ip), gateway));
        *created = connected.collect();
    }
    Ok(())
}

/// Creates the directories that containers of the pod share.
fn create_shared_dirs<'a>(
    driver: &ContainerDriver,
    pod: &'a Assignment,
) -> Result<BTreeMap<&'a str, PathBuf>, SandboxError> {
    let mut directories = BTreeMap::new();
    for mount in pod.spec.pod.iter().flat_map(|task| &task.shared) {
        if !directories.contains_key(mount.volume.as_str()) {
            let path = crate::disk_bound::call(|| {
                driver.sandboxes.create_shared(&pod.task_id, &mount.volume)
            })?;
            directories.insert(mount.volume.as_str(), path);
        }
    }
    Ok(directories)
}

fn shared_mounts(task: &PodTask, directories: &BTreeMap<&str, PathBuf>) -> Vec<SharedDirectory> {
    let mounts = task.shared.iter().filter_map(|mount| {
        Some(SharedDirectory {
            host_path: directories.get(mount.volume.as_str())?.clone(),
            container_path: mount.container_path.clone(),
            mode: mount.mode,
        })
    });
    mounts.collect()
}
