//! The address of a link's other end, in the form that other nodes can dial.

use std::net::SocketAddr;

pub trait PeerAddress {
    /// A socket that serves both families reports IPv4 addresses in their IPv6 form. This undoes that.
    fn peer_address(&self) -> SocketAddr;
}

impl PeerAddress for quinn::Connection {
    fn peer_address(&self) -> SocketAddr {
        canonical(self.remote_address())
    }
}

impl PeerAddress for quinn::Incoming {
    fn peer_address(&self) -> SocketAddr {
        canonical(self.remote_address())
    }
}

/// Keeps the scope of a link-local address.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}
