//! Computes the service ports that this node serves and their backends. Performs no I/O.

mod addresses;
mod backends;
mod vips;

pub(super) use addresses::LocalAddresses;
pub(super) use backends::Backends;
pub(super) use vips::{VipTargets, Vips};

use super::Sources;
use bramble_core::model::{AppId, Protocol};
use bramble_core::services::{
    AcmeChallenge, Cidr, HttpRoutes, PortExposure, PortOptions, RouteBackend, RouteEntry,
    ServicePort,
};
use bramble_protocol::gateway::NodeNetwork;
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

/// The ports on which HTTP routes are served.
const WEB_PORTS: [(u16, PortKind); 2] = [(80, PortKind::Http), (443, PortKind::Https)];

pub(crate) use bramble_net::Transport;

/// The destination to which a client connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Frontend {
    /// A port on this host's addresses.
    Port(u16),
    /// A port at one of them, which may have a target of its own.
    Bound(SocketAddrV4),
    Vip(SocketAddrV4),
}

/// The service ports of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub ports: BTreeMap<(Transport, u16), Arc<Target>>,
    /// The ports that are served only at one address of this host. Sockets receive the connections that the kernel does not
    /// route to a task.
    pub bound: BTreeMap<(Transport, SocketAddrV4), Arc<Target>>,
    /// Service ports that other processes or tasks on this host use.
    pub occupied: BTreeSet<u16>,
    /// The addresses at which other processes listen on a port of `ports`. They keep these
    /// addresses, and the gateway serves the port on all others.
    pub yielded: BTreeSet<(Transport, SocketAddr)>,
    pub vips: Vips,
    pub addresses: LocalAddresses,
    /// The HTTP routes.
    pub http_routes: HttpRoutes<Arc<Target>>,
    pub acme_challenge: Option<AcmeChallenge>,
    /// The proxies whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<Cidr>,
}

/// The backends and options of a port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    /// `None` if the port belongs to no app and only serves HTTP routes.
    pub app: Option<AppId>,
    pub options: PortOptions,
    /// The backends, in table order.
    pub servers: Vec<ResolvedBackend>,
    pub kind: PortKind,
    /// The networks outside the cluster that may connect. An empty list allows all clients.
    pub clients: Vec<String>,
    /// Whether only this host's processes are exempt from the restrictions. Containers and other
    /// nodes, which masquerade theirs, could otherwise bypass the isolation of the app's networks.
    pub is_isolated: bool,
    /// The server for the route's forward authentication, if it exists.
    pub authenticator: Option<Box<Target>>,
    /// How the route's requests reach their servers, unless that is plain HTTP to `servers`.
    pub backend: Option<Arc<RouteBackend>>,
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
    /// The sockets on which other processes of this host listen, as transport, port and address.
    pub listening: BTreeSet<(Transport, u16, IpAddr)>,
    /// The host's IPv4 addresses, with their prefix lengths.
    pub addresses: Vec<(Ipv4Addr, u8)>,
    /// Nodes that do not respond at their advertised address.
    pub unreachable: BTreeSet<IpAddr>,
}

impl HostObservation {
    /// Returns the addresses at which other processes listen on a port.
    fn listeners(&self, transport: Transport, port: u16) -> impl Iterator<Item = IpAddr> {
        let from = self.listening.range((transport, port, Ipv4Addr::UNSPECIFIED.into())..);
        from.take_while(move |key| (key.0, key.1) == (transport, port)).map(|(.., ip)| *ip)
    }

    /// Returns whether a task uses the port, or a process does at the node's address.
    fn is_in_use(&self, node: &NodeNetwork, transport: Transport, port: u16) -> bool {
        let covers_node = |ip: IpAddr| ip.is_unspecified() || Some(ip) == node.reach;
        self.listeners(transport, port).any(covers_node)
            || node.task_ports.contains(&port)
            || backends::container(node, transport, port).is_some()
    }
}

impl Plan {
    pub fn new(sources: &Sources, observed: &HostObservation) -> Plan {
        let backends = Backends::new(sources, &observed.unreachable);
        let mut plan = Plan {
            vips: Vips::of(sources, observed, &backends),
            addresses: LocalAddresses::of(sources, observed),
            ..Plan::default()
        };
        if sources.node.services.is_some() {
            let table = &sources.table;
            plan.acme_challenge.clone_from(&table.proof);
            plan.trusted_proxies =
                table.cluster.trusted_proxies.iter().filter_map(|text| Cidr::parse(text)).collect();
            plan.add_ports(sources, observed, &backends);
        }
        plan
    }

    /// Returns the plan for a node that has no part in the overlay.
    #[cfg(test)]
    pub fn of(
        table: &bramble_core::services::ServiceTable,
        node: &NodeNetwork,
        observed: &HostObservation,
    ) -> Plan {
        Plan::new(&Sources { table: table.clone(), node: node.clone(), ..<_>::default() }, observed)
    }

    pub fn has_ports(&self) -> bool {
        !self.ports.is_empty() || !self.bound.is_empty()
    }

    /// Returns the target for a client of a frontend. The caller must check a port's restrictions.
    pub fn target(
        &self,
        transport: Transport,
        frontend: Frontend,
        client: IpAddr,
    ) -> Option<&Arc<Target>> {
        match frontend {
            Frontend::Port(port) => self.ports.get(&(transport, port)),
            Frontend::Bound(address) => self
                .bound
                .get(&(transport, address))
                .or_else(|| self.ports.get(&(transport, address.port()))),
            Frontend::Vip(address) => {
                let is_local =
                    self.addresses.is_host(client) || self.addresses.is_container(client);
                self.vips.target(transport, address, client).filter(|_| is_local)
            }
        }
    }

    fn add_ports(
        &mut self,
        sources: &Sources,
        observed: &HostObservation,
        backends: &Backends<'_>,
    ) {
        let node = &sources.node;
        let mut ports: BTreeMap<(Transport, u16), Target> = BTreeMap::new();
        for (app, service) in &sources.table.services {
            for (at, port) in service.ports.iter().enumerate() {
                let open_to = port.options.open_to.max(node.open_to);
                if open_to == PortExposure::Nobody {
                    continue;
                }
                let route_only = port.options.route_only || node.route_only;
                let port_open_to = if route_only { PortExposure::Cluster } else { open_to };
                let target = |transport| Target {
                    app: Some(app.clone()),
                    options: PortOptions { open_to: port_open_to, ..port.options },
                    servers: backends.of_port(service, at, transport),
                    kind: PortKind::Any,
                    clients: port.clients.clone(),
                    is_isolated: !port.networks.is_empty() && port.is_restricted(),
                    authenticator: None,
                    backend: None,
                };
                if let Some(route) = &port.http {
                    let options = PortOptions { open_to, ..port.options };
                    let is_isolated = is_route_isolated(port);
                    let table = (&sources.table.services, &sources.table.members);
                    let authenticator = route.forward_auth.as_ref().and_then(|auth| {
                        let (app, at) = auth.server(&port.networks, table)?;
                        let service = table.0.get(app)?;
                        let servers = backends.of_port(service, at, Transport::Tcp);
                        let own_route = service.ports.get(at)?.http.as_ref();
                        Some(Box::new(Target {
                            app: Some(app.clone()),
                            backend: own_route.and_then(|route| route.backend.clone()),
                            servers,
                            ..Target::default()
                        }))
                    });
                    let target = Target {
                        options,
                        is_isolated,
                        authenticator,
                        backend: route.backend.clone(),
                        ..target(Transport::Tcp)
                    }
                    .into();
                    let (route, app) = (route.clone(), app.clone());
                    self.http_routes.add(&RouteEntry { route, app, target });
                }
                for number in port.numbers().filter(|number| !port.conflicts.contains_key(number)) {
                    for transport in transports(port.protocol) {
                        if !port.addresses.is_empty() {
                            let open_to =
                                if route_only { PortExposure::Cluster } else { node.open_to };
                            let is_isolated = !port.networks.is_empty()
                                && (open_to != PortExposure::Network || !port.clients.is_empty());
                            let options = PortOptions { open_to, ..port.options };
                            let target =
                                Arc::new(Target { options, is_isolated, ..target(transport) });
                            let own = port
                                .addresses
                                .iter()
                                .filter(|ip| self.addresses.is_host((**ip).into()));
                            self.bound.extend(own.map(|ip| {
                                ((transport, SocketAddrV4::new(*ip, number)), target.clone())
                            }));
                        } else if !observed.is_in_use(node, transport, number) {
                            add_target(ports.entry((transport, number)), target(transport));
                        } else if !backends.has_local_task_on(service, at, number) {
                            // The app's own task on that port would not be a conflict.
                            self.occupied.insert(number);
                        }
                    }
                }
            }
        }
        self.http_routes.sort();
        for (port, kind) in WEB_PORTS.into_iter().filter(|_| !self.http_routes.is_empty()) {
            if observed.is_in_use(node, Transport::Tcp, port) {
                self.occupied.insert(port);
            } else {
                ports.entry((Transport::Tcp, port)).or_default().kind = kind;
            }
        }
        for &(transport, port) in ports.keys() {
            let listeners = observed.listeners(transport, port);
            self.yielded.extend(listeners.map(|ip| (transport, SocketAddr::new(ip, port))));
        }
        let shared = self
            .bound
            .keys()
            .filter(|(transport, at)| ports.contains_key(&(*transport, at.port())));
        self.yielded.extend(shared.map(|(transport, at)| (*transport, SocketAddr::V4(*at))));
        self.ports = ports.into_iter().map(|(port, target)| (port, target.into())).collect();
    }
}

/// Sets a port's target. Apps with the same VIP share the port, with the options of the first.
fn add_target(entry: Entry<'_, (Transport, u16), Target>, target: Target) {
    match entry {
        Entry::Vacant(entry) => _ = entry.insert(target),
        // The other app's options would expose these tasks.
        Entry::Occupied(_) if target.is_isolated => {}
        Entry::Occupied(mut shared) => shared.get_mut().servers.extend(target.servers),
    }
}

/// Returns [`Target::is_isolated`] for a port's HTTP route, which `route_only` leaves open.
fn is_route_isolated(port: &ServicePort) -> bool {
    !port.networks.is_empty()
        && (port.options.open_to == PortExposure::Cluster || !port.clients.is_empty())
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
