//! The overlay while this node takes part in it: keeps the kernel in step with the topology, and
//! reports what works.

use super::host::Host;
use super::rules::{Layout, Rules};
use super::tunnels::{Tunnel, Tunnels};
use crate::wireguard::{Device, DeviceError};
use bramble_core::model::{
    HostAlert, HostAlertKind, Ipv4Cidr, OverlayTransport, TunnelDevice, TunnelReport,
};
use bramble_core::services::{ServiceTable, Topology};
use bramble_net::overlay::{ALL_INTERFACES, Claim, TABLE, TUNNEL_INTERFACE};
use bramble_net::{
    Firewall, Flow, Netlink, NetlinkError, NftError, OwnedTable, Route, delete_flows_where,
    disable_ipv6, enable_forwarding,
};
use bramble_protocol::gateway::{OverlayIdentity, OverlayStatus};
use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use thiserror::Error;

/// The outer IPv6 header, the UDP header, and WireGuard's header and tag.
const WIREGUARD_OVERHEAD: u32 = 80;
/// The MTU on a path that drops full-size packets. With the overhead, it is the 1,280 bytes that
/// every link that supports IPv6 can carry.
const BLACK_HOLE_MTU: u32 = 1200;
/// The smallest MTU that every IPv4 host must accept.
const MTU_MIN: u32 = 576;
/// Maximum number of nodes that an alert names.
const LISTED_NODES_MAX: usize = 5;

#[derive(Debug, Error)]
pub(super) enum OverlayError {
    #[error("another bramble node on this host already uses networks, and only one can")]
    Claimed,
    #[error("the cluster range {range} overlaps its route to {network}")]
    Overlap { range: Ipv4Cidr, network: Ipv4Cidr },
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error(transparent)]
    Nft(#[from] NftError),
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error("failed to {0}")]
    Io(&'static str, #[source] io::Error),
}

impl OverlayError {
    pub fn alert(&self) -> HostAlert {
        match self {
            OverlayError::Nft(error) => error.alert(),
            OverlayError::Overlap { .. } => alert(HostAlertKind::RangeOverlap, self.to_string()),
            OverlayError::Device(DeviceError::PortInUse { port }) => {
                alert(HostAlertKind::WireguardPortInUse, port.to_string())
            }
            _ => alert(HostAlertKind::OverlayFailed, bramble_core::error_chain::chain(self)),
        }
    }
}

fn alert(kind: HostAlertKind, detail: String) -> HostAlert {
    HostAlert { kind, detail, command: String::new() }
}

/// The state that the node should have.
pub(super) struct Desired {
    pub table: ServiceTable,
    pub range: Ipv4Cidr,
    pub topology: Topology,
    pub identity: OverlayIdentity,
}

pub(super) struct Session {
    pub claim: Claim,
    links: Netlink,
    host: Host,
    /// The rules in the kernel, if this process has written them.
    rules: Option<Rules>,
    table: OwnedTable,
    /// The subnet that the node has its addresses in, and the tasks that the rules cover.
    admitted: Option<(Ipv4Cidr, BTreeSet<Ipv4Addr>)>,
    pub tunnels: Option<Tunnels>,
    /// The port of the open device.
    port: u16,
    firewall: Firewall,
    /// Why tasks cannot be admitted.
    failure: Option<HostAlert>,
    tunnel_failure: Option<HostAlert>,
}

impl Session {
    pub fn open(run_dir: &Path) -> Result<Session, OverlayError> {
        let claim = Claim::take().map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => OverlayError::Claimed,
            _ => OverlayError::Io("claim the overlay", error),
        })?;
        enable_forwarding(run_dir)
            .map_err(|error| OverlayError::Io("enable IP forwarding", error))?;
        Ok(Session {
            claim,
            links: Netlink::open()?,
            host: Host::default(),
            rules: None,
            table: OwnedTable::new(TABLE),
            admitted: None,
            tunnels: None,
            port: 0,
            firewall: Firewall::default(),
            failure: None,
            tunnel_failure: None,
        })
    }

    /// Sets up the node's addresses and rules. With `inspect`, first reads the host's state again,
    /// which other software may have changed.
    pub async fn admit_tasks(&mut self, desired: &Desired, inspect: bool) {
        self.failure =
            self.try_admit_tasks(desired, inspect).await.err().map(|error| error.alert());
    }

    async fn try_admit_tasks(
        &mut self,
        desired: &Desired,
        inspect: bool,
    ) -> Result<(), OverlayError> {
        let Desired { table, range, topology, identity } = desired;
        let subnet = topology.local.subnet;
        if inspect {
            let tunnel_interface = self.host.tunnel_interface;
            self.host = Host::read(&self.links, *range, topology.local.ip).await?;
            if let Some(tunnels) = &mut self.tunnels
                && self.host.tunnel_interface != tunnel_interface
            {
                tunnels.close_device();
            }
        }
        let overlap = self.overlap(desired).filter(|_| self.host.conflicts_with(subnet));
        if let (false, Some(overlap)) = (self.host.allows(subnet), self.overlap(desired)) {
            return Err(overlap);
        }
        let nodes = || table.cluster.nodes.iter().map(|node| node.subnet);
        let subnets: Vec<Ipv4Cidr> = nodes().filter(|subnet| self.host.allows(*subnet)).collect();
        let exclusive: Vec<Ipv4Cidr> =
            nodes().filter(|subnet| !self.host.conflicts_with(*subnet)).collect();
        let (transport, bridge) = (table.cluster.transport, identity.bridge.as_str());
        let peers = self.tunnels.as_ref().map(Tunnels::states).unwrap_or_default();
        let unreachable =
            &table.cluster.subnets_of(&TunnelReport { peers, ..<_>::default() }.unreachable());
        let layout =
            Layout { transport, bridge, subnets: &subnets, exclusive: &exclusive, unreachable };
        let rules = Rules::of(topology, &layout);
        if (inspect && !self.table.is_intact()) || self.rules.as_ref() != Some(&rules) {
            let before = self.rules.take();
            let update = before.as_ref().map(|before| rules.change(Some(before)));
            self.table.write(update, || rules.script()).await?;
            let removed =
                &before.map(|before| before.forwarded()).unwrap_or_default() - &rules.forwarded();
            if !removed.is_empty() {
                // A UDP client that keeps its socket would otherwise stay with a task that is gone.
                let is_stale = move |flow: &Flow| {
                    flow.udp && removed.contains(&(*flow.destination.ip(), *flow.server.ip()))
                };
                tokio::task::spawn_blocking(move || delete_flows_where(is_stale));
            }
            self.rules = Some(rules);
        }
        self.host.set_addresses(&self.links, subnet).await?;
        if inspect {
            self.links.set_range_rule(Some(*range)).await?;
        }
        let previous = self.admitted.take().filter(|(previous, _)| *previous == subnet);
        if previous.is_none() {
            self.tunnels = None;
        }
        let mut admitted = topology.tasks.clone();
        if overlap.is_some() {
            // The address of a new task might belong to a host on the overlapping network.
            let was_admitted =
                |task: &Ipv4Addr| previous.as_ref().is_some_and(|applied| applied.1.contains(task));
            admitted.retain(|task| was_admitted(task) || self.host.attached.contains(task));
        }
        self.admitted = Some((subnet, admitted));
        overlap.map_or(Ok(()), Err)
    }

    fn overlap(&self, desired: &Desired) -> Option<OverlayError> {
        let network = *self.host.overlapping.first()?;
        Some(OverlayError::Overlap { range: desired.range, network })
    }

    fn mtu(&self, desired: &Desired) -> u32 {
        let overhead = match desired.table.cluster.transport {
            OverlayTransport::WireGuard => WIREGUARD_OVERHEAD,
            OverlayTransport::Plain => 0,
        };
        self.host.link_mtu.saturating_sub(overhead).max(MTU_MIN)
    }

    /// Opens and closes tunnels to match the topology.
    pub async fn connect_peers(&mut self, desired: &Desired) {
        self.tunnel_failure =
            self.try_connect_peers(desired).await.err().map(|error| error.alert());
    }

    async fn try_connect_peers(&mut self, desired: &Desired) -> Result<(), OverlayError> {
        let Desired { table, topology, identity, .. } = desired;
        let (cluster, local, mtu) = (&table.cluster, &topology.local, self.mtu(desired));
        let mut peers: Vec<_> = cluster.nodes.iter().collect();
        peers.retain(|node| topology.peers.contains(&node.id) && self.host.allows(node.subnet));
        let is_set_up = self.admitted.as_ref().is_some_and(|(subnet, _)| *subnet == local.subnet);
        let encrypts = cluster.transport == OverlayTransport::WireGuard;
        if peers.is_empty() || !is_set_up {
            self.tunnels = None;
        } else if self.tunnels.is_none() {
            let opened = Tunnels::open(local.subnet);
            self.tunnels =
                Some(opened.map_err(|error| OverlayError::Io("open an ICMP socket", error))?);
        }
        if let Some(tunnels) = &mut self.tunnels {
            let relays = cluster.relays().map(|relay| relay.subnet).collect();
            tunnels.set_peers(local, &peers, relays, &identity.discovered, |id| {
                cluster.restricted.contains_key(id)
            });
            if !encrypts || self.port != identity.port {
                tunnels.close_device();
            }
        }
        // A failure of this process to set up its rules must not end a kernel tunnel that works.
        if (peers.is_empty() || !encrypts) && self.host.tunnel_interface.take().is_some() {
            self.links.remove(TUNNEL_INTERFACE).await?;
        }
        let Some(tunnels) = &mut self.tunnels else { return Ok(()) };
        let is_new = encrypts && tunnels.device().is_none();
        if is_new {
            tunnels.close_device();
            let key = identity.private_key.expose().try_into().unwrap_or_default();
            tunnels.set_device(Device::open(TUNNEL_INTERFACE, key, identity.port).await?).await?;
            self.port = identity.port;
            self.host.tunnel_interface = Some(self.links.require(TUNNEL_INTERFACE).await?);
            disable_ipv6(TUNNEL_INTERFACE);
        }
        if let Some(interface) = self.host.tunnel_interface {
            if is_new || tunnels.mtu != mtu {
                self.links.set_mtu(interface, mtu).await?;
            }
            self.links.set_up(interface).await?;
        }
        tunnels.mtu = mtu;
        Ok(())
    }

    /// Updates the routes to other nodes, and sends the probes that are due.
    pub async fn advance(&mut self, desired: &Desired) {
        if self.admitted.is_none() {
            return;
        }
        let tunnels = self.tunnels.iter().flat_map(Tunnels::iter);
        let mut routes: BTreeSet<Route> =
            tunnels.filter_map(|tunnel| self.route(desired, tunnel)).collect();
        // Connections to a node that is no longer a peer must not continue on the default route.
        let discard = self.host.address_interface.filter(|_| self.host.overlapping.is_empty());
        routes.extend(discard.map(|interface| Route::on_link(desired.range, interface)));
        let mut result =
            self.host.set_routes(&self.links, &routes).await.map_err(OverlayError::from);
        if let Some(tunnels) = &mut self.tunnels {
            result = result.and(tunnels.advance().await.map_err(OverlayError::from));
        }
        if let Err(error) = result {
            self.tunnel_failure.get_or_insert(error.alert());
        }
    }

    fn route(
        &self,
        desired: &Desired,
        Tunnel { node, peer, next_hop, .. }: &Tunnel,
    ) -> Option<Route> {
        let path = match desired.table.cluster.transport {
            OverlayTransport::WireGuard => {
                self.host.tunnel_interface.map(|interface| (interface, None))
            }
            OverlayTransport::Plain => match next_hop {
                Some(SocketAddr::V4(to)) => {
                    self.host.link_to(*to.ip()).map(|interface| (interface, Some(*to.ip())))
                }
                _ => None,
            },
        };
        // The bridge without ports discards packets, which would otherwise take the default route.
        let (interface, via) =
            path.or(self.host.address_interface.map(|interface| (interface, None)))?;
        Some(Route {
            via,
            source: Some(desired.topology.local.subnet.gateway()),
            mtu: peer.is_black_hole().then(|| BLACK_HOLE_MTU.min(self.mtu(desired))),
            ..Route::on_link(node.subnet, interface)
        })
    }

    /// Reads the host's firewall if it has changed, and lets the overlay through Docker's rules.
    pub async fn inspect_firewall(&mut self) {
        if self.firewall.refresh().await {
            self.firewall.add_docker_rules(ALL_INTERFACES).await;
        }
    }

    pub fn status(&self, desired: &Desired) -> OverlayStatus {
        let is_plain = desired.table.cluster.transport == OverlayTransport::Plain;
        let mut problems = self.firewall.alerts(ALL_INTERFACES);
        problems
            .extend(self.firewall.inbound_alert().filter(|_| is_plain && self.tunnels.is_some()));
        problems.extend(self.failure.iter().chain(&self.tunnel_failure).cloned());
        problems.extend(self.overlap(desired).map(|error| error.alert()));
        let mut report = |kind, describe: &dyn Fn(&Tunnel) -> Option<String>| {
            let mut nodes = self.tunnels.iter().flat_map(Tunnels::iter).filter_map(describe);
            let mut list = nodes.by_ref().take(LISTED_NODES_MAX).collect::<Vec<_>>().join(", ");
            if let more @ 1.. = nodes.count() {
                list += &format!(" and {more} more");
            }
            problems.extend((!list.is_empty()).then(|| alert(kind, list)));
        };
        let is_down = |Tunnel { node, peer, .. }: &Tunnel| {
            let working = self.tunnels.iter().flat_map(Tunnels::iter);
            let working = working.filter(|other| !other.peer.needs_alert());
            let names = working.map(|other| &other.node).chain([&desired.topology.local]);
            peer.needs_alert()
                && is_missing(&desired.table, &node.name, names.map(|node| node.name.as_str()))
        };
        if is_plain {
            report(HostAlertKind::RouteDown, &|tunnel| {
                is_down(tunnel).then(|| tunnel.node.name.clone())
            });
        } else if self.tunnel_failure.is_none() {
            report(HostAlertKind::TunnelDown, &|tunnel| {
                is_down(tunnel)
                    .then(|| format!("{} (UDP port {})", tunnel.node.name, tunnel.node.port))
            });
        }
        report(HostAlertKind::MtuBlackHole, &|tunnel| {
            tunnel.peer.is_black_hole().then(|| tunnel.node.name.clone())
        });
        problems.sort();
        problems.dedup();
        let (subnet, admitted) = self.admitted.clone().unzip();
        let tunnels = self.tunnels.as_ref();
        OverlayStatus {
            subnet,
            admitted: admitted.unwrap_or_default(),
            failure: self.failure.clone(),
            shadowed: self.host.conflicting.clone(),
            mtu: self.mtu(desired),
            tunnels: TunnelReport {
                ready: self.firewall.is_loaded(),
                problems,
                device: tunnels.and_then(|tunnels| {
                    is_plain.then_some(TunnelDevice::Plain).or(tunnels.device())
                }),
                peers: tunnels.map(Tunnels::states).unwrap_or_default(),
            },
            is_relay: desired.topology.is_relay,
        }
    }
}

/// Returns whether the leader reaches more nodes with this name than are among `connected`. A node
/// that the whole cluster has lost has its own alert, and its successor may have the same name.
fn is_missing<'a>(
    table: &ServiceTable,
    name: &str,
    connected: impl Iterator<Item = &'a str>,
) -> bool {
    let reachable = table.nodes.iter().filter(|node| node.agent && node.name == name);
    reachable.count() > connected.filter(|other| *other == name).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::services::NodeAddress;

    #[test]
    fn a_lost_node_is_not_missing_even_if_its_successor_has_its_name() {
        let node = |name: &str| NodeAddress {
            name: name.into(),
            ip: [10, 0, 0, 1].into(),
            agent: true,
            master: false,
            is_leader: false,
        };
        let nodes = ["pi", "twin", "twin"].map(node).to_vec().into();
        let table = ServiceTable { nodes, ..<_>::default() };
        for (name, connected, expected) in [
            ("lost", "pi", false),
            ("pi", "twin", true),
            ("pi", "pi", false),
            ("twin", "twin", true),
        ] {
            assert_eq!(is_missing(&table, name, [connected].into_iter()), expected, "{name}");
        }
    }
}
