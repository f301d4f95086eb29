//! Creates and lists the veth pairs that connect containers to the host.
//!
//! The kernel holds all state. Which tasks have a link, and with which address, is read from the
//! bridge's ports, so there is no local copy to go stale.

use bramble_core::model::{OverlayAddress, TaskId};
use bramble_net::{Netlink, NetlinkError, hardware_address};
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkMessage};
use rtnetlink::{LinkBridgePort, LinkMessageBuilder, LinkUnspec, LinkVeth};
use sha2::{Digest, Sha256};
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd};

/// Name prefix of a veth's host end, followed by a hash of the task ID.
const VETH_PREFIX: &str = "bv";
/// Number of hex digits of the hash. With the prefix, the name fits IFNAMSIZ (15 characters).
const VETH_DIGITS: usize = 12;
/// Prefix of every host end's alias, followed by the container's address.
const ALIAS_PREFIX: &str = "bramble ";
/// Name of the container's end, the same as in Docker.
pub const CONTAINER_INTERFACE: &str = "eth0";
const BRIDGE_MTU: u32 = 1500;
/// Maximum length of a Linux interface name (IFNAMSIZ minus the NUL terminator).
pub const INTERFACE_NAME_MAX: usize = 15;

/// Returns the short, deterministic name of a task's host-side veth.
pub fn veth_name(bridge: &str, task_id: &TaskId) -> String {
    let digest = Sha256::new()
        .chain_update(bridge)
        .chain_update([0])
        .chain_update(task_id.as_str())
        .finalize();
    format!("{VETH_PREFIX}{}", &hex::encode(digest)[..VETH_DIGITS])
}

/// A veth's host end, found on the bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Veth {
    pub name: String,
    index: u32,
    pub address: Option<Ipv4Addr>,
}

/// Starts a veth pair whose other end is `eth0` in `namespace`.
fn veth_pair(
    name: &str,
    namespace: BorrowedFd<'_>,
    address: Ipv4Addr,
    mtu: u32,
) -> LinkMessageBuilder<LinkVeth> {
    let peer = LinkMessageBuilder::<LinkUnspec>::new()
        .name(CONTAINER_INTERFACE)
        .address(hardware_address(address))
        .mtu(mtu)
        .setns_by_fd(namespace.as_raw_fd())
        .build();
    LinkMessageBuilder::<LinkVeth>::new_with_info_kind(InfoKind::Veth)
        .name(name)
        .mtu(mtu)
        .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))
}

async fn add(links: &Netlink, name: &str, veth: LinkMessage) -> Result<u32, NetlinkError> {
    let added = links.handle().link().add(veth).execute().await;
    added.map_err(NetlinkError::of("create the veth", name))?;
    links.require(name).await
}

/// Creates a veth pair. The host end is a bridge port and is left down.
///
/// # Errors
/// The kernel rejects the request, in which case nothing is created.
pub async fn create_veth(
    links: &Netlink,
    name: &str,
    bridge: u32,
    namespace: BorrowedFd<'_>,
    address: Ipv4Addr,
) -> Result<u32, NetlinkError> {
    let veth = veth_pair(name, namespace, address, BRIDGE_MTU).controller(bridge);
    add(links, name, veth.build()).await
}

/// Creates a veth pair whose host end is on no bridge and acts as the container's router. It is
/// left down.
///
/// # Errors
/// The kernel rejects the request, in which case nothing is created.
pub async fn create_routed_veth(
    links: &Netlink,
    name: &str,
    namespace: BorrowedFd<'_>,
    at: OverlayAddress,
    mtu: u32,
) -> Result<u32, NetlinkError> {
    let veth = veth_pair(name, namespace, at.address, mtu);
    add(links, name, veth.address(hardware_address(at.subnet.gateway())).build()).await
}

/// Records the container's address in the alias of its bridge port and brings the port up.
///
/// # Errors
/// The kernel rejects the request.
pub async fn finish_veth(
    links: &Netlink,
    index: u32,
    address: Ipv4Addr,
) -> Result<(), NetlinkError> {
    let alias = format!("{ALIAS_PREFIX}{address}");
    let change = LinkUnspec::new_with_ifindex(index).alias(alias).up().build();
    let changed = links.handle().link().change(change).execute().await;
    changed.map_err(NetlinkError::of("bring up the veth of", address))?;
    // With br_netfilter (which Docker loads), a container that connects to its own published
    // port receives the response on the same bridge port that carried the request.
    let hairpin = LinkBridgePort::new(index).hairpin(true).build();
    let result = links.handle().link().set_port(hairpin).execute().await;
    result.map_err(NetlinkError::of("set hairpin mode on the veth of", address))
}

/// Returns the task veths attached to the bridge.
///
/// # Errors
/// Interfaces cannot be listed.
pub async fn veths(links: &Netlink, bridge: u32) -> Result<Vec<Veth>, NetlinkError> {
    Ok(links.links().await?.iter().filter_map(|link| veth_on(link, bridge)).collect())
}

fn name_of(link: &LinkMessage) -> Option<&str> {
    link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::IfName(name) => Some(name.as_str()),
        _ => None,
    })
}

fn veth_on(link: &LinkMessage, bridge: u32) -> Option<Veth> {
    let name = name_of(link).filter(|name| name.starts_with(VETH_PREFIX))?.to_string();
    let on_bridge = link.attributes.contains(&LinkAttribute::Controller(bridge));
    let address = link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::IfAlias(alias) => alias.strip_prefix(ALIAS_PREFIX)?.parse().ok(),
        _ => None,
    });
    on_bridge.then_some(Veth { name, index: link.header.index, address })
}
