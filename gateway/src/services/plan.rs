//! Computes the service ports that this node serves and their backends. Performs no I/O.

use bramble_core::model::{AppId, Protocol};
use bramble_core::services::{
    AcmeChallenge, Backend, HttpRoutes, PortExposure, PortOptions, RouteEntry, Service,
    ServiceTable, fingerprint,
};
use bramble_protocol::gateway::NodeNetwork;
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The ports on which HTTP routes are served.
const WEB_PORTS: [(u16, PortKind); 2] = [(80, PortKind::Http), (443, PortKind::Https)];

/// Maximum weight of a task. The limit is needed because the nftables rule uses the sum of all
/// weights.
const WEIGHT_MAX: u32 = 100_000;

/// The transport protocol of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Transport {
    Tcp,
    Udp,
}

/// The service ports of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub ports: BTreeMap<(Transport, u16), Arc<Target>>,
    /// Service ports that other processes or tasks on this host use.
    pub occupied: BTreeSet<u16>,
    /// The HTTP routes.
    pub http_routes: HttpRoutes<Arc<Target>>,
    pub acme_challenge: Option<AcmeChallenge>,
}

/// The backends and options of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// `None` if the port belongs to no app and only serves HTTP routes.
    pub app: Option<AppId>,
    pub options: PortOptions,
    /// The backends, in table order.
    pub servers: Vec<ResolvedBackend>,
    pub kind: PortKind,
    /// The networks outside the cluster that may connect. An empty list allows all clients.
    pub clients: Vec<String>,
}

impl Target {
    /// Returns whether only the cluster may connect. Anyone may connect to a port with HTTP routes,
    /// because access is checked per request against the matched app.
    pub fn is_internal(&self) -> bool {
        self.kind == PortKind::Any && self.options.open_to == PortExposure::Cluster
    }
}

/// The application protocol of a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PortKind {
    #[default]
    Any,
    /// HTTP, routed per request. Requests without a route go to the port's own app, if there is
    /// one.
    Http,
    /// Like `Http`, with TLS.
    Https,
}

/// A task and the address at which this node reaches it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResolvedBackend {
    pub address: SocketAddr,
    /// Hash of the task ID, which is the same on every node.
    pub task: u64,
    pub weight: u32,
}

/// State that this gateway observes locally.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostObservation {
    /// Ports on which processes of this host listen.
    pub tcp: BTreeSet<u16>,
    pub udp: BTreeSet<u16>,
    /// Nodes that do not respond.
    pub unreachable: BTreeSet<IpAddr>,
}

impl Plan {
    pub fn of(
        table: &ServiceTable,
        node_network: &NodeNetwork,
        observed: &HostObservation,
    ) -> Plan {
        let mut plan = Plan::default();
        if node_network.services.is_none() {
            return plan;
        }
        plan.acme_challenge.clone_from(&table.proof);
        let node = LocalNode { network: node_network, observed };
        let mut ports: BTreeMap<(Transport, u16), Target> = BTreeMap::new();
        for (app, service) in &table.services {
            for (at, port) in service.ports.iter().enumerate() {
                let open_to = port.options.open_to.max(node_network.open_to);
                if open_to == PortExposure::Nobody {
                    continue;
                }
                let port_open_to =
                    if port.options.route_only { PortExposure::Cluster } else { open_to };
                let target = |transport| Target {
                    app: Some(app.clone()),
                    options: PortOptions { open_to: port_open_to, ..port.options },
                    servers: node.servers(service, at, transport),
                    kind: PortKind::Any,
                    clients: port.clients.clone(),
                };
                if let Some(route) = &port.http {
                    let options = PortOptions { open_to, ..port.options };
                    let target = Target { options, ..target(Transport::Tcp) }.into();
                    plan.http_routes.add(&RouteEntry {
                        route: route.clone(),
                        app: app.clone(),
                        target,
                    });
                }
                for number in port.numbers().filter(|number| !port.conflicts.contains_key(number)) {
                    for transport in transports(port.protocol) {
                        if node.uses_port(transport, number) {
                            // A task of the same app already listens there, so this is not a
                            // conflict.
                            if !node.has_local_task_on(service, at, number) {
                                plan.occupied.insert(number);
                            }
                            continue;
                        }
                        match ports.entry((transport, number)) {
                            Entry::Vacant(entry) => _ = entry.insert(target(transport)),
                            Entry::Occupied(mut shared) => {
                                shared.get_mut().servers.extend(target(transport).servers);
                            }
                        }
                    }
                }
            }
        }
        plan.http_routes.sort();
        for (port, kind) in WEB_PORTS.into_iter().filter(|_| !plan.http_routes.is_empty()) {
            if node.uses_port(Transport::Tcp, port) {
                plan.occupied.insert(port);
                continue;
            }
            let target = ports.entry((Transport::Tcp, port)).or_insert_with(|| Target {
                app: None,
                options: PortOptions::default(),
                servers: Vec::new(),
                kind,
                clients: Vec::new(),
            });
            target.kind = kind;
        }
        plan.ports = ports.into_iter().map(|(port, target)| (port, target.into())).collect();
        plan
    }
}

/// The node on which this gateway runs.
struct LocalNode<'a> {
    network: &'a NodeNetwork,
    observed: &'a HostObservation,
}

impl LocalNode<'_> {
    /// Returns whether a process or a task on this host uses the port.
    fn uses_port(&self, transport: Transport, number: u16) -> bool {
        let process_ports = match transport {
            Transport::Tcp => &self.observed.tcp,
            Transport::Udp => &self.observed.udp,
        };
        process_ports.contains(&number)
            || self.network.task_ports.contains(&number)
            || self.container(transport, number).is_some()
    }

    fn container(&self, transport: Transport, number: u16) -> Option<SocketAddr> {
        let udp = transport == Transport::Udp;
        let published = self.network.published.iter();
        let mut published =
            published.filter(|mapping| mapping.udp == udp && mapping.port == number);
        published.next().map(|mapping| mapping.to.into())
    }

    /// Returns whether a task of the service runs on this node with `number` as its port at index
    /// `at`.
    fn has_local_task_on(&self, service: &Service, at: usize, number: u16) -> bool {
        let has_port = |task: &Backend| task.ports.get(at) == Some(&number);
        service.backends.iter().any(|task| is_local(task, self.network) && has_port(task))
    }

    fn servers(&self, service: &Service, at: usize, transport: Transport) -> Vec<ResolvedBackend> {
        let server = |task: &Backend| {
            let address = self.address(task, at, transport)?;
            let (id, weight) =
                (fingerprint(task.task_id.as_str()), task.weight.clamp(1, WEIGHT_MAX));
            Some(ResolvedBackend { address, task: id, weight })
        };
        let reachable = |task: &Backend| !self.observed.unreachable.contains(&task.ip);
        let servers: Vec<ResolvedBackend> =
            service.serving_among(reachable).filter_map(server).collect();
        // If no backend is reachable, fall back to the unreachable backends.
        if servers.is_empty() { service.serving().filter_map(server).collect() } else { servers }
    }

    /// Returns the address at which this node reaches a task's port.
    fn address(&self, task: &Backend, at: usize, transport: Transport) -> Option<SocketAddr> {
        let port = *task.ports.get(at).filter(|port| **port != 0)?;
        let node_network = self.network;
        if !is_local(task, node_network) {
            let is_routable = !task.ip.is_loopback() && !task.ip.is_unspecified();
            return is_routable.then(|| SocketAddr::new(task.ip, port));
        }
        // Only route to ports that tasks hold. Other processes on this host may trust local
        // connections.
        let local_ip = node_network.reach.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let on_host =
            || node_network.task_ports.contains(&port).then(|| SocketAddr::new(local_ip, port));
        self.container(transport, port).or_else(on_host)
    }
}

/// Returns whether a task runs on this node. Only a node without a network registers its tasks with
/// the loopback address.
fn is_local(task: &Backend, node_network: &NodeNetwork) -> bool {
    node_network.reach == Some(task.ip) || (node_network.reach.is_none() && task.ip.is_loopback())
}

fn transports(protocol: Protocol) -> impl Iterator<Item = Transport> {
    let all: &[Transport] = match protocol {
        Protocol::Tcp => &[Transport::Tcp],
        Protocol::Udp => &[Transport::Udp],
        Protocol::UdpTcp => &[Transport::Tcp, Transport::Udp],
    };
    all.iter().copied()
}

#[cfg(test)]
mod tests;
