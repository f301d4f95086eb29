//! Resolves a name for a particular client, whose location and networks decide what it sees.

use super::networks::{NetworkNames, NetworkTask};
use super::{DnsRecords, FRAMEWORK, SrvTarget, ZONE};
use crate::model::{AgentId, AppId};
use crate::services::{Backend, PortExposure, Service, ServiceTable, VIP_RANGE, Vip};
use ::core::net::{IpAddr, Ipv4Addr};
use std::collections::{BTreeMap, BTreeSet};

/// The zone of VIPs and of DC/OS' names for apps.
const DCOS_ZONE: &str = "thisdcos.directory";
const VIP_SUFFIX: &str = "marathon.l4lb";
/// The names for apps in [`DCOS_ZONE`].
const DCOS_SUFFIXES: [(&str, AddressSource); 3] = [
    ("marathon.agentip.dcos", AddressSource::Node),
    ("marathon.autoip.dcos", AddressSource::Auto),
    ("marathon.containerip.dcos", AddressSource::Task),
];
const REVERSE_ZONE: &str = "in-addr.arpa";
/// The label of the zones' name server in [`ZONE`].
pub const NAME_SERVER: &str = "ns1";
/// The default API port, which serves both Marathon's and Mesos' routes.
const API_PORT: u16 = 8080;

/// The sender of a query.
#[derive(Clone, Copy, Debug)]
pub enum DnsClient<'a> {
    /// Another host.
    Remote,
    /// This host, or a container on its bridge.
    Local,
    Member(NetworkTask<'a>),
}

/// A query for all records of a name.
#[derive(Clone, Copy, Debug)]
pub struct DnsQuery<'a> {
    /// In lowercase, without a trailing dot.
    pub name: &'a str,
    pub client: DnsClient<'a>,
    /// The address of this node that received the query.
    pub server: IpAddr,
    /// The service ports that other processes use on this node.
    pub occupied_ports: &'a BTreeSet<u16>,
    /// The nodes to which this node's tunnels are down.
    pub unreachable: &'a BTreeSet<AgentId>,
}

/// The records of a name that the cluster is authoritative for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsAnswer {
    /// `None` for a name within a network.
    pub zone: Option<&'static str>,
    /// A name may exist without having any records.
    pub exists: bool,
    pub addresses: Vec<IpAddr>,
    pub targets: Vec<SrvTarget>,
    /// The name of the address, for a reverse lookup.
    pub pointer: Option<String>,
}

impl DnsAnswer {
    fn of(zone: Option<&'static str>, addresses: Option<Vec<IpAddr>>) -> DnsAnswer {
        let (exists, addresses) = (addresses.is_some(), addresses.unwrap_or_default());
        DnsAnswer { zone, exists, addresses, ..DnsAnswer::default() }
    }
}

/// The address that a name gives for a task on networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AddressSource {
    Node,
    /// The node's address if the app has ports there that the client can use, or if the client
    /// shares no network with the task. Otherwise the task's address.
    Auto,
    Task,
}

/// The ports that have each VIP name, as the app and the port's index.
pub(super) type VipNames = BTreeMap<String, Vec<(AppId, usize)>>;

impl DnsRecords {
    /// Returns the task on networks that has this address.
    pub fn member(&self, address: IpAddr) -> Option<NetworkTask<'_>> {
        let IpAddr::V4(address) = address else { return None };
        // Queries from the host and the bridge do not cause the index to be built.
        self.table.cluster.range.filter(|range| range.contains(address))?;
        self.network_names().task(address)
    }

    /// Returns the records of a name, or `None` if the name is not the cluster's.
    pub fn lookup(&self, query: &DnsQuery<'_>) -> Option<DnsAnswer> {
        if let DnsClient::Member(client) = query.client
            && let Some(addresses) = self.network_names().resolve(
                client,
                query.name,
                &self.table.cluster.subnets_of(query.unreachable),
            )
        {
            let addresses = addresses.into_iter().map(IpAddr::V4).collect();
            return Some(DnsAnswer::of(None, Some(addresses)));
        }
        if let Some(name) = within(query.name, ZONE) {
            return Some(self.mesos_records(name, query));
        }
        if let Some(name) = within(query.name, DCOS_ZONE) {
            return Some(DnsAnswer::of(Some(DCOS_ZONE), self.dcos_addresses(name, query)));
        }
        self.pointer(within(query.name, REVERSE_ZONE)?, query.client)
    }

    /// Returns whether a name belongs to a VIP.
    pub fn is_vip(&self, name: &str) -> bool {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let name = within(&name, DCOS_ZONE).and_then(|name| within(name, VIP_SUFFIX));
        name.is_some_and(|name| self.vip_names().contains_key(name))
    }

    fn network_names(&self) -> &NetworkNames {
        self.networks.get_or_init(|| NetworkNames::of(&self.table.members))
    }

    fn vip_names(&self) -> &VipNames {
        self.vips.get_or_init(|| vip_names(&self.table))
    }

    fn mesos_records(&self, name: &str, query: &DnsQuery<'_>) -> DnsAnswer {
        let labels: Vec<&str> = name.split('.').collect();
        let addresses = match labels[..] {
            [NAME_SERVER] => Some(vec![query.server]),
            // These names have names below them, which NXDOMAIN would deny (RFC 8020).
            [FRAMEWORK, "slave"]
            | ["_tcp" | "_udp"]
            | ["_tcp" | "_udp", FRAMEWORK]
            | ["_tcp" | "_udp", FRAMEWORK, "slave"] => Some(Vec::new()),
            [app, FRAMEWORK] => self.app_addresses(app, AddressSource::Auto, query.client),
            _ => None,
        };
        let mut answer =
            DnsAnswer::of(Some(ZONE), addresses.or_else(|| self.addresses(query.name)));
        if let Some(targets) = self.node_targets(&labels).or_else(|| self.targets(query.name)) {
            (answer.exists, answer.targets) = (true, targets);
        }
        answer
    }

    /// Resolves the SRV names of masters and agents.
    fn node_targets(&self, labels: &[&str]) -> Option<Vec<SrvTarget>> {
        let host = match labels {
            ["_leader", "_tcp" | "_udp"] => "leader",
            ["_master", "_tcp" | "_udp"] => "master",
            ["_slave", "_tcp"] => "slave",
            ["_framework", "_tcp", FRAMEWORK] if !self.apps.contains_key("framework") => FRAMEWORK,
            _ => return None,
        };
        let name = format!("{host}.{ZONE}");
        let addresses = self.addresses(&name)?.into_iter();
        Some(addresses.map(|ip| SrvTarget { name: name.clone(), ip, port: API_PORT }).collect())
    }

    fn dcos_addresses(&self, name: &str, query: &DnsQuery<'_>) -> Option<Vec<IpAddr>> {
        let mut suffixes = DCOS_SUFFIXES.iter().map(|(suffix, _)| *suffix).chain([VIP_SUFFIX]);
        if name.is_empty() || suffixes.any(|suffix| within(suffix, name).is_some()) {
            return Some(Vec::new());
        }
        if let Some(vip) = within(name, VIP_SUFFIX) {
            return self.vip_addresses(vip, query).or_else(|| {
                let mut below =
                    self.vip_names().keys().filter(|other| within(other, vip).is_some());
                below.any(|other| self.vip_addresses(other, query).is_some()).then(Vec::new)
            });
        }
        DCOS_SUFFIXES.iter().find_map(|(suffix, source)| {
            self.app_addresses(within(name, suffix)?, *source, query.client)
        })
    }

    fn vip_addresses(&self, name: &str, query: &DnsQuery<'_>) -> Option<Vec<IpAddr>> {
        let ports = self.vip_names().get(name)?.iter();
        let ports = ports.filter_map(|(app, at)| self.table.services.get(app)?.ports.get(*at));
        let mut ports = ports
            .filter(|port| match query.client {
                _ if port.networks.is_empty() => true,
                DnsClient::Member(client) => {
                    port.networks.iter().any(|network| client.is_on(network))
                }
                DnsClient::Local | DnsClient::Remote => false,
            })
            .peekable();
        ports.peek()?;
        if !matches!(query.client, DnsClient::Remote) {
            return Some(vec![Vip { name: name.into(), port: 0 }.address().into()]);
        }
        // Other hosts have no route to the VIP. The node's address replaces it only if none of the
        // VIP's ports belongs to another app or process there.
        let is_served = ports.all(|port| {
            let mut numbers = port.vips.iter().filter(|vip| vip.name == name).map(|vip| vip.port);
            port.options.open_to != PortExposure::Nobody
                && numbers.all(|number| {
                    !port.conflicts.contains_key(&number) && !query.occupied_ports.contains(&number)
                })
        });
        Some(Vec::from_iter(is_served.then_some(query.server)))
    }

    /// Resolves the label of an app. Returns `None` if no app has it.
    fn app_addresses(
        &self,
        label: &str,
        source: AddressSource,
        client: DnsClient<'_>,
    ) -> Option<Vec<IpAddr>> {
        let mut found = Vec::new();
        let wakes_on_nodes = self.is_scaled_to_zero(label);
        for id in self.apps.get(label)? {
            let Some(service) = self.table.services.get(id) else { continue };
            let groups = self.table.members.get(id).map_or(&[][..], |groups| groups);
            let prefers_tasks = match source {
                AddressSource::Node => false,
                AddressSource::Auto => !has_node_ports(service),
                AddressSource::Task => true,
            };
            let member = match client {
                DnsClient::Member(member) if prefers_tasks => Some(member),
                _ => None,
            };
            let vip = member.filter(|member| member.app != id).and_then(|member| {
                groups.iter().find_map(|group| member.shared_network(group).and(group.vip))
            });
            let only_tasks = source == AddressSource::Task;
            if let Some(vip) = vip {
                found.push(vip.into());
            } else if wakes_on_nodes && (groups.is_empty() || !only_tasks) {
                found.extend(self.nodes(|node| node.agent));
            } else {
                found.extend(service.serving().filter_map(|backend| {
                    let on_node = (backend.overlay.is_none() || !only_tasks).then_some(backend.ip);
                    member.and_then(|member| self.task_address(backend, member)).or(on_node)
                }));
            }
        }
        found.sort_unstable();
        found.dedup();
        Some(found)
    }

    /// Returns a task's own address, if it shares a network with the client.
    fn task_address(&self, backend: &Backend, client: NetworkTask<'_>) -> Option<IpAddr> {
        let address = backend.overlay.as_ref()?.address;
        client.shared_network(self.network_names().task(address)?.group)?;
        Some(address.into())
    }

    /// Answers the reverse lookup of an address that only the cluster knows.
    fn pointer(&self, reversed: &str, client: DnsClient<'_>) -> Option<DnsAnswer> {
        let [d, c, b, a] = reversed.parse::<Ipv4Addr>().ok()?.octets();
        let address = Ipv4Addr::new(a, b, c, d);
        let mut ranges = self.table.cluster.range.into_iter().chain([VIP_RANGE]);
        if !ranges.any(|range| range.contains(address)) {
            return None;
        }
        let pointer = match client {
            DnsClient::Remote => return None,
            DnsClient::Local => None,
            DnsClient::Member(client) => self.network_names().task(address).and_then(|found| {
                let (hostname, network) =
                    (&found.task.hostname, client.shared_network(found.group)?);
                // Not every network name is valid in DNS.
                let is_valid = crate::model::check_network_alias(network).is_ok();
                Some(if is_valid { format!("{hostname}.{network}") } else { hostname.clone() })
            }),
        };
        Some(DnsAnswer { exists: pointer.is_some(), pointer, ..DnsAnswer::default() })
    }
}

/// Returns whether containers can reach an app at a host port or a service port.
fn has_node_ports(service: &Service) -> bool {
    let mut host_ports = service.backends.iter().flat_map(|backend| &backend.ports);
    host_ports.any(|port| *port != 0)
        || service
            .ports
            .iter()
            .any(|port| port.number != 0 && port.is_published() && !port.is_restricted())
}

fn vip_names(table: &ServiceTable) -> VipNames {
    let mut names = VipNames::new();
    for (app, service) in &table.services {
        for (at, port) in service.ports.iter().enumerate() {
            // The VIPs that wake apps are named after app IDs, and have no DNS name.
            for vip in port.vips.iter().filter(|vip| !vip.name.contains('/')) {
                names.entry(vip.name.clone()).or_default().push((app.clone(), at));
            }
        }
    }
    names
}

/// Returns the part of a name that precedes a zone, which is empty for the zone itself.
fn within<'a>(name: &'a str, zone: &str) -> Option<&'a str> {
    match name.strip_suffix(zone)? {
        "" => Some(""),
        rest => rest.strip_suffix('.'),
    }
}
