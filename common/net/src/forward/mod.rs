//! Userspace TCP and UDP forwarding for traffic that the kernel does not forward.

mod datagram;
mod proxy;
mod tcp;
mod udp;

pub use datagram::WildcardUdpSocket;
pub use proxy::{ProxiedPort, Router, Transport, set_socket_options};
pub use tcp::{forward_tcp, listen_at};
