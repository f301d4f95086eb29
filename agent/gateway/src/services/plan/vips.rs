//! Computes the VIPs that this host and its containers can use.

use super::{Backends, HostObservation, ResolvedBackend, Target, Transport, transports};
use crate::services::Sources;
use bramble_core::model::{AppId, Ipv4Cidr};
use bramble_core::services::{MemberGroup, PortExposure, PortOptions, ServicePort};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Vips {
    /// The addresses of all VIPs. Connections to them that have no target are refused.
    pub addresses: BTreeSet<Ipv4Addr>,
    pub ports: BTreeMap<(Transport, SocketAddrV4), VipTargets>,
    /// The local tasks whose networks are all internal. They cannot use [`VipTargets::open`].
    pub internal_tasks: BTreeSet<Ipv4Addr>,
}

/// The apps that have one VIP address and port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VipTargets {
    /// The target in each network, with the local tasks that use it. No task uses two.
    pub scoped: Vec<(BTreeSet<Ipv4Addr>, Arc<Target>)>,
    /// The apps without networks, for all other local clients.
    pub open: Option<Arc<Target>>,
}

/// The targets of one VIP address and port by network. The key `None` is for apps without networks.
type Pools<'a> = BTreeMap<Option<&'a str>, Target>;

impl Vips {
    pub(super) fn of(
        sources: &Sources,
        observed: &HostObservation,
        backends: &Backends<'_>,
    ) -> Vips {
        let (table, mut vips) = (&sources.table, Vips::default());
        let mut pools: BTreeMap<(Transport, SocketAddrV4), Pools<'_>> = BTreeMap::new();
        for (app, service) in &table.services {
            for (at, port) in service.ports.iter().enumerate() {
                let is_on = sources.node.services.is_some()
                    && port.options.open_to.max(sources.node.open_to) != PortExposure::Nobody;
                let addresses =
                    port.vips.iter().map(|vip| SocketAddrV4::new(vip.address(), vip.port));
                for address in
                    addresses.filter(|address| !is_real_address(*address.ip(), sources, observed))
                {
                    vips.addresses.insert(*address.ip());
                    for transport in transports(port.protocol) {
                        let pools = pools.entry((transport, address)).or_default();
                        for network in &port.networks {
                            let servers = backends.within_network(service, at, transport);
                            join(pools, Some(network), (app, port), servers);
                        }
                        if port.networks.is_empty() && is_on {
                            join(
                                pools,
                                None,
                                (app, port),
                                backends.of_port(service, at, transport),
                            );
                        }
                    }
                }
            }
        }
        let groups = || table.members.values().flat_map(|groups| groups.iter());
        vips.addresses.extend(groups().filter_map(|group| group.vip));
        let mut local_tasks: Vec<(Ipv4Addr, &MemberGroup)> = Vec::new();
        if let Some(subnet) = sources.overlay_subnet().filter(|_| !pools.is_empty()) {
            let all = groups()
                .flat_map(|group| group.tasks.iter().map(move |task| (task.address, group)));
            local_tasks.extend(all.filter(|(address, _)| subnet.contains(*address)));
        }
        let internal = local_tasks.iter().filter(|(_, group)| group.is_internal());
        vips.internal_tasks = internal.map(|(address, _)| *address).collect();
        let ports =
            pools.into_iter().map(|(key, pools)| (key, VipTargets::of(pools, &local_tasks)));
        vips.ports = ports.filter(|(_, targets)| targets.all().next().is_some()).collect();
        vips
    }

    /// Returns the target for a client on this host or in one of its containers.
    pub(super) fn target(
        &self,
        transport: Transport,
        address: SocketAddrV4,
        client: IpAddr,
    ) -> Option<&Arc<Target>> {
        let IpAddr::V4(client) = client else { return None };
        let targets = self.ports.get(&(transport, address))?;
        let scoped = targets.scoped.iter().find(|(clients, _)| clients.contains(&client));
        let open = targets.open.as_ref().filter(|_| !self.internal_tasks.contains(&client));
        scoped.map(|(_, target)| target).or(open)
    }
}

impl VipTargets {
    /// Assigns each local task to the first of its networks that has the VIP.
    fn of(mut pools: Pools<'_>, local_tasks: &[(Ipv4Addr, &MemberGroup)]) -> VipTargets {
        let open = pools.remove(&None).map(Arc::new);
        let mut clients: BTreeMap<&str, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for (address, group) in local_tasks {
            let mut networks =
                group.attachments.iter().map(|attachment| attachment.network.as_str());
            if let Some(network) = networks.find(|network| pools.contains_key(&Some(*network))) {
                clients.entry(network).or_default().insert(*address);
            }
        }
        let scoped = pools
            .into_iter()
            .filter_map(|(network, target)| Some((clients.remove(network?)?, Arc::new(target))));
        VipTargets { scoped: scoped.collect(), open }
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Target>> {
        self.scoped.iter().map(|(_, target)| target).chain(&self.open)
    }
}

/// Adds an app's backends to a pool. Apps that share a VIP get the options of the first. A port's
/// restrictions do not apply, because they concern clients that cannot use a VIP address anyway.
fn join<'a>(
    pools: &mut Pools<'a>,
    network: Option<&'a str>,
    (app, port): (&AppId, &ServicePort),
    servers: Vec<ResolvedBackend>,
) {
    let options = PortOptions { open_to: PortExposure::Network, ..port.options };
    let new_pool = || Target { app: Some(app.clone()), options, ..Target::default() };
    pools.entry(network).or_insert_with(new_pool).servers.extend(servers);
}

/// Returns whether an address from a label may belong to a node, a task or a neighbor of this host.
/// Taking it over would cut this host off from it, which for a router means from the network.
fn is_real_address(ip: Ipv4Addr, sources: &Sources, observed: &HostObservation) -> bool {
    let Sources { table, node, .. } = sources;
    let attached = observed.addresses.iter().chain(&node.bridge);
    let attached = attached.map(|(ip, prefix)| Ipv4Cidr::new(*ip, *prefix));
    attached.chain(table.cluster.range).any(|network| network.contains(ip))
        || table.cluster.cluster_address == Some(ip)
        || table.nodes.iter().any(|node| node.ip == ip)
        || table.cluster.nodes.iter().any(|node| node.observed_ip == Some(ip.into()))
}
