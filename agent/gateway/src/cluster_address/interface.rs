//! Finds the interface that is on the cluster address's network, and assigns the address to it.

use super::ClusterAddressError;
use super::arp::Mac;
use super::election::LIFETIME;
use bramble_core::model::Ipv4Cidr;
use bramble_net::cluster_address::{is_label, label};
use bramble_net::{InterfaceAddress, Netlink, NetlinkError};
use futures_util::TryStreamExt;
use rtnetlink::AddressMessageBuilder;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::link::{LinkAttribute, LinkFlags};
use std::net::{IpAddr, Ipv4Addr};

/// Name prefixes of interfaces that reach only the containers on this host.
const CONTAINER_INTERFACES: [&str; 2] = ["bramble", "docker"];

/// An Ethernet or Wi-Fi interface that has a carrier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interface {
    pub index: u32,
    pub name: String,
    pub mac: Mac,
}

/// An address of this host.
struct HostAddress {
    at: InterfaceAddress,
    label: String,
}

/// A snapshot of the host's IPv4 addresses, in the kernel's order.
pub(super) struct HostAddresses(Vec<HostAddress>);

impl HostAddress {
    fn parse(message: AddressMessage) -> Option<HostAddress> {
        let (mut address, mut label) = (None, String::new());
        for attribute in message.attributes {
            match attribute {
                AddressAttribute::Local(IpAddr::V4(local)) => address = Some(local),
                AddressAttribute::Label(text) => label = text,
                _ => {}
            }
        }
        let (interface, prefix) = (message.header.index, message.header.prefix_len);
        Some(HostAddress { at: InterfaceAddress { interface, address: address?, prefix }, label })
    }
}

impl HostAddresses {
    pub async fn read(links: &Netlink) -> Result<HostAddresses, NetlinkError> {
        let messages = links.handle().address().dump().execute().try_collect::<Vec<_>>().await;
        let messages = messages.map_err(NetlinkError::of("list", "addresses"))?;
        Ok(HostAddresses(messages.into_iter().filter_map(HostAddress::parse).collect()))
    }

    /// Returns the interfaces whose network contains `address`, starting with the interface that
    /// has the node's advertised address.
    pub fn candidates(
        &self,
        address: Ipv4Addr,
        advertised: Ipv4Addr,
    ) -> Result<Vec<u32>, ClusterAddressError> {
        let mut candidates = Vec::new();
        for HostAddress { at, label } in self.0.iter().filter(|entry| !is_label(&entry.label)) {
            // Assigning the address would put a lifetime on the host's own configuration.
            if at.address == address {
                return Err(ClusterAddressError::OwnAddress { address, interface: label.clone() });
            }
            let network = Ipv4Cidr::new(at.address, at.prefix);
            let is_internal = CONTAINER_INTERFACES.iter().any(|name| label.starts_with(name));
            if is_internal || !network.contains(address) {
                continue;
            }
            let host_mask = u32::MAX.checked_shr(at.prefix.into()).unwrap_or_default();
            if [0, host_mask].contains(&(address.to_bits() & host_mask)) {
                return Err(ClusterAddressError::NotAHost { address, network });
            }
            candidates.push(at);
        }
        candidates.sort_by_key(|at| at.address != advertised);
        Ok(candidates.into_iter().map(|at| at.interface).collect())
    }

    /// Returns the position of the cluster address among an interface's addresses, if a gateway
    /// has assigned it.
    pub fn position(&self, interface: u32, address: Ipv4Addr) -> Option<usize> {
        let mut on_interface = self.0.iter().filter(|entry| entry.at.interface == interface);
        on_interface.position(|entry| entry.at.address == address && is_label(&entry.label))
    }
}

impl Interface {
    /// Returns the interface with this index, if it exists and can send ARP packets.
    pub async fn get(links: &Netlink, index: u32) -> Option<Interface> {
        let link = links.handle().link().dump().match_ifindex(index).execute().try_next().await;
        let link = link.ok()??;
        let flags = link.header.flags;
        if !flags.contains(LinkFlags::Up | LinkFlags::Running | LinkFlags::Broadcast)
            || flags.contains(LinkFlags::NoArp)
        {
            return None;
        }
        let (mut name, mut mac) = (None, None);
        for attribute in link.attributes {
            match attribute {
                LinkAttribute::IfName(text) => name = Some(text),
                LinkAttribute::Address(bytes) => mac = bytes.try_into().ok().map(Mac),
                _ => {}
            }
        }
        Some(Interface { index, name: name?, mac: mac? })
    }

    /// Adds the address, or renews its lifetime.
    ///
    /// With a prefix length of 32, the kernel does not choose it as a source address. It is also
    /// marked as deprecated, which keeps Avahi from announcing it.
    pub async fn assign(&self, links: &Netlink, address: Ipv4Addr) -> Result<(), NetlinkError> {
        let message = AddressMessageBuilder::<Ipv4Addr>::new()
            .ifindex(self.index)
            .address(address, 32)
            .label(label(&self.name))
            .lifetimes(0, LIFETIME.as_secs() as u32);
        let request = links.handle().address().replace(message.build());
        request.execute().await.map_err(NetlinkError::of("add the address", address))
    }

    pub async fn remove(&self, links: &Netlink, address: Ipv4Addr) -> Result<(), NetlinkError> {
        links.remove_address(InterfaceAddress { interface: self.index, address, prefix: 32 }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates(address: [u8; 4]) -> Result<Vec<u32>, String> {
        let entry = |interface, label: &str, address: [u8; 4], prefix| HostAddress {
            at: InterfaceAddress { interface, address: address.into(), prefix },
            label: label.into(),
        };
        let host = HostAddresses(vec![
            entry(2, "eth0", [192, 168, 1, 7], 24),
            entry(2, "eth0:bramble", [192, 168, 1, 50], 32),
            entry(2, "eth0", [192, 168, 1, 60], 32),
            entry(3, "wlan0", [192, 168, 1, 8], 24),
            entry(4, "bramble0", [10, 228, 0, 1], 22),
        ]);
        host.candidates(address.into(), [192, 168, 1, 8].into()).map_err(|error| error.to_string())
    }

    #[test]
    fn only_interfaces_on_the_network_are_candidates() {
        assert_eq!(candidates([192, 168, 1, 50]), Ok(vec![3, 2]));
        assert_eq!(candidates([192, 168, 2, 50]), Ok(vec![]));
        assert_eq!(candidates([10, 228, 0, 9]), Ok(vec![]));
    }

    #[test]
    fn own_and_reserved_addresses_are_rejected() {
        for (last, reason) in [(7, "eth0"), (60, "eth0"), (0, "broadcast"), (255, "broadcast")] {
            let error = candidates([192, 168, 1, last]).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
