//! Queries the kernel's socket tables over netlink; see sock_diag(7).

use netlink_packet_core::{
    NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP};
use netlink_packet_sock_diag::inet::{
    ExtensionFlags, InetRequest, InetResponseHeader, SocketId, StateFlags,
};
use netlink_sys::{Socket, protocols::NETLINK_SOCK_DIAG};
use std::io;
use std::net::SocketAddr;

/// `INET_DIAG_NOCOOKIE`, which matches any socket.
const ANY_COOKIE: [u8; 8] = [0xff; 8];

/// The user who created a socket, and the inode that processes hold open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketOwner {
    pub uid: u32,
    pub inode: u64,
}

/// Looks up the socket of the TCP connection from `local` to `remote`, in constant time. Returns
/// `None` if no process holds such a socket, or if the kernel lacks `tcp_diag`.
pub fn connection_owner(local: SocketAddr, remote: SocketAddr) -> Option<SocketOwner> {
    let socket_id = SocketId {
        source_address: local.ip(),
        source_port: local.port(),
        destination_address: remote.ip(),
        destination_port: remote.port(),
        interface_id: 0,
        cookie: ANY_COOKIE,
    };
    let family = if local.is_ipv4() { AF_INET } else { AF_INET6 };
    let (extensions, states) = (ExtensionFlags::empty(), StateFlags::all());
    let request = InetRequest { family, protocol: IPPROTO_TCP, extensions, states, socket_id };
    let socket = query(request, NLM_F_REQUEST).ok()?.pop()?;
    // If there is no such connection, the kernel returns a listener on the local port.
    let is_connection = socket.socket_id.destination_port == remote.port();
    let owner = SocketOwner { uid: socket.uid, inode: socket.inode.into() };
    (is_connection && owner.inode != 0).then_some(owner)
}

/// Lists the sockets that are in one of these states.
pub(super) fn dump(
    family: u8,
    protocol: u8,
    states: StateFlags,
) -> io::Result<Vec<InetResponseHeader>> {
    let socket_id = if family == AF_INET { SocketId::new_v4() } else { SocketId::new_v6() };
    let extensions = ExtensionFlags::empty();
    let request = InetRequest { family, protocol, extensions, states, socket_id };
    query(request, NLM_F_REQUEST | NLM_F_DUMP)
}

fn query(request: InetRequest, flags: u16) -> io::Result<Vec<InetResponseHeader>> {
    let mut socket = Socket::new(NETLINK_SOCK_DIAG)?;
    socket.bind_auto()?;
    socket.connect(&netlink_sys::SocketAddr::new(0, 0))?;
    let mut header = NetlinkHeader::default();
    header.flags = flags;
    let mut message =
        NetlinkMessage::new(header, NetlinkPayload::from(SockDiagMessage::InetRequest(request)));
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    socket.send(&bytes, 0)?;

    let mut sockets = Vec::new();
    loop {
        let (response, _) = socket.recv_from_full()?;
        let mut rest = &response[..];
        while !rest.is_empty() {
            let message = NetlinkMessage::<SockDiagMessage>::deserialize(rest);
            let message = message.map_err(io::Error::other)?;
            match message.payload {
                NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(entry)) => {
                    sockets.push(entry.header);
                }
                NetlinkPayload::Done(_) => return Ok(sockets),
                NetlinkPayload::Error(error) => return Err(error.to_io()),
                _ => {}
            }
            // Messages are aligned to 4 bytes, but the last one may lack the padding.
            let length = (message.header.length as usize).next_multiple_of(4);
            rest = rest.get(length..).unwrap_or_default();
        }
        // Only a dump ends with a message of its own.
        if flags & NLM_F_DUMP == 0 {
            return Ok(sockets);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::OwnedFd;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn only_an_open_connection_has_an_owner() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(address).unwrap();
            let server = listener.local_addr().unwrap();
            let stream = TcpStream::connect(server).unwrap();
            let client = stream.local_addr().unwrap();
            let socket = std::fs::File::from(OwnedFd::from(stream));
            let (uid, inode) =
                socket.metadata().map(|metadata| (metadata.uid(), metadata.ino())).unwrap();
            assert_eq!(connection_owner(client, server), Some(SocketOwner { uid, inode }));
            let other = SocketAddr::new(client.ip(), 1);
            assert_eq!(connection_owner(client, other), None);
            assert_eq!(connection_owner(server, other), None, "a listener is not a connection");
        }
    }
}
