//! WireGuard interfaces: the kernel's implementation where it exists, otherwise boringtun on a
//! thread of this process. Both have the same behaviour and interoperate.

mod kernel;
mod link;
#[cfg(test)]
mod tests;
mod userspace;

use kernel::KernelDevice;
use link::{Link, Links};
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use thiserror::Error;
use userspace::UserspaceDevice;

const SELF_TEST_INTERFACE: &str = "bramble-check";

pub(crate) type PublicKey = [u8; 32];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub key: PublicKey,
    /// `None` keeps the current endpoint.
    pub endpoint: Option<SocketAddr>,
    /// The peer's address ranges. They replace its previous ranges, and a range that another peer
    /// holds moves to this peer.
    pub allowed: Vec<(Ipv4Addr, u8)>,
}

#[derive(Debug, Error)]
pub(crate) enum DeviceError {
    #[error("UDP port {port} is in use by another program")]
    PortInUse { port: u16 },
    #[error("the kernel has neither WireGuard nor /dev/net/tun; load the wireguard or tun module")]
    Unsupported,
    #[error("the interface {name} exists, but is neither a WireGuard nor a TUN interface")]
    NameInUse { name: String },
    #[error("{address}/{length} is not a valid address range")]
    InvalidRange { address: Ipv4Addr, length: u8 },
    #[error("the WireGuard thread has stopped")]
    Stopped,
    #[error("failed to {operation}: {cause}")]
    Io { operation: &'static str, cause: io::Error },
}

fn failed_to(operation: &'static str) -> impl FnOnce(io::Error) -> DeviceError {
    move |cause| DeviceError::Io { operation, cause }
}

/// Like `failed_to`, for operations that bind the UDP port.
fn failed_to_listen(port: u16) -> impl FnOnce(io::Error) -> DeviceError {
    move |cause| match cause.kind() {
        io::ErrorKind::AddrInUse => DeviceError::PortInUse { port },
        _ => DeviceError::Io { operation: "set the WireGuard port", cause },
    }
}

/// A WireGuard interface. Dropping it releases the TUN and the UDP port of a userspace device
/// before `drop` returns, and leaves the interface in place.
pub(crate) struct Device(Implementation);

enum Implementation {
    Kernel(KernelDevice),
    Userspace(UserspaceDevice),
}

impl Device {
    /// Adopts the interface with this name, or creates it. A kernel interface keeps its peers and
    /// sessions. The caller sets the MTU, brings the interface up, adds routes and deletes it.
    pub async fn open(name: &str, private_key: [u8; 32], port: u16) -> Result<Device, DeviceError> {
        let links = Links::open()?;
        let link = links.find(name).await?;
        // The kernel binds the port only when the interface comes up, which is too late for a clear
        // error.
        if matches!(link, None | Some(Link::WireGuard { up: false })) {
            userspace::bind(port).map_err(failed_to_listen(port))?;
        }
        let in_kernel = match link {
            None => links.create_wireguard(name).await?,
            Some(Link::WireGuard { .. }) => true,
            Some(Link::Tun) => false,
            Some(Link::Other) => return Err(DeviceError::NameInUse { name: name.into() }),
        };
        Ok(Device(if in_kernel {
            Implementation::Kernel(KernelDevice::open(name, private_key, port)?)
        } else {
            Implementation::Userspace(UserspaceDevice::open(name, private_key, port)?)
        }))
    }

    pub fn is_kernel(&self) -> bool {
        matches!(self.0, Implementation::Kernel(_))
    }

    /// Adds or updates a peer. An existing peer keeps its session.
    pub async fn set_peer(&mut self, peer: &Peer) -> Result<(), DeviceError> {
        if let Some(&(address, length)) = peer.allowed.iter().find(|(_, length)| *length > 32) {
            return Err(DeviceError::InvalidRange { address, length });
        }
        let peer = Peer { endpoint: peer.endpoint.map(canonical), ..peer.clone() };
        match &self.0 {
            Implementation::Kernel(device) => device.set_peer(&peer),
            Implementation::Userspace(device) => device.set_peer(peer).await,
        }
    }

    /// Removes a peer with its sessions and the timestamp of its last handshake. After it is added
    /// again, its handshakes are accepted even if its clock has gone back.
    pub async fn remove_peer(&mut self, key: &PublicKey) -> Result<(), DeviceError> {
        match &self.0 {
            Implementation::Kernel(device) => device.remove_peer(*key).await,
            Implementation::Userspace(device) => device.remove_peer(*key).await,
        }
    }

    /// Returns each peer's current endpoint, which follows the peer's authenticated packets.
    pub async fn peers(&mut self) -> Result<BTreeMap<PublicKey, Option<SocketAddr>>, DeviceError> {
        match &self.0 {
            Implementation::Kernel(device) => device.peers(),
            Implementation::Userspace(device) => device.peers().await,
        }
    }

    /// Whether the userspace thread has stopped, for example because the interface was deleted.
    pub fn has_failed(&self) -> bool {
        matches!(&self.0, Implementation::Userspace(device) if device.has_stopped())
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Creates an interface and adds, lists and removes a peer. Returns whether the kernel implements
/// WireGuard. Must run in a temporary network namespace, because the interface stays.
///
/// # Errors
/// Neither implementation works on this kernel.
pub async fn self_test() -> io::Result<bool> {
    let run = async {
        let mut device = Device::open(SELF_TEST_INTERFACE, rand::random(), 0).await?;
        let endpoint = Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 1)));
        let peer = Peer { key: rand::random(), endpoint, allowed: vec![(Ipv4Addr::LOCALHOST, 32)] };
        device.set_peer(&peer).await?;
        let listed = device.peers().await?.get(&peer.key) == Some(&endpoint);
        device.remove_peer(&peer.key).await?;
        Ok::<_, DeviceError>(listed.then_some(device.is_kernel()))
    };
    let is_kernel = run.await.map_err(io::Error::other)?;
    is_kernel.ok_or_else(|| io::Error::other("the interface does not list a peer that was added"))
}
