//! Deletes stale conntrack entries. Otherwise a client that keeps its source port would be sent to
//! an address that is unused or now belongs to another container.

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
const STATUS: u16 = 3;
const ADDRESSES: u16 = 1;
const SOURCE: u16 = 1;
const DESTINATION: u16 = 2;
const PROTOCOL: u16 = 2;
const PROTOCOL_NUMBER: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;
/// The status bit of a flow that has had packets in both directions.
const SEEN_REPLY: u32 = 1 << 1;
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
    delete_flows_where(|flow| *flow.server.ip() == address)
}

/// A conntrack entry. The ports are 0 for a protocol that has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    pub udp: bool,
    /// The address that the client sent to.
    pub destination: SocketAddrV4,
    /// The destination after NAT, from which replies come.
    pub server: SocketAddrV4,
    pub has_reply: bool,
}

/// Deletes the IPv4 flows that match the predicate. Returns their number.
///
/// # Errors
/// As [`delete_flows`].
pub fn delete_flows_where(predicate: impl Fn(&Flow) -> bool) -> io::Result<usize> {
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
                _ => found
                    .extend(flow(body).filter(|(flow, _)| predicate(flow)).map(|(_, tuple)| tuple)),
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

/// Returns a flow, and the raw bytes of its original tuple.
fn flow(message: &[u8]) -> Option<(Flow, Vec<u8>)> {
    let all = message.get(FAMILY_BYTES..)?;
    let find = |bytes, target_kind| attributes(bytes).find(move |(kind, ..)| *kind == target_kind);
    let (_, reply, _) = find(all, REPLY)?;
    let (_, original, raw_original) = find(all, ORIGINAL)?;
    let field = |direction, group, kind| Some(find(find(direction, group)?.1, kind)?.1);
    let address = |direction, ip_kind, port_kind| {
        let ip = <[u8; 4]>::try_from(field(direction, ADDRESSES, ip_kind)?).ok()?;
        let port = field(direction, PROTOCOL, port_kind).and_then(|port| port.try_into().ok());
        Some(SocketAddrV4::new(ip.into(), port.map_or(0, u16::from_be_bytes)))
    };
    let status = find(all, STATUS).and_then(|(_, status, _)| status.try_into().ok());
    let flow = Flow {
        udp: field(reply, PROTOCOL, PROTOCOL_NUMBER) == Some(&[nix::libc::IPPROTO_UDP as u8]),
        destination: address(original, DESTINATION, DESTINATION_PORT)?,
        server: address(reply, SOURCE, SOURCE_PORT)?,
        has_reply: status.map_or(0, u32::from_be_bytes) & SEEN_REPLY != 0,
    };
    Some((flow, raw_original.to_vec()))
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
    fn a_flow_has_its_destination_before_and_after_nat() {
        let nested = 0x8000;
        let direction = |kind: u16, from: SocketAddrV4, to: SocketAddrV4| {
            let ips =
                [attribute(SOURCE, &from.ip().octets()), attribute(DESTINATION, &to.ip().octets())];
            let protocol = [
                attribute(PROTOCOL_NUMBER, &[17]),
                attribute(SOURCE_PORT, &from.port().to_be_bytes()),
                attribute(DESTINATION_PORT, &to.port().to_be_bytes()),
            ];
            let addresses = attribute(nested | ADDRESSES, &ips.concat());
            let protocol = attribute(nested | PROTOCOL, &protocol.concat());
            attribute(nested | kind, &[addresses, protocol].concat())
        };
        let [client, destination, server] = ["192.0.2.1:5000", "192.0.2.2:10053", "10.228.0.2:53"]
            .map(|text| text.parse().unwrap());
        let original = direction(ORIGINAL, client, destination);
        for (status, has_reply) in [(0x8_u32, false), (0xe, true)] {
            let (reply, status) =
                (direction(REPLY, server, client), attribute(STATUS, &status.to_be_bytes()));
            let message = [vec![2, 0, 0, 0], original.clone(), reply, status].concat();
            let expected = Flow { udp: true, destination, server, has_reply };
            assert_eq!(flow(&message), Some((expected, original.clone())));
            assert_eq!(flow(&message[..9]), None);
        }
    }
}
