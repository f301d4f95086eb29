//! Deletes conntrack entries for a container that has exited. Otherwise a client that keeps its
//! source port would be sent to an address that is unused or now belongs to another container.

use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto, socket,
};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};

/// Subsystem and messages of `linux/netfilter/nfnetlink_conntrack.h`.
const CONNTRACK: u16 = 1 << 8;
const GET: u16 = CONNTRACK | 1;
const DELETE: u16 = CONNTRACK | 2;
const REQUEST: u16 = 0x1;
const DUMP: u16 = 0x300;
const DONE: u16 = 3;
const ERROR: u16 = 2;
/// Attribute types: the two directions of a flow, and the fields within each direction.
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const ADDRESSES: u16 = 1;
const SOURCE: u16 = 1;
const PROTOCOL: u16 = 2;
const PROTOCOL_NUMBER: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;
/// Bits of an attribute's type field that hold its number.
const TYPE_MASK: u16 = 0x3fff;
const HEADER_BYTES: usize = 16;
/// Size of the `nfgenmsg` header (family, version and resource ID) that precedes the attributes.
const FAMILY_BYTES: usize = 4;
const BUFFER_BYTES: usize = 64 * 1024;

/// Deletes every flow whose replies come from this address. Returns the number of flows.
///
/// # Errors
/// When the kernel has no conntrack support or the dump fails.
pub fn delete_flows(address: Ipv4Addr) -> io::Result<usize> {
    delete_matching(|endpoint| endpoint.ip == address)
}

/// Deletes the UDP flows that match the predicate, which receives the original destination port and
/// the reply address. Otherwise later datagrams from the same client port would follow the stale
/// entry.
///
/// # Errors
/// As [`delete_flows`].
pub fn delete_udp_flows(is_stale: impl Fn(u16, SocketAddrV4) -> bool) -> io::Result<usize> {
    delete_matching(|endpoint| {
        endpoint.udp
            && is_stale(endpoint.original_port, SocketAddrV4::new(endpoint.ip, endpoint.port))
    })
}

/// The source of a flow's reply direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FlowEndpoint {
    ip: Ipv4Addr,
    udp: bool,
    port: u16,
    /// The original destination port.
    original_port: u16,
}

fn delete_matching(predicate: impl Fn(&FlowEndpoint) -> bool) -> io::Result<usize> {
    let netlink = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkNetFilter,
    )?;
    send(&netlink, GET, REQUEST | DUMP, &[])?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut found: Vec<Vec<u8>> = Vec::new();
    'reading: loop {
        let count = recv(netlink.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        for (kind, body) in messages(&buffer[..count]) {
            match kind {
                DONE => break 'reading,
                ERROR => return Err(io::Error::other("failed to list conntrack entries")),
                _ => found.extend(
                    flow(body).filter(|(endpoint, _)| predicate(endpoint)).map(|(_, flow)| flow),
                ),
            }
        }
    }
    for original in &found {
        // The response is not read. An error would only mean that the flow has already expired.
        send(&netlink, DELETE, REQUEST, original)?;
    }
    Ok(found.len())
}

fn send(netlink: &OwnedFd, kind: u16, flags: u16, attributes: &[u8]) -> io::Result<()> {
    let length = HEADER_BYTES + FAMILY_BYTES + attributes.len();
    let length = u32::try_from(length).map_err(io::Error::other)?;
    let mut message = Vec::new();
    message.extend_from_slice(&length.to_ne_bytes());
    message.extend_from_slice(&kind.to_ne_bytes());
    message.extend_from_slice(&flags.to_ne_bytes());
    // The sequence number and port ID are 0, because the socket has only one request in flight.
    message.extend_from_slice(&[0; 8]);
    message.extend_from_slice(&[nix::libc::AF_INET as u8, 0, 0, 0]);
    message.extend_from_slice(attributes);
    let kernel = NetlinkAddr::new(0, 0);
    sendto(netlink.as_raw_fd(), &message, &kernel, MsgFlags::empty())?;
    Ok(())
}

/// Iterates over the type and body of each netlink message.
fn messages(bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    let mut remaining = bytes;
    std::iter::from_fn(move || {
        let length =
            usize::try_from(u32::from_ne_bytes(remaining.get(..4)?.try_into().ok()?)).ok()?;
        let kind = u16::from_ne_bytes(remaining.get(4..6)?.try_into().ok()?);
        let body = remaining.get(HEADER_BYTES..length)?;
        remaining = remaining.get(aligned(length)..).unwrap_or_default();
        Some((kind, body))
    })
}

/// Iterates over the type, payload and raw bytes of each attribute.
fn attributes(bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8], &[u8])> {
    let mut remaining = bytes;
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(remaining.get(..2)?.try_into().ok()?));
        let kind = u16::from_ne_bytes(remaining.get(2..4)?.try_into().ok()?) & TYPE_MASK;
        let (content, raw) = (remaining.get(4..length)?, remaining.get(..aligned(length))?);
        remaining = remaining.get(aligned(length)..).unwrap_or_default();
        Some((kind, content, raw))
    })
}

fn aligned(length: usize) -> usize {
    length.next_multiple_of(4)
}

/// Returns the reply source of a flow, and the raw bytes of its original tuple.
fn flow(message: &[u8]) -> Option<(FlowEndpoint, Vec<u8>)> {
    let all = message.get(FAMILY_BYTES..)?;
    let find = |bytes, target_kind| attributes(bytes).find(move |(kind, ..)| *kind == target_kind);
    let (_, reply, _) = find(all, REPLY)?;
    let (_, addresses, _) = find(reply, ADDRESSES)?;
    let (_, source, _) = find(addresses, SOURCE)?;
    let (_, original_tuple, original) = find(all, ORIGINAL)?;
    let part = |direction, target_kind| {
        let (_, parts, _) = find(direction, PROTOCOL)?;
        find(parts, target_kind).map(|(_, part, _)| part)
    };
    let port = |direction, target_kind| {
        let port = part(direction, target_kind).and_then(|port| port.try_into().ok());
        port.map(u16::from_be_bytes).unwrap_or_default()
    };
    let endpoint = FlowEndpoint {
        ip: <[u8; 4]>::try_from(source).ok()?.into(),
        udp: part(reply, PROTOCOL_NUMBER) == Some(&[nix::libc::IPPROTO_UDP as u8]),
        port: port(reply, SOURCE_PORT),
        original_port: port(original_tuple, DESTINATION_PORT),
    };
    Some((endpoint, original.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attribute(kind: u16, content: &[u8]) -> Vec<u8> {
        let length = u16::try_from(4 + content.len()).unwrap();
        let mut bytes = [length.to_ne_bytes(), kind.to_ne_bytes()].concat();
        bytes.extend_from_slice(content);
        bytes.resize(aligned(bytes.len()), 0);
        bytes
    }

    #[test]
    fn flows_are_identified_by_their_reply_address() {
        let nested = 0x8000;
        let direction = |kind: u16, from: [u8; 4], port: u16, to: u16| {
            let addresses = attribute(nested | ADDRESSES, &attribute(SOURCE, &from));
            let number = attribute(PROTOCOL_NUMBER, &[17]);
            let port = attribute(SOURCE_PORT, &port.to_be_bytes());
            let to = attribute(DESTINATION_PORT, &to.to_be_bytes());
            let protocol = attribute(nested | PROTOCOL, &[number, port, to].concat());
            attribute(nested | kind, &[addresses, protocol].concat())
        };
        let (client, container) = ([192, 0, 2, 1], [10, 228, 0, 2]);
        let original = direction(ORIGINAL, client, 5000, 10_053);
        let reply = direction(REPLY, container, 53, 5000);
        let message = [vec![2, 0, 0, 0], original.clone(), reply].concat();
        let endpoint =
            FlowEndpoint { ip: container.into(), udp: true, port: 53, original_port: 10_053 };
        assert_eq!(flow(&message), Some((endpoint, original)));
        assert_eq!(flow(&message[..9]), None);
    }
}
