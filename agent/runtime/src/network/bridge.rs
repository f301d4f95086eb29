//! The bridge interface, its subnet, and the kernel settings it needs.
//!
//! An existing bridge is reused, because containers from a previous agent process may be attached
//! to it.

use super::address::{AddressError, AddressPool, Subnet, choose, remote_ranges, shares};
use super::link::{Veth, create_veth, finish_veth, veth_name, veths};
use super::namespace::Namespace;
use super::publish::{NftPublisher, PortMaps, PortPublisher, PublishError};
use super::{NetworkConfig, PublishMode};
use bramble_core::model::{SubnetAssignment, TaskId};
use bramble_net::{Netlink, NetlinkError, disable_ipv6, enable_forwarding};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use thiserror::Error;
use tokio::sync::watch;

/// File in the state directory that stores the subnet.
const SUBNET_FILE: &str = "subnet";

#[derive(Debug, Error)]
pub enum BridgeError {
    #[error("netlink request for the bridge failed")]
    Link(#[source] NetlinkError),
    #[error("failed to choose a subnet")]
    Choose(#[source] AddressError),
    #[error("subnet {subnet} overlaps {other}, which this host already uses")]
    SubnetOverlap { subnet: Subnet, other: Subnet },
    #[error("failed to save the subnet to {}", path.display())]
    SaveSubnet {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to enable IP forwarding")]
    Forwarding(#[source] io::Error),
    #[error("failed to remove published ports")]
    Unpublish(#[source] PublishError),
}

/// A bridge that exists and is up.
pub struct Bridge {
    name: String,
    index: u32,
    pub subnet: Subnet,
    pub publishing: PortPublisher,
    pub links: Netlink,
    addresses: Mutex<AddressPool>,
}

impl Bridge {
    /// Returns whether an interface with this name exists.
    ///
    /// # Errors
    /// The netlink request fails.
    pub async fn exists(name: &str) -> Result<bool, NetlinkError> {
        Ok(Netlink::open()?.index_of(name).await?.is_some())
    }

    /// Opens or creates the bridge, using the subnet share assigned by the cluster if there is one.
    ///
    /// # Errors
    /// No subnet is free, or the kernel rejects a request.
    pub async fn open(
        config: &NetworkConfig,
        publish_mode: PublishMode,
        assignment: Option<SubnetAssignment>,
        port_maps: &watch::Sender<PortMaps>,
    ) -> Result<Bridge, BridgeError> {
        let links = Netlink::open().map_err(BridgeError::Link)?;
        let (index, subnet) = find_or_create(&links, config, assignment).await?;
        let remote = match assignment {
            Some(assignment) => {
                let in_use = host_subnets(&links, Some(index)).await?;
                remote_ranges(assignment, &in_use)
            }
            None => Vec::new(),
        };
        enable_forwarding(&config.run_dir).map_err(BridgeError::Forwarding)?;
        let ports = veths(&links, index).await.map_err(BridgeError::Link)?;
        let used = ports.iter().filter_map(|veth| veth.address).collect();
        let nft = NftPublisher::new(&config.bridge, subnet, remote);
        Ok(Bridge {
            name: config.bridge.clone(),
            index,
            subnet,
            publishing: PortPublisher::new(nft, publish_mode, port_maps.clone()),
            links,
            addresses: Mutex::new(AddressPool::new(subnet, used)),
        })
    }

    /// Allocates a free address.
    ///
    /// # Errors
    /// All addresses are in use.
    pub fn take_address(&self) -> Result<Ipv4Addr, AddressError> {
        self.addresses.lock().take()
    }

    /// Marks an address as used.
    pub fn mark_address(&self, address: Ipv4Addr) {
        self.addresses.lock().mark(address);
    }

    /// Releases an address.
    pub fn release_address(&self, address: Ipv4Addr) {
        self.addresses.lock().release(address);
    }

    /// Connects a container's namespace to the bridge without assigning its interface an address.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn connect(
        &self,
        task_id: &TaskId,
        namespace: &Namespace,
        address: Ipv4Addr,
    ) -> Result<(), NetlinkError> {
        let name = veth_name(&self.name, task_id);
        let veth = create_veth(&self.links, &name, self.index, namespace.as_fd(), address).await?;
        disable_ipv6(&name);
        finish_veth(&self.links, veth, address).await
    }

    /// Removes a task's veth, if it has one.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn disconnect(&self, task_id: &TaskId) -> Result<(), NetlinkError> {
        self.links.remove(&veth_name(&self.name, task_id)).await
    }

    /// Removes the veths of all tasks that are not in `live`.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn retain_veths(&self, live: &BTreeSet<&TaskId>) -> Result<(), NetlinkError> {
        let keep: BTreeSet<String> =
            live.iter().map(|task_id| veth_name(&self.name, task_id)).collect();
        for Veth { name, address, .. } in veths(&self.links, self.index).await? {
            if !keep.contains(&name) {
                tracing::info!(interface = name, ?address, "removing stale veth interface");
                self.links.remove(&name).await?;
                if let Some(address) = address {
                    self.release_address(address);
                }
            }
        }
        Ok(())
    }

    /// Removes published ports and the bridge, unless a task is connected to it.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub async fn remove_if_empty(&self) -> Result<bool, BridgeError> {
        if !veths(&self.links, self.index).await.map_err(BridgeError::Link)?.is_empty() {
            return Ok(false);
        }
        self.publishing.close().await.map_err(BridgeError::Unpublish)?;
        self.links.remove(&self.name).await.map_err(BridgeError::Link)?;
        Ok(true)
    }
}

/// Returns whether a bridge may keep its subnet. Any subnet is acceptable if neither the user nor
/// the cluster specifies one.
pub(super) fn subnet_is_acceptable(
    subnet: Subnet,
    config: &NetworkConfig,
    assignment: Option<SubnetAssignment>,
) -> bool {
    match (config.subnet, assignment) {
        (Some(configured), _) => configured == subnet,
        (None, Some(assignment)) => {
            let mut shares = shares(assignment).peekable();
            shares.peek().is_none() || shares.any(|assignment| assignment == subnet)
        }
        (None, None) => true,
    }
}

async fn find_or_create(
    links: &Netlink,
    config: &NetworkConfig,
    assignment: Option<SubnetAssignment>,
) -> Result<(u32, Subnet), BridgeError> {
    let name = &config.bridge;
    let mut existing = links.index_of(name).await.map_err(BridgeError::Link)?;
    if let Some(index) = existing {
        let address = links.address_of(index).await.map_err(BridgeError::Link)?;
        if let Some((address, prefix)) = address {
            let subnet = Subnet::containing(address, prefix);
            let acceptable = subnet_is_acceptable(subnet, config, assignment);
            let has_veths = !veths(links, index).await.map_err(BridgeError::Link)?.is_empty();
            if acceptable || has_veths {
                if !acceptable {
                    tracing::warn!(%subnet, "cannot change the bridge's subnet while tasks are attached");
                }
                links.set_up(index).await.map_err(BridgeError::Link)?;
                return Ok((index, subnet));
            }
            tracing::info!(from = %subnet, "changing the bridge's subnet");
            links.remove(name).await.map_err(BridgeError::Link)?;
            existing = None;
        }
    }
    let subnet = choose_subnet(links, config, assignment, existing).await?;
    let index = match existing {
        // A previous process exited between creating the bridge and assigning its address.
        Some(index) => index,
        None => {
            let created = links.create_bridge(name, subnet.gateway()).await;
            created.map_err(BridgeError::Link)?
        }
    };
    disable_ipv6(name);
    let configured = links.configure(index, subnet.gateway(), subnet.prefix()).await;
    configured.map_err(BridgeError::Link)?;
    tracing::info!(bridge = name, %subnet, "bridge is up");
    Ok((index, subnet))
}

async fn choose_subnet(
    links: &Netlink,
    config: &NetworkConfig,
    assignment: Option<SubnetAssignment>,
    bridge_index: Option<u32>,
) -> Result<Subnet, BridgeError> {
    let in_use = host_subnets(links, bridge_index).await?;
    if let Some(subnet) = config.subnet {
        return match in_use.iter().find(|other| other.overlaps(&subnet)) {
            Some(&other) => Err(BridgeError::SubnetOverlap { subnet, other }),
            None => Ok(subnet),
        };
    }
    let path = config.state_dir.join(SUBNET_FILE);
    // A missing or corrupt file is harmless, since it only records the previous choice.
    let before = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok());
    let reusable = before.filter(|before| subnet_is_acceptable(*before, config, assignment));
    let preferred = reusable.into_iter().chain(assignment.into_iter().flat_map(shares));
    let subnet = choose(preferred, &in_use).map_err(BridgeError::Choose)?;
    if before != Some(subnet) {
        save_subnet(&path, subnet).map_err(|source| BridgeError::SaveSubnet { path, source })?;
    }
    Ok(subnet)
}

async fn host_subnets(links: &Netlink, except: Option<u32>) -> Result<Vec<Subnet>, BridgeError> {
    let networks = links.networks(except).await.map_err(BridgeError::Link)?;
    Ok(networks
        .iter()
        .map(|network| Subnet::containing(network.address(), network.prefix()))
        .collect())
}

fn save_subnet(path: &Path, subnet: Subnet) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    fs::write(path, format!("{subnet}\n"))
}
