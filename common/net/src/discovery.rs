//! Finds nodes on the local network with multicast DNS (`_bramble._udp.local.`).
//!
//! The results are only addresses to try; the handshake then proves which node is there. Discovery
//! failures never stop a node: if multicast is unavailable, it logs one warning and finds no nodes.

mod bootstrap_candidates;

pub use bootstrap_candidates::{BootstrapCandidate, BootstrapCandidates};

use super::kernel::address_watcher::AddressWatcher;
use super::kernel::cluster_address;
use super::pki::certificate::{role_from_text, role_text};
use bramble_core::model::{NodeId, NodeRole};
use bramble_io::SERVICE_TYPE;
use mdns_sd::{
    DaemonEvent, Error, IP_CHECK_INTERVAL_IN_SECS_DEFAULT, IfKind, IfPredicate, Receiver,
    ResolvedService, ScopedIp, ServiceDaemon, ServiceEvent, ServiceInfo,
};
use std::net::{SocketAddr, SocketAddrV6};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thiserror::Error;
use tokio::sync::watch;

/// The service type of the web UI, so that browsers and phones list the node.
const WEB_UI_TYPE: &str = "_http._tcp.local.";

/// Number of attempts while the daemon's queue is full, and the delay between them.
const ATTEMPTS_MAX: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Number of node ID digits in the announced name. The length balances uniqueness and readability.
const NAME_ID_DIGITS: usize = 12;
/// Maximum length of the node name in the announced name, in bytes. A DNS label is limited to 63
/// bytes.
const NAME_BYTES_MAX: usize = 48;
const NO_TXT_RECORDS: [(&str, &str); 0] = [];
/// Seconds between the daemon's checks of the host's addresses. The fast interval applies right
/// after a change. Otherwise the slow interval is enough, because the kernel reports changes.
const FAST_POLL_INTERVAL_S: u32 = 1;
const POLL_INTERVAL_S: u32 = 60;
/// How long the daemon polls quickly after a change, because IPv6 addresses take a moment to be
/// ready.
const FAST_POLL_DURATION: Duration = Duration::from_millis(3_500);
/// Timeout for withdrawing the announcements at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
pub enum DiscoveryError {
    #[error("failed to start multicast DNS")]
    Start(#[source] Error),
    #[error("failed to announce {name}")]
    Announce {
        name: String,
        #[source]
        source: Error,
    },
    #[error("failed to browse for nodes")]
    Browse(#[source] Error),
}

/// The information that a node announces about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The cluster's id.
    pub cluster: String,
    pub node_id: NodeId,
    pub role: NodeRole,
    /// The node's QUIC (UDP) port.
    pub port: u16,
    /// The TCP port of the node's API, for `bramble login`.
    pub api_port: u16,
    /// The node's display name.
    pub name: String,
}

/// A node found through its announcement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveredNode {
    pub cluster: String,
    pub node_id: NodeId,
    pub role: NodeRole,
    /// Addresses to try, best first: IPv4, IPv6, link-local IPv6. Never empty.
    pub addresses: Vec<SocketAddr>,
}

/// The node's multicast DNS daemon: one thread that sleeps between packets.
pub struct Discovery {
    daemon: ServiceDaemon,
    /// When this node's bootstrap candidacy was first announced on a network.
    announced_at: watch::Receiver<Option<Instant>>,
    ipv4_only: bool,
}

/// Keeps an announcement active. Dropping the guard withdraws it.
pub struct AnnouncementGuard {
    daemon: ServiceDaemon,
    full_name: String,
}

/// Yields nodes as they are discovered.
pub struct Browse {
    daemon: ServiceDaemon,
    events: Receiver<ServiceEvent>,
    ipv4_only: bool,
}

impl Discovery {
    /// Starts discovery on every interface except loopback and those that `skip` matches (container
    /// bridges and veths, whose addresses are the same on every node). Must be called inside a
    /// tokio runtime.
    ///
    /// `local_addr` is the address of this node's QUIC socket. If it is IPv4, only IPv4 addresses
    /// are announced and discovered, because the node cannot use others.
    ///
    /// # Errors
    /// When the daemon's thread cannot be started. If multicast does not work, a warning is logged
    /// once later.
    pub async fn start(
        local_addr: SocketAddr,
        skip: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<Discovery, DiscoveryError> {
        let daemon = ServiceDaemon::new().map_err(DiscoveryError::Start)?;
        // The cluster address moves between nodes, so it identifies none of them.
        let skip = Arc::new(move |name: &str| cluster_address::is_label(name) || skip(name));
        let skip_interface = skip.clone();
        match AddressWatcher::watch(move |name: &str| skip_interface(name)) {
            Ok(local_addr) => drop(tokio::spawn(watch_address_changes(local_addr, daemon.clone()))),
            Err(error) => tracing::debug!(%error, "failed to watch for address changes"),
        }
        let (announced_tx, announced_at) = watch::channel(None);
        let discovery = Discovery { daemon, announced_at, ipv4_only: local_addr.is_ipv4() };
        let mut skipped = vec![
            IfKind::LoopbackV4,
            IfKind::LoopbackV6,
            IfKind::Predicate(IfPredicate::new(move |interface| skip(&interface.name))),
        ];
        if discovery.ipv4_only {
            skipped.push(IfKind::IPv6);
        }
        retry_while_busy(|| discovery.daemon.disable_interface(skipped.clone()))
            .await
            .map_err(DiscoveryError::Start)?;
        let events =
            retry_while_busy(|| discovery.daemon.monitor()).await.map_err(DiscoveryError::Start)?;
        tokio::spawn(monitor_daemon(events, announced_tx));
        Ok(discovery)
    }

    /// Announces this node with all its current and future addresses until the guard is dropped.
    ///
    /// # Errors
    /// When the TXT data does not fit in a DNS record or the daemon has stopped.
    pub async fn announce(
        &self,
        announcement: Announcement,
    ) -> Result<AnnouncementGuard, DiscoveryError> {
        let name = instance_name(&announcement);
        let failed = |source| DiscoveryError::Announce { name: name.clone(), source };
        let host = format!("bramble-{}.local.", id_digits(&announcement.node_id));
        let api_port = announcement.api_port.to_string();
        let txt_records = [
            ("cluster", announcement.cluster.as_str()),
            ("id", announcement.node_id.as_str()),
            ("role", role_text(announcement.role)),
            ("api", &api_port),
        ];
        let service =
            ServiceInfo::new(SERVICE_TYPE, &name, &host, "", announcement.port, &txt_records[..])
                .map_err(failed)?;
        self.register(service).await.map_err(failed)
    }

    /// Announces the web UI at `NAME.local`, with the API on `port`. Do not use this on a host
    /// where another responder (avahi) already serves that name.
    ///
    /// # Errors
    /// As [`Discovery::announce`].
    pub async fn announce_web_ui(
        &self,
        name: &str,
        port: u16,
    ) -> Result<AnnouncementGuard, DiscoveryError> {
        let failed = |source| DiscoveryError::Announce { name: name.into(), source };
        let host = format!("{name}.local.");
        let service = ServiceInfo::new(WEB_UI_TYPE, name, &host, "", port, &NO_TXT_RECORDS[..])
            .map_err(failed)?;
        self.register(service).await.map_err(failed)
    }

    async fn register(&self, service: ServiceInfo) -> Result<AnnouncementGuard, Error> {
        let service = service.enable_addr_auto();
        let full_name = service.get_fullname().to_string();
        retry_while_busy(|| self.daemon.register(service.clone())).await?;
        Ok(AnnouncementGuard { daemon: self.daemon.clone(), full_name })
    }

    /// Browses for nodes, starting with those in the daemon's cache.
    ///
    /// # Errors
    /// When the daemon has stopped.
    pub async fn browse(&self) -> Result<Browse, DiscoveryError> {
        let events = retry_while_busy(|| self.daemon.browse(SERVICE_TYPE))
            .await
            .map_err(DiscoveryError::Browse)?;
        Ok(Browse { daemon: self.daemon.clone(), events, ipv4_only: self.ipv4_only })
    }

    /// Sends a query immediately. A long-running browse backs off, so it would find a previously
    /// partitioned node only by chance.
    ///
    /// # Errors
    /// When the daemon has stopped.
    pub async fn query_now(&self) -> Result<(), DiscoveryError> {
        // Starting a browse disconnects the existing `Browse`, which then restarts automatically.
        self.browse().await.map(drop)
    }

    /// Withdraws all announcements and stops, waiting at most a second.
    pub async fn shutdown(self) {
        if let Ok(status) = retry_while_busy(|| self.daemon.shutdown()).await {
            // The withdrawal is not essential: without it, the records time out.
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, status.recv_async()).await;
        }
    }
}

impl Drop for Discovery {
    fn drop(&mut self) {
        // Fails after `shutdown` or when the queue is full; the process is exiting anyway.
        let _ = self.daemon.shutdown();
    }
}

impl Drop for AnnouncementGuard {
    fn drop(&mut self) {
        // If other nodes miss the withdrawal, the records time out.
        let _ = self.daemon.unregister(&self.full_name);
    }
}

impl Browse {
    /// Returns the next discovered node. A node is returned again when its addresses change.
    /// Returns `None` once discovery has stopped.
    pub async fn next(&mut self) -> Option<DiscoveredNode> {
        loop {
            match self.events.recv_async().await {
                Ok(ServiceEvent::ServiceResolved(service)) => {
                    if let Some(node) = read_service(&service, self.ipv4_only) {
                        return Some(node);
                    }
                }
                Ok(_) => {}
                // The daemon drops slow readers. Browse again to get the results from its cache.
                Err(_) => {
                    let daemon = &self.daemon;
                    self.events = retry_while_busy(|| daemon.browse(SERVICE_TYPE)).await.ok()?;
                }
            }
        }
    }
}

/// Makes the daemon check the host's addresses when they change, and rarely otherwise.
async fn watch_address_changes(
    mut watcher: AddressWatcher<impl Fn(&str) -> bool>,
    daemon: ServiceDaemon,
) {
    let mut is_idle = true;
    loop {
        let interval_s = if is_idle { POLL_INTERVAL_S } else { FAST_POLL_INTERVAL_S };
        if retry_while_busy(|| daemon.set_ip_check_interval(interval_s)).await.is_err() {
            return;
        }
        let changed = if is_idle {
            watcher.changed().await
        } else {
            match tokio::time::timeout(FAST_POLL_DURATION, watcher.changed()).await {
                Ok(changed) => changed,
                Err(_) => {
                    is_idle = true;
                    continue;
                }
            }
        };
        if changed.is_none() {
            tracing::debug!("stopped receiving address changes from the kernel");
            // Fall back to the daemon's default interval.
            let _ = retry_while_busy(|| {
                daemon.set_ip_check_interval(IP_CHECK_INTERVAL_IN_SECS_DEFAULT)
            })
            .await;
            return;
        }
        is_idle = false;
        // With an empty list, this call only makes the daemon pick up new addresses immediately.
        // Its next check drops the removed addresses.
        if retry_while_busy(|| daemon.enable_interface(Vec::<IfKind>::new())).await.is_err() {
            return;
        }
    }
}

/// Retries a call while the daemon's queue is full.
async fn retry_while_busy<T>(mut call: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    for _ in 1..ATTEMPTS_MAX {
        match call() {
            Err(Error::Again) => tokio::time::sleep(RETRY_DELAY).await,
            other => return other,
        }
    }
    call()
}

/// Handles the daemon's events. Only the first error is logged as a warning.
async fn monitor_daemon(
    events: Receiver<DaemonEvent>,
    announced_tx: watch::Sender<Option<Instant>>,
) {
    let mut warned = false;
    while let Ok(event) = events.recv_async().await {
        match event {
            DaemonEvent::Error(error) if !warned => {
                warned = true;
                let hint = "other nodes cannot be discovered with multicast; use --join HOST:PORT";
                tracing::warn!(%error, hint, "multicast DNS failed");
            }
            DaemonEvent::Error(error) => tracing::debug!(%error, "multicast DNS failed"),
            DaemonEvent::NameChange(change) => {
                let (from, to) = (&change.original, &change.new_name);
                tracing::info!(from, to, "changed the announced name because another node uses it");
            }
            DaemonEvent::Announce(name, _) if bootstrap_candidates::is_candidacy(&name) => {
                announced_tx.send_if_modified(|since| {
                    let first = since.is_none();
                    since.get_or_insert_with(Instant::now);
                    first
                });
            }
            _ => {}
        }
    }
}

fn id_digits(node_id: &NodeId) -> &str {
    node_id.as_str().get(..NAME_ID_DIGITS).unwrap_or(node_id.as_str())
}

fn instance_name(announcement: &Announcement) -> String {
    let mut end = announcement.name.len().min(NAME_BYTES_MAX);
    while !announcement.name.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}-{}", &announcement.name[..end], id_digits(&announcement.node_id))
}

/// Sends nothing.
fn is_routed_ipv4(address: &SocketAddr) -> bool {
    let socket = || std::net::UdpSocket::bind((std::net::Ipv4Addr::UNSPECIFIED, 0));
    address.is_ipv4() && socket().and_then(|socket| socket.connect(address)).is_ok()
}

/// Parses an announcement. Returns `None` if it is incomplete.
fn read_service(service: &ResolvedService, ipv4_only: bool) -> Option<DiscoveredNode> {
    let cluster = service.get_property_val_str("cluster")?.to_string();
    let node_id = NodeId::new(service.get_property_val_str("id")?);
    let role = role_from_text(service.get_property_val_str("role")?)?;
    let mut addresses: Vec<SocketAddr> = service
        .get_addresses()
        .iter()
        .filter(|ip| !ip.to_ip_addr().is_loopback())
        .map(|ip| address(ip, service.get_port()))
        .filter(|address| address.is_ipv4() || !ipv4_only)
        .collect();
    // Tasks have only IPv4, and a node advertises the address over which it reaches the others.
    if addresses.iter().any(is_routed_ipv4) {
        addresses.retain(SocketAddr::is_ipv4);
    }
    addresses.sort_by_key(|addr| (preference(addr), *addr));
    addresses.dedup();
    if addresses.is_empty() {
        return None;
    }
    Some(DiscoveredNode { cluster, node_id, role, addresses })
}

fn address(ip: &ScopedIp, port: u16) -> SocketAddr {
    match ip {
        ScopedIp::V6(v6) if v6.addr().is_unicast_link_local() => {
            SocketAddrV6::new(*v6.addr(), port, 0, v6.scope_id().index).into()
        }
        other => SocketAddr::new(other.to_ip_addr(), port),
    }
}

fn preference(addr: &SocketAddr) -> u8 {
    match addr {
        SocketAddr::V4(_) => 0,
        SocketAddr::V6(v6) if !v6.ip().is_unicast_link_local() => 1,
        SocketAddr::V6(_) => 2,
    }
}

#[cfg(test)]
mod tests;
