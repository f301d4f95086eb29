//! The container driver: implements [`Driver`] on top of images, sandboxes, the container
//! runtime and the network.
//!
//! Owns the order of the steps that create and remove a task. The reconciler decides which tasks
//! should exist.

mod command_check;
mod connect;
mod docker_socket;
mod external;
mod image_check;
mod kv;
mod pod;
mod recover;

pub use docker_socket::DockerSockets;
pub use kv::KvSockets;

use crate::disk_bound;
use crate::executor::mesos::Journal;
use crate::fetch::Fetcher;
use crate::gateway::Gateway;
use crate::hardware::{Claims, Hardware};
use crate::images::{ImageOnDisk, Images, Login};
use crate::network::{Network, drain_connections};
use crate::reconciler::{
    Container, ContainerExit, Driver, Progress, RecoveredTask, TaskContainers, TerminalStatus,
    UNPLUGGED,
};
use crate::runtime::{
    ConfigError, Launch, LaunchDevice, LaunchImage, PodContext, Runtime, RuntimeError, TaskHandle,
};
use crate::sandboxes::{LogError, LogReader, Sandboxes};
use crate::secrets::{SecretStore, SecretsError};
use crate::volumes::Volumes;
use bramble_core::error_chain::chain;
use bramble_core::model::Permission;
use bramble_core::model::{
    Assignment, ExecutorUpdate, ExitReason, HealthCheck, PublishedPort, TaskId, TaskImage,
    TaskNetwork, TaskSpec, VolumeId, qualified_name,
};
use bramble_core::model::{OwnerId, Volume};
use bramble_io::SealError;
use bramble_protocol::is_admin_secret;
use bramble_protocol::message::AssignmentSet;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// Maximum lines and bytes of stderr reported for a failed task. They are stored in the cluster
/// state.
const LAST_OUTPUT_LINES: u32 = 5;
const LAST_OUTPUT_BYTES_MAX: usize = 500;

/// Creates and removes tasks as containers on this node.
pub struct ContainerDriver {
    pub runtime: Runtime,
    pub network: Arc<Network>,
    pub images: Arc<Images>,
    pub fetcher: Fetcher,
    pub sandboxes: Sandboxes,
    pub secret_store: SecretStore,
    pub volumes: Volumes,
    pub hardware: watch::Receiver<Arc<Hardware>>,
    pub claims: Claims,
    pub kv: KvSockets,
    pub docker_sockets: DockerSockets,
    /// The node's name, which is the host name of tasks on the host's network.
    pub name: String,
    pub access: crate::host_access::HostAccess,
    /// Serves DNS to containers.
    pub gateway: Gateway,
}

/// A container with its executor and, on the bridge, its address.
pub struct ManagedContainer {
    task_id: TaskId,
    runtime: Runtime,
    handle: TaskHandle,
    network: Arc<Network>,
    ip: Option<Ipv4Addr>,
    image_check: Option<HealthCheck>,
    /// A new version of the app may change the timeout.
    drain: Mutex<Drain>,
}

/// How a container's connections are drained before it is stopped.
#[derive(Clone, Default)]
struct Drain {
    /// Whether clients may connect to the container.
    has_clients: bool,
    /// The host ports on which clients reach the container.
    host_ports: Vec<u16>,
    timeout_ms: Option<u64>,
}

impl Drain {
    fn of(spec: &TaskSpec) -> Drain {
        let serves_network = spec.overlay.is_some() && !spec.check_ports.is_empty();
        Drain {
            has_clients: !spec.host_ports.is_empty() || serves_network,
            host_ports: spec.host_ports.clone(),
            timeout_ms: spec.drain_ms,
        }
    }
}

impl Container for ManagedContainer {
    async fn start(&self) -> Result<(), TerminalStatus> {
        self.handle.start().await.map_err(|error| runtime_failure(&error))
    }

    async fn resize(&self, spec: &TaskSpec) -> Result<(), TerminalStatus> {
        self.drain.lock().timeout_ms = spec.drain_ms;
        let resized = self.runtime.resize(self.task_id.as_str(), spec).await;
        resized.map_err(|error| runtime_failure(&error))
    }

    async fn renew(&self, until_ms: u64) {
        if let Err(error) = self.handle.renew(until_ms).await {
            // Without a renewal, the container is stopped when its lease expires.
            let error: &dyn Error = &error;
            tracing::debug!(task_id = %self.task_id, error, "failed to renew the executor's lease");
        }
    }

    async fn stop(&self, grace_ms: u64) {
        if let Err(error) = self.network.unpublish(&self.task_id).await {
            let error: &dyn Error = &error;
            tracing::debug!(task_id = %self.task_id, error, "failed to unpublish the ports of a stopping task");
        }
        let drain = self.drain.lock().clone();
        if grace_ms > 0 && (drain.has_clients || drain.timeout_ms.is_some()) {
            let ports = self.ip.is_none().then_some(&drain.host_ports[..]);
            drain_connections(self.handle.init().pid, ports, drain.timeout_ms).await;
        }
        if let Err(error) = self.handle.stop(grace_ms).await {
            // An executor that rejects a request is already exiting; `wait` reports the exit.
            let error: &dyn Error = &error;
            tracing::warn!(task_id = %self.task_id, error, "failed to send stop request to executor");
        }
    }

    async fn wait(&self) -> ContainerExit {
        match self.handle.wait().await {
            Some(record) => ContainerExit::Exited(record),
            None => {
                // No process may keep running after its task is reported as terminal.
                clean_runtime(&self.runtime, &self.task_id).await;
                ContainerExit::ExecutorDied
            }
        }
    }

    fn ip(&self) -> Option<String> {
        self.ip.map(|ip| ip.to_string())
    }

    fn image_check(&self) -> Option<HealthCheck> {
        self.image_check.clone()
    }
}

impl Driver for ContainerDriver {
    /// One entry for an app, or one per container for a pod, in definition order.
    type Image = Vec<Option<ImageOnDisk>>;
    type Container = TaskContainers<ManagedContainer>;

    fn image_digests(assignment: &Assignment, images: &Self::Image) -> BTreeMap<String, String> {
        let containers = assignment.spec.pod.iter().map(|task| &task.spec);
        let specs = containers.chain(assignment.spec.pod.is_empty().then_some(&assignment.spec));
        let digest = |(spec, image): (&TaskSpec, &Option<ImageOnDisk>)| {
            let name = &spec.image.as_ref().filter(|image| !image.is_pinned)?.reference;
            Some((qualified_name(name), image.as_ref()?.registry_digest.clone()?))
        };
        specs.zip(images).filter_map(digest).collect()
    }

    fn seal(
        &self,
        set: &mut AssignmentSet,
        current: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> Result<(), SealError> {
        self.secret_store.seal_assignments(set, current)
    }

    async fn wait_for_volumes(&self, assignment: &Assignment, progress: Progress<'_>) {
        if assignment.spec.mounted_volumes().next().is_some() {
            disk_bound::run(self.volumes.wait_for(&assignment.spec, progress)).await;
        }
        external::wait_for_servers(&assignment.spec, progress).await;
        external::wait_for_paths(self, &assignment.spec, progress).await;
    }

    async fn fetch(
        &self,
        assignment: &Assignment,
        progress: Progress<'_>,
    ) -> Result<Vec<Option<ImageOnDisk>>, TerminalStatus> {
        if assignment.spec.pod.is_empty() {
            return Ok(vec![self.fetch_one(assignment, progress).await?]);
        }
        pod::fetch(self, assignment, progress).await
    }

    async fn create(
        &self,
        assignment: &Assignment,
        images: Vec<Option<ImageOnDisk>>,
    ) -> Result<TaskContainers<ManagedContainer>, TerminalStatus> {
        if !assignment.spec.pod.is_empty() {
            return pod::create(self, assignment, images).await.map(TaskContainers::Pod);
        }
        let image = images.into_iter().next().flatten();
        let context = match &assignment.spec.network_of {
            Some(owner) => self.namespace_of(owner).await?,
            None => PodContext::default(),
        };
        let container = self.create_one(assignment, image, context).await?;
        let ip = match bridge_ports(assignment) {
            None => None,
            Some(ports) => match self.connect(assignment, &container.handle, ports).await {
                Ok(ip) => Some(ip),
                Err(failure) => {
                    self.clean(&assignment.task_id).await;
                    return Err(failure);
                }
            },
        };
        let gateway = self.host_address(assignment).await;
        if ip.is_some() {
            self.configure_dns(assignment, assignment).await;
        }
        Ok(TaskContainers::One(self.with_address(container, ip, gateway)))
    }

    async fn release(&self, task_id: &TaskId) {
        self.kv.close(task_id);
        if let Err(error) = self.network.detach(task_id).await {
            let error: &dyn Error = &error;
            tracing::warn!(%task_id, error, "failed to detach task from the network");
        }
    }

    async fn clean(&self, task_id: &TaskId) {
        self.docker_sockets.close(task_id);
        clean_runtime(&self.runtime, task_id).await;
        self.remove_work(task_id);
        self.claims.release(task_id);
        self.volumes.users().remove(task_id);
    }

    async fn recover(
        &self,
        assignments: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> BTreeMap<TaskId, RecoveredTask<TaskContainers<ManagedContainer>>> {
        let tasks = recover::recover(self, assignments).await;
        for (task_id, task) in &tasks {
            let is_live = matches!(task, RecoveredTask::Created(_) | RecoveredTask::Running(_));
            if let Some(assignment) = assignments.get(task_id).filter(|_| is_live) {
                self.volumes.users().add(task_id, &assignment.spec);
            }
        }
        tasks
    }

    async fn last_output(&self, task_id: &TaskId) -> String {
        let Ok(sandbox) = self.sandboxes.sandbox(task_id) else { return String::new() };
        let result = tokio::task::spawn_blocking(move || read_last_output(&sandbox)).await;
        // If the output cannot be read, the exit is reported without it.
        result.ok().and_then(Result::ok).unwrap_or_default()
    }

    fn held_devices(&self, task_id: &TaskId) -> Option<Vec<bramble_core::model::HeldDevice>> {
        self.claims.held_by(task_id)
    }

    fn executor_updates(&self, task_id: &TaskId) -> Vec<ExecutorUpdate> {
        let read = |work_dir: PathBuf| disk_bound::call(|| Journal::of(&work_dir).read());
        self.sandboxes.work_dir(task_id).map(read).unwrap_or_default()
    }

    fn retain_layers(&self, ids: BTreeSet<TaskId>) {
        self.sandboxes.layers.retain(ids);
    }

    async fn sweep(&self, keep: BTreeSet<TaskId>, listed_at: std::time::Instant) {
        let (sandboxes, runtime) = (self.sandboxes.clone(), self.runtime.clone());
        let sweep = move || {
            sandboxes.sweep(&keep, listed_at)?;
            sandboxes.layers.sweep(|| runtime.layers_in_use())
        };
        let swept = tokio::task::spawn_blocking(sweep).await;
        if let Ok(Err(error)) = swept {
            let error: &dyn Error = &error;
            tracing::warn!(error, "failed to remove the files of old tasks");
        }
    }

    async fn remove_volumes(&self, ids: BTreeSet<VolumeId>) -> BTreeSet<VolumeId> {
        disk_bound::run(self.volumes.remove_all(ids)).await
    }
}

impl ContainerDriver {
    async fn fetch_one(
        &self,
        assignment: &Assignment,
        progress: Progress<'_>,
    ) -> Result<Option<ImageOnDisk>, TerminalStatus> {
        // Fetch files before the image, because they may contain the registry credentials.
        self.fetch_files(assignment, progress).await?;
        external::fetch_files_images(self, &assignment.spec, progress).await?;
        let Some(image) = &assignment.spec.image else { return Ok(None) };
        let login = self.secret_store.login(&assignment.spec);
        let login = login.map_err(|error| secrets_failure(&error))?;
        let login = login.or_else(|| self.fetched_login(assignment));
        let TaskImage { reference, force_pull, digests, .. } = image;
        let ensuring =
            self.images.ensure(reference, digests, *force_pull, login.as_ref(), progress);
        let mut result = ensuring.await;
        if assignment.spec.secrets.iter().any(|secret| is_admin_secret(&secret.source))
            && let Ok(found) = result
        {
            result =
                Box::pin(self.images.verify_origin(image, found, login.as_ref(), progress)).await;
        }
        if image.is_pinned && result.is_ok() {
            self.images.claim_tag(reference).await;
        }
        Ok(Some(result.map_err(|error| image_failure(&image.reference, &error))?))
    }

    /// Returns the registry credentials that a task fetched into its sandbox, in `docker login`
    /// format. This is how Marathon apps authenticate to private registries.
    fn fetched_login(&self, assignment: &Assignment) -> Option<Login> {
        if assignment.spec.fetch.is_empty() {
            return None;
        }
        let sandbox = self.sandboxes.sandbox(&assignment.task_id).ok()?;
        [".docker/config.json", ".dockercfg"].into_iter().find_map(|name| {
            let docker_config = std::fs::read(sandbox.join(name)).ok()?;
            Some(Login { name: format!("{name} of the sandbox"), docker_config })
        })
    }

    async fn fetch_files(
        &self,
        assignment: &Assignment,
        progress: Progress<'_>,
    ) -> Result<(), TerminalStatus> {
        let files = &assignment.spec.fetch;
        if files.is_empty() {
            return Ok(());
        }
        let created = disk_bound::call(|| self.sandboxes.create(&assignment.task_id));
        let (sandbox, _) = created.map_err(|error| TerminalStatus::failed(chain(&error)))?;
        let fetched = disk_bound::run(self.fetcher.fetch(files, &sandbox, progress)).await;
        fetched.map_err(|error| TerminalStatus::failed(chain(&error)))
    }

    async fn launch(
        &self,
        assignment: &Assignment,
        image: Option<ImageOnDisk>,
        pod: PodContext,
    ) -> Result<Launch, TerminalStatus> {
        let task_id = &assignment.task_id;
        let secrets =
            self.secret_store.open(&assignment.spec).map_err(|error| secrets_failure(&error))?;
        let failed = |error: &dyn Error| TerminalStatus::failed(chain(error));
        // Remove files left by an earlier, interrupted creation.
        self.sandboxes.remove_work(task_id).map_err(|error| failed(&error))?;
        let (sandbox, work_dir) = self.sandboxes.create(task_id).map_err(|error| failed(&error))?;
        self.volumes.users().add(task_id, &assignment.spec);
        let external = Box::pin(external::resolve(self, assignment, &work_dir)).await?;
        let volumes = assignment.spec.local_volumes.iter().map(|volume| {
            let directory = self.volumes.ensure(&volume.id);
            directory.map(|directory| (volume.container_path.clone(), directory))
        });
        let mut volumes: BTreeMap<_, _> =
            volumes.collect::<Result<_, _>>().map_err(|error| failed(&error))?;
        // As in Mesos, a framework's relative host path is in the sandbox.
        for volume in assignment
            .spec
            .volumes
            .iter()
            .filter(|_| matches!(assignment.app_id.owner(), OwnerId::Framework(_)))
        {
            if let Volume::Host { host_path, .. } = volume
                && !host_path.starts_with('/')
            {
                let source = self
                    .sandboxes
                    .volume_source(task_id, host_path)
                    .map_err(|error| failed(&error))?;
                volumes.insert(host_path.clone(), source);
            }
        }
        let devices = self.devices(assignment)?;
        let bridged = matches!(assignment.spec.network, TaskNetwork::Bridge(_));
        let shared_hostname = pod
            .owner_dir
            .as_ref()
            .and_then(|dir| std::fs::read_to_string(dir.join("hostname")).ok());
        let hostname = match shared_hostname {
            Some(hostname) => hostname.trim_end().into(),
            None if bridged => assignment.instance_id.hostname(),
            None => self.name.clone(),
        };
        let layer = assignment.spec.layer.as_ref().zip(image.as_ref());
        let layer = layer.map(|(id, image)| self.sandboxes.layers.prepare(id, &image.layers));
        Ok(Launch {
            layer: layer.transpose().map_err(|error| failed(&error))?,
            image: image.map(launch_image),
            sandbox,
            work_dir,
            volumes,
            external,
            hostname,
            secrets,
            devices,
            allow_host_volumes: self.access.allows(Permission::HostVolumes),
            allow_privileged: self.access.allows(Permission::Privileged),
            pod,
            builtin: None,
            assignment: assignment.clone(),
        })
    }

    /// Claims a task's devices and resolves them to their current device nodes.
    fn devices(&self, assignment: &Assignment) -> Result<Vec<LaunchDevice>, TerminalStatus> {
        let hardware = self.hardware.borrow().clone();
        let (mut requested, mut devices) = (assignment.spec.devices.clone(), Vec::new());
        for device in &mut requested {
            let unplugged = || TerminalStatus::failed(format!("device {}: {UNPLUGGED}", device.id));
            let local = hardware.device(&device.held.key).ok_or_else(unplugged)?;
            device.held.key.clone_from(&local.offered.key);
            devices.push(LaunchDevice { nodes: local.nodes.clone(), path: device.path.clone() });
        }
        let claimed = self.claims.claim(&assignment.task_id, &requested);
        claimed.map_err(|error| TerminalStatus::failed(error.to_string()))?;
        Ok(devices)
    }

    /// Creates one container, not yet connected to the bridge; leaves nothing behind if that fails.
    async fn create_one(
        &self,
        assignment: &Assignment,
        image: Option<ImageOnDisk>,
        pod: PodContext,
    ) -> Result<ManagedContainer, TerminalStatus> {
        let task_id = &assignment.task_id;
        let spec = &assignment.spec;
        let check =
            image.as_ref().and_then(|i| image_check::from_image(&i.config.healthcheck, spec));
        let created = match disk_bound::run(self.launch(assignment, image, pod)).await {
            Ok(launch) => {
                self.runtime.create(launch).await.map_err(|error| runtime_failure(&error))
            }
            Err(failure) => Err(failure),
        };
        match created {
            Ok(handle) => {
                if let Err(error) = self.docker_sockets.open(assignment, &handle).await {
                    self.clean(task_id).await;
                    return Err(TerminalStatus::failed(format!(
                        "failed to open the Docker socket: {error}"
                    )));
                }
                if let (Some(check), Ok(dir)) = (check, self.runtime.task_dir(task_id.as_str())) {
                    image_check::save(&dir, &check);
                }
                Ok(self.wrap_container(task_id, handle, Drain::of(spec)))
            }
            Err(failure) => {
                self.remove_work(task_id);
                self.claims.release(task_id);
                self.volumes.users().remove(task_id);
                Err(failure)
            }
        }
    }

    fn wrap_container(
        &self,
        task_id: &TaskId,
        handle: TaskHandle,
        drain: Drain,
    ) -> ManagedContainer {
        let (runtime, network) = (self.runtime.clone(), Arc::clone(&self.network));
        let dir = self.runtime.task_dir(task_id.as_str()).ok();
        let image_check = dir.and_then(|dir| image_check::load(&dir));
        let (task_id, drain) = (task_id.clone(), Mutex::new(drain));
        ManagedContainer { task_id, runtime, handle, network, ip: None, image_check, drain }
    }

    fn remove_work(&self, task_id: &TaskId) {
        if let Err(error) = disk_bound::call(|| self.sandboxes.remove_work(task_id)) {
            let error: &dyn Error = &error;
            tracing::warn!(%task_id, error, "failed to remove work directory");
        }
    }
}

/// Returns the last lines of a sandbox's `stderr`.
fn read_last_output(sandbox: &Path) -> Result<String, LogError> {
    let mut reader = LogReader::open(sandbox, "stderr", Some(LAST_OUTPUT_LINES))?;
    let (mut output, mut chunk) = (Vec::new(), reader.read()?);
    while !chunk.is_empty() {
        output.extend_from_slice(&chunk);
        output.drain(..output.len().saturating_sub(LAST_OUTPUT_BYTES_MAX));
        chunk = reader.read()?;
    }
    Ok(String::from_utf8_lossy(&output).trim().to_string())
}

/// Returns the published ports of a task that has its own network namespace.
fn bridge_ports(assignment: &Assignment) -> Option<&[PublishedPort]> {
    match &assignment.spec.network {
        TaskNetwork::Host => None,
        TaskNetwork::Bridge(_) if assignment.spec.network_of.is_some() => None,
        TaskNetwork::Bridge(ports) => Some(ports),
    }
}

fn launch_image(image: ImageOnDisk) -> LaunchImage {
    let ImageOnDisk { layers, config, owners, .. } = image;
    let non_empty = |text: String| (!text.is_empty()).then_some(text);
    LaunchImage {
        layers,
        entrypoint: config.entrypoint,
        cmd: config.cmd,
        env: config.env,
        user: non_empty(config.user),
        working_dir: non_empty(config.working_dir),
        stop_signal: config.stop_signal,
        volumes: config.volumes.into_keys().collect(),
        owners,
    }
}

async fn clean_runtime(runtime: &Runtime, task_id: &TaskId) {
    if let Err(error) = runtime.clean(task_id.as_str()).await {
        let error: &dyn Error = &error;
        tracing::error!(%task_id, error, "failed to clean up task");
    }
}

/// Adds the image reference to an error that lacks it. Registry errors include it; disk errors do
/// not.
fn image_failure(reference: &str, error: &crate::images::ImageError) -> TerminalStatus {
    let message = error.reason_for(reference);
    TerminalStatus { reason: ExitReason::ImagePullFailed, ..TerminalStatus::failed(message) }
}

fn secrets_failure(error: &SecretsError) -> TerminalStatus {
    match error {
        SecretsError::NotText { .. } => TerminalStatus::error(chain(error)),
        error => TerminalStatus::failed(chain(error)),
    }
}

fn runtime_failure(error: &RuntimeError) -> TerminalStatus {
    match error {
        // This node rejects the task, so retrying here would not help.
        RuntimeError::Config(
            error @ (ConfigError::HostVolume { .. }
            | ConfigError::Privileged
            | ConfigError::VolumeKind(_)
            | ConfigError::VolumePath { .. }
            | ConfigError::Parameter(_)
            | ConfigError::NoCommand
            | ConfigError::Environment(_)),
        ) => TerminalStatus::error(chain(error)),
        error => TerminalStatus::failed(chain(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::TaskState;

    #[test]
    fn forbidden_config_is_task_error_and_the_rest_is_task_failed() {
        let status = runtime_failure(&RuntimeError::Config(ConfigError::Privileged));
        assert_eq!(status.state, TaskState::Error);
        assert!(status.message.contains("allow-privileged=true"), "{}", status.message);
        let status = runtime_failure(&RuntimeError::NotCreated("no space left".into()));
        assert_eq!(status.state, TaskState::Failed);
    }
}
