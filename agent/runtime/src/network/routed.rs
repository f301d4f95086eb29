//! Attaches a task to the overlay, through a veth pair and a host route.
//!
//! There is no bridge, so tasks share no link: they cannot forge ARP replies for each other, and
//! the reverse path check ties each address to its interface. The gateway's rules decide which
//! packets the host forwards.

use super::NetworkError;
use super::link::create_routed_veth;
use super::namespace::Namespace;
use bramble_core::model::{HostAlert, HostAlertKind, OverlayAddress};
use bramble_net::overlay::task_interface;
use bramble_net::{Netlink, NetlinkError, Route, disable_ipv6};
use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

/// Two losses of routes within this time raise an alert.
const LOSS_WINDOW: Duration = Duration::from_secs(15 * 60);

/// A task's place in the overlay.
#[derive(Clone, Copy, Debug)]
pub struct OverlayLink {
    pub at: OverlayAddress,
    pub mtu: u32,
}

/// Connects a namespace. `has_host_ports` lets clients on the host's loopback reach the task.
pub(super) async fn connect(
    links: &Netlink,
    namespace: &Namespace,
    OverlayLink { at, mtu }: OverlayLink,
    has_host_ports: bool,
) -> Result<(), NetworkError> {
    let name = task_interface(at.address);
    let create = async {
        // The previous task of the instance had the same address, and its namespace may linger.
        links.remove(&name).await?;
        let index = create_routed_veth(links, &name, namespace.as_fd(), at, mtu).await?;
        disable_ipv6(&name);
        links.set_up(index).await.map(|()| index)
    };
    let index = create.await.map_err(NetworkError::Link)?;
    if has_host_ports {
        let path = format!("/proc/sys/net/ipv4/conf/{name}/route_localnet");
        if let Err(error) = fs::write(&path, "1") {
            tracing::warn!(path, %error, "host ports are not available on the loopback address");
        }
    }
    namespace.configure_routed(at).await.map_err(NetworkError::Namespace)?;
    add_route(links, index, at.address).await.map_err(NetworkError::Link)
}

async fn add_route(links: &Netlink, index: u32, address: Ipv4Addr) -> Result<(), NetlinkError> {
    links.add_neighbor(index, address).await?;
    links.add_route(&Route::on_link(address.into(), index)).await
}

/// Restores the routes of connected tasks that another program has deleted, and returns whether
/// there were any.
pub(super) async fn restore_routes(
    links: &Netlink,
    mut addresses: BTreeSet<Ipv4Addr>,
) -> Result<bool, NetlinkError> {
    if addresses.is_empty() {
        return Ok(false);
    }
    for route in
        links.routes().await?.iter().filter(|route| route.is_own && route.to.prefix() == 32)
    {
        addresses.remove(&route.to.address());
    }
    let mut has_restored = false;
    for address in addresses {
        // The interface of a task that has just exited is gone too.
        let Some(index) = links.index_of(&task_interface(address)).await? else { continue };
        links.set_up(index).await?;
        add_route(links, index, address).await?;
        tracing::warn!(%address, "restored the route of a task, which another program had deleted");
        has_restored = true;
    }
    Ok(has_restored)
}

/// When routes were last restored. Once is no cause for an alert.
#[derive(Default)]
pub(super) struct RouteLosses([Option<Instant>; 2]);

impl RouteLosses {
    pub fn record(&mut self) {
        self.0 = [self.0[1], Some(Instant::now())];
    }

    pub fn alert(&self) -> Option<HostAlert> {
        self.0[0].filter(|earlier| earlier.elapsed() < LOSS_WINDOW)?;
        let (detail, command) = Default::default();
        Some(HostAlert { kind: HostAlertKind::RoutesDeleted, detail, command })
    }
}
