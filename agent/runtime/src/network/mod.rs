//! Gives containers an interface and published ports, on the node's bridge or in the overlay.
//!
//! The executor creates a container's anonymous network namespace, and the agent only moves one end
//! of a veth pair into it. Nothing is left behind when the container exits, and the bridge's ports
//! are the list of attached tasks. The bridge is created when the first task needs it. Tasks with
//! host networking do not use this module.

mod address;
mod bridge;
mod dns_redirect;
mod drain;
mod forwarding;
mod link;
mod namespace;
mod port_retry;
mod publish;
mod routed;
mod self_test;

#[cfg(test)]
mod tests;

pub use address::{AddressError, Subnet};
pub use bridge::BridgeError;
pub use dns_redirect::redirect_dns;
pub use drain::drain_connections;
pub use namespace::{NamespaceError, listen_on_loopback};
pub use publish::{PortMaps, PublishError, Transport};
pub use routed::OverlayLink;
pub use self_test::{check_links, self_test};

use bramble_core::model::{HostAlert, PublishedPort, SubnetAssignment, TaskId};
use bramble_net::overlay::task_interface;
use bramble_net::{Firewall, NetlinkError};
use bridge::{Bridge, subnet_is_acceptable};
use namespace::Namespace;
use parking_lot::Mutex;
use port_retry::retry_while_in_use;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use thiserror::Error;
use tokio::sync::{Semaphore, watch};

/// Maximum number of namespaces configured concurrently. Each briefly needs its own thread.
const NAMESPACES_MAX: usize = 8;

#[derive(Debug, Error)]
pub enum NetworkError {
    #[error(
        "invalid bridge name {0:?}: use 1 to {max} letters, digits, '-', '_' or '.'",
        max = link::INTERFACE_NAME_MAX
    )]
    BridgeName(String),
    #[error("failed to set up the bridge")]
    Bridge(#[source] BridgeError),
    #[error("failed to allocate an IP address")]
    Address(#[source] AddressError),
    #[error("failed to connect the container to the host")]
    Link(#[source] NetlinkError),
    #[error("failed to set up the container's network")]
    Namespace(#[source] NamespaceError),
    #[error("failed to publish ports")]
    Publish(#[source] PublishError),
    #[error("failed to list ports in use")]
    PortsInUse(#[source] std::io::Error),
    #[error("{transport} port {port} of this host is already published by task {by}")]
    PortPublished { transport: Transport, port: u16, by: TaskId },
    #[error("{transport} port {port} of this host is in use by another program")]
    PortInUse { transport: Transport, port: u16 },
}

/// Configuration of an agent's container network.
#[derive(Clone, Debug)]
pub struct NetworkConfig {
    /// Interface name of the bridge, also used in the name of the nftables table.
    pub bridge: String,
    /// `None` selects the first candidate that does not overlap any of the host's networks.
    pub subnet: Option<Subnet>,
    /// Directory in which the chosen subnet is stored.
    pub state_dir: PathBuf,
    /// Directory that is empty after a reboot.
    pub run_dir: PathBuf,
}

/// How ports are published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishMode {
    /// Use nftables, and fall back to the userspace proxy.
    Auto,
    /// Always use the userspace proxy.
    Proxy,
}

/// A task's address on the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attached {
    pub ip: Ipv4Addr,
}

/// The bridge of one agent and the tasks connected to it.
pub struct Network {
    config: NetworkConfig,
    publish_mode: PublishMode,
    /// `None` until the first task needs it.
    bridge: tokio::sync::Mutex<Option<Arc<Bridge>>>,
    /// The host's rules, until the bridge exists and reads them itself.
    firewall: tokio::sync::Mutex<Firewall>,
    tasks: Mutex<BTreeMap<TaskId, Attachment>>,
    published: watch::Sender<PortMaps>,
    namespaces: Semaphore,
    route_losses: Mutex<routed::RouteLosses>,
    forwarding: forwarding::Forwarding,
}

/// The address and ports of a task.
#[derive(Clone, Debug)]
struct Attachment {
    /// `None` until an address is allocated.
    address: Option<Ipv4Addr>,
    ports: Vec<(Transport, u16)>,
    /// Whether the task is in the overlay, and its route has been added.
    is_routed: bool,
}

impl Network {
    /// Initializes the network without changing anything on the host.
    ///
    /// # Errors
    /// The bridge name is invalid.
    pub fn open(config: NetworkConfig) -> Result<Network, NetworkError> {
        Network::open_with(config, PublishMode::Auto)
    }

    /// Like [`Network::open`], but selects how ports are published.
    ///
    /// # Errors
    /// See [`Network::open`].
    pub fn open_with(
        config: NetworkConfig,
        publish_mode: PublishMode,
    ) -> Result<Network, NetworkError> {
        let name = &config.bridge;
        let is_valid_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let only_dots = name.chars().all(|c| c == '.');
        if only_dots || name.len() > link::INTERFACE_NAME_MAX || !name.chars().all(is_valid_char) {
            return Err(NetworkError::BridgeName(name.clone()));
        }
        Ok(Network {
            forwarding: forwarding::Forwarding::new(&config.run_dir, &config.bridge),
            config,
            publish_mode,
            bridge: tokio::sync::Mutex::new(None),
            firewall: <_>::default(),
            tasks: Mutex::new(BTreeMap::new()),
            published: watch::Sender::default(),
            namespaces: Semaphore::new(NAMESPACES_MAX),
            route_losses: Mutex::default(),
        })
    }

    /// Attaches the container whose init process is `init_pid` and publishes its ports. The
    /// container's command must not have started yet. `subnet_assignment` determines this node's
    /// container subnet.
    ///
    /// # Errors
    /// A port is in use or another step fails. Any partial attachment is rolled back.
    pub async fn attach(
        &self,
        task_id: &TaskId,
        init_pid: i32,
        ports: &[PublishedPort],
        subnet_assignment: Option<SubnetAssignment>,
    ) -> Result<Attached, NetworkError> {
        self.attach_to(task_id, init_pid, ports, subnet_assignment, None).await
    }

    /// Like [`Network::attach`], but with `overlay` the task gets that address instead of one on
    /// the bridge. The gateway must have admitted the address.
    ///
    /// # Errors
    /// See [`Network::attach`].
    pub async fn attach_to(
        &self,
        task_id: &TaskId,
        init_pid: i32,
        ports: &[PublishedPort],
        subnet_assignment: Option<SubnetAssignment>,
        overlay: Option<OverlayLink>,
    ) -> Result<Attached, NetworkError> {
        let namespace = Namespace::of_process(init_pid).map_err(NetworkError::Namespace)?;
        let bridge = self.open_bridge(subnet_assignment).await?;
        self.remove_attachment(&bridge, task_id).await?;
        let is_in_use = |error: &NetworkError| matches!(error, NetworkError::PortInUse { .. });
        retry_while_in_use(is_in_use, || async { self.reserve(task_id, ports, true) }).await?;
        let connected = match overlay {
            Some(link) => self.connect_routed(&bridge, task_id, &namespace, ports, link).await,
            None => self.connect(&bridge, task_id, &namespace, ports).await,
        };
        match connected {
            Ok(attached) => {
                flush_untranslated_flows(ports).await;
                Ok(attached)
            }
            Err(error) => {
                if let Err(cleanup_error) = self.remove_attachment(&bridge, task_id).await {
                    let cleanup_error: &dyn std::error::Error = &cleanup_error;
                    tracing::warn!(%task_id, error = cleanup_error, "failed to clean up a partial network attachment");
                }
                Err(error)
            }
        }
    }

    /// Detaches a task, removing its interface and releasing its ports. Succeeds if the task is not
    /// attached.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn detach(&self, task_id: &TaskId) -> Result<(), NetworkError> {
        let Some(bridge) = self.existing_bridge().await? else { return Ok(()) };
        let address = self.tasks.lock().get(task_id).and_then(|attachment| attachment.address);
        self.remove_attachment(&bridge, task_id).await?;
        bridge.publishing.apply().await.map_err(NetworkError::Publish)?;
        if let Some(address) = address {
            flush_conntrack(address).await;
        }
        Ok(())
    }

    /// Unpublishes a running task's ports. New connections are refused immediately, and existing
    /// connections can finish.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn unpublish(&self, task_id: &TaskId) -> Result<(), NetworkError> {
        let ports = self
            .tasks
            .lock()
            .get(task_id)
            .map(|attachment| attachment.ports.clone())
            .unwrap_or_default();
        let bridge = self.bridge.lock().await.clone();
        let Some(bridge) = bridge.filter(|_| !ports.is_empty()) else { return Ok(()) };
        bridge.publishing.change(|maps| maps.retain(|key, _| !ports.contains(key)));
        bridge.publishing.apply().await.map_err(NetworkError::Publish)
    }

    /// Adopts a task that a previous agent process attached. Its ports are published by the next
    /// [`Network::prune`]. Until then the previous nftables rules stay in place, because a table
    /// with only the tasks adopted so far would cut off the rest.
    ///
    /// # Errors
    /// The process has exited, or its namespace has no interface on this bridge.
    pub async fn adopt(
        &self,
        task_id: &TaskId,
        init_pid: i32,
        ports: &[PublishedPort],
    ) -> Result<Attached, NetworkError> {
        let namespace = Namespace::of_process(init_pid).map_err(NetworkError::Namespace)?;
        let ip = {
            let _permit = self.namespace_permit().await;
            namespace.address().await.map_err(NetworkError::Namespace)?
        };
        let bridge = self.open_bridge(None).await?;
        self.forget(&bridge, task_id);
        self.reserve(task_id, ports, false)?;
        if bridge.subnet.contains(ip) {
            bridge.mark_address(ip);
        } else {
            self.mark_routed(task_id);
        }
        self.record_attachment(&bridge, task_id, ip, ports);
        Ok(Attached { ip })
    }

    /// Removes the interfaces and published ports of all tasks except `live`, and publishes the
    /// live tasks' ports. Call this once, after the last [`Network::adopt`] and before the first
    /// attach.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn prune(&self, live: &[TaskId]) -> Result<(), NetworkError> {
        let Some(bridge) = self.existing_bridge().await? else { return Ok(()) };
        let live: BTreeSet<&TaskId> = live.iter().collect();
        let attached: Vec<TaskId> = self.tasks.lock().keys().cloned().collect();
        for task_id in attached.iter().filter(|task_id| !live.contains(task_id)) {
            self.forget(&bridge, task_id);
        }
        bridge.retain_veths(&live).await.map_err(NetworkError::Link)?;
        // Force a rewrite even if nothing changed, since the table may be from the previous
        // process.
        bridge.publishing.change(|_| {});
        bridge.publishing.apply().await.map_err(NetworkError::Publish)
    }

    /// Removes the nftables table and the bridge unless a task is attached. Returns whether they
    /// are gone.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn close(&self) -> Result<bool, NetworkError> {
        if let Some(bridge) = self.existing_bridge().await?
            && !bridge.remove_if_empty().await.map_err(NetworkError::Bridge)?
        {
            return Ok(false);
        }
        *self.bridge.lock().await = None;
        self.tasks.lock().clear();
        self.forwarding.close(&self.config.run_dir).await;
        Ok(true)
    }

    /// Returns the bridge's address, from which the host connects to containers, or `None` before
    /// first use.
    pub async fn gateway(&self) -> Option<Ipv4Addr> {
        self.subnet().await.map(|subnet| subnet.gateway())
    }

    /// Keeps the host from routing other hosts' packets, unless `forward_all` is set.
    pub async fn filter_forwarding(&self, forward_all: bool) {
        self.forwarding.maintain(forward_all).await;
    }

    /// Restores the routes of tasks, and adapts the published ports to changes in the host's firewall.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn repair(&self) -> Result<(), NetworkError> {
        let Some(bridge) = self.bridge.lock().await.clone() else { return Ok(()) };
        let addresses = {
            let tasks = self.tasks.lock();
            tasks.values().filter(|task| task.is_routed).filter_map(|task| task.address).collect()
        };
        let restored = routed::restore_routes(&bridge.links, addresses).await;
        bridge.publishing.repair().await.map_err(NetworkError::Publish)?;
        if restored.map_err(NetworkError::Link)? {
            self.route_losses.lock().record();
        }
        Ok(())
    }

    /// Returns alerts for problems that break container networking. Empty until the bridge exists.
    pub async fn alerts(&self) -> Vec<HostAlert> {
        let bridge = self.bridge.lock().await.clone();
        let Some(bridge) = bridge else {
            let mut firewall = self.firewall.lock().await;
            firewall.refresh().await;
            return firewall.alerts_before_first_task(&self.config.bridge);
        };
        let mut alerts = bridge.publishing.alerts().await;
        alerts.extend(self.route_losses.lock().alert().into_iter().chain(self.forwarding.alert()));
        alerts
    }

    /// Returns the host ports that are forwarded to containers.
    pub fn published(&self) -> watch::Receiver<PortMaps> {
        self.published.subscribe()
    }

    /// Returns the bridge's subnet, if the bridge exists.
    pub async fn subnet(&self) -> Option<Subnet> {
        self.bridge.lock().await.as_ref().map(|bridge| bridge.subnet)
    }

    async fn open_bridge(
        &self,
        subnet_assignment: Option<SubnetAssignment>,
    ) -> Result<Arc<Bridge>, NetworkError> {
        let mut slot = self.bridge.lock().await;
        if let Some(bridge) = slot.as_ref() {
            // The bridge is idle if no other call uses it and no task is connected.
            let idle = Arc::strong_count(bridge) == 1 && self.tasks.lock().is_empty();
            let needs_new_subnet =
                idle && !subnet_is_acceptable(bridge.subnet, &self.config, subnet_assignment);
            if !needs_new_subnet || !bridge.remove_if_empty().await.map_err(NetworkError::Bridge)? {
                return Ok(bridge.clone());
            }
            *slot = None;
        }
        let bridge =
            Bridge::open(&self.config, self.publish_mode, subnet_assignment, &self.published).await;
        let bridge = Arc::new(bridge.map_err(NetworkError::Bridge)?);
        *slot = Some(bridge.clone());
        Ok(bridge)
    }

    /// Returns the bridge if it already exists. Never creates it.
    async fn existing_bridge(&self) -> Result<Option<Arc<Bridge>>, NetworkError> {
        if self.bridge.lock().await.is_none()
            && !Bridge::exists(&self.config.bridge).await.map_err(NetworkError::Link)?
        {
            return Ok(None);
        }
        self.open_bridge(None).await.map(Some)
    }

    async fn namespace_permit(&self) -> tokio::sync::SemaphorePermit<'_> {
        self.namespaces.acquire().await.expect("this semaphore is never closed")
    }

    /// Reserves a task's ports. Fails if another task or process is using any of them.
    fn reserve(
        &self,
        task_id: &TaskId,
        ports: &[PublishedPort],
        check_host_ports: bool,
    ) -> Result<(), NetworkError> {
        let keys: Vec<_> = targets(ports, Ipv4Addr::UNSPECIFIED).into_keys().collect();
        let mut tasks = self.tasks.lock();
        for &(transport, port) in &keys {
            let holder =
                tasks.iter().find(|(_, attachment)| attachment.ports.contains(&(transport, port)));
            if let Some((owner, _)) = holder {
                return Err(NetworkError::PortPublished { transport, port, by: owner.clone() });
            }
        }
        if check_host_ports {
            check_ports_free(&keys)?;
        }
        tasks.insert(task_id.clone(), Attachment { address: None, ports: keys, is_routed: false });
        Ok(())
    }

    async fn connect(
        &self,
        bridge: &Bridge,
        task_id: &TaskId,
        namespace: &Namespace,
        ports: &[PublishedPort],
    ) -> Result<Attached, NetworkError> {
        let ip = bridge.take_address().map_err(NetworkError::Address)?;
        if let Some(attachment) = self.tasks.lock().get_mut(task_id) {
            attachment.address = Some(ip);
        }
        {
            let _permit = self.namespace_permit().await;
            bridge.connect(task_id, namespace, ip).await.map_err(NetworkError::Link)?;
            let (prefix, gateway) = (bridge.subnet.prefix(), bridge.subnet.gateway());
            let configured = namespace.configure(ip, prefix, gateway).await;
            configured.map_err(NetworkError::Namespace)?;
        }
        self.record_attachment(bridge, task_id, ip, ports);
        if !ports.is_empty() {
            bridge.publishing.apply().await.map_err(NetworkError::Publish)?;
        } else {
            bridge.publishing.ensure().await.map_err(NetworkError::Publish)?;
        }
        Ok(Attached { ip })
    }

    async fn connect_routed(
        &self,
        bridge: &Bridge,
        task_id: &TaskId,
        namespace: &Namespace,
        ports: &[PublishedPort],
        link: OverlayLink,
    ) -> Result<Attached, NetworkError> {
        let ip = link.at.address;
        for (id, attachment) in self.tasks.lock().iter_mut() {
            // Detaching an earlier task whose interface had the same name must not remove the new
            // interface.
            let is_distinct = |other: &Ipv4Addr| {
                bridge.subnet.contains(*other) || task_interface(*other) != task_interface(ip)
            };
            let other = attachment.address.filter(is_distinct);
            attachment.address = if id == task_id { Some(ip) } else { other };
        }
        let has_host_ports = !targets(ports, ip).is_empty();
        {
            let _permit = self.namespace_permit().await;
            routed::connect(&bridge.links, namespace, link, has_host_ports).await?;
        }
        self.mark_routed(task_id);
        if has_host_ports {
            self.record_attachment(bridge, task_id, ip, ports);
            bridge.publishing.apply().await.map_err(NetworkError::Publish)?;
        }
        Ok(Attached { ip })
    }

    fn mark_routed(&self, task_id: &TaskId) {
        if let Some(attachment) = self.tasks.lock().get_mut(task_id) {
            attachment.is_routed = true;
        }
    }

    fn record_attachment(
        &self,
        bridge: &Bridge,
        task_id: &TaskId,
        ip: Ipv4Addr,
        ports: &[PublishedPort],
    ) {
        if let Some(attachment) = self.tasks.lock().get_mut(task_id) {
            attachment.address = Some(ip);
        }
        bridge.publishing.change(|maps| maps.extend(targets(ports, ip)));
    }

    /// Removes a task's veth and address. The next `apply` unpublishes its ports.
    async fn remove_attachment(
        &self,
        bridge: &Bridge,
        task_id: &TaskId,
    ) -> Result<(), NetworkError> {
        let address = self.tasks.lock().get(task_id).and_then(|attachment| attachment.address);
        let removed = match address.filter(|address| !bridge.subnet.contains(*address)) {
            Some(address) => bridge.links.remove(&task_interface(address)).await,
            None => bridge.disconnect(task_id).await,
        };
        removed.map_err(NetworkError::Link)?;
        self.forget(bridge, task_id);
        Ok(())
    }

    fn forget(&self, bridge: &Bridge, task_id: &TaskId) {
        let Some(attachment) = self.tasks.lock().remove(task_id) else { return };
        if let Some(address) = attachment.address {
            bridge.release_address(address);
        }
        if !attachment.ports.is_empty() {
            bridge.publishing.change(|maps| maps.retain(|key, _| !attachment.ports.contains(key)));
        }
    }
}

/// Flushes conntrack entries, so that clients notice immediately that a container is gone.
async fn flush_conntrack(address: Ipv4Addr) {
    match tokio::task::spawn_blocking(move || bramble_net::delete_flows(address)).await {
        Ok(Ok(count)) => {
            tracing::debug!(%address, count, "flushed conntrack entries for container")
        }
        Ok(Err(error)) => {
            tracing::debug!(%address, %error, "failed to flush conntrack entries for container")
        }
        Err(error) => tracing::error!(%error, "failed to flush conntrack entries for container"),
    }
}

/// Deletes the conntrack entries of UDP clients that sent to a host port before it was published.
/// NAT applies only to new flows, so a client that keeps sending would never reach the task.
async fn flush_untranslated_flows(ports: &[PublishedPort]) {
    let ports: Vec<u16> = ports.iter().filter(|port| port.udp).map(|port| port.host_port).collect();
    if ports.is_empty() {
        return;
    }
    let flush = move || {
        bramble_net::delete_flows_where(|flow| {
            let is_untranslated = flow.destination == flow.server && !flow.has_reply;
            flow.udp && is_untranslated && ports.contains(&flow.destination.port())
        })
    };
    // Without conntrack there are no entries to delete.
    let _ = tokio::task::spawn_blocking(flush).await;
}

/// Maps a task's host ports to their targets. Host port 0 means unpublished; container port 0 means
/// the same number as the host port.
fn targets(ports: &[PublishedPort], ip: Ipv4Addr) -> PortMaps {
    let mut maps = PortMaps::new();
    for port in ports.iter().filter(|port| port.host_port != 0) {
        let container_port =
            if port.container_port == 0 { port.host_port } else { port.container_port };
        for (enabled, transport) in [(port.tcp, Transport::Tcp), (port.udp, Transport::Udp)] {
            if enabled {
                maps.insert((transport, port.host_port), SocketAddrV4::new(ip, container_port));
            }
        }
    }
    maps
}

/// Fails if a host process listens on one of the ports, since nftables would steal its traffic.
fn check_ports_free(keys: &[(Transport, u16)]) -> Result<(), NetworkError> {
    for transport in [Transport::Tcp, Transport::Udp] {
        let mut requested = keys.iter().filter(|(kind, _)| *kind == transport).peekable();
        if requested.peek().is_none() {
            continue;
        }
        let in_use = bramble_net::ports_in_use_of(transport == Transport::Tcp)
            .map_err(NetworkError::PortsInUse)?;
        if let Some(&(_, port)) = requested.find(|(_, port)| in_use.contains(port)) {
            return Err(NetworkError::PortInUse { transport, port });
        }
    }
    Ok(())
}
