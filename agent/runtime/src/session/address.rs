//! Detects the address at which other nodes reach this node's tasks.
//!
//! The kernel can report the source address for a destination without sending anything. A reported
//! address is retained for as long as the host has it, because service discovery depends on it.

use bramble_core::model::AdvertisedAddress;
use bramble_net::cluster_address;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Addresses in the documentation ranges, used to find the default route.
const DEFAULT_ROUTE_PROBES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];
/// An arbitrary port. Nothing is sent to it.
const PORT: u16 = 9;
/// Name prefixes of interfaces that only reach containers and virtual machines on this host.
const VIRTUAL_INTERFACES: [&str; 7] =
    ["docker", "br-", "veth", "virbr", "cni", "podman", "bramble"];

/// Maximum number of nodes to look up routes for. More would give the same result.
const ROUTE_LOOKUPS_MAX: usize = 8;
/// Vote weight of a node on a directly connected network. A node behind a router counts as 1,
/// because its address may be stale.
const ON_LINK: u32 = 10;

/// A local address and its netmask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LocalAddress {
    ip: IpAddr,
    mask: IpAddr,
}

/// Returns the address at which other nodes reach this node. `previous` was reported last, `peers`
/// lists the addresses of each other node (latest first), and `advertised` is the operator's
/// override.
///
/// An address that another node also has is skipped, because virtual machines behind their host's
/// NAT all share the same address.
pub(super) fn advertised_address(
    advertised: Option<&str>,
    peers: &[Vec<SocketAddr>],
    previous: &AdvertisedAddress,
) -> AdvertisedAddress {
    let all = addresses();
    let ip = advertised
        .and_then(|host| host.parse().ok())
        .or_else(|| choose_address(&all, peers, previous, source_address));
    let ip = ip.map(|ip| ip.to_string()).unwrap_or_default();
    AdvertisedAddress { host: advertised.map_or_else(|| ip.clone(), str::to_string), ip }
}

fn choose_address(
    all: &[LocalAddress],
    peers: &[Vec<SocketAddr>],
    previous: &AdvertisedAddress,
    source_for: fn(SocketAddr) -> Option<IpAddr>,
) -> Option<IpAddr> {
    // Use only each node's latest address, because an older address may now belong to this node.
    let latest = || peers.iter().filter_map(|node| node.first());
    let peer_ips: BTreeSet<IpAddr> = latest().map(|peer| peer.ip().to_canonical()).collect();
    let local = |ip: &IpAddr| all.iter().any(|local| local.ip == *ip) && !peer_ips.contains(ip);
    let previous_ip: Option<IpAddr> = previous.ip.parse().ok();
    let has_ipv4 = all.iter().any(|local| local.ip.is_ipv4());
    // Each node votes for the source address that this node would use to reach it.
    let mut vote_counts: BTreeMap<IpAddr, u32> = BTreeMap::new();
    for peer in latest().take(ROUTE_LOOKUPS_MAX) {
        let ip = peer.ip().to_canonical();
        if let Some(from) = source_for(*peer).filter(local) {
            let on_link = all.iter().any(|local| local.ip == from && local.is_on_link(ip));
            // A LAN's IPv6 often works before its DHCP, but tasks are reached only over IPv4.
            if !(on_link && from.is_ipv6() && has_ipv4) {
                *vote_counts.entry(from).or_default() += if on_link { ON_LINK } else { 1 };
            }
        }
    }
    let previous = previous_ip
        .filter(local)
        .filter(|ip| ip.is_ipv4() || !has_ipv4 || vote_counts.contains_key(ip));
    let max_votes = vote_counts.values().max().copied().unwrap_or_default();
    let has_most_votes =
        |ip: &IpAddr| vote_counts.is_empty() || vote_counts.get(ip) == Some(&max_votes);
    let default_route = || {
        DEFAULT_ROUTE_PROBES
            .iter()
            .filter_map(|ip| source_for(SocketAddr::new(*ip, PORT)))
            .find(local)
    };
    previous
        .filter(has_most_votes)
        .or_else(|| vote_counts.iter().find(|(_, votes)| **votes == max_votes).map(|(ip, _)| *ip))
        .or_else(default_route)
        .or_else(|| all.iter().map(|local| local.ip).find(local))
        .or_else(|| all.first().map(|local| local.ip))
        // A node without any network keeps its last address.
        .or(previous_ip)
}

impl LocalAddress {
    /// Returns whether `peer` is in the same subnet as this address.
    fn is_on_link(&self, peer: IpAddr) -> bool {
        match (self.ip, self.mask, peer) {
            (IpAddr::V4(ip), IpAddr::V4(mask), IpAddr::V4(peer)) => {
                ip.to_bits() & mask.to_bits() == peer.to_bits() & mask.to_bits()
            }
            (IpAddr::V6(ip), IpAddr::V6(mask), IpAddr::V6(peer)) => {
                ip.to_bits() & mask.to_bits() == peer.to_bits() & mask.to_bits()
            }
            _ => false,
        }
    }
}

/// Returns the source address that this node would use to reach `peer`.
fn source_address(peer: SocketAddr) -> Option<IpAddr> {
    let unspecified: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((unspecified, 0)).ok()?;
    socket.connect(peer).ok()?;
    let ip = socket.local_addr().ok()?.ip().to_canonical();
    is_usable(ip).then_some(ip)
}

/// Returns whether an address is potentially routable from other nodes.
fn is_usable(ip: IpAddr) -> bool {
    let link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(link_local || ip.is_loopback() || ip.is_unspecified())
}

/// Returns this host's usable addresses, IPv4 first. The cluster address is not among them, because
/// it moves between nodes.
fn addresses() -> Vec<LocalAddress> {
    let ip = |address: &SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|a| IpAddr::V4(a.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|a| IpAddr::V6(a.ip())))
    };
    let mut all: Vec<LocalAddress> = Vec::new();
    for interface in getifaddrs().into_iter().flatten() {
        let is_virtual =
            VIRTUAL_INTERFACES.iter().any(|name| interface.interface_name.starts_with(name));
        let up = interface.flags.contains(InterfaceFlags::IFF_UP);
        let address = interface.address.as_ref().and_then(ip);
        let mask = interface.netmask.as_ref().and_then(ip);
        if let (Some(ip), Some(mask)) = (address, mask)
            && up
            && !is_virtual
            && !cluster_address::is_label(&interface.interface_name)
            && is_usable(ip)
        {
            all.push(LocalAddress { ip, mask });
        }
    }
    all.sort_by_key(|local| local.ip.is_ipv6());
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_link_local_addresses_are_unusable() {
        for (ip, usable) in [
            ("127.0.0.1", false),
            ("::1", false),
            ("169.254.3.4", false),
            ("fe80::1", false),
            ("0.0.0.0", false),
            ("192.168.1.7", true),
            ("fd00::7", true),
        ] {
            assert_eq!(is_usable(ip.parse().unwrap()), usable, "{ip}");
        }
    }

    #[test]
    fn the_advertised_address_takes_precedence() {
        let advertised = advertised_address(Some("pi.example"), &[], &AdvertisedAddress::default());
        assert_eq!(advertised.host, "pi.example");
        let ip = advertised_address(Some("192.0.2.7"), &[], &advertised);
        assert_eq!((ip.host.as_str(), ip.ip.as_str()), ("192.0.2.7", "192.0.2.7"));
    }

    #[test]
    fn ipv6_is_advertised_only_without_ipv4_or_to_other_networks() {
        let local = |ip: &str, mask: &str| LocalAddress {
            ip: ip.parse().unwrap(),
            mask: mask.parse().unwrap(),
        };
        let all = [local("10.0.0.1", "255.255.255.0"), local("fd00::1", "ffff:ffff::")];
        let source_for = |peer: SocketAddr| {
            Some(if peer.is_ipv4() { "10.0.0.1" } else { "fd00::1" }.parse().unwrap())
        };
        let previous = AdvertisedAddress { host: "fd00::1".into(), ip: "fd00::1".into() };
        for (own, peer, expected) in [
            (&all[..], "[fd00::2]:1", 0),
            (&all[1..], "[fd00::2]:1", 1),
            (&all[..], "[fd01::2]:1", 1),
        ] {
            let chosen = choose_address(own, &[vec![peer.parse().unwrap()]], &previous, source_for);
            assert_eq!(chosen, Some(all[expected].ip), "{own:?} {peer}");
        }
    }

    #[test]
    fn prefers_the_network_shared_with_other_nodes() {
        let local = |ip: &str| LocalAddress {
            ip: ip.parse().unwrap(),
            mask: "255.255.255.0".parse().unwrap(),
        };
        let at = |ip: &str| SocketAddr::new(ip.parse().unwrap(), 7443);
        // The first interface is a virtual machine's uplink and has the default route.
        let all = [local("10.0.2.15"), local("10.77.0.1")];
        let source_for = |peer: SocketAddr| {
            let on_link = peer.ip().to_string().starts_with("10.77.0.");
            Some(if on_link { "10.77.0.1" } else { "10.0.2.15" }.parse().unwrap())
        };
        let advertised = |ip: &str| AdvertisedAddress { host: ip.into(), ip: ip.into() };
        let rows: [(&[Vec<SocketAddr>], &str, &str); 7] = [
            (&[], "", "10.0.2.15"),
            (&[vec![at("10.77.0.2")]], "10.0.2.15", "10.77.0.1"),
            // One node was last seen in a network that no longer exists.
            (&[vec![at("10.66.0.3")], vec![at("10.77.0.2")]], "10.0.2.15", "10.77.0.1"),
            (&[vec![at("10.77.0.2"), at("10.77.0.1")]], "10.77.0.1", "10.77.0.1"),
            (&[vec![at("10.0.2.15")]], "10.0.2.15", "10.77.0.1"),
            (&[], "10.77.0.1", "10.77.0.1"),
            (&[vec![at("127.0.0.1")]], "10.0.2.15", "10.0.2.15"),
        ];
        for (on_link, previous_ip, want) in rows {
            let address = choose_address(&all, on_link, &advertised(previous_ip), source_for);
            assert_eq!(address, Some(want.parse().unwrap()), "{on_link:?}");
        }
        assert_eq!(choose_address(&[], &[], &advertised("10.77.0.1"), source_for), Some(all[1].ip));
        // Two nodes on one host share its only address.
        let address = choose_address(
            &all[..1],
            &[vec![at("10.0.2.15")]],
            &advertised("10.0.2.15"),
            source_for,
        );
        assert_eq!(address, Some(all[0].ip));
    }

    #[test]
    fn an_address_is_retained_while_the_host_has_it() {
        let local = addresses();
        let stale = AdvertisedAddress { host: "192.0.2.77".into(), ip: "192.0.2.77".into() };
        assert_eq!(advertised_address(None, &[], &stale) == stale, local.is_empty());
        for ip in local.into_iter().map(|local| local.ip).filter(IpAddr::is_ipv4) {
            let previous = AdvertisedAddress { host: ip.to_string(), ip: ip.to_string() };
            assert_eq!(advertised_address(None, &[], &previous), previous);
        }
    }
}
