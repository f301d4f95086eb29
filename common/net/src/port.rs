//! Binds the cluster port early, so that a port conflict is detected before anything else starts.

use super::endpoint::EndpointError;
use super::transport;
use std::net::{SocketAddr, UdpSocket};

/// A bound port.
#[derive(Debug)]
pub struct Port(pub(super) UdpSocket);

impl Port {
    /// Binds a UDP port without serving requests yet.
    ///
    /// # Errors
    /// When the port is in use.
    pub fn bind(addr: SocketAddr) -> Result<Port, EndpointError> {
        let socket = match transport::socket(addr) {
            // The kernel has no IPv6.
            Err(error)
                if error.raw_os_error() == Some(libc::EAFNOSUPPORT)
                    && addr.ip().is_unspecified() =>
            {
                transport::socket((std::net::Ipv4Addr::UNSPECIFIED, addr.port()).into())
            }
            socket => socket,
        };
        socket.map(Port).map_err(|source| EndpointError::Bind { addr, source })
    }
}
