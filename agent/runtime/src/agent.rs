//! The agent: initializes its components, recovers the previous process's tasks, then serves.

use crate::clock::{self, ClockError};
use crate::config::AgentConfig;
use crate::container_check::ContainerCheck;
use crate::driver::{ContainerDriver, DockerSockets, KvSockets};
use crate::fetch::{Fetcher, OpenError};
use crate::gateway::{Gateway, HostState};
use crate::hardware::{Claims, Hardware, HardwareWatcher};
use crate::host_access::HostAccess;
use crate::host_monitor::HostMonitor;
use crate::images::{ImageError, Images, ImagesConfig, InUse};
use crate::inventory::{self, ATTRIBUTE_NO_MEMORY_CGROUP, InventoryError};
use crate::ledger::{DAMAGED_DIR, Ledger, LedgerError};
use crate::network::{Network, NetworkConfig, NetworkError};
use crate::offers::Withheld;
use crate::peers::PeerServer;
use crate::reconciler::{LocalTask, ReconcileError, Reconciler, ReconcilerHandle};
use crate::runtime::{Runtime, RuntimeConfig, RuntimeError, tasks_in};
use crate::sandboxes::{SandboxError, Sandboxes, work_root};
use crate::secrets::SecretStore;
use crate::session::{self, SessionContext};
use crate::streams::{InitClient, Streams};
use crate::usage::{History, UsageMeter};
use crate::volumes::{HostDisk, VolumeError, Volumes};
use bramble_core::model::{AdvertisedAddress, Agent as AgentRecord, KvSupport, NodeId, Permission};
use bramble_core::model::{HostAlert, NodeSettings};
use bramble_net::{Endpoint, Link, Links, NodeKey};
use bramble_protocol::secret::Secret;
use bramble_protocol::usage::UsageReport;
use bramble_storage::{DurableError, write_private};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use thiserror::Error;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Name of the file in the run directory that holds the ID of the node that owns the directory.
const OWNER_FILE: &str = "node";

#[derive(Debug, Error)]
pub enum AgentError {
    #[error("failed to create {}", path.display())]
    Directory {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("failed to read the boot ID")]
    Clock(#[from] ClockError),
    #[error("failed to detect the node's resources")]
    Inventory(#[from] InventoryError),
    #[error("failed to open the agent's ledger")]
    Ledger(#[from] LedgerError),
    #[error("failed to open the sandbox directory")]
    Sandboxes(#[from] SandboxError),
    #[error("failed to open the volume directory")]
    Volumes(#[from] VolumeError),
    #[error("failed to initialize the container runtime")]
    Runtime(#[from] RuntimeError),
    #[error("failed to open the image store")]
    Images(#[from] ImageError),
    #[error(
        "the run directory {} holds tasks of another node ({owner}): start with another \
         --run-dir, or run `bramble down` with that node's data directory first",
        path.display()
    )]
    RunDirectory { path: PathBuf, owner: String },
    #[error("failed to record the owner of the run directory")]
    Owner(#[source] DurableError),
    #[error("failed to initialize the artifact fetcher")]
    Fetcher(#[from] OpenError),
    #[error("failed to set up the container network")]
    Network(#[source] NetworkError),
    #[error("failed to tear down the container network")]
    CloseNetwork(#[source] NetworkError),
    #[error("request to the agent failed")]
    Reconcile(#[from] ReconcileError),
}

/// An agent that has recovered its node's tasks. Dropping it leaves containers running.
pub struct Agent {
    record: AgentRecord,
    reconciler: Reconciler<ContainerDriver>,
    reconciling: ReconcilerHandle,
    streams: Arc<Streams>,
    network: Arc<Network>,
    peers: Arc<PeerServer>,
    watcher: HardwareWatcher,
    advertised: Option<String>,
    withheld: Withheld,
    reach: watch::Sender<AdvertisedAddress>,
    gateway: Gateway,
    /// The binary that runs the gateway.
    executable: PathBuf,
    check: ContainerCheck,
    /// Cancelled once the first container check has finished or is overdue.
    checked: CancellationToken,
}

/// Handle to a running agent, used to stop its tasks and to hand it peer connections.
#[derive(Clone)]
pub struct AgentHandle {
    reconciling: ReconcilerHandle,
    network: Arc<Network>,
    peers: Arc<PeerServer>,
    reach: watch::Receiver<AdvertisedAddress>,
    gateway: Gateway,
    meter: UsageMeter,
    volumes: Volumes,
    access: HostAccess,
    checked: CancellationToken,
    /// False in trial mode, where the host's interfaces and rules may belong to another node.
    owns_network: bool,
}

impl AgentHandle {
    /// Waits briefly for the first container check, and returns its failures.
    pub async fn check_failures(&self) -> Vec<HostAlert> {
        self.checked.cancelled().await;
        let mut alerts = self.meter.hardware.borrow().vitals.alerts.clone();
        alerts.retain(|alert| alert.kind.blocks().is_some());
        alerts
    }

    pub fn host_access(&self) -> &HostAccess {
        &self.access
    }

    /// Returns the resource usage of this node and its tasks so far.
    pub async fn measure(&self) -> UsageReport {
        self.meter.measure().await
    }

    /// Stops every task with its grace period, waits for all to exit, and starts no new ones. The
    /// tasks are reported as killed ("node went down"). Their assignments are retained, so the
    /// cluster replaces them without delay when the node returns.
    ///
    /// # Errors
    /// The agent is no longer running, or its network cannot be removed.
    pub async fn stop_all(&self) -> Result<(), AgentError> {
        self.reconciling.stop_all().await?;
        self.volumes.close().await;
        if self.owns_network {
            self.network.close().await.map_err(AgentError::CloseNetwork)?;
        }
        Ok(())
    }

    /// Returns the certificates of this node's API, by host.
    pub fn api_certificates(&self) -> std::collections::BTreeMap<String, Secret> {
        self.gateway.api_certificates()
    }

    /// Stops the gateway. Call this after the agent has exited, when nothing needs the gateway.
    pub async fn stop_gateway(&self) {
        if self.owns_network {
            self.gateway.stop().await;
        }
    }

    /// Returns whether other nodes may depend on this node's gateway to reach each other.
    pub fn relays_traffic(&self) -> bool {
        self.gateway.overlay_status().borrow().is_relay
    }

    /// Serves a connection from another node until it closes.
    pub async fn serve_peer(&self, link: Link) {
        self.peers.serve(link).await;
    }

    /// Returns every task assigned to this agent, as recorded on this node.
    ///
    /// # Errors
    /// The agent is no longer running.
    pub async fn tasks(&self) -> Result<Vec<LocalTask>, AgentError> {
        Ok(self.reconciling.tasks().await?)
    }

    /// Returns the addresses of this node's tasks, as last reported to a leader.
    pub fn reach(&self) -> AdvertisedAddress {
        self.reach.borrow().clone()
    }

    /// Returns the number of non-terminal tasks.
    pub fn running(&self) -> usize {
        self.reconciling.task_states.active_count()
    }

    /// Returns whether any task holds a lease, and so may run only while a master is reachable.
    pub fn has_leases(&self) -> bool {
        self.reconciling.allocated.borrow().leased
    }
}

impl Agent {
    /// Initializes the agent's components and recovers its state: adopts running tasks, and reports
    /// and cleans up exited tasks.
    ///
    /// # Errors
    /// A component cannot be opened, for example because another agent is using it.
    pub async fn open(config: AgentConfig, key: &NodeKey) -> Result<Agent, AgentError> {
        let node_id = &key.node_id();
        let data = config.data_dir.join("agent");
        std::fs::create_dir_all(&data)
            .map_err(|source| AgentError::Directory { path: data.clone(), source })?;
        let boot_id = clock::boot_id()?;
        let (record, memory_limits) = record(&config, node_id)?;
        let advertised = config.advertise_host.clone();
        let (allow_host_volumes, allow_privileged) =
            (config.allow_host_volumes, config.allow_privileged);
        let access = HostAccess::open(
            &data,
            NodeSettings { allow_host_volumes, allow_privileged, ..<_>::default() },
        );
        let withheld = withheld(&config, access.clone());
        let fetch_access = access.clone();
        let gateway = Gateway::open(&config, &data, key);
        let watcher = HardwareWatcher::new(&config.sysfs, &config.data_dir, memory_limits);
        let (ledger, contents) = Ledger::open(&data, &config.run_dir)?;
        let (work_root, images_dir) = if config.isolation.has_containers() {
            (
                work_root::prepare(&config.data_dir, &config.run_dir),
                work_root::prepare_images(&config.data_dir),
            )
        } else {
            (&*config.data_dir, config.data_dir.join(work_root::IMAGES_DIR))
        };
        let sandboxes = Sandboxes::open(&config.data_dir, work_root)?;
        let runtime = Runtime::open(RuntimeConfig {
            run_dir: config.run_dir.clone(),
            executable: config.executable.clone(),
            cgroup_parent: config.cgroup_parent,
            allow_host_volumes: allow_host_volumes != Some(false),
            allow_privileged: allow_privileged != Some(false),
            isolation: config.isolation,
            log_bytes_max: config.log_bytes_max,
            memory_bytes: crate::runtime::tasks_limit(record.total.mem_bytes),
        })?;
        claim(&config.run_dir, node_id)?;
        let check = ContainerCheck::new(runtime.clone(), &config.run_dir, work_root);
        check.clean().await;
        let images = ImagesConfig {
            insecure_registries: config.insecure_registries,
            docker_config: config.docker_config,
        };
        let images = Arc::new(Images::open(&images_dir, images)?);
        let volumes = Volumes::open(
            &config.data_dir,
            &config.run_dir,
            Arc::new(HostDisk),
            Some(Arc::clone(&images)),
        )?;
        let network = NetworkConfig {
            bridge: config.bridge,
            subnet: config.subnet,
            state_dir: data.clone(),
            run_dir: config.run_dir.clone(),
        };
        let network = Arc::new(Network::open(network).map_err(AgentError::Network)?);
        let driver = Arc::new(ContainerDriver {
            gateway: gateway.clone(),
            runtime: runtime.clone(),
            network: Arc::clone(&network),
            images: Arc::clone(&images),
            fetcher: Fetcher::open(&config.data_dir.join("fetch"), move || {
                fetch_access.allows(Permission::HostVolumes)
            })?,
            sandboxes: sandboxes.clone(),
            secret_store: SecretStore::new(key),
            volumes: volumes.clone(),
            hardware: watcher.watch(),
            claims: Claims::default(),
            kv: KvSockets::new(config.kv_server),
            docker_sockets: DockerSockets::new(config.docker_server),
            name: config.name,
            access: access.clone(),
        });
        let (reconciler, reconciling) =
            Reconciler::recover(driver, ledger, contents, boot_id).await;
        // Adopted containers send their DNS queries to the bridge address.
        if let Some(subnet) = network.subnet().await {
            gateway.serve_bridge(subnet.gateway(), subnet.prefix());
        }
        let task_states = Arc::clone(&reconciling.task_states);
        let peers = PeerServer::new(Arc::clone(&images), record.name.clone());
        let meter = UsageMeter {
            runtime: runtime.clone(),
            reconciling: reconciling.clone(),
            data_dir: config.data_dir.clone(),
            sysfs: config.sysfs,
            run_dir: config.run_dir,
            hardware: watcher.watch(),
            history: Arc::new(History::load(&config.data_dir).into()),
            ended: Arc::default(),
        };
        let streams = Arc::new(Streams {
            meter,
            runtime,
            images,
            sandboxes,
            volumes,
            access,
            task_states,
            system: InitClient::new(&config.data_dir),
            endpoint: OnceLock::new(),
        });
        let peers = Arc::new(peers.with_local_requests(node_id.clone(), Arc::clone(&streams)));
        let advertised_address = watch::Sender::default();
        Ok(Agent {
            record,
            reconciler,
            reconciling,
            streams,
            network,
            peers,
            watcher,
            advertised,
            withheld,
            reach: advertised_address,
            gateway,
            executable: config.executable,
            check,
            checked: CancellationToken::new(),
        })
    }

    /// Returns a handle that can stop all tasks while the agent runs.
    pub fn handle(&self) -> AgentHandle {
        AgentHandle {
            reconciling: self.reconciling.clone(),
            network: Arc::clone(&self.network),
            peers: Arc::clone(&self.peers),
            reach: self.reach.subscribe(),
            gateway: self.gateway.clone(),
            meter: self.streams.meter.clone(),
            volumes: self.streams.volumes.clone(),
            access: self.streams.access.clone(),
            checked: self.checked.clone(),
            owns_network: self.streams.runtime.isolation().has_containers(),
        }
    }

    /// Runs the agent until `shutdown` is cancelled, whether or not there is a leader. Missing
    /// images are requested from other nodes over `links`. `start` is reported to the leader's journal.
    pub async fn serve(
        self,
        endpoint: Arc<Endpoint>,
        links: Arc<Links>,
        start: Option<bramble_protocol::journal::NodeStart>,
        shutdown: CancellationToken,
    ) {
        let Agent {
            record: agent,
            reconciling,
            streams,
            network,
            watcher,
            advertised,
            withheld,
            reach: advertised_address,
            gateway,
            executable,
            ..
        } = self;
        let gateway_task = gateway.clone().supervise(
            executable,
            HostState {
                reach: advertised_address.subscribe(),
                allocated: reconciling.allocated.clone(),
                published: network.published(),
                runtime: streams.runtime.clone(),
                directory: Arc::clone(links.directory()),
            },
        );
        let (gateway_task, gateway_to_save) = (tokio::spawn(gateway_task), gateway.clone());
        let hardware = watcher.watch();
        let device_task = tokio::spawn(follow_devices(hardware.clone(), reconciling.clone()));
        let monitor = HostMonitor {
            sandboxes: streams.sandboxes.clone(),
            network,
            gateway: gateway.clone(),
            runtime: streams.runtime.clone(),
            volumes: streams.volumes.clone(),
            allocated: reconciling.allocated.clone(),
            damaged_ledger: streams.meter.data_dir.join("agent").join(DAMAGED_DIR),
            sysfs: streams.meter.sysfs.clone(),
            access: streams.access.clone(),
            run_dir: streams.meter.run_dir.clone(),
            data_dir: streams.meter.data_dir.clone(),
            alerts: watcher.alerts(),
            pressure: watcher.pressure(),
        };
        let check_task = tokio::spawn(
            self.check.clone().run_until_passed(watcher.alerts(), self.checked.clone()),
        );
        let monitor_task = tokio::spawn(monitor.run());
        let hardware_task = tokio::spawn(watcher.run());
        let meter = streams.meter.clone();
        let meter_task = tokio::spawn(meter.clone().record_history());
        let image_gc_task =
            tokio::spawn(garbage_collect_images(&streams, &reconciling, hardware.clone()));
        let directory = Arc::clone(links.directory());
        self.peers.record_leaders_in(Arc::clone(&directory));
        let volumes = streams.volumes.clone();
        volumes.connect(links.clone());
        streams.images.enable_peer_fetch(links, NodeId::new(agent.id.as_str()));
        // Cannot already be set, because `serve` consumes the agent.
        let _ = streams.endpoint.set(endpoint.clone());
        let session_context = SessionContext {
            start: start.into(),
            disk: <_>::default(),
            agent,
            hardware,
            reconciling,
            streams,
            directory,
            withheld,
            advertised,
            reach: advertised_address,
            gateway,
        };
        // The session runs in its own async task, so that neither it nor the reconciler delays the
        // other's shutdown.
        let session = session::maintain(endpoint, session_context, shutdown.clone());
        let session = tokio::spawn(async move {
            self.checked.cancelled().await;
            session.await;
        });
        self.reconciler.run(shutdown).await;
        if let Err(error) = session.await {
            tracing::error!(%error, "session task exited unexpectedly");
        }
        volumes.stop_replication();
        gateway_task.abort();
        gateway_to_save.save();
        hardware_task.abort();
        image_gc_task.abort();
        monitor_task.abort();
        meter_task.abort();
        meter.save_history().await;
        device_task.abort();
        check_task.abort();
        if check_task.await.is_err() {
            self.check.clean().await;
        }
    }

    /// Stops every task on a node whose agent is not running (`bramble down` after Ctrl-C). Returns
    /// the number of tasks stopped.
    ///
    /// # Errors
    /// See [`Agent::open`] and [`AgentHandle::stop_all`].
    pub async fn stop_all(config: AgentConfig, key: &NodeKey) -> Result<usize, AgentError> {
        let mut agent = Agent::open(config, key).await?;
        agent.reconciler.disable_starts();
        let handle = agent.handle();
        let runtime = agent.streams.runtime.clone();
        let running_count = handle.running();
        let shutdown = CancellationToken::new();
        let reconciler_task = tokio::spawn(agent.reconciler.run(shutdown.clone()));
        let stopped = handle.stop_all().await;
        shutdown.cancel();
        if let Err(error) = reconciler_task.await {
            tracing::error!(%error, "reconciler exited unexpectedly");
        }
        handle.stop_gateway().await;
        runtime.remove_parent();
        work_root::release(&handle.meter.run_dir);
        stopped.map(|()| running_count)
    }
}

/// Runs the image store's garbage collection with what this node's tasks use.
fn garbage_collect_images(
    streams: &Streams,
    reconciling: &ReconcilerHandle,
    hardware: watch::Receiver<Arc<Hardware>>,
) -> impl Future<Output = ()> + use<> {
    let (runtime, allocated) = (streams.runtime.clone(), reconciling.allocated.clone());
    let usage = move || {
        let references = allocated.borrow().images.clone();
        InUse { layers: runtime.layers_in_use(), references }
    };
    let data_dir = streams.meter.data_dir.clone();
    let is_full = move || crate::hardware::is_disk_nearly_full(&data_dir);
    streams.images.clone().collect_garbage(Box::new(usage), is_full, hardware)
}

/// Stops tasks whose devices were unplugged, including devices removed while the agent was down.
async fn follow_devices(
    mut hardware: watch::Receiver<Arc<Hardware>>,
    reconciling: ReconcilerHandle,
) {
    loop {
        let current = hardware.borrow_and_update().clone();
        let keys = current.devices.iter().map(|device| device.offered.key.clone()).collect();
        reconciling.devices(keys).await;
        if hardware.changed().await.is_err() {
            return;
        }
    }
}

/// Checks that a node may use a run directory. If the directory held another node's tasks, this
/// agent would treat them as unassigned and stop them.
///
/// # Errors
/// The directory holds another node's tasks, or cannot be read.
pub fn check_run_dir(run_dir: &Path, node_id: &NodeId) -> Result<(), AgentError> {
    if let Ok(owner) = std::fs::read_to_string(run_dir.join(OWNER_FILE))
        && owner != node_id.as_str()
        && !tasks_in(run_dir)?.is_empty()
    {
        return Err(AgentError::RunDirectory { path: run_dir.to_path_buf(), owner });
    }
    Ok(())
}

/// Records this node as the owner of the run directory.
fn claim(run_dir: &Path, node_id: &NodeId) -> Result<(), AgentError> {
    check_run_dir(run_dir, node_id)?;
    let path = run_dir.join(OWNER_FILE);
    // A restart must not need free space.
    if std::fs::read_to_string(&path).is_ok_and(|owner| owner == node_id.as_str()) {
        return Ok(());
    }
    // Write atomically: a partial ID left by a killed process would not match this node.
    write_private(&path, node_id.as_str().as_bytes()).map_err(AgentError::Owner)
}

/// Returns the ports and permissions that this node does not offer to tasks.
fn withheld(config: &AgentConfig, access: HostAccess) -> Withheld {
    let kv = if config.host_kv { KvSupport::Host } else { KvSupport::Tasks };
    Withheld {
        ports: config.own_ports.clone(),
        access: Some(access),
        api_port: config.api_port,
        kv,
        isolation: config.isolation,
    }
}

/// Returns the record that this agent registers with, and whether memory limits are enforced.
fn record(config: &AgentConfig, node_id: &NodeId) -> Result<(AgentRecord, bool), AgentError> {
    let detected = inventory::measure(&config.data_dir, &config.resources)?;
    let mut attributes = config.attributes.clone();
    if !detected.memory_cgroup {
        let (name, value) = ATTRIBUTE_NO_MEMORY_CGROUP;
        attributes.entry(name.into()).or_insert_with(|| value.into());
    }
    let record = AgentRecord {
        id: node_id.agent(),
        name: config.name.clone(),
        total: detected.total,
        ports: detected.ports,
        attributes,
        reachable: true,
        reach: <_>::default(),
        tunnel: None,
        registry_logins: Vec::new(),
        storage: None,
        level: bramble_core::level::LEVEL,
    };
    Ok((record, detected.memory_cgroup && config.isolation.has_containers()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_directory_with_tasks_cannot_change_owner() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let (first, other) = (NodeId::new("one"), NodeId::new("other"));
        claim(dir.path(), &first).expect("the directory is unowned");
        std::fs::create_dir_all(dir.path().join("tasks/web.1")).expect("a task");
        claim(dir.path(), &first).expect("the owner can claim it again");
        let error = claim(dir.path(), &other).expect_err("another node owns it").to_string();
        assert!(error.contains("(one)"), "{error}");
        std::fs::remove_dir_all(dir.path().join("tasks")).expect("removes the tasks");
        claim(dir.path(), &other).expect("an empty directory may change owner");
        std::fs::create_dir_all(dir.path().join("tasks/web.2")).expect("a task");
        assert!(claim(dir.path(), &first).is_err());
    }
}
