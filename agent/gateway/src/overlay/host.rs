//! The overlay's addresses and routes on this host, and their conflicts with the host's own.

use bramble_core::model::Ipv4Cidr;
use bramble_net::overlay::{ADDRESS_INTERFACE, TUNNEL_INTERFACE, host_networks};
use bramble_net::{InterfaceAddress, Netlink, NetlinkError, Route, disable_ipv6};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

/// The MTU of Ethernet, assumed if the node has neither its advertised address nor a default route.
const DEFAULT_LINK_MTU: u32 = 1500;

/// A snapshot of the host's network configuration.
#[derive(Clone, Debug, Default)]
pub(super) struct Host {
    addresses: Vec<InterfaceAddress>,
    /// The overlay's routes to other nodes.
    routes: BTreeSet<Route>,
    /// The host's own networks that overlap the cluster range.
    pub overlapping: Vec<Ipv4Cidr>,
    /// Those of them that are narrower than the cluster range. A wider route, such as a VPN's
    /// route to 10.0.0.0/8, does not show that any address of the range is in use.
    pub conflicting: Vec<Ipv4Cidr>,
    /// The addresses of the tasks that are attached.
    pub attached: BTreeSet<Ipv4Addr>,
    pub address_interface: Option<u32>,
    pub tunnel_interface: Option<u32>,
    pub link_mtu: u32,
}

impl Host {
    /// Reads the configuration. `ip` is the node's advertised address.
    pub async fn read(
        links: &Netlink,
        range: Ipv4Cidr,
        ip: Option<IpAddr>,
    ) -> Result<Host, NetlinkError> {
        let addresses = links.addresses().await?;
        let mut overlapping = host_networks(links).await?;
        overlapping.retain(|network| network.overlaps(range));
        let is_narrower = |network: &Ipv4Cidr| network.prefix() >= range.prefix();
        let mut conflicting = Vec::new();
        let address_interface = links.index_of(ADDRESS_INTERFACE).await?;
        if !overlapping.is_empty() {
            conflicting = links.networks(address_interface).await?;
            conflicting.retain(|network| network.overlaps(range) && is_narrower(network));
        }
        let all_routes = links.routes().await?;
        // The agent's routes to local tasks have a prefix length of 32.
        let (to_tasks, routes): (BTreeSet<Route>, _) = all_routes
            .iter()
            .filter(|route| route.is_own)
            .partition(|route| route.to.prefix() == 32);
        let advertised = addresses.iter().find(|at| Some(IpAddr::V4(at.address)) == ip);
        let default_route = all_routes.iter().find(|route| route.to.prefix() == 0);
        let uplink =
            advertised.map(|at| at.interface).or(default_route.map(|route| route.interface));
        let link_mtu = match uplink.filter(|interface| *interface != 0) {
            Some(interface) => links.mtu_of(interface).await?,
            None => None,
        };
        Ok(Host {
            addresses,
            routes,
            overlapping,
            conflicting,
            attached: to_tasks.iter().map(|route| route.to.address()).collect(),
            address_interface,
            tunnel_interface: links.index_of(TUNNEL_INTERFACE).await?,
            link_mtu: link_mtu.unwrap_or(DEFAULT_LINK_MTU),
        })
    }

    /// Returns whether using a subnet could hide hosts on one of this host's networks.
    pub fn conflicts_with(&self, subnet: Ipv4Cidr) -> bool {
        self.conflicting.iter().any(|network| network.overlaps(subnet))
    }

    /// Returns whether the overlay may use a subnet. One that it already uses stays, so that a new
    /// route on the host does not cut off running tasks.
    pub fn allows(&self, subnet: Ipv4Cidr) -> bool {
        !self.conflicts_with(subnet)
            || self.has_address(subnet.gateway())
            || self.routes.iter().any(|route| route.to == subnet)
    }

    fn own_addresses(&self) -> impl Iterator<Item = &InterfaceAddress> {
        self.addresses.iter().filter(|at| Some(at.interface) == self.address_interface)
    }

    fn has_address(&self, address: Ipv4Addr) -> bool {
        self.own_addresses().any(|at| at.address == address)
    }

    /// Returns the interface on whose link `ip` is.
    pub fn link_to(&self, ip: Ipv4Addr) -> Option<u32> {
        let is_neighbor = |at: &&InterfaceAddress| {
            at.address != ip && Ipv4Cidr::new(at.address, at.prefix).contains(ip)
        };
        self.addresses.iter().find(is_neighbor).map(|at| at.interface)
    }

    /// Gives the node the first two addresses of its subnet, and returns their interface.
    pub async fn set_addresses(
        &mut self,
        links: &Netlink,
        subnet: Ipv4Cidr,
    ) -> Result<u32, NetlinkError> {
        let interface = match self.address_interface {
            Some(interface) => interface,
            None => {
                let created = links.create_bridge(ADDRESS_INTERFACE, subnet.gateway()).await?;
                disable_ipv6(ADDRESS_INTERFACE);
                *self.address_interface.insert(created)
            }
        };
        let desired = [subnet.gateway(), subnet.address()];
        let stale: Vec<InterfaceAddress> =
            self.own_addresses().filter(|at| !desired.contains(&at.address)).copied().collect();
        for at in stale {
            links.remove_address(at).await?;
            self.addresses.retain(|other| *other != at);
        }
        for address in desired {
            if !self.has_address(address) {
                links.configure(interface, address, 32).await?;
                self.addresses.push(InterfaceAddress { interface, address, prefix: 32 });
            }
        }
        Ok(interface)
    }

    /// Makes `desired` the only routes to other nodes. One route's failure does not keep the others
    /// from being added.
    pub async fn set_routes(
        &mut self,
        links: &Netlink,
        desired: &BTreeSet<Route>,
    ) -> Result<(), NetlinkError> {
        let mut result = Ok(());
        for route in desired - &self.routes {
            match links.add_route(&route).await {
                Ok(()) => {
                    self.routes.retain(|other| other.to != route.to);
                    self.routes.insert(route);
                }
                Err(error) => result = Err(error),
            }
        }
        for route in &self.routes - desired {
            links.remove_route(&route).await?;
            self.routes.remove(&route);
        }
        result
    }
}
