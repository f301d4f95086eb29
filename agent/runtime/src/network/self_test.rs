//! Exercises every kernel feature of bridge networking, for `bramble check-kernel` and the container check.

use super::link::{create_veth, finish_veth};
use super::publish::{NftPublisher, PortMaps, Transport};
use super::{BridgeError, NetworkError, PublishError, Subnet, redirect_dns};
use bramble_net::{DropCounters, ForwardFilter, Netlink, OwnedTable};
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;

const BRIDGE: &str = "check0";
const CONTAINER: Ipv4Addr = Ipv4Addr::new(10, 228, 0, 2);

/// Creates a bridge, a veth pair and a table with every kind of rule, and leaves them in place. The
/// caller must be in a dedicated network namespace.
///
/// # Errors
/// Returns the error from the first step that the kernel rejects.
pub async fn self_test() -> Result<(), NetworkError> {
    let subnet = create_links().await?;
    let table = "ip check_dns";
    let redirected = redirect_dns(&mut OwnedTable::new(table), BRIDGE, subnet.gateway()).await;
    let rejected = |source| PublishError::Table { table: table.into(), source };
    redirected.map_err(rejected).map_err(NetworkError::Publish)?;
    let filtered = ForwardFilter::new(std::path::Path::new(""), BRIDGE).write().await;
    filtered.map_err(rejected).map_err(NetworkError::Publish)?;
    DropCounters::new(BRIDGE).write().await.map_err(rejected).map_err(NetworkError::Publish)?;
    let other_nodes = vec![(Ipv4Addr::new(10, 228, 0, 0), Ipv4Addr::new(10, 228, 255, 255))];
    let target = SocketAddrV4::new(CONTAINER, 80);
    let maps = PortMaps::from([((Transport::Tcp, 80), target), ((Transport::Udp, 80), target)]);
    let mut table = NftPublisher::new(BRIDGE, subnet, other_nodes);
    table.replace(&maps).await.map_err(NetworkError::Publish)
}

async fn create_links() -> Result<Subnet, NetworkError> {
    let subnet = Subnet::containing(CONTAINER, 22);
    let namespace = File::open("/proc/thread-self/ns/net")
        .map_err(|error| NetworkError::Bridge(BridgeError::Forwarding(error)))?;
    let creation = async {
        let links = Netlink::open()?;
        let bridge = links.create_bridge(BRIDGE, subnet.gateway()).await?;
        links.configure(bridge, subnet.gateway(), subnet.prefix()).await?;
        let veth = create_veth(&links, "check1", bridge, namespace.as_fd(), CONTAINER).await?;
        finish_veth(&links, veth, CONTAINER).await?;
        links.add_neighbor(bridge, CONTAINER).await
    };
    creation.await.map_err(NetworkError::Link)?;
    Ok(subnet)
}

/// Creates a bridge and a veth pair in a temporary network namespace. Blocks.
///
/// # Errors
/// The kernel rejects a step.
pub fn check_links() -> std::io::Result<()> {
    let in_new_namespace = || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(create_links()).map(drop).map_err(std::io::Error::other)
    };
    // The namespace ends with the thread.
    let thread = std::thread::Builder::new().spawn(in_new_namespace)?;
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
