//! Userspace TCP and UDP forwarding for traffic that the kernel does not forward.

mod datagram;
mod tcp;
mod udp;

pub use datagram::WildcardUdpSocket;
pub use tcp::{forward_tcp, listen_at};
pub use udp::forward_udp;
