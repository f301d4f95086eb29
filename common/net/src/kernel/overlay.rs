//! The kernel objects of the overlay, which the agent and the gateway share. The gateway creates
//! all of them except the tasks' interfaces.

use super::firewall::Firewall;
use super::netlink::{Netlink, NetlinkError};
use super::nft::{has_table, remove_table};
use bramble_core::model::Ipv4Cidr;
use nix::net::if_::if_nameindex;
use std::io;
use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// The nftables table that isolates networks.
pub const TABLE: &str = "ip bramble_overlay";
/// Matches all overlay interfaces, in the notation of iptables.
pub const ALL_INTERFACES: &str = "bramble-+";
/// A bridge without ports, which holds the node's own addresses.
pub const ADDRESS_INTERFACE: &str = "bramble-gw";
pub const TUNNEL_INTERFACE: &str = "bramble-wg";
/// The prefix of the host's end of each task's veth pair.
pub const TASK_INTERFACE_PREFIX: &str = "bramble-ns";
/// The address of Docker's DNS server, which many images have built in.
pub const DOCKER_RESOLVER: std::net::Ipv4Addr = std::net::Ipv4Addr::new(127, 0, 0, 11);

/// Shorter prefixes are default routes in disguise: VPN clients split theirs into two halves.
const HOST_NETWORK_PREFIX_MIN: u8 = 8;

/// Returns the name of a task's interface on the host. The low bits of its address are unique
/// within a node's subnet.
pub fn task_interface(address: Ipv4Addr) -> String {
    format!("{TASK_INTERFACE_PREFIX}{:05x}", address.to_bits() & 0xf_ffff)
}

/// Returns whether any task on this host is attached to the overlay.
pub fn has_task_interfaces() -> bool {
    if_nameindex().is_ok_and(|all| {
        all.iter().any(|interface| {
            interface.name().to_bytes().starts_with(TASK_INTERFACE_PREFIX.as_bytes())
        })
    })
}

/// Returns the host's networks that the cluster range should avoid, without nested ones.
///
/// # Errors
/// Addresses or routes cannot be listed.
pub async fn host_networks(links: &Netlink) -> Result<Vec<Ipv4Cidr>, NetlinkError> {
    let mut networks = links.networks(links.index_of(ADDRESS_INTERFACE).await?).await?;
    networks.retain(|network| {
        network.prefix() >= HOST_NETWORK_PREFIX_MIN && !network.address().is_loopback()
    });
    networks.sort_unstable();
    networks.dedup_by(|network, wider| wider.covers(*network));
    Ok(networks)
}

/// The exclusive right to manage this host's overlay objects, whose names are the same for every
/// node. It ends with the process.
#[derive(Debug)]
pub struct Claim {
    _lock: UnixListener,
}

impl Claim {
    /// # Errors
    /// `AddrInUse` if another process in this network namespace holds the claim.
    pub fn take() -> io::Result<Claim> {
        let name = SocketAddr::from_abstract_name("bramble-overlay")?;
        UnixListener::bind_addr(&name).map(|lock| Claim { _lock: lock })
    }
}

/// Removes the overlay's interfaces, routes and rules from this host.
///
/// # Errors
/// The kernel rejects a request.
pub async fn remove(_claim: &Claim) -> Result<(), NetlinkError> {
    let links = Netlink::open()?;
    let has_addresses = links.index_of(ADDRESS_INTERFACE).await?.is_some();
    links.remove(TUNNEL_INTERFACE).await?;
    // The routes to other nodes go away with their source address.
    links.remove(ADDRESS_INTERFACE).await?;
    if has_addresses || has_table(TABLE).unwrap_or(false) {
        links.set_range_rule(None).await?;
        remove_table(TABLE).await;
        let mut firewall = Firewall::default();
        firewall.refresh().await;
        firewall.remove_docker_rules(ALL_INTERFACES).await;
    }
    Ok(())
}
