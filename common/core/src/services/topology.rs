//! One node's view of the overlay: the networks that it enforces, and the nodes that it peers with.

use super::{Member, OverlayNode, ServicePort, ServiceTable};
use crate::model::{AgentId, Ipv4Cidr, Protocol};
use ::core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};

/// A task's address, whether the protocol is UDP, and the port number.
pub type ServedPort = (Ipv4Addr, bool, u16);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    pub local: OverlayNode,
    /// The addresses of the tasks on this node.
    pub tasks: BTreeSet<Ipv4Addr>,
    /// The tasks on this node whose networks are all internal.
    pub internal: BTreeSet<Ipv4Addr>,
    /// All members of each network that has a member on this node.
    pub networks: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// The ports of local tasks to which the gateways of all nodes connect.
    pub served: BTreeSet<ServedPort>,
    /// The ports of local tasks that have only a VIP, each with the address of a node that has a
    /// client for it, and the ports that are published to restricted agents.
    pub served_to: BTreeSet<(Ipv4Addr, ServedPort)>,
    /// The tasks behind each service address of those networks, by network and address.
    pub services: BTreeMap<(String, Ipv4Addr), Vec<Member>>,
    /// The nodes to which this node needs a tunnel. The relation is symmetric.
    pub peers: BTreeSet<AgentId>,
    /// Whether other nodes may depend on this node to reach each other.
    pub is_relay: bool,
    /// The subnets of the other nodes that are restricted. Their gateways reach only `served_to`.
    pub restricted: Vec<Ipv4Cidr>,
}

impl Topology {
    /// Returns the view of the node `id`, or `None` if it has no subnet.
    pub fn of(table: &ServiceTable, id: &AgentId) -> Option<Topology> {
        let cluster = &*table.cluster;
        let local = cluster.nodes.iter().find(|node| node.id == *id)?;
        let is_local = |address: &Ipv4Addr| local.subnet.contains(*address);
        let (mut tasks, mut internal) = (BTreeSet::new(), BTreeSet::new());
        let mut networks: BTreeMap<&str, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for group in table.members.values().flat_map(|groups| groups.iter()) {
            let addresses = || group.tasks.iter().map(|task| task.address);
            tasks.extend(addresses().filter(is_local));
            internal.extend(addresses().filter(|address| is_local(address) && group.is_internal()));
            for attachment in &group.attachments {
                networks.entry(&attachment.network).or_default().extend(addresses());
            }
        }
        let nodes_of = |members: &BTreeSet<Ipv4Addr>| -> BTreeSet<&AgentId> {
            members
                .iter()
                .filter_map(|member| cluster.node_of(*member))
                .map(|node| &node.id)
                .collect()
        };
        let spans: Vec<BTreeSet<&AgentId>> = networks.values().map(nodes_of).collect();
        let (local_ports, published) = served_ports(table, is_local);
        let (mut served, mut served_to) = (BTreeSet::new(), BTreeSet::new());
        let others = cluster.nodes.iter().filter(|node| node.id != *id);
        let restricted = Vec::from_iter(
            others.filter_map(|node| Some((node, cluster.restricted.get(&node.id)?))),
        );
        for (port, service_port) in local_ports {
            let servers =
                restricted.iter().filter(|(_, published)| published.narrow(service_port).is_some());
            served_to.extend(servers.map(|(node, _)| (node.subnet.gateway(), port)));
            if service_port.is_used_by_nodes() {
                served.insert(port);
                continue;
            }
            let members =
                service_port.networks.iter().filter_map(|network| networks.get(network.as_str()));
            let nodes = members.flatten().filter_map(|member| cluster.node_of(*member));
            served_to.extend(nodes.map(|node| (node.subnet.gateway(), port)));
        }
        let publishers = nodes_of(&published);
        let everyone = || cluster.nodes.iter().map(|node| &node.id);
        let mut peers: BTreeSet<&AgentId> =
            if publishers.contains(id) || cluster.restricted.contains_key(id) {
                everyone().collect()
            } else {
                publishers.clone()
            };
        peers.extend(spans.iter().filter(|span| span.contains(id)).flatten());
        // A restricted agent lacks the table from which it could tell who needs a tunnel to it.
        peers.extend(restricted.iter().map(|(node, _)| &node.id));
        if cluster.check {
            peers.extend(cluster.check_peers(id));
        }
        let mut is_relay = false;
        // With NAT in the cluster, every node that has a tunnel also needs one to the relays.
        if cluster.nodes.iter().any(|node| node.observed_ip.is_some()) {
            let active: BTreeSet<&AgentId> = if publishers.is_empty() {
                spans.iter().filter(|span| span.len() > 1).flatten().copied().collect()
            } else {
                everyone().collect()
            };
            if active.contains(id) {
                peers.extend(cluster.relays().map(|relay| &relay.id));
            }
            if cluster.relays().any(|relay| relay.id == *id) {
                is_relay = !active.is_empty();
                peers.extend(active);
            }
        }
        networks.retain(|_, members| members.iter().any(is_local));
        let mut services: BTreeMap<(String, Ipv4Addr), Vec<Member>> = BTreeMap::new();
        for group in table.members.values().flat_map(|groups| groups.iter()) {
            let Some(service) = group.service else { continue };
            for on in
                group.attachments.iter().filter(|on| networks.contains_key(on.network.as_str()))
            {
                services
                    .entry((on.network.clone(), service.address))
                    .or_default()
                    .extend(group.tasks.iter().cloned());
            }
        }
        Some(Topology {
            local: local.clone(),
            tasks,
            internal,
            networks: networks.into_iter().map(|(name, all)| (name.to_string(), all)).collect(),
            services,
            served,
            served_to,
            is_relay,
            restricted: restricted.iter().map(|(node, _)| node.subnet).collect(),
            peers: peers.into_iter().filter(|peer| *peer != id).cloned().collect(),
        })
    }

    /// Returns each network's service addresses with the tasks that get their new connections.
    pub fn forwards(
        &self,
        unreachable: &[Ipv4Cidr],
    ) -> impl Iterator<Item = (&str, Ipv4Addr, Vec<Ipv4Addr>)> {
        self.services.iter().map(|((network, address), tasks)| {
            let ranked = tasks.iter().map(|task| (task.rank(unreachable), task.address));
            (network.as_str(), *address, super::members::best(ranked.collect()))
        })
    }

    /// Returns whether the node has no part in the overlay at present.
    pub fn is_idle(&self) -> bool {
        self.tasks.is_empty() && self.peers.is_empty()
    }
}

/// Returns the local ports that gateways route to, and the tasks that all gateways must reach.
fn served_ports(
    table: &ServiceTable,
    is_local: impl Fn(&Ipv4Addr) -> bool,
) -> (Vec<(ServedPort, &ServicePort)>, BTreeSet<Ipv4Addr>) {
    let (mut served, mut published) = (Vec::new(), BTreeSet::new());
    for service in table.services.values() {
        for task in service.backends.iter().filter_map(|backend| backend.overlay.as_ref()) {
            for (port, number) in service.ports.iter().zip(&task.ports).filter(|(_, n)| **n != 0) {
                if port.is_used_by_nodes() {
                    published.insert(task.address);
                }
                if !is_local(&task.address) || (!port.is_used_by_nodes() && port.vips.is_empty()) {
                    continue;
                }
                for (udp, protocol) in [(false, Protocol::Tcp), (true, Protocol::Udp)] {
                    if port.protocol.overlaps(protocol) {
                        served.push(((task.address, udp, *number), port));
                    }
                }
            }
        }
    }
    (served, published)
}
