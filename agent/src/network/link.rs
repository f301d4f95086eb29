//! Manages the bridge and the host ends of veth pairs through rtnetlink, in the agent's namespace.
//!
//! The kernel holds all state. Which tasks have a link, and with which address, is read from the
//! bridge's ports, so there is no local copy to go stale.

use super::address::Subnet;
use bramble_core::model::TaskId;
use futures_util::TryStreamExt;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::AddressAttribute;
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkMessage};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use rtnetlink::{
    Handle, LinkBridge, LinkBridgePort, LinkMessageBuilder, LinkUnspec, LinkVeth,
    RouteMessageBuilder, new_connection,
};
use sha2::{Digest, Sha256};
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;
use thiserror::Error;
use tokio::sync::Mutex;

/// Name prefix of a veth's host end, followed by a hash of the task ID.
const VETH_PREFIX: &str = "bv";
/// Number of hex digits of the hash. With the prefix, the name fits IFNAMSIZ (15 characters).
const VETH_DIGITS: usize = 12;
/// Prefix of every host end's alias, followed by the container's address.
const ALIAS_PREFIX: &str = "bramble ";
/// Name of the container's end, the same as in Docker.
pub const CONTAINER_INTERFACE: &str = "eth0";
/// Maximum length of a Linux interface name (IFNAMSIZ minus the NUL terminator).
pub const INTERFACE_NAME_MAX: usize = 15;

#[derive(Debug, Error)]
pub enum LinkError {
    #[error("failed to open a netlink socket")]
    Socket(#[source] io::Error),
    #[error("failed to {operation} {name}")]
    Netlink {
        operation: &'static str,
        name: String,
        #[source]
        source: rtnetlink::Error,
    },
    #[error("the bridge {0} does not exist")]
    NoBridge(String),
}

fn netlink(
    operation: &'static str,
    name: impl ToString,
) -> impl FnOnce(rtnetlink::Error) -> LinkError {
    move |source| LinkError::Netlink { operation, name: name.to_string(), source }
}

/// Returns the short, deterministic name of a task's host-side veth.
pub fn veth_name(bridge: &str, task_id: &TaskId) -> String {
    let digest = Sha256::new()
        .chain_update(bridge)
        .chain_update([0])
        .chain_update(task_id.as_str())
        .finalize();
    format!("{VETH_PREFIX}{}", &hex::encode(digest)[..VETH_DIGITS])
}

/// Derives a MAC address from an IP address, so that neighbors' ARP entries stay valid when another
/// container reuses the IP address.
pub fn hardware_address(ip: Ipv4Addr) -> Vec<u8> {
    // 0x02: locally administered, unicast.
    [&[0x02, 0x62][..], &ip.octets()].concat()
}

/// A veth's host end, found on the bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Veth {
    pub name: String,
    index: u32,
    pub address: Option<Ipv4Addr>,
}

/// A netlink connection, bound to the namespace of the thread that opened it.
#[derive(Clone, Debug)]
pub struct Netlink {
    handle: Handle,
    /// Held during a netlink dump, because a second dump on the same socket fails with EBUSY.
    dump_lock: Arc<Mutex<()>>,
}

impl Netlink {
    /// Opens a netlink socket. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    /// The socket cannot be opened.
    pub fn open() -> Result<Netlink, LinkError> {
        let (connection, handle, _) = new_connection().map_err(LinkError::Socket)?;
        tokio::spawn(connection);
        Ok(Netlink { handle, dump_lock: Arc::default() })
    }

    /// Returns the index of an interface, if it exists.
    ///
    /// # Errors
    /// The netlink request fails.
    pub async fn index_of(&self, name: &str) -> Result<Option<u32>, LinkError> {
        // Query by name instead of dumping all links, since the list grows with every task on the
        // bridge.
        let found = self.handle.link().get().match_name(name).execute().try_next().await;
        match found {
            Err(rtnetlink::Error::NetlinkError(e)) if e.raw_code() == -nix::libc::ENODEV => {
                Ok(None)
            }
            Err(error) => Err(netlink("look up", name)(error)),
            Ok(link) => Ok(link.map(|link| link.header.index)),
        }
    }

    async fn links(&self) -> Result<Vec<LinkMessage>, LinkError> {
        let _guard = self.dump_lock.lock().await;
        let links = self.handle.link().get().execute().try_collect();
        links.await.map_err(netlink("list", "interfaces"))
    }

    /// Creates the bridge in the down state, without an IP address.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn create_bridge(&self, name: &str, address: Ipv4Addr) -> Result<u32, LinkError> {
        // Without its own MAC address, the bridge would use the lowest MAC address among its ports.
        let bridge =
            LinkMessageBuilder::<LinkBridge>::new(name).address(hardware_address(address)).build();
        let added = self.handle.link().add(bridge).execute().await;
        added.map_err(netlink("create the bridge", name))?;
        self.index_of(name).await?.ok_or_else(|| LinkError::NoBridge(name.to_string()))
    }

    /// Assigns an address to an interface (idempotently) and brings the interface up.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn configure(
        &self,
        index: u32,
        address: Ipv4Addr,
        prefix: u8,
    ) -> Result<(), LinkError> {
        let add = self.handle.address().add(index, IpAddr::V4(address), prefix);
        add.replace().execute().await.map_err(netlink("set the address", address))?;
        self.set_up(index).await
    }

    /// Brings an interface up.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn set_up(&self, index: u32) -> Result<(), LinkError> {
        let message = LinkUnspec::new_with_index(index).up().build();
        self.handle
            .link()
            .change(message)
            .execute()
            .await
            .map_err(netlink("bring up interface", index))
    }

    /// Makes `gateway` the default route.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn set_default_route(&self, gateway: Ipv4Addr) -> Result<(), LinkError> {
        let route = RouteMessageBuilder::<Ipv4Addr>::new().gateway(gateway).build();
        let add = self.handle.route().add(route).replace().execute().await;
        add.map_err(netlink("add a default route via", gateway))
    }

    /// Returns the IPv4 address of an interface, if it has one.
    ///
    /// # Errors
    /// Addresses cannot be listed.
    pub async fn address_of(&self, index: u32) -> Result<Option<(Ipv4Addr, u8)>, LinkError> {
        let all = self.addresses().await?;
        Ok(all
            .into_iter()
            .find(|(at, ..)| *at == index)
            .map(|(_, address, prefix)| (address, prefix)))
    }

    async fn addresses(&self) -> Result<Vec<(u32, Ipv4Addr, u8)>, LinkError> {
        let _guard = self.dump_lock.lock().await;
        let messages: Vec<_> = self
            .handle
            .address()
            .get()
            .execute()
            .try_collect()
            .await
            .map_err(netlink("list", "addresses"))?;
        let address_in = |attributes: &[AddressAttribute]| {
            attributes.iter().find_map(|attribute| match attribute {
                AddressAttribute::Local(IpAddr::V4(address)) => Some(*address),
                _ => None,
            })
        };
        let all = messages.into_iter().filter_map(|message| {
            let address = address_in(&message.attributes)?;
            Some((message.header.index, address, message.header.prefix_len))
        });
        Ok(all.collect())
    }

    /// Returns every IPv4 network that this host has an address in or a route to, excluding the
    /// default route and the networks of interface `except`.
    ///
    /// # Errors
    /// Addresses or routes cannot be listed.
    pub async fn networks(&self, except: Option<u32>) -> Result<Vec<Subnet>, LinkError> {
        let mut networks: Vec<Subnet> = self
            .addresses()
            .await?
            .into_iter()
            .filter(|(index, ..)| Some(*index) != except)
            .map(|(_, address, prefix)| Subnet::containing(address, prefix))
            .collect();
        let _guard = self.dump_lock.lock().await;
        let request = RouteMessageBuilder::<Ipv4Addr>::new().build();
        let routes: Vec<RouteMessage> = self
            .handle
            .route()
            .get(request)
            .execute()
            .try_collect()
            .await
            .map_err(netlink("list", "routes"))?;
        networks.extend(routes.iter().filter_map(|route| destination(route, except)));
        Ok(networks)
    }

    /// Creates a veth pair. The host end is a bridge port and is left down; the other end is `eth0`
    /// in `namespace`.
    ///
    /// # Errors
    /// The kernel rejects the request, in which case nothing is created.
    pub async fn create_veth(
        &self,
        name: &str,
        bridge: u32,
        namespace: BorrowedFd<'_>,
        address: Ipv4Addr,
    ) -> Result<u32, LinkError> {
        let peer = LinkMessageBuilder::<LinkUnspec>::new()
            .name(CONTAINER_INTERFACE)
            .address(hardware_address(address))
            .setns_by_fd(namespace.as_raw_fd())
            .build();
        let veth = LinkMessageBuilder::<LinkVeth>::new_with_info_kind(InfoKind::Veth)
            .name(name)
            .controller(bridge)
            .set_info_data(InfoData::Veth(InfoVeth::Peer(peer)))
            .build();
        let added = self.handle.link().add(veth).execute().await;
        added.map_err(netlink("create the veth", name))?;
        self.index_of(name).await?.ok_or_else(|| LinkError::NoBridge(name.to_string()))
    }

    /// Records the container's address in the alias of its host-side veth and brings the veth up.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn finish_veth(&self, index: u32, address: Ipv4Addr) -> Result<(), LinkError> {
        let change = LinkUnspec::new_with_index(index)
            .alias(format!("{ALIAS_PREFIX}{address}"))
            .up()
            .build();
        let changed = self.handle.link().change(change).execute().await;
        changed.map_err(netlink("bring up the veth of", address))?;
        // With br_netfilter (which Docker loads), a container that connects to its own published
        // port receives the response on the same bridge port that carried the request.
        let hairpin = LinkBridgePort::new(index).hairpin(true).build();
        let result = self.handle.link().set_port(hairpin).execute().await;
        result.map_err(netlink("set hairpin mode on the veth of", address))
    }

    /// Returns the task veths attached to the bridge.
    ///
    /// # Errors
    /// Interfaces cannot be listed.
    pub async fn veths(&self, bridge: u32) -> Result<Vec<Veth>, LinkError> {
        let links = self.links().await?;
        Ok(links.iter().filter_map(|link| veth_on(link, bridge)).collect())
    }

    /// Removes an interface. Succeeds if it does not exist.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn remove(&self, name: &str) -> Result<(), LinkError> {
        // The interface may disappear concurrently, along with its namespace or its peer.
        let Some(index) = self.index_of(name).await? else { return Ok(()) };
        match self.handle.link().del(index).execute().await {
            Err(rtnetlink::Error::NetlinkError(e)) if e.raw_code() == -nix::libc::ENODEV => Ok(()),
            other => other.map_err(netlink("remove", name)),
        }
    }
}

/// Disables IPv6 on a host interface. A link-local address would only generate traffic (router
/// solicitations, multicast DNS) and expose containers beyond their published ports.
pub fn disable_ipv6(name: &str) {
    let path = Path::new("/proc/sys/net/ipv6/conf").join(name).join("disable_ipv6");
    match fs::write(&path, "1") {
        Ok(()) => {}
        // A kernel without IPv6 has nothing to turn off.
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(interface = name, %error, "failed to disable IPv6"),
    }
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

fn destination(route: &RouteMessage, except: Option<u32>) -> Option<Subnet> {
    let prefix = route.header.destination_prefix_length;
    let is_excluded =
        route.attributes.iter().any(|a| matches!(a, RouteAttribute::Oif(i) if Some(*i) == except));
    if is_excluded || prefix == 0 || route.header.address_family != AddressFamily::Inet {
        return None;
    }
    route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(RouteAddress::Inet(to)) => {
            Some(Subnet::containing(*to, prefix))
        }
        _ => None,
    })
}
