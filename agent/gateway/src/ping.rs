//! Sends and receives ICMP echo messages on a raw socket.

use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd;
use tokio::net::UdpSocket;

/// ICMP message types.
const REQUEST: u8 = 8;
const REPLY: u8 = 0;
/// Header sizes of an IPv4 packet without options, and of an ICMP message.
const IP_HEADER_BYTES: usize = 20;
const ICMP_HEADER_BYTES: usize = 8;
/// The size of a ping without payload.
pub(crate) const SMALLEST_BYTES: usize = IP_HEADER_BYTES + ICMP_HEADER_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Echo {
    Request,
    /// `padded` is whether the ping had a payload.
    Reply {
        padded: bool,
    },
}

pub(crate) struct PingSocket {
    /// A raw ICMP socket, which is read and written like a UDP socket.
    socket: UdpSocket,
    id: [u8; 2],
}

impl PingSocket {
    /// Opens a socket for all of the host's addresses, or only for `source`.
    pub fn open(source: Option<Ipv4Addr>) -> io::Result<PingSocket> {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))?;
        socket.set_nonblocking(true)?;
        if let Some(source) = source {
            socket.bind(&SocketAddr::from((source, 0)).into())?;
        }
        ignore_path_mtu(&socket)?;
        Ok(PingSocket { socket: UdpSocket::from_std(socket.into())?, id: rand::random() })
    }

    /// Sends a ping of `bytes` bytes, including the IP header.
    pub fn send(&self, to: Ipv4Addr, bytes: usize) -> io::Result<usize> {
        let mut message = vec![REQUEST, 0, 0, 0, self.id[0], self.id[1], 0, 0];
        let sum = checksum(&message).to_be_bytes();
        message[2..4].copy_from_slice(&sum);
        // Zeros do not change the checksum.
        message.resize(bytes.max(SMALLEST_BYTES) - IP_HEADER_BYTES, 0);
        // Tokio would refuse to send on a new socket until it has seen it become writable.
        socket2::SockRef::from(&self.socket).send_to(&message, &SocketAddr::from((to, 0)).into())
    }

    /// Waits for the next ping or ping reply from another host, and returns the sender's address.
    pub async fn receive(&self) -> io::Result<(Ipv4Addr, Echo)> {
        let mut packet = [0; 128];
        loop {
            let length = self.socket.recv(&mut packet).await?;
            if let Some(reply) = echo(&packet[..length], self.id) {
                return Ok(reply);
            }
        }
    }
}

/// Makes the socket send large pings unfragmented, even if their route has a lower MTU.
#[allow(unsafe_code)]
fn ignore_path_mtu(socket: &Socket) -> io::Result<()> {
    let mode: libc::c_int = libc::IP_PMTUDISC_PROBE;
    let (value, size) = ((&raw const mode).cast(), size_of_val(&mode) as libc::socklen_t);
    // SAFETY: the descriptor is open, and `value` points to `size` bytes that outlive the call.
    let result = unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, value, size)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Parses an ICMP echo request, or an echo reply with this id, and returns its source address.
fn echo(packet: &[u8], id: [u8; 2]) -> Option<(Ipv4Addr, Echo)> {
    let header_bytes = usize::from(packet.first()? & 0xf) * 4;
    let message = packet.get(header_bytes.max(IP_HEADER_BYTES)..)?;
    let from: [u8; 4] = packet.get(12..16)?.try_into().ok()?;
    match message.get(..ICMP_HEADER_BYTES)? {
        [REQUEST, ..] => Some((from.into(), Echo::Request)),
        [REPLY, _, _, _, a, b, ..] if [*a, *b] == id => {
            Some((from.into(), Echo::Reply { padded: message.len() > ICMP_HEADER_BYTES }))
        }
        _ => None,
    }
}

/// Computes the Internet checksum (RFC 1071).
fn checksum(message: &[u8]) -> u16 {
    let words =
        message.chunks(2).map(|pair| u16::from_be_bytes([pair[0], *pair.get(1).unwrap_or(&0)]));
    let mut sum: u32 = words.map(u32::from).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn echo_messages_are_distinguished_from_other_packets() {
        let mut packet = vec![0x45; 1];
        packet.resize(12, 0);
        packet.extend([10, 0, 0, 7, 10, 0, 0, 1]);
        packet.extend([REPLY, 0, 0, 0, 1, 2, 0, 0]);
        assert_eq!(
            echo(&packet, [1, 2]),
            Some((Ipv4Addr::new(10, 0, 0, 7), Echo::Reply { padded: false }))
        );
        assert_eq!(echo(&packet, [1, 3]), None);
        packet[20] = REQUEST;
        assert_eq!(echo(&packet, [1, 2]), Some((Ipv4Addr::new(10, 0, 0, 7), Echo::Request)));
        assert_eq!(echo(&packet[..22], [1, 2]), None);
        assert_eq!(echo(&[], [1, 2]), None);
        // The example from RFC 1071.
        assert_eq!(checksum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]), !0xddf2);
    }
}
