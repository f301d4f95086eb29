//! Supervises and configures this node's gateway, the process that serves the cluster's DNS names
//! and service ports.
//!
//! The gateway outlives the agent. A new agent finds it through its socket. A gateway that runs a
//! different binary is replaced and hands over its sockets.

mod adoption;
mod cache;
mod dns;
mod liveness;
mod overlay;

use crate::config::{AgentConfig, DnsAccess};
use crate::network::{PortMaps, Transport};
use crate::reconciler::Allocated;
use crate::runtime::Runtime;
use bramble_core::model::ServiceAccess;
use bramble_core::model::{AdvertisedAddress, HostAlert, TunnelEndpoint};
use bramble_core::services::ServiceTable;
use bramble_net::{Directory, NodeKey, read_frame, remove_table, write_frame};
use bramble_protocol::api_host;
use bramble_protocol::gateway::{
    FromGateway, GATEWAY_SOCKET, NodeNetwork, OverlayIdentity, OverlayStatus, PortForward,
    ToGateway,
};
use bramble_protocol::message::{
    CertificateUpdate, ServiceUpdate, ServiceUpdateAssembler, TableDigest,
};
use bramble_protocol::secret::Secret;
use cache::GatewayCache;
use dns::{Redirect, overlay_listener};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

/// Minimum interval between writes of the on-disk cache.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// The interval while the addresses of apps on networks differ from the cache. A node that boots
/// without a master can attach only the tasks that its cache lists.
const MEMBERS_SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum wait for a gateway to start.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between attempts to start the gateway.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The gateway's desired configuration and reported status. Clones share the same state.
#[derive(Clone)]
pub struct Gateway {
    /// The node's name.
    name: String,
    run_dir: PathBuf,
    dns_access: DnsAccess,
    services: ServiceAccess,
    /// Name of the nftables table that holds the service port rules.
    nft_table: String,
    table: watch::Sender<NumberedTable>,
    certificates: watch::Sender<BTreeMap<String, Secret>>,
    cache: Arc<Mutex<GatewayCache>>,
    received: Arc<Mutex<Received>>,
    /// The bridge address, which containers use as their DNS server, and the subnet's prefix
    /// length.
    bridge: watch::Sender<Option<(Ipv4Addr, u8)>>,
    dns_redirect: watch::Sender<Redirect>,
    dns_listeners: watch::Sender<DnsListeners>,
    /// Service ports in use by other processes on this host.
    occupied: watch::Sender<Vec<u16>>,
    /// Sequence number of the service table that the gateway currently routes by.
    applied_table: watch::Sender<u64>,
    /// Whether the current leader has sent a table. It does not know the numbers of earlier leaders' tables.
    numbered: watch::Sender<bool>,
    alert: watch::Sender<Option<HostAlert>>,
    cluster_address_alert: watch::Sender<Option<HostAlert>>,
    identity: OverlayIdentity,
    endpoint: TunnelEndpoint,
    overlay: watch::Sender<OverlayStatus>,
}

/// A service table and the sequence number that the leader assigned to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct NumberedTable {
    table: ServiceTable,
    number: u64,
}

/// The state of the updates from the leader.
struct Received {
    /// The table to which the leader's next update applies. The leader knows it by its digest, so
    /// a table adopted from the gateway must not replace it.
    table: ServiceTable,
    assembler: ServiceUpdateAssembler,
    /// Whether a leader has sent certificates since the agent started.
    has_certificates: bool,
}

/// Host state that the agent passes on to the gateway.
#[derive(Clone)]
pub struct HostState {
    /// The address at which other nodes reach this node.
    pub reach: watch::Receiver<AdvertisedAddress>,
    pub allocated: watch::Receiver<Allocated>,
    pub published: watch::Receiver<PortMaps>,
    pub runtime: Runtime,
    pub directory: Arc<Directory>,
}

/// The addresses on which the gateway serves DNS, and those on which another process holds the
/// port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct DnsListeners {
    at: BTreeSet<IpAddr>,
    in_use: BTreeSet<IpAddr>,
}

impl Gateway {
    /// Creates the node's gateway state. `data` is the agent's directory.
    pub fn open(config: &AgentConfig, data: &Path, node: &NodeKey) -> Gateway {
        let nft_table = format!("inet bramble_services_{}", nft_identifier(&config.bridge));
        let (dns_access, services) = (config.dns_access, config.service_ports);
        Self::new(
            config.name.clone(),
            config.run_dir.clone(),
            (dns_access, services),
            nft_table,
            GatewayCache::new(data, node),
            overlay::identity(node, config.wireguard_port, &config.bridge),
        )
    }

    fn new(
        name: String,
        run_dir: PathBuf,
        (dns_access, services): (DnsAccess, ServiceAccess),
        nft_table: String,
        cache: GatewayCache,
        (identity, endpoint): (OverlayIdentity, TunnelEndpoint),
    ) -> Gateway {
        let table = cache.table();
        let received =
            Received { table: table.clone(), assembler: <_>::default(), has_certificates: false };
        Gateway {
            name,
            run_dir,
            dns_access,
            services,
            nft_table,
            table: watch::Sender::new(NumberedTable { table, number: 0 }),
            certificates: watch::Sender::new(cache.certificates()),
            cache: Arc::new(Mutex::new(cache)),
            received: Arc::new(Mutex::new(received)),
            bridge: watch::Sender::default(),
            dns_redirect: watch::Sender::default(),
            dns_listeners: watch::Sender::default(),
            occupied: watch::Sender::default(),
            applied_table: watch::Sender::default(),
            numbered: watch::Sender::default(),
            alert: watch::Sender::default(),
            cluster_address_alert: watch::Sender::default(),
            identity,
            endpoint,
            overlay: watch::Sender::default(),
        }
    }

    /// Applies a service table update from the leader.
    pub fn update_services(&self, update: ServiceUpdate) {
        let received = &mut *self.received.lock();
        self.numbered.send_replace(true);
        let number = update.number;
        let Some(table) = received.assembler.push(&received.table, update) else { return };
        received.table = table.clone();
        let latest = NumberedTable { table, number };
        self.table.send_if_modified(|current| std::mem::replace(current, latest) != *current);
    }

    /// Applies an HTTPS certificate update from the leader.
    pub fn update_certificates(&self, update: CertificateUpdate) {
        let mut received = self.received.lock();
        received.has_certificates = true;
        self.certificates.send_modify(|current| update.apply(current));
    }

    /// Returns the certificates of this node's API that the leader has sent, by host.
    pub fn api_certificates(&self) -> BTreeMap<String, Secret> {
        let all = self.certificates.borrow();
        all.iter().filter_map(|(key, pem)| Some((api_host(key)?.into(), pem.clone()))).collect()
    }

    /// Returns whether the gateway routes connections to service ports.
    pub fn routes_services(&self) -> bool {
        self.services != ServiceAccess::Off
    }

    /// Resets per-leader state at the start of a session.
    pub fn begin_session(&self) {
        self.numbered.send_replace(false);
        // The previous session may have ended in the middle of an update.
        self.received.lock().assembler = ServiceUpdateAssembler::default();
    }

    pub fn table_digest(&self) -> Option<TableDigest> {
        TableDigest::of(&self.received.lock().table)
    }

    /// Returns the number of the table that the gateway routes by, and whether the leader expects
    /// it to be reported.
    pub fn applied_table(&self) -> (watch::Receiver<u64>, watch::Receiver<bool>) {
        (self.applied_table.subscribe(), self.numbered.subscribe())
    }

    /// Serves DNS on the bridge address, which containers on the bridge use as their DNS server.
    pub fn serve_bridge(&self, address: Ipv4Addr, prefix: u8) {
        let bridge = (address, prefix);
        self.bridge.send_if_modified(|current| current.replace(bridge) != Some(bridge));
    }

    /// Returns the service ports in use by other processes on this host.
    pub fn occupied(&self) -> watch::Receiver<Vec<u16>> {
        self.occupied.subscribe()
    }

    /// Returns the problems that the gateway has reported.
    pub fn alerts(&self) -> Vec<HostAlert> {
        let mut alerts = self.overlay.borrow().tunnels.problems.clone();
        alerts.extend(self.alert.borrow().clone());
        alerts.extend(self.cluster_address_alert.borrow().clone());
        alerts
    }

    /// Keeps the gateway running from `executable`, and saves the service table to disk.
    pub async fn supervise(self, executable: PathBuf, host: HostState) {
        // A node in trial mode must not change the host's network, even as root.
        if !host.runtime.isolation().has_containers() {
            return;
        }
        if self.dns_access == DnsAccess::Off && self.services == ServiceAccess::Off {
            let has_work = |latest: &NumberedTable| {
                let cluster = &latest.table.cluster;
                cluster.range.is_some() || cluster.cluster_address.is_some()
            };
            if !has_work(&self.table.borrow()) {
                // Stop a gateway that was started under a previous configuration.
                self.stop().await;
                let _never_closed = self.table.subscribe().wait_for(has_work).await.is_ok();
            }
        }
        let redirect = self.maintain_dns_redirect(host.allocated.clone());
        tokio::join!(redirect, self.keep_running(&executable, host), self.save_periodically());
    }

    async fn keep_running(&self, executable: &Path, mut host: HostState) {
        loop {
            let result = match self.connect(executable).await {
                Ok(stream) => self.control(stream, &mut host).await,
                Err(error) => Err(error),
            };
            self.dns_listeners.send_replace(DnsListeners::default());
            self.overlay.send_replace(OverlayStatus::default());
            if let Err(error) = result {
                tracing::warn!(%error, "gateway exited or is not responding, restarting it");
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Connects to the running gateway. Starts a new gateway if none is running or if it runs a
    /// different binary.
    async fn connect(&self, executable: &Path) -> io::Result<UnixStream> {
        let socket = self.run_dir.join(GATEWAY_SOCKET);
        if let Ok(stream) = UnixStream::connect(&socket).await
            && is_current_gateway(&stream, executable)
        {
            return Ok(stream);
        }
        let mut child = Command::new(executable)
            // Show a readable command line in process listings.
            .arg0("bramble")
            .arg("gateway")
            .arg(&self.run_dir)
            .env_clear()
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let started = Instant::now();
        loop {
            if let Ok(stream) = UnixStream::connect(&socket).await
                && is_current_gateway(&stream, executable)
            {
                // Reap the child. Its exit is detected when the connection closes.
                tokio::spawn(async move { child.wait().await });
                return Ok(stream);
            }
            if let Some(status) = child.try_wait()? {
                return Err(io::Error::other(format!("the gateway failed to start: {status}")));
            }
            if started.elapsed() > START_TIMEOUT {
                return Err(io::ErrorKind::TimedOut.into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Controls the gateway until it exits. Kills it if it stops responding, because it would keep
    /// its ports from a replacement.
    async fn control(&self, mut stream: UnixStream, host: &mut HostState) -> io::Result<()> {
        // The PID of a process in another PID namespace is reported as 0.
        let pid = stream.peer_cred()?.pid().filter(|&pid| pid > 0);
        if let Some(pid) = pid {
            host.runtime.detach_from_service(pid);
        }
        let heard = Notify::new();
        let updates = async {
            self.adopt_running_state(&mut stream).await?;
            self.send_updates(stream, host, &heard).await
        };
        tokio::select! {
            result = updates => result,
            () = liveness::silence(&heard) => {
                if let Some(pid) = pid {
                    kill(Pid::from_raw(pid), Signal::SIGKILL)?;
                }
                Err(io::ErrorKind::TimedOut.into())
            }
        }
    }

    /// Sends every configuration change to the gateway until it exits. Notifies `heard` of each
    /// message from it.
    async fn send_updates(
        &self,
        stream: UnixStream,
        host: &mut HostState,
        heard: &Notify,
    ) -> io::Result<()> {
        let HostState { reach: advertised_address, allocated, published, directory, .. } = host;
        let (mut discoveries, mut probes) = (directory.changes(), liveness::probes());
        let (mut receive, mut send) = stream.into_split();
        let (mut table, mut bridge) = (self.table.subscribe(), self.bridge.subscribe());
        let (mut sent_table, mut sent_listeners, mut sent_host_config) = (None, None, None);
        let (mut sent_number, mut certificates) = (0, self.certificates.subscribe());
        let mut dns_redirect = self.dns_redirect.subscribe();
        certificates.mark_changed();
        let read_messages = async {
            let mut last_in_use = Vec::new();
            while let Ok(Some(message)) = read_frame::<FromGateway>(&mut receive).await {
                heard.notify_one();
                let (at, in_use) = match message {
                    FromGateway::Listening { at, in_use } => (at, in_use),
                    FromGateway::Occupied(ports) => {
                        self.occupied.send_replace(ports);
                        continue;
                    }
                    FromGateway::TableApplied(number) => {
                        self.applied_table.send_replace(number);
                        continue;
                    }
                    FromGateway::Alert(alert) => {
                        self.alert.send_replace(alert);
                        continue;
                    }
                    FromGateway::ClusterAddressAlert(alert) => {
                        self.cluster_address_alert.send_replace(alert);
                        continue;
                    }
                    FromGateway::Overlay(status) => {
                        self.overlay.send_replace(status);
                        continue;
                    }
                    FromGateway::HandoverSockets(_)
                    | FromGateway::HandoverState(_)
                    | FromGateway::Traffic(_) => {
                        continue;
                    }
                };
                let in_use_now = in_use.iter().copied().collect();
                self.dns_listeners.send_replace(DnsListeners {
                    at: at.into_iter().collect(),
                    in_use: in_use_now,
                });
                if in_use != last_in_use && !in_use.is_empty() {
                    tracing::info!(addresses = ?in_use, "port 53 is in use by another process, not serving DNS on these \
                         addresses");
                }
                last_in_use = in_use;
            }
        };
        tokio::pin!(read_messages);
        loop {
            let NumberedTable { table: latest, number } = table.borrow_and_update().clone();
            let mut updates = ServiceUpdate::between(sent_table.as_ref(), &latest);
            if updates.is_empty() && sent_number != number {
                updates.push(ServiceUpdate::default());
            }
            updates.iter_mut().for_each(|update| update.number = number);
            sent_number = number;
            for update in updates {
                write_frame(&mut send, &ToGateway::Services(update))
                    .await
                    .map_err(io::Error::other)?;
            }
            let identity = self.overlay_identity(&latest, directory);
            let local = latest.cluster.nodes.iter().find(|node| node.id == identity.agent_id);
            let overlay_subnet = local.map(|node| node.subnet);
            bridge.mark_unchanged();
            dns_redirect.mark_unchanged();
            // The agent detects its address only when it has reached a master.
            let detected = advertised_address.borrow_and_update().ip.parse().ok();
            let node_ip =
                detected.or_else(|| local?.ip).or_else(|| address_by_name(&latest, &self.name));
            let mut listeners =
                self.desired_dns_listeners(&latest, &allocated.borrow_and_update(), node_ip);
            sent_table = Some(latest);
            let host_config = self.host_config(
                node_ip,
                &allocated.borrow(),
                &published.borrow_and_update(),
                identity,
            );
            if sent_host_config.as_ref() != Some(&host_config) {
                let message = ToGateway::Network(host_config.clone());
                write_frame(&mut send, &message).await.map_err(io::Error::other)?;
                sent_host_config = Some(host_config);
            }
            if certificates.has_changed().unwrap_or(false) {
                let mut all = certificates.borrow_and_update().clone();
                all.retain(|key, _| api_host(key).is_none());
                let message = ToGateway::Certificates(all);
                write_frame(&mut send, &message).await.map_err(io::Error::other)?;
            }
            listeners.extend(overlay_subnet.map(overlay_listener));
            if sent_listeners.as_ref() != Some(&listeners) {
                let message = ToGateway::DnsListeners(listeners.clone());
                write_frame(&mut send, &message).await.map_err(io::Error::other)?;
                sent_listeners = Some(listeners);
            }
            tokio::select! {
                () = &mut read_messages => return Err(io::ErrorKind::ConnectionReset.into()),
                Ok(()) = table.changed() => {}
                Ok(()) = bridge.changed() => {}
                Ok(()) = dns_redirect.changed() => {}
                Ok(()) = certificates.changed() => certificates.mark_changed(),
                Ok(()) = advertised_address.changed() => {}
                Ok(()) = allocated.changed() => {}
                Ok(()) = published.changed() => {}
                Ok(()) = discoveries.changed() => {}
                _ = probes.tick() => {
                    write_frame(&mut send, &ToGateway::Counts).await.map_err(io::Error::other)?;
                }
            }
        }
    }

    fn host_config(
        &self,
        node_ip: Option<IpAddr>,
        allocated: &Allocated,
        published: &PortMaps,
        identity: OverlayIdentity,
    ) -> NodeNetwork {
        let published = published.iter().map(|(&(transport, port), &to)| PortForward {
            udp: transport == Transport::Udp,
            port,
            to,
        });
        let mut allocated = allocated.ports.clone();
        allocated.sort_unstable();
        NodeNetwork {
            services: (self.services != ServiceAccess::Off).then(|| self.nft_table.clone()),
            open_to: self.services.into(),
            route_only: self.services == ServiceAccess::Route,
            reach: node_ip,
            bridge: *self.bridge.borrow(),
            published: published.collect(),
            task_ports: allocated,
            overlay: Some(identity),
        }
    }

    async fn save_periodically(&self) {
        let (mut table, mut certificates) = (self.table.subscribe(), self.certificates.subscribe());
        loop {
            tokio::select! {
                Ok(()) = table.changed() => {}
                Ok(()) = certificates.changed() => {}
            }
            let saved = self.table.borrow().table.clone();
            let gateway = self.clone();
            // This only fails when the runtime shuts down.
            let _ = tokio::task::spawn_blocking(move || gateway.save()).await;
            let moved = async {
                sleep(MEMBERS_SAVE_INTERVAL).await;
                let has_moved =
                    |latest: &NumberedTable| !cache::same_addresses(&saved, &latest.table);
                self.table.subscribe().wait_for(has_moved).await.is_ok()
            };
            let _ = timeout(SAVE_INTERVAL, moved).await;
        }
    }

    /// Saves the state needed to start without a master. Blocks while the disk is busy.
    pub fn save(&self) {
        let cache = self.cache.lock();
        // A borrow would block updates, and with them the runtime's threads, while the disk is busy.
        let table = self.table.borrow().table.clone();
        let certificates = self.certificates.borrow().clone();
        cache.save(&table, &certificates);
    }

    /// Stops the gateway if it is running, and removes what a killed gateway left in the kernel.
    pub async fn stop(&self) {
        self.request_stop().await;
        remove_table(&self.nft_table).await;
        self.remove_dns_redirect().await;
        // Without the rules, attached tasks would no longer be isolated.
        if !bramble_net::overlay::has_task_interfaces()
            && let Ok(claim) = bramble_net::overlay::Claim::take()
            && let Err(error) = bramble_net::overlay::remove(&claim).await
        {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, "failed to remove the overlay's interfaces");
        }
    }

    async fn request_stop(&self) {
        // The gateway closes the connection when it exits.
        let _ = timeout(START_TIMEOUT, request(&self.run_dir, &ToGateway::Stop)).await;
    }
}

/// Sends a message to the gateway on a new connection, and returns the response if there is one.
pub(crate) async fn request(run_dir: &Path, message: &ToGateway) -> Option<FromGateway> {
    let mut stream = UnixStream::connect(run_dir.join(GATEWAY_SOCKET)).await.ok()?;
    write_frame(&mut stream, message).await.ok()?;
    read_frame(&mut stream).await.ok()?
}

/// Returns the address of the agent with this name, unless several agents have it.
fn address_by_name(table: &ServiceTable, name: &str) -> Option<IpAddr> {
    let mut agents = table.nodes.iter().filter(|node| node.agent && node.name == name);
    agents.next().filter(|_| agents.next().is_none()).map(|node| node.ip)
}

/// Converts a name into a valid nftables identifier.
fn nft_identifier(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

/// Returns whether the peer process runs `executable`, with the same limits on its capabilities as this one.
fn is_current_gateway(stream: &UnixStream, executable: &Path) -> bool {
    let file = |path: &Path| fs::metadata(path).ok().map(|file: Metadata| (file.dev(), file.ino()));
    let Some(pid) = stream.peer_cred().ok().and_then(|peer| peer.pid()) else { return false };
    let peer_binary = file(&PathBuf::from(format!("/proc/{pid}/exe")));
    let capabilities = |process: &str| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
        status.lines().find(|line| line.starts_with("CapBnd:")).map(str::to_string)
    };
    peer_binary.is_some()
        && peer_binary == file(executable)
        && capabilities(&pid.to_string()) == capabilities("self")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_save_blocks_neither_the_runtime_nor_updates() {
        let directory = tempfile::tempdir().expect("a directory");
        let gateway = gateway_in(directory.path());
        // A write to a FIFO waits for its reader, as on a stalled disk.
        let fifos = ["services.new", "certificates.new"].map(|name| directory.path().join(name));
        let created = std::process::Command::new("mkfifo").args(&fifos).status();
        assert!(created.expect("mkfifo").success());
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let update = |number| ServiceUpdate { number, ..ServiceUpdate::default() };
        let certificate = bramble_protocol::secret::Secret::new(b"PEM".to_vec());
        gateway.certificates.send_replace(BTreeMap::from([("a.lan".into(), certificate)]));
        let saver = gateway.clone();
        runtime.spawn(async move {
            let change = async { saver.update_services(update(5)) };
            tokio::join!(saver.save_periodically(), change)
        });
        fs::read(&fifos[0]).expect("the table");

        let (sender, updated) = std::sync::mpsc::channel();
        runtime.spawn(async move {
            gateway.update_services(update(6));
            gateway.certificates.send_replace(BTreeMap::new());
            sender.send(())
        });
        let result = updated.recv_timeout(Duration::from_secs(30));
        fs::read(&fifos[1]).expect("the certificates");
        assert_eq!(result, Ok(()));
    }

    pub(super) fn gateway_in(directory: &Path) -> Gateway {
        let key = NodeKey::generate().expect("a key");
        Gateway::new(
            "pi".into(),
            directory.into(),
            (DnsAccess::Network, ServiceAccess::Network),
            String::new(),
            GatewayCache::new(directory, &key),
            overlay::identity(&key, 7444, "bramble0"),
        )
    }
}
