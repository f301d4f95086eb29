//! Service ports, and the labels that configure them.

use super::{HttpRoute, ServicePort, fingerprint};
use crate::model::{
    App, AppId, AppPolicy, Balance, Ipv4Cidr, Labels, Protocol, ServiceAccess, State, Time,
    VIP_PREFIX,
};
use ::core::net::Ipv4Addr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Addresses of named VIPs. No network uses this reserved range, and its 27 bits make a collision
/// of two names unlikely enough to need no allocation.
pub const VIP_RANGE: Ipv4Cidr = Ipv4Cidr::new(Ipv4Addr::new(240, 0, 0, 0), 5);

/// How every node serves a service port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortOptions {
    pub open_to: PortExposure,
    pub balance: Balance,
    /// Send the client's address to the task (PROXY protocol, version 1).
    #[serde(rename = "tells_client")]
    pub proxy_protocol: bool,
    /// If no task is running, connections and requests start a task and wait for it.
    #[serde(skip_serializing_if = "is_false")]
    pub wakes: bool,
    /// Clients also wait until that task is ready, because the app has checks.
    #[serde(skip_serializing_if = "is_false")]
    pub awaits_checks: bool,
    /// Clients outside the cluster can use only the HTTP route, not the service port.
    #[serde(skip_serializing_if = "is_false")]
    pub route_only: bool,
    /// The leader reads the app's autoscaling metric from this port, through the overlay.
    #[serde(skip_serializing_if = "is_false")]
    pub scraped: bool,
    /// The nodes that run the tasks are preferred as holders of the cluster address.
    #[serde(skip_serializing_if = "is_false")]
    pub attracts_address: bool,
}

fn is_false(value: &bool) -> bool {
    !value
}

/// Which clients a service port accepts, from most to least permissive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PortExposure {
    #[default]
    Network,
    /// The nodes and their containers.
    Cluster,
    Nobody,
}

impl From<ServiceAccess> for PortExposure {
    fn from(access: ServiceAccess) -> PortExposure {
        match access {
            ServiceAccess::Network | ServiceAccess::Route => PortExposure::Network,
            ServiceAccess::Cluster => PortExposure::Cluster,
            ServiceAccess::Off => PortExposure::Nobody,
        }
    }
}

/// A virtual address from a DC/OS label such as `VIP_0`: `/name:port` or `address:port`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Vip {
    pub name: String,
    pub port: u16,
}

impl Vip {
    /// Returns a warning for a port label that is meant to define a VIP, but has no effect.
    pub fn label_warning(label: &str, value: &str) -> Option<String> {
        (label.starts_with(VIP_PREFIX) && Vip::parse(value).is_none()).then(|| {
            format!("{label} has no effect, because {value:?} is not /NAME:PORT or ADDRESS:PORT")
        })
    }

    /// Returns the address at which tasks reach the VIP: the one that the label gives, or else a
    /// hash of the name in [`VIP_RANGE`]. Every node computes the same address.
    pub fn address(&self) -> Ipv4Addr {
        let is_usable = |ip: &Ipv4Addr| {
            !(ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast())
        };
        let literal = self.name.parse().ok().filter(is_usable);
        // Some clients mistake an address that ends in 0 or 255 for a network or a broadcast.
        let hash = fingerprint(&self.name);
        let (network, host) = ((hash >> 32) % (1 << (24 - VIP_RANGE.prefix())), 1 + hash % 254);
        literal.unwrap_or(VIP_RANGE.nth((network << 8 | host) as u32))
    }

    /// Returns the name of the VIP through which the members of a network reach an app that scales
    /// to zero. It cannot collide with a label, because labels lose their slashes.
    pub(super) fn name_for_waking(app: &AppId) -> String {
        app.to_string()
    }

    fn parse(text: &str) -> Option<Vip> {
        let (name, port) = text.trim().rsplit_once(':')?;
        let name: String = name.chars().filter(|c| *c != '/').collect();
        let port = port.parse().ok().filter(|port| *port != 0)?;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        let is_valid = !name.is_empty() && name.chars().all(is_allowed);
        is_valid.then(|| Vip { name: name.to_ascii_lowercase(), port })
    }
}

impl ServicePort {
    /// A port without options.
    pub fn new(name: Option<&str>, protocol: Protocol, number: u16) -> ServicePort {
        ServicePort {
            name: name.map(str::to_string),
            protocol,
            number,
            vips: Vec::new(),
            options: PortOptions::default(),
            http: None,
            clients: Vec::new(),
            conflicts: BTreeMap::new(),
            networks: Vec::new(),
            addresses: Vec::new(),
        }
    }

    /// Applies the policy of the port, and the VIPs in its own labels.
    fn with_policy(self, policy: AppPolicy<'_>, labels: &Labels) -> ServicePort {
        let vips = labels.iter().filter(|(label, _)| label.starts_with(VIP_PREFIX));
        let route = HttpRoute::of(policy);
        let has_auth = route.as_ref().is_some_and(|route| route.user.is_some());
        let addresses = policy.bind_addresses();
        let (open_to, route_only) = match policy.service() {
            Some(ServiceAccess::Off) => (PortExposure::Nobody, false),
            _ if !addresses.is_empty() => (PortExposure::Cluster, has_auth),
            // A plain TCP port would bypass the route's password, so it must be exposed explicitly.
            None => (PortExposure::Network, has_auth),
            Some(access) => (access.into(), access == ServiceAccess::Route),
        };
        let options = PortOptions {
            open_to,
            route_only: route_only
                || policy.is_disabled()
                || policy.forward_auth().is_some()
                || policy.middlewares().is_some(),
            balance: policy.balance(),
            proxy_protocol: policy.proxy_protocol(),
            wakes: policy.idle_ms().is_some(),
            attracts_address: policy.attracts_cluster_address(),
            ..PortOptions::default()
        };
        ServicePort {
            vips: vips.filter_map(|(_, value)| Vip::parse(value)).collect(),
            options,
            http: route.map(Arc::new),
            clients: policy.allowed_clients(),
            addresses,
            ..self
        }
    }

    /// Returns the distinct port numbers on which nodes serve this port.
    pub fn numbers(&self) -> impl Iterator<Item = u16> {
        // The VIPs of an app on networks exist only within those networks.
        let vips = self.vips.iter().filter(|_| self.networks.is_empty());
        let vips = vips.map(|vip| vip.port).filter(|port| *port != self.number);
        (self.number != 0).then_some(self.number).into_iter().chain(vips)
    }

    /// Returns whether labels close the port to some clients that can reach a node.
    pub fn is_restricted(&self) -> bool {
        self.options.open_to == PortExposure::Cluster
            || self.options.route_only
            || !self.clients.is_empty()
    }

    /// Returns whether any node may have to connect to the port's tasks.
    pub fn is_used_by_nodes(&self) -> bool {
        self.is_published() || self.options.scraped
    }

    /// Returns whether the gateways of all nodes route clients to this port.
    pub fn is_published(&self) -> bool {
        self.options.open_to != PortExposure::Nobody && (self.number != 0 || self.http.is_some())
    }
}

/// A port of a definition, in any of its forms.
struct DeclaredPort<'a> {
    name: Option<&'a str>,
    protocol: Protocol,
    service_port: u16,
    /// 0 if it is not fixed.
    container_port: u16,
    has_host_port: bool,
    labels: &'a Labels,
}

fn declared_ports(app: &App) -> Vec<DeclaredPort<'_>> {
    if let Some(pod) = &app.pod {
        let ports = pod.endpoints().map(|(_, endpoint)| DeclaredPort {
            name: Some(&endpoint.name),
            protocol: endpoint.protocol,
            service_port: 0,
            container_port: endpoint.container_port.unwrap_or(0),
            has_host_port: endpoint.host_port.is_some(),
            labels: &endpoint.labels,
        });
        return ports.collect();
    }
    if app.is_host_network() {
        let ports = app.port_definitions.iter().map(|definition| DeclaredPort {
            name: definition.name.as_deref(),
            protocol: definition.protocol,
            service_port: definition.port,
            container_port: 0,
            has_host_port: true,
            labels: &definition.labels,
        });
        return ports.collect();
    }
    let ports = app.port_mappings().iter().map(|mapping| DeclaredPort {
        name: mapping.name.as_deref(),
        protocol: mapping.protocol,
        service_port: mapping.service_port,
        container_port: mapping.container_port,
        has_host_port: mapping.host_port.is_some(),
        labels: &mapping.labels,
    });
    ports.collect()
}

/// Returns the ports of an app or a pod that joins `networks`, each with its index in the
/// definition, which marathon-lb's labels use too.
///
/// Ports with a host port come first, in the order of the tasks' host ports. A port without one is
/// listed only if the app is on a network and a label asks for a route, a VIP or a service port.
pub(super) fn indexed_ports(app: &App, networks: &[String]) -> Vec<(usize, ServicePort)> {
    let (mut on_host, mut on_overlay) = (Vec::new(), Vec::new());
    let all = declared_ports(app);
    let is_scraped = !networks.is_empty() && app.policy().custom_metric().is_some();
    let scraped = is_scraped.then(|| all.iter().position(|port| port.has_host_port).unwrap_or(0));
    for (index, declared) in all.into_iter().enumerate() {
        let policy = app.policy().for_port(index, declared.labels);
        let mut port = ServicePort::new(declared.name, declared.protocol, declared.service_port)
            .with_policy(policy, declared.labels);
        port.networks = networks.to_vec();
        port.options.awaits_checks = port.options.wakes && app.is_checked();
        let is_tcp = declared.protocol != Protocol::Udp;
        if port.options.wakes && !networks.is_empty() && is_tcp && declared.container_port != 0 {
            port.vips
                .push(Vip { name: Vip::name_for_waking(&app.id), port: declared.container_port });
        }
        port.options.scraped = Some(index) == scraped;
        if declared.has_host_port {
            on_host.push((index, port));
            continue;
        }
        // Every mapping gets a service port, so having one does not show that the user wants it.
        if policy.service().is_none() && port.addresses.is_empty() {
            port.number = 0;
        }
        if !networks.is_empty() && (port.is_used_by_nodes() || !port.vips.is_empty()) {
            on_overlay.push((index, port));
        }
    }
    on_host.append(&mut on_overlay);
    on_host
}

/// Like [`indexed_ports`], without the indexes.
pub(super) fn ports(app: &App, networks: &[String]) -> Vec<ServicePort> {
    indexed_ports(app, networks).into_iter().map(|(_, port)| port).collect()
}

/// Returns the host addresses to which an app's published ports are limited.
pub(crate) fn bound_addresses(app: &App) -> impl Iterator<Item = Ipv4Addr> {
    let ports = declared_ports(app).into_iter().enumerate();
    ports.flat_map(|(at, port)| app.policy().for_port(at, port.labels).bind_addresses())
}

/// Returns for each host port of an app whether labels restrict its clients.
pub(crate) fn restricted_host_ports(app: &App) -> impl Iterator<Item = bool> {
    ports(app, &[]).into_iter().map(|port| port.is_restricted())
}

/// Returns the labels that may restrict ports without being applied, by the index of the port.
pub(super) fn unenforced_restrictions(app: &App) -> BTreeMap<usize, &str> {
    let ports = declared_ports(app).into_iter().enumerate();
    let label = |(at, port): (usize, DeclaredPort<'_>)| {
        let name = app.policy().for_port(at, port.labels).unenforced_restriction()?;
        Some((at, app.labels.get_key_value(name)?.0.as_str()))
    };
    ports.filter_map(label).collect()
}

pub fn routes(app: &App) -> impl Iterator<Item = HttpRoute> {
    let ports = declared_ports(app).into_iter().enumerate();
    ports.filter_map(|(at, port)| HttpRoute::of(app.policy().for_port(at, port.labels)))
}

/// Returns whether one of an app's HTTP routes names this host.
pub(crate) fn has_route_for(app: &App, host: &str) -> bool {
    let mut ports = declared_ports(app).into_iter().enumerate();
    ports.any(|(at, port)| {
        app.policy().for_port(at, port.labels).hosts().iter().any(|own| own == host)
    })
}

/// Returns whether any traffic to the app passes through a gateway, which can wake it.
pub(crate) fn can_be_woken(app: &App) -> bool {
    let networks: Vec<String> =
        app.attachments().into_iter().map(|attachment| attachment.network).collect();
    ports(app, &networks).iter().any(|port| {
        // An app gets its service ports after validation; a pod has none.
        let is_proxied = app.pod.is_none() || port.http.is_some() || !port.vips.is_empty();
        is_proxied && port.protocol != Protocol::Udp && port.options.open_to != PortExposure::Nobody
    })
}

/// The owner of each service port, for resolving conflicts.
#[derive(Default)]
pub(super) struct PortOwners<'a>(BTreeMap<(bool, u16), PortOwner<'a>>);

struct PortOwner<'a> {
    claim: Claim,
    app: &'a AppId,
    vip: Option<&'a Vip>,
}

/// The rank of an app among those that want a port. The lowest gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    has_released_ports: bool,
    since: Time,
}

impl Claim {
    pub fn of(state: &State, id: &AppId) -> Option<Claim> {
        let has_released_ports = state.apps.get(id)?.app.has_released_ports();
        Some(Claim { has_released_ports, since: oldest_version(state, id)? })
    }
}

impl<'a> PortOwners<'a> {
    /// Assigns each port to the oldest app that uses it. Apps with the same virtual address share
    /// the port.
    pub fn of(state: &State, ports: &'a BTreeMap<AppId, Vec<ServicePort>>) -> PortOwners<'a> {
        let mut owners = PortOwners::default();
        for (app, ports) in ports {
            let Some(claim) = Claim::of(state, app) else { continue };
            for (port, number) in
                ports.iter().flat_map(|port| port.numbers().map(move |n| (port, n)))
            {
                if port.options.open_to == PortExposure::Nobody {
                    continue;
                }
                let vip = port.vips.iter().find(|vip| vip.port == number);
                for udp in transports(port.protocol) {
                    let owner = owners.0.entry((udp, number));
                    let owner = owner.or_insert(PortOwner { claim, app, vip });
                    if claim < owner.claim {
                        *owner = PortOwner { claim, app, vip };
                    }
                }
            }
        }
        owners
    }

    /// Returns the numbers of `port` that another app owns, each with its owner.
    pub fn taken(&self, app: &AppId, port: &ServicePort) -> BTreeMap<u16, AppId> {
        let mut conflicts = BTreeMap::new();
        for number in port.numbers() {
            let vip = port.vips.iter().find(|vip| vip.port == number);
            for udp in transports(port.protocol) {
                let Some(owner) = self.0.get(&(udp, number)) else { continue };
                if owner.app != app && (vip.is_none() || owner.vip != vip) {
                    conflicts.insert(number, owner.app.clone());
                }
            }
        }
        conflicts
    }
}

/// Returns the age by which an app wins a port conflict.
pub(super) fn oldest_version(state: &State, app: &AppId) -> Option<Time> {
    state.apps.get(app).map(|record| record.versions.first().unwrap_or(&record.app).version)
}

/// Returns, for each transport of a protocol, whether it is UDP.
pub(super) fn transports(protocol: Protocol) -> impl Iterator<Item = bool> {
    let all: &[bool] = match protocol {
        Protocol::Tcp => &[false],
        Protocol::Udp => &[true],
        Protocol::UdpTcp => &[false, true],
    };
    all.iter().copied()
}
