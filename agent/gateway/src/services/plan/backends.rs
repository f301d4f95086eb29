//! Chooses the address at which this node reaches each task: its overlay address, or its host port.

use super::{ResolvedBackend, Transport};
use crate::services::Sources;
use crate::services::reachability::Watchlist;
use bramble_core::model::{Ipv4Cidr, Protocol, TunnelState};
use bramble_core::services::{Backend, OverlayBackend, Readiness, Service, fingerprint};
use bramble_protocol::gateway::NodeNetwork;
use bramble_protocol::gateway::OverlayStatus;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Maximum weight of a task. The limit is needed because the nftables rule uses the sum of all
/// weights.
const WEIGHT_MAX: u32 = 100_000;

/// The cluster's tasks as seen from this node.
pub(crate) struct Backends<'a> {
    sources: &'a Sources,
    /// Nodes that do not respond at their advertised address.
    unreachable: &'a BTreeSet<IpAddr>,
    own_subnet: Option<Ipv4Cidr>,
}

/// The path to a task's port.
struct Path {
    address: SocketAddr,
    is_down: bool,
}

impl<'a> Backends<'a> {
    pub fn new(sources: &'a Sources, unreachable: &'a BTreeSet<IpAddr>) -> Self {
        Self { sources, unreachable, own_subnet: sources.overlay_subnet() }
    }

    /// Returns the backends for the port at index `at`.
    pub fn of_port(
        &self,
        service: &Service,
        at: usize,
        transport: Transport,
    ) -> Vec<ResolvedBackend> {
        resolve(service, |task| {
            let Some(overlay) = &task.overlay else { return self.host_path(task, at, transport) };
            let host_path =
                self.prefers_host_port(task).then(|| self.host_path(task, at, transport));
            host_path.flatten().or_else(|| self.overlay_path(overlay, at))
        })
    }

    /// Like [`Backends::of_port`], for clients on the app's networks. Their traffic must stay
    /// encrypted, so it never falls back to a host port.
    pub fn within_network(
        &self,
        service: &Service,
        at: usize,
        transport: Transport,
    ) -> Vec<ResolvedBackend> {
        resolve(service, |task| match &task.overlay {
            Some(overlay) => self.overlay_path(overlay, at),
            None => self.host_path(task, at, transport),
        })
    }

    /// Returns whether a task of the service runs on this node with `number` as its port at index
    /// `at`.
    pub fn has_local_task_on(&self, service: &Service, at: usize, number: u16) -> bool {
        let has_port = |task: &Backend| task.ports.get(at) == Some(&number);
        service.backends.iter().any(|task| self.has_own_address(task) && has_port(task))
    }

    /// Returns the nodes to monitor at their advertised addresses. A node whose host ports are only
    /// a fallback is included, so that its state is known when its tunnel fails.
    pub fn watchlist(&self) -> Watchlist {
        let mut watchlist = Watchlist::new();
        for service in self.sources.table.services.values() {
            let tcp = service.ports.iter().position(|port| port.protocol != Protocol::Udp);
            for task in service.backends.iter().filter(|task| !self.has_own_address(task)) {
                let is_fallback = has_host_port(task) && !self.is_behind_nat(task);
                if let IpAddr::V4(ip) = task.ip
                    && !ip.is_loopback()
                    && (is_fallback || self.prefers_host_port(task))
                {
                    let port = tcp.and_then(|at| open_port(&task.ports, at));
                    let entry = watchlist.entry(ip).or_default();
                    *entry = entry.or(port);
                }
            }
        }
        watchlist
    }

    /// Returns whether any task is currently reached at this node address.
    pub fn depends_on(&self, node: IpAddr) -> bool {
        self.tasks().any(|task| task.ip == node && self.prefers_host_port(task))
    }

    /// Returns the overlay addresses of the tasks whose tunnel is down.
    pub fn behind_failed_tunnels(&self) -> impl Iterator<Item = IpAddr> {
        let overlays = self.tasks().filter_map(|task| task.overlay.as_ref());
        overlays
            .filter(|task| self.tunnel(task) == Some(TunnelState::Down))
            .map(|task| task.address.into())
    }

    fn tasks(&self) -> impl Iterator<Item = &'a Backend> + use<'a> {
        self.sources.table.services.values().flat_map(|service| &service.backends)
    }

    /// Returns whether a task is reached at its node's address where it has a host port.
    fn prefers_host_port(&self, task: &Backend) -> bool {
        let Some(overlay) = &task.overlay else { return true };
        if !has_host_port(task) {
            return false;
        }
        if self.own_subnet.is_some_and(|subnet| subnet.contains(overlay.address)) {
            // The agent closes the host ports of a draining task, which refuses new clients.
            return self.sources.overlay.subnet.is_none() || task.readiness == Readiness::Draining;
        }
        // A node behind NAT may have the same private address as this node.
        if self.has_own_address(task) {
            return false;
        }
        match self.tunnel(overlay) {
            Some(TunnelState::Direct | TunnelState::Relayed) => false,
            Some(TunnelState::Down) => true,
            Some(TunnelState::Connecting) | None => {
                self.has_overlay_failed() || !self.is_behind_nat(task)
            }
        }
    }

    fn tunnel(&self, task: &OverlayBackend) -> Option<TunnelState> {
        let Sources { table, overlay, .. } = self.sources;
        let node = table.cluster.node_of(task.address).filter(|_| overlay.subnet.is_some())?;
        overlay.tunnels.peers.get(&node.id).copied()
    }

    fn is_behind_nat(&self, task: &Backend) -> bool {
        let cluster = &self.sources.table.cluster;
        let node = task.overlay.as_ref().and_then(|overlay| cluster.node_of(overlay.address));
        node.is_some_and(|node| node.observed_ip.is_some())
    }

    /// Returns whether this node could not set up the overlay. Overlay addresses then follow the
    /// host's own routes, and may belong to other hosts.
    fn has_overlay_failed(&self) -> bool {
        self.sources.overlay.subnet.is_none() && self.sources.overlay.failure.is_some()
    }

    fn overlay_path(&self, task: &OverlayBackend, at: usize) -> Option<Path> {
        let OverlayStatus { shadowed, admitted, .. } = &self.sources.overlay;
        let is_shadowed = !admitted.contains(&task.address)
            && shadowed.iter().any(|subnet| subnet.contains(task.address));
        let port =
            open_port(&task.ports, at).filter(|_| !self.has_overlay_failed() && !is_shadowed)?;
        let is_down = self.tunnel(task) == Some(TunnelState::Down);
        Some(Path { address: (task.address, port).into(), is_down })
    }

    fn host_path(&self, task: &Backend, at: usize, transport: Transport) -> Option<Path> {
        let (port, node) = (open_port(&task.ports, at)?, &self.sources.node);
        let address = if self.has_own_address(task) {
            // Only route to ports that tasks hold. Other processes on this host may trust local
            // connections.
            let ip = node.reach.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
            let on_host = || node.task_ports.contains(&port).then(|| SocketAddr::new(ip, port));
            container(node, transport, port).or_else(on_host)
        } else {
            let is_routable = !task.ip.is_loopback() && !task.ip.is_unspecified();
            is_routable.then(|| SocketAddr::new(task.ip, port))
        };
        Some(Path { address: address?, is_down: self.unreachable.contains(&task.ip) })
    }

    /// Returns whether a task's node has this node's address. Only a node without a network
    /// registers its tasks with the loopback address.
    fn has_own_address(&self, task: &Backend) -> bool {
        let reach = self.sources.node.reach;
        reach == Some(task.ip) || (reach.is_none() && task.ip.is_loopback())
    }
}

/// Returns the serving backends that are reachable or, if there are none, the unreachable ones.
fn resolve(service: &Service, path: impl Fn(&Backend) -> Option<Path>) -> Vec<ResolvedBackend> {
    let server = |task: &Backend| {
        let (id, weight) = (fingerprint(task.task_id.as_str()), task.weight.clamp(1, WEIGHT_MAX));
        Some(ResolvedBackend { address: path(task)?.address, task: id, weight })
    };
    let is_up = |task: &Backend| path(task).is_none_or(|path| !path.is_down);
    let servers: Vec<ResolvedBackend> = service.serving_among(is_up).filter_map(server).collect();
    if servers.is_empty() { service.serving().filter_map(server).collect() } else { servers }
}

/// Returns the container to which this node forwards a host port.
pub(super) fn container(node: &NodeNetwork, transport: Transport, port: u16) -> Option<SocketAddr> {
    let udp = transport == Transport::Udp;
    let mapping = node.published.iter().find(|mapping| mapping.udp == udp && mapping.port == port);
    mapping.map(|mapping| mapping.to.into())
}

fn open_port(ports: &[u16], at: usize) -> Option<u16> {
    ports.get(at).copied().filter(|port| *port != 0)
}

fn has_host_port(task: &Backend) -> bool {
    task.ports.iter().any(|port| *port != 0)
}
