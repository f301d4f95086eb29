//! Attaches a task to the overlay, through a veth pair and a host route.
//!
//! There is no bridge, so tasks share no link: they cannot forge ARP replies for each other, and
//! the reverse path check ties each address to its interface. The gateway's rules decide which
//! packets the host forwards.

use super::NetworkError;
use super::link::create_routed_veth;
use super::namespace::Namespace;
use bramble_core::model::OverlayAddress;
use bramble_net::overlay::task_interface;
use bramble_net::{Netlink, Route, disable_ipv6};
use std::fs;
use std::os::fd::AsFd;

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
    links.add_neighbor(index, at.address).await.map_err(NetworkError::Link)?;
    links.add_route(&Route::on_link(at.address.into(), index)).await.map_err(NetworkError::Link)
}
