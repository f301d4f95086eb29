//! Interfaces, addresses, routes and neighbors, through rtnetlink.

use bramble_core::model::Ipv4Cidr;
use futures_util::{TryStream, TryStreamExt};
use nix::libc::{EADDRNOTAVAIL, ENODEV, ESRCH};
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::AddressAttribute;
use rtnetlink::packet_route::link::{LinkAttribute, LinkMessage};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteProtocol, RouteScope,
};
use rtnetlink::{
    Handle, LinkBridge, LinkMessageBuilder, LinkUnspec, NeighbourMessageBuilder,
    RouteMessageBuilder, new_connection,
};
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use thiserror::Error;
use tokio::sync::Mutex;

/// The protocol number that marks bramble's routes. It is not assigned in `rt_protos`.
const ROUTE_PROTOCOL: u8 = 177;

#[derive(Debug, Error)]
pub enum NetlinkError {
    #[error("failed to open a netlink socket")]
    Socket(#[source] io::Error),
    #[error("failed to {operation} {name}")]
    Request {
        operation: &'static str,
        name: String,
        #[source]
        source: Box<rtnetlink::Error>,
    },
    #[error("the interface {0} does not exist")]
    NoInterface(String),
}

impl NetlinkError {
    /// Returns a function that wraps the error of an operation on the object `name`.
    pub fn of(
        operation: &'static str,
        name: impl ToString,
    ) -> impl FnOnce(rtnetlink::Error) -> NetlinkError {
        move |source| NetlinkError::Request {
            operation,
            name: name.to_string(),
            source: Box::new(source),
        }
    }
}

/// An IPv4 address of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InterfaceAddress {
    pub interface: u32,
    pub address: Ipv4Addr,
    pub prefix: u8,
}

/// An IPv4 route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub to: Ipv4Cidr,
    /// 0 if the route has no interface, or several.
    pub interface: u32,
    pub via: Option<Ipv4Addr>,
    /// The source address of connections from this host.
    pub source: Option<Ipv4Addr>,
    pub mtu: Option<u32>,
    /// Whether [`Netlink::add_route`] created the route.
    pub is_own: bool,
}

impl Route {
    /// Returns a route to hosts that are directly attached to an interface.
    pub fn on_link(to: Ipv4Cidr, interface: u32) -> Route {
        Route { to, interface, via: None, source: None, mtu: None, is_own: true }
    }

    fn parse(message: &RouteMessage) -> Route {
        let prefix = message.header.destination_prefix_length;
        let mut route = Route::on_link(Ipv4Cidr::new(Ipv4Addr::UNSPECIFIED, 0), 0);
        route.is_own = u8::from(message.header.protocol) == ROUTE_PROTOCOL;
        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Destination(RouteAddress::Inet(to)) => {
                    route.to = Ipv4Cidr::new(*to, prefix);
                }
                RouteAttribute::Oif(interface) => route.interface = *interface,
                RouteAttribute::Gateway(RouteAddress::Inet(via)) => route.via = Some(*via),
                RouteAttribute::PrefSource(RouteAddress::Inet(ip)) => route.source = Some(*ip),
                RouteAttribute::Metrics(metrics) => {
                    route.mtu = metrics.iter().find_map(|metric| match metric {
                        RouteMetric::Mtu(mtu) => Some(*mtu),
                        _ => None,
                    });
                }
                _ => {}
            }
        }
        route
    }

    fn message(&self) -> RouteMessage {
        let mut route = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(self.to.address(), self.to.prefix())
            .output_interface(self.interface)
            .protocol(RouteProtocol::from(ROUTE_PROTOCOL));
        route = match self.via {
            Some(via) => route.gateway(via),
            None => route.scope(RouteScope::Link),
        };
        if let Some(source) = self.source {
            route = route.pref_source(source);
        }
        let mut message = route.build();
        let metrics = self.mtu.map(|mtu| RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)]));
        message.attributes.extend(metrics);
        message
    }
}

/// A netlink connection, bound to the namespace of the thread that opened it.
#[derive(Clone, Debug)]
pub struct Netlink {
    handle: Handle,
    /// Held during a netlink dump, because a second dump on the same socket fails with EBUSY.
    dump_lock: Arc<Mutex<()>>,
}

/// Every method fails if the kernel rejects its request.
impl Netlink {
    /// Opens a netlink socket. Must be called inside a Tokio runtime.
    pub fn open() -> Result<Netlink, NetlinkError> {
        let (connection, handle, _) = new_connection().map_err(NetlinkError::Socket)?;
        tokio::spawn(connection);
        Ok(Netlink { handle, dump_lock: Arc::default() })
    }

    /// Returns the handle for requests that have no method here.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    pub(super) async fn dump<T, S: TryStream<Ok = T, Error = rtnetlink::Error>>(
        &self,
        what: &str,
        request: impl FnOnce(&Handle) -> S,
    ) -> Result<Vec<T>, NetlinkError> {
        let _guard = self.dump_lock.lock().await;
        request(&self.handle).try_collect().await.map_err(NetlinkError::of("list", what))
    }

    /// Returns the index of an interface, if it exists.
    pub async fn index_of(&self, name: &str) -> Result<Option<u32>, NetlinkError> {
        // Query by name instead of dumping all links, since the list grows with every task.
        let found = self.handle.link().dump().match_name(name).execute().try_next().await;
        let found = ignoring(ENODEV, found).map_err(NetlinkError::of("look up", name))?;
        Ok(found.map(|link| link.header.index))
    }

    /// Returns the index of an interface that must exist.
    pub async fn require(&self, name: &str) -> Result<u32, NetlinkError> {
        self.index_of(name).await?.ok_or_else(|| NetlinkError::NoInterface(name.to_string()))
    }

    pub async fn links(&self) -> Result<Vec<LinkMessage>, NetlinkError> {
        self.dump("interfaces", |handle| handle.link().dump().execute()).await
    }

    pub async fn mtu_of(&self, index: u32) -> Result<Option<u32>, NetlinkError> {
        let found = self.handle.link().dump().match_ifindex(index).execute().try_next().await;
        let found =
            ignoring(ENODEV, found).map_err(NetlinkError::of("look up interface", index))?;
        let mut attributes = found.into_iter().flat_map(|link| link.attributes);
        Ok(attributes.find_map(|attribute| match attribute {
            LinkAttribute::Mtu(mtu) => Some(mtu),
            _ => None,
        }))
    }

    /// Creates a bridge in the down state. Its MAC address is derived from `address`, which is not
    /// assigned.
    pub async fn create_bridge(&self, name: &str, address: Ipv4Addr) -> Result<u32, NetlinkError> {
        // Without its own MAC address, the bridge would use the lowest MAC address among its ports.
        let bridge =
            LinkMessageBuilder::<LinkBridge>::new(name).address(hardware_address(address)).build();
        let added = self.handle.link().add(bridge).execute().await;
        added.map_err(NetlinkError::of("create the bridge", name))?;
        self.require(name).await
    }

    /// Assigns an address to an interface (idempotently) and brings the interface up.
    pub async fn configure(
        &self,
        index: u32,
        address: Ipv4Addr,
        prefix: u8,
    ) -> Result<(), NetlinkError> {
        let add = self.handle.address().replace_ip(index, address.into(), prefix);
        add.execute().await.map_err(NetlinkError::of("set the address", address))?;
        self.set_up(index).await
    }

    /// Removes an address. Succeeds if the interface does not have it.
    pub async fn remove_address(&self, at: InterfaceAddress) -> Result<(), NetlinkError> {
        let request = self.handle.address().del_ip(at.interface, at.address.into(), at.prefix);
        let removed = request.execute().await;
        ignoring(EADDRNOTAVAIL, removed).map_err(NetlinkError::of("remove the address", at.address))
    }

    pub async fn set_up(&self, index: u32) -> Result<(), NetlinkError> {
        let change = self.handle.link().change(LinkUnspec::new_with_ifindex(index).up().build());
        change.execute().await.map_err(NetlinkError::of("bring up interface", index))
    }

    pub async fn set_mtu(&self, index: u32, mtu: u32) -> Result<(), NetlinkError> {
        let change =
            self.handle.link().change(LinkUnspec::new_with_ifindex(index).mtu(mtu).build());
        change.execute().await.map_err(NetlinkError::of("set the MTU of interface", index))
    }

    /// Removes an interface. Succeeds if it does not exist.
    pub async fn remove(&self, name: &str) -> Result<(), NetlinkError> {
        // The interface may disappear concurrently, along with its namespace or its peer.
        let Some(index) = self.index_of(name).await? else { return Ok(()) };
        let removed = self.handle.link().del_ifindex(index).execute().await;
        ignoring(ENODEV, removed).map_err(NetlinkError::of("remove", name))
    }

    pub async fn addresses(&self) -> Result<Vec<InterfaceAddress>, NetlinkError> {
        let messages = self.dump("addresses", |handle| handle.address().dump().execute()).await?;
        let all = messages.into_iter().filter_map(|message| {
            let address = message.attributes.iter().find_map(|attribute| match attribute {
                AddressAttribute::Local(IpAddr::V4(address)) => Some(*address),
                _ => None,
            })?;
            let (interface, prefix) = (message.header.index, message.header.prefix_len);
            Some(InterfaceAddress { interface, address, prefix })
        });
        Ok(all.collect())
    }

    /// Returns the first IPv4 address of an interface, with its prefix length.
    pub async fn address_of(&self, index: u32) -> Result<Option<(Ipv4Addr, u8)>, NetlinkError> {
        let all = self.addresses().await?;
        Ok(all.into_iter().find(|at| at.interface == index).map(|at| (at.address, at.prefix)))
    }

    /// Returns the IPv4 routes of all routing tables.
    pub async fn routes(&self) -> Result<Vec<Route>, NetlinkError> {
        let request =
            |handle: &Handle| handle.route().dump().match_family(AddressFamily::Inet).execute();
        let messages = self.dump("routes", request).await?;
        // The kernel also lists what it has cached about single hosts, such as their path MTU.
        let routes =
            messages.iter().filter(|route| !route.header.flags.contains(RouteFlags::Cloned));
        Ok(routes.map(Route::parse).collect())
    }

    /// Adds a route, or replaces the route to the same destination.
    pub async fn add_route(&self, route: &Route) -> Result<(), NetlinkError> {
        let added = self.handle.route().replace(route.message()).execute().await;
        added.map_err(NetlinkError::of("add the route to", route.to))
    }

    /// Like [`Netlink::add_route`], but the route also takes precedence over this host's own addresses.
    pub async fn add_overriding_route(&self, route: &Route) -> Result<(), NetlinkError> {
        const LOCAL_TABLE: u8 = 255;
        let mut message = route.message();
        message.header.table = LOCAL_TABLE;
        let added = self.handle.route().replace(message).execute().await;
        added.map_err(NetlinkError::of("add the route to", route.to))
    }

    /// Removes one of bramble's routes. Succeeds if it does not exist.
    pub async fn remove_route(&self, route: &Route) -> Result<(), NetlinkError> {
        let removed = self.handle.route().del(route.message()).execute().await;
        ignoring(ESRCH, removed).map_err(NetlinkError::of("remove the route to", route.to))
    }

    pub async fn set_default_route(&self, gateway: Ipv4Addr) -> Result<(), NetlinkError> {
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(gateway).build();
        let added = self.handle.route().replace(route).execute().await;
        added.map_err(NetlinkError::of("add a default route via", gateway))
    }

    /// Adds a permanent ARP entry with the MAC address that [`hardware_address`] derives.
    pub async fn add_neighbor(&self, index: u32, ip: Ipv4Addr) -> Result<(), NetlinkError> {
        let entry = NeighbourMessageBuilder::new().ifindex(index).destination(ip.into());
        let entry = entry.link_layer_address(&hardware_address(ip)).build();
        let added = self.handle.neighbour().replace(entry).execute().await;
        added.map_err(NetlinkError::of("add the ARP entry for", ip))
    }

    /// Returns every IPv4 network that this host has an address in or a route to, excluding the
    /// default route, bramble's own routes and the networks of interface `except`.
    pub async fn networks(&self, except: Option<u32>) -> Result<Vec<Ipv4Cidr>, NetlinkError> {
        let addresses = self.addresses().await?.into_iter();
        let addresses = addresses.filter(|at| Some(at.interface) != except);
        let routes = self.routes().await?.into_iter().filter(|route| {
            !route.is_own && route.to.prefix() != 0 && Some(route.interface) != except
        });
        let networks = addresses.map(|at| Ipv4Cidr::new(at.address, at.prefix));
        Ok(networks.chain(routes.map(|route| route.to)).collect())
    }
}

/// Treats the error number `errno` as success.
fn ignoring<T: Default>(
    errno: i32,
    result: Result<T, rtnetlink::Error>,
) -> Result<T, rtnetlink::Error> {
    match result {
        Err(rtnetlink::Error::NetlinkError(error))
            if error.to_io().raw_os_error() == Some(errno) =>
        {
            Ok(T::default())
        }
        other => other,
    }
}

/// Derives a MAC address from an IP address, so that neighbors' ARP entries stay valid when another
/// container reuses the IP address.
pub fn hardware_address(ip: Ipv4Addr) -> Vec<u8> {
    // 0x02: locally administered, unicast.
    [&[0x02, 0x62][..], &ip.octets()].concat()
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
