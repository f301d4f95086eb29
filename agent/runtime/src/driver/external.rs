//! Resolves a task's external volumes to what the runtime mounts.
//!
//! The agent never touches a network share itself, because a call to a dead server does not return.
//! It only checks that the server accepts connections; the executor mounts the share.

use super::{ContainerDriver, image_failure};
use crate::disk_bound;
use crate::reconciler::{Progress, TerminalStatus};
use crate::runtime::ExternalMount;
use crate::volumes::{MountPoints, copy_files, local_files};
use bramble_core::model::{
    Assignment, ExternalSource, FILE_VOLUME_ENTRY, FILE_VOLUME_SUFFIX, FILES_IMAGE_ENTRY,
    NetworkShare, PendingFiles, ShareProtocol, TaskSpec, Volume, VolumeMode, is_system_path,
    missing_path_message,
};
use bramble_core::remedy::Operation;
use bramble_protocol::executor::ShareMount;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a server may take to accept a connection, and the delay before the next attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const PATH_POLL_INTERVAL: Duration = Duration::from_secs(1);
const NFS_PORT: u16 = 2049;
const SMB_PORT: u16 = 445;

fn sources(spec: &TaskSpec) -> impl Iterator<Item = (&String, VolumeMode, ExternalSource<'_>)> {
    spec.volumes.iter().filter_map(|volume| {
        let Volume::External { container_path, mode, .. } = volume else { return None };
        Some((container_path, *mode, volume.external_source()?.ok()?))
    })
}

/// Returns the address at which a share's server accepts connections.
async fn reach(share: &NetworkShare) -> io::Result<IpAddr> {
    let default = if share.protocol == ShareProtocol::Nfs { NFS_PORT } else { SMB_PORT };
    let port = share.option("port").and_then(|port| port.parse().ok()).filter(|port| *port != 0);
    let address = match (share.server.parse(), port.unwrap_or(default)) {
        (Ok(ip), port) => SocketAddr::new(ip, port).to_string(),
        (Err(_), port) => format!("{}:{port}", share.server),
    };
    Ok(tokio::time::timeout(CONNECT_TIMEOUT, bramble_net::connect(&address))
        .await??
        .peer_addr()?
        .ip())
}

fn unreachable(share: &NetworkShare, error: &io::Error) -> String {
    format!("the server of {} is unreachable: {error}", share.device())
}

/// Waits until the servers of a task's shares accept connections.
pub(super) async fn wait_for_servers(spec: &TaskSpec, progress: Progress<'_>) {
    for (_, _, source) in sources(spec) {
        let ExternalSource::Share(share) = source else { continue };
        let mut is_reported = false;
        while let Err(error) = reach(&share).await {
            if !std::mem::replace(&mut is_reported, true) {
                progress(format!("waiting: {}", unreachable(&share, &error)));
            }
            tokio::time::sleep(CONNECT_TIMEOUT).await;
        }
    }
}

/// Waits for the host paths that must not be created, as when their disk is not mounted yet.
pub(super) async fn wait_for_paths(
    driver: &ContainerDriver,
    spec: &TaskSpec,
    progress: Progress<'_>,
) {
    let mount_points = &driver.volumes.mount_points;
    for path in &spec.required_paths {
        let mut is_reported = false;
        let is_written = spec.volumes.iter().any(|volume| {
            matches!(volume, Volume::Host { host_path, mode: VolumeMode::ReadWrite, .. }
                if Path::new(host_path) == Path::new(path))
        });
        let is_unmounted = if is_written { MountPoints::lacks_disk } else { MountPoints::is_bare };
        while disk_bound::call(|| !Path::new(path).exists() || is_unmounted(mount_points, path)) {
            if !std::mem::replace(&mut is_reported, true) {
                progress(missing_path_message(path));
            }
            tokio::time::sleep(PATH_POLL_INTERVAL).await;
        }
    }
    for volume in &spec.volumes {
        if let Volume::Host { host_path, .. } = volume
            && !is_system_path(host_path)
        {
            disk_bound::call(|| mount_points.remember(host_path));
        }
    }
}

/// Returns the layers of a files image, topmost first, fetching it if necessary.
async fn files_layers(
    driver: &ContainerDriver,
    reference: &str,
    progress: Progress<'_>,
) -> Result<Vec<PathBuf>, TerminalStatus> {
    let fetched = driver.images.ensure(reference, &[], false, None, progress).await;
    let image = fetched.map_err(|error| image_failure(reference, &error))?;
    // A symlink would be resolved on the host.
    let is_mountable = |layer: &PathBuf| {
        let metadata = layer.join(FILES_IMAGE_ENTRY).symlink_metadata();
        metadata.is_ok_and(|metadata| metadata.is_dir() || metadata.is_file())
    };
    if (1..=2).contains(&image.layers.len()) && image.layers.iter().all(is_mountable) {
        return Ok(image.layers);
    }
    Err(TerminalStatus::error(format!(
        "{reference} is not a files image: it needs one or two layers with /{FILES_IMAGE_ENTRY}"
    )))
}

pub(super) async fn fetch_files_images(
    driver: &ContainerDriver,
    spec: &TaskSpec,
    progress: Progress<'_>,
) -> Result<(), TerminalStatus> {
    for (_, _, source) in sources(spec) {
        if let ExternalSource::Files(reference) = source {
            Box::pin(files_layers(driver, reference, progress)).await?;
        }
    }
    // The volume may have these files already, and then their image may be gone.
    for files in spec.pending_files.values() {
        let _needed_only_later = Box::pin(files_layers(driver, &files.image, progress)).await;
    }
    Ok(())
}

/// Gives a volume the files that a project's deployment has sent for it.
async fn update_files(
    driver: &ContainerDriver,
    live: &Path,
    files: &PendingFiles,
) -> Result<(), TerminalStatus> {
    /// The services that share a volume start at the same time.
    static UPDATING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _one_at_a_time = UPDATING.lock().await;
    if disk_bound::call(|| local_files::has_list(live, &files.list_id)) {
        return Ok(());
    }
    let layers = Box::pin(files_layers(driver, &files.image, &|_| {})).await?;
    disk_bound::call(|| local_files::apply(&layers, live, files.on_conflict))
        .map_err(|error| TerminalStatus::failed(error.describe()))
}

/// Returns the mounts by container path. Writable files are copied into `work_dir`.
pub(super) async fn resolve(
    driver: &ContainerDriver,
    Assignment { app_id, spec, .. }: &Assignment,
    work_dir: &Path,
) -> Result<BTreeMap<String, ExternalMount>, TerminalStatus> {
    let failed = |error: crate::volumes::VolumeError| TerminalStatus::failed(error.describe());
    let mut mounts = BTreeMap::new();
    for (container_path, mode, source) in sources(spec) {
        let mount = match source {
            ExternalSource::Named(named) => {
                let Some(id) = spec.named_volumes.get(named.name) else { continue };
                let directory = driver.volumes.ensure(id).map_err(failed)?;
                if let Some(files) = spec.pending_files.get(named.name) {
                    update_files(driver, &directory, files).await?;
                }
                match named
                    .name
                    .ends_with(FILE_VOLUME_SUFFIX)
                    .then(|| directory.join(FILE_VOLUME_ENTRY))
                {
                    None => ExternalMount::Volume { directory, populate: !named.no_copy },
                    Some(file) if file.symlink_metadata().is_ok_and(|found| found.is_file()) => {
                        ExternalMount::Volume { directory: file, populate: false }
                    }
                    Some(_) => {
                        let message = format!(
                            "the volume {} has no regular file named {FILE_VOLUME_ENTRY}",
                            named.name
                        );
                        return Err(TerminalStatus::failed(message));
                    }
                }
            }
            ExternalSource::Bind(path) => {
                let bound = driver.access.bound_path(app_id, path, mode == VolumeMode::ReadWrite);
                let problem = match bound {
                    Some(directory) if directory.exists() => {
                        mounts.insert(
                            container_path.clone(),
                            ExternalMount::Volume { directory, populate: false },
                        );
                        continue;
                    }
                    Some(_) => "does not exist",
                    None => "is not bound for this app",
                };
                let directory = bramble_core::model::HostDirectory {
                    node: driver.name.clone(),
                    path: path.to_string(),
                };
                let restore = Operation::RestoreItem {
                    item: bramble_core::model::DataItem::Path(directory),
                    directory: None,
                };
                return Err(TerminalStatus::failed(format!(
                    "{path} {problem}. Run `bramble compose up -d` as root on {}, in the project's directory. \
             If its files are lost, first run `{restore}`",
                    driver.name
                )));
            }
            ExternalSource::Files(reference) => {
                let layers = files_layers(driver, reference, &|_| {}).await?;
                let own = work_dir.join(format!("files-{}", mounts.len()));
                let root = match (&layers[..], mode) {
                    ([layer], VolumeMode::ReadWrite) => {
                        copy_files(layer, &own).await.map_err(failed)?;
                        own
                    }
                    (_, VolumeMode::ReadWrite) => {
                        let problem =
                            format!("{reference} has two layers, so it must be mounted read-only");
                        return Err(TerminalStatus::error(problem));
                    }
                    ([layer], _) => layer.clone(),
                    _ => own,
                };
                ExternalMount::Files { root, layers }
            }
            ExternalSource::Loan(path) if driver.volumes.is_lent(Path::new(path)) => {
                ExternalMount::Volume { directory: path.into(), populate: false }
            }
            ExternalSource::Loan(_) => return Err(TerminalStatus::error("the backup has ended")),
            ExternalSource::DockerSocket => ExternalMount::DockerSocket,
            ExternalSource::Share(share) => {
                let address = reach(&share).await;
                let address =
                    address.map_err(|error| TerminalStatus::failed(unreachable(&share, &error)))?;
                ExternalMount::Share(share_mount(container_path, &share, address))
            }
        };
        mounts.insert(container_path.clone(), mount);
    }
    Ok(mounts)
}

/// Adds the options that `mount.nfs` and `mount.cifs` would add.
fn share_mount(container_path: &str, share: &NetworkShare, address: IpAddr) -> ShareMount {
    let mut options = share.options.clone();
    let version = share.option("vers").or(share.option("nfsvers"));
    let file_system = match share.protocol {
        ShareProtocol::Nfs => {
            match version {
                None => options.push("vers=4.1".into()),
                // Version 3 locks need rpc.statd, which a node does not run.
                Some("3") if !options.iter().any(|option| option == "lock") => {
                    options.push("nolock".into())
                }
                Some(_) => {}
            }
            options.push(format!("addr={address}"));
            "nfs"
        }
        ShareProtocol::Smb => {
            if share.option("username").or(share.option("user")).is_none() {
                options.extend(["username=guest".into(), "password=".into()]);
            }
            options.retain(|option| option != "guest");
            options.push(format!("ip={address}"));
            "cifs"
        }
    };
    let (container_path, source) = (container_path.to_string(), share.device());
    ShareMount { container_path, file_system: file_system.into(), source, options }
}
