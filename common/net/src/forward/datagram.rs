//! A UDP socket that replies from the address on which the request arrived.
//!
//! A socket bound to the wildcard address would reply from the address that routing prefers. A
//! client that sent its request to another address of the host would drop that reply.

use nix::cmsg_space;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
};
use socket2::{Domain, Protocol, Socket, Type};
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::AsRawFd;
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// A client's address, and the local address to which it sent its datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct UdpClient {
    pub client: SocketAddr,
    pub local_ip: IpAddr,
}

/// A UDP port on all IPv4 or all IPv6 addresses of the host.
#[derive(Debug)]
pub struct WildcardUdpSocket {
    socket: UdpSocket,
}

impl WildcardUdpSocket {
    /// Binds one IPv4 address, or all of them if it is unspecified.
    ///
    /// # Errors
    /// When the port is in use, or the host does not have the address.
    pub fn bind_ipv4(address: SocketAddrV4) -> io::Result<WildcardUdpSocket> {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
        setsockopt(&socket, Ipv4PacketInfo, &true)?;
        Self::bind_nonblocking(&socket, address.into())?;
        Ok(WildcardUdpSocket { socket: UdpSocket::from_std(socket.into())? })
    }

    /// Binds `port` on every IPv6 address; 0 selects an ephemeral port.
    ///
    /// # Errors
    /// When the port is in use, or the host has no IPv6.
    pub fn bind_ipv6(port: u16) -> io::Result<WildcardUdpSocket> {
        let socket = Socket::new(Domain::IPV6, Type::DGRAM, Some(Protocol::UDP))?;
        socket.set_only_v6(true)?;
        setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
        Self::bind_nonblocking(&socket, (Ipv6Addr::UNSPECIFIED, port).into())?;
        Ok(WildcardUdpSocket { socket: UdpSocket::from_std(socket.into())? })
    }

    fn bind_nonblocking(socket: &Socket, address: SocketAddr) -> io::Result<()> {
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())
    }

    /// Returns the bound port.
    ///
    /// # Errors
    /// When the socket address cannot be read.
    pub fn port(&self) -> io::Result<u16> {
        self.socket.local_addr().map(|address| address.port())
    }

    /// Receives one datagram.
    ///
    /// # Errors
    /// On socket errors, including ICMP errors caused by earlier replies.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, UdpClient)> {
        self.socket.async_io(Interest::READABLE, || self.receive_now(buffer)).await
    }

    fn receive_now(&self, buffer: &mut [u8]) -> io::Result<(usize, UdpClient)> {
        let mut slices = [IoSliceMut::new(buffer)];
        let mut control = cmsg_space!(in_pktinfo, in6_pktinfo);
        let message = recvmsg::<SockaddrStorage>(
            self.socket.as_raw_fd(),
            &mut slices,
            Some(&mut control),
            MsgFlags::empty(),
        )?;
        let local_ip = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                Some(Ipv4Addr::from(u32::from_be(info.ipi_spec_dst.s_addr)).into())
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).into())
            }
            _ => None,
        });
        match (message.address.as_ref().and_then(to_socket_addr), local_ip) {
            (Some(client), Some(local_ip)) => Ok((message.bytes, UdpClient { client, local_ip })),
            _ => Err(io::Error::from(io::ErrorKind::InvalidData)),
        }
    }

    /// Replies from the address that the client sent to.
    ///
    /// # Errors
    /// When the send fails.
    pub async fn reply(&self, to: UdpClient, datagram: &[u8]) -> io::Result<()> {
        let (v4, v6);
        let control = match to.local_ip {
            IpAddr::V4(local_ip) => {
                v4 = in_pktinfo {
                    ipi_ifindex: 0,
                    ipi_spec_dst: in_addr { s_addr: u32::from(local_ip).to_be() },
                    ipi_addr: in_addr { s_addr: 0 },
                };
                ControlMessage::Ipv4PacketInfo(&v4)
            }
            IpAddr::V6(local_ip) => {
                v6 = in6_pktinfo {
                    ipi6_addr: in6_addr { s6_addr: local_ip.octets() },
                    ipi6_ifindex: 0,
                };
                ControlMessage::Ipv6PacketInfo(&v6)
            }
        };
        let (client, parts) = (SockaddrStorage::from(to.client), [IoSlice::new(datagram)]);
        let send = || {
            let flags = MsgFlags::empty();
            sendmsg(self.socket.as_raw_fd(), &parts, &[control], flags, Some(&client))?;
            Ok(())
        };
        self.socket.async_io(Interest::WRITABLE, send).await
    }
}

fn to_socket_addr(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from((v4.ip(), v4.port())));
    let v6 = || {
        let v6 = address.as_sockaddr_in6()?;
        Some(SocketAddrV6::new(v6.ip(), v6.port(), 0, v6.scope_id()).into())
    };
    v4.or_else(v6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replies_come_from_the_destination_address_of_the_request() {
        for (server, source, destination) in [
            (
                WildcardUdpSocket::bind_ipv4(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)),
                "127.0.0.1",
                "127.0.0.7",
            ),
            (WildcardUdpSocket::bind_ipv6(0), "::1", "::1"),
        ] {
            let server = server.expect("binds");
            let (source, destination): (IpAddr, IpAddr) =
                (source.parse().expect("an address"), destination.parse().expect("an address"));
            let client = UdpSocket::bind((source, 0)).await.expect("binds");
            let port = server.port().expect("bound");
            client.send_to(b"who?", (destination, port)).await.expect("sends");
            let mut buffer = [0; 16];
            let (length, sender) = server.receive(&mut buffer).await.expect("receives");
            assert_eq!((&buffer[..length], sender.local_ip), (&b"who?"[..], destination));
            server.reply(sender, b"me").await.expect("responds");
            let (length, from) = client.recv_from(&mut buffer).await.expect("receives");
            assert_eq!((&buffer[..length], from.ip()), (&b"me"[..], destination));
        }
    }
}
