//! Exercises every kernel feature of bridge networking, for `bramble check-kernel`.

use super::link::{create_veth, finish_veth};
use super::publish::{NftPublisher, PortMaps, Transport};
use super::{BridgeError, NetworkError, PublishError, Subnet, redirect_dns};
use bramble_net::{DropCounters, ForwardFilter, Netlink, OwnedTable};
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;

const BRIDGE: &str = "check0";

/// Creates a bridge, a veth pair and a table with every kind of rule, and leaves them in place. The
/// caller must be in a dedicated network namespace.
///
/// # Errors
/// Returns the error from the first step that the kernel rejects.
pub async fn self_test() -> Result<(), NetworkError> {
    let container = Ipv4Addr::new(10, 228, 0, 2);
    let subnet = Subnet::containing(container, 22);
    let namespace = File::open("/proc/thread-self/ns/net")
        .map_err(|error| NetworkError::Bridge(BridgeError::Forwarding(error)))?;
    let create_links = async {
        let links = Netlink::open()?;
        let bridge = links.create_bridge(BRIDGE, subnet.gateway()).await?;
        links.configure(bridge, subnet.gateway(), subnet.prefix()).await?;
        let veth = create_veth(&links, "check1", bridge, namespace.as_fd(), container).await?;
        finish_veth(&links, veth, container).await?;
        links.add_neighbor(bridge, container).await
    };
    create_links.await.map_err(NetworkError::Link)?;
    let table = "ip check_dns";
    let redirected = redirect_dns(&mut OwnedTable::new(table), BRIDGE, subnet.gateway()).await;
    let rejected = |source| PublishError::Table { table: table.into(), source };
    redirected.map_err(rejected).map_err(NetworkError::Publish)?;
    let filtered = ForwardFilter::new(std::path::Path::new(""), BRIDGE).write().await;
    filtered.map_err(rejected).map_err(NetworkError::Publish)?;
    DropCounters::new(BRIDGE).write().await.map_err(rejected).map_err(NetworkError::Publish)?;
    let other_nodes = vec![(Ipv4Addr::new(10, 228, 0, 0), Ipv4Addr::new(10, 228, 255, 255))];
    let target = SocketAddrV4::new(container, 80);
    let maps = PortMaps::from([((Transport::Tcp, 80), target), ((Transport::Udp, 80), target)]);
    let mut table = NftPublisher::new(BRIDGE, subnet, other_nodes);
    table.replace(&maps).await.map_err(NetworkError::Publish)
}
