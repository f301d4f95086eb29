//! Checks whether a host is up, regardless of which processes run on it.
//!
//! A kernel rejects UDP packets to a closed port with an ICMP error, but only a few times per
//! second across all senders. Ping replies and TCP resets have no such rate limit. A firewall may
//! block any of the three.

use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr};
use tokio::net::{TcpStream, UdpSocket};

/// Echo request and reply types from RFC 792 and RFC 4443.
const ECHO_V4: (u8, u8) = (8, 0);
const ECHO_V6: (u8, u8) = (128, 129);
/// Size of an IPv4 header without options. Raw IPv4 sockets return the header before the ICMP
/// message.
const IPV4_HEADER_BYTES: usize = 20;
/// Size of an echo message without a payload.
const ECHO_BYTES: usize = 8;
/// Size of the receive buffer.
const RECEIVE_BYTES_MAX: usize = 128;

/// Resolves when the host accepts or refuses a TCP connection on this port. Otherwise it never
/// resolves.
pub(super) async fn tcp(address: SocketAddr) {
    match TcpStream::connect(address).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
        Err(_) => std::future::pending().await,
    }
}

/// Resolves when the host replies to a ping. Otherwise it never resolves, including when this
/// process may not send pings.
pub(super) async fn ping(address: IpAddr) {
    if let Err(error) = echo(address).await {
        tracing::debug!(%address, %error, "failed to send ping");
        std::future::pending::<()>().await;
    }
}

async fn echo(address: IpAddr) -> io::Result<()> {
    let (domain, protocol, (request_type, reply_type), header_bytes) = match address {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4, ECHO_V4, IPV4_HEADER_BYTES),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6, ECHO_V6, 0),
    };
    let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))?;
    // A raw socket receives every reply that reaches this host, so connect it to receive only
    // replies from `address`.
    socket.connect(&SockAddr::from(SocketAddr::new(address, 0)))?;
    // The UDP socket type can send and receive on any datagram socket.
    let socket = UdpSocket::from_std(socket.into())?;
    let id: u16 = rand::random();
    socket.send(&message(request_type, id)).await?;
    let mut buffer = [0; RECEIVE_BYTES_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let packet = &buffer[..length];
        if let Some([kind, _, _, _, high, low, ..]) = packet.get(header_bytes..)
            && *kind == reply_type
            && [*high, *low] == id.to_be_bytes()
        {
            return Ok(());
        }
    }
}

/// Builds an echo request without data. For ICMPv6, the kernel replaces the checksum.
fn message(kind: u8, id: u16) -> [u8; ECHO_BYTES] {
    let [high, low] = id.to_be_bytes();
    let sum = u32::from(kind) * 0x100 + u32::from(id);
    let sum = (sum & 0xffff) + (sum >> 16);
    let [sum_high, sum_low] = u16::try_from(0xffff - (sum & 0xffff)).unwrap_or(0).to_be_bytes();
    [kind, 0, sum_high, sum_low, high, low, 0, 0]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, Ipv6Addr};
    use std::time::Duration;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    #[test]
    fn the_sum_of_a_message_and_its_checksum_is_all_ones() {
        for id in [0, 1, 0x1234, 0xf7ff, 0xf800, 0xffff] {
            let message = message(8, id);
            let words =
                message.chunks(2).map(|pair| u32::from(pair[0]) * 0x100 + u32::from(pair[1]));
            let sum: u32 = words.sum();
            assert_eq!((sum & 0xffff) + (sum >> 16), 0xffff, "{id}");
        }
    }

    #[tokio::test]
    async fn open_and_closed_ports_both_prove_that_the_host_is_up() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("binds");
        let address = listener.local_addr().expect("bound");
        timeout(Duration::from_secs(5), tcp(address)).await.expect("accepted");
        drop(listener);
        timeout(Duration::from_secs(5), tcp(address)).await.expect("refused");
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn localhost_replies_to_pings() {
        bramble_skip::require_root();
        for loopback in [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)] {
            timeout(Duration::from_secs(5), ping(loopback)).await.expect("a response");
        }
    }
}
