//! The ARP packets with which gateways probe for and announce the cluster address (RFC 5227).
//!
//! Gateways recognize each other by a trailer in the frame's padding, which other hosts ignore.

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{LinkAddr, bind};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use std::fmt;
use std::io::{self, Read};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::os::fd::AsRawFd;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The minimum size of an Ethernet frame, without its checksum.
const FRAME_BYTES: usize = 60;
const ETHERTYPE_ARP: u16 = 0x0806;
/// The EtherType, followed by the types and lengths of Ethernet and IPv4 addresses.
const HEADER_VALUE: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4];
const REQUEST: [u8; 2] = [0, 1];
const MAGIC_VALUE: [u8; 4] = *b"brmb";

const DESTINATION: Range<usize> = 0..6;
const SOURCE: Range<usize> = 6..12;
const HEADER: Range<usize> = 12..20;
const OPERATION: Range<usize> = 20..22;
const SENDER_MAC: Range<usize> = 22..28;
const SENDER_IP: Range<usize> = 28..32;
const TARGET_IP: Range<usize> = 38..42;
const MAGIC: Range<usize> = 42..46;
const PURPOSE: usize = 46;
const PRIORITY: usize = 47;
const NODE_IP: Range<usize> = 48..52;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mac(pub [u8; 6]);

impl Mac {
    pub const BROADCAST: Mac = Mac([0xff; 6]);

    /// Returns whether one of this host's interfaces has this address.
    pub fn is_local(self) -> bool {
        link_addresses().any(|link| link.addr() == Some(self.0))
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

/// The meaning of a gateway's packet. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The sender holds the address. This is the only packet that updates ARP caches.
    Announce = 1,
    Probe = 2,
    /// A probe by a gateway that has found another owner.
    Recheck = 3,
    /// The sender has given up the address because it is stopping.
    Resign = 4,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// `node` is the sender's advertised address, or 0.0.0.0 if it has no such IPv4 address.
    Gateway { purpose: Purpose, priority: u8, node: Ipv4Addr },
    /// An ordinary ARP packet from a host that has the address.
    InUse,
}

fn encode(address: Ipv4Addr, from: Mac, to: Mac, message: Message) -> [u8; FRAME_BYTES] {
    let mut frame = [0; FRAME_BYTES];
    frame[DESTINATION].copy_from_slice(&to.0);
    frame[SOURCE].copy_from_slice(&from.0);
    frame[HEADER].copy_from_slice(&HEADER_VALUE);
    frame[OPERATION].copy_from_slice(&REQUEST);
    frame[SENDER_MAC].copy_from_slice(&from.0);
    frame[TARGET_IP].copy_from_slice(&address.octets());
    if matches!(message, Message::InUse | Message::Gateway { purpose: Purpose::Announce, .. }) {
        frame[SENDER_IP].copy_from_slice(&address.octets());
    }
    if let Message::Gateway { purpose, priority, node } = message {
        frame[MAGIC].copy_from_slice(&MAGIC_VALUE);
        (frame[PURPOSE], frame[PRIORITY]) = (purpose as u8, priority);
        frame[NODE_IP].copy_from_slice(&node.octets());
    }
    frame
}

/// Returns the sender and meaning of a frame, or `None` if it says nothing about `address`.
fn decode(address: Ipv4Addr, frame: &[u8]) -> Option<(Mac, Message)> {
    let ip = |field| <[u8; 4]>::try_from(frame.get(field)?).ok().map(Ipv4Addr::from);
    if frame.get(HEADER)? != HEADER_VALUE {
        return None;
    }
    let from = Mac(frame.get(SENDER_MAC)?.try_into().ok()?);
    let (has_address, is_target) = (ip(SENDER_IP)? == address, ip(TARGET_IP)? == address);
    let from_gateway = || {
        let purposes = [Purpose::Announce, Purpose::Probe, Purpose::Recheck, Purpose::Resign];
        let purpose =
            purposes.into_iter().find(|purpose| frame.get(PURPOSE) == Some(&(*purpose as u8)))?;
        // Some hosts turn a request into its reply in place, which leaves the trailer intact.
        let is_genuine = frame.get(MAGIC)? == MAGIC_VALUE
            && frame.get(OPERATION)? == REQUEST
            && is_target
            && has_address == (purpose == Purpose::Announce);
        let (priority, node) = (*frame.get(PRIORITY)?, ip(NODE_IP)?);
        is_genuine.then_some(Message::Gateway { purpose, priority, node })
    };
    Some((from, from_gateway().or(has_address.then_some(Message::InUse))?))
}

/// Returns a BPF program that accepts packets from `address` and probes for it, so that the LAN's
/// other ARP traffic does not wake the gateway.
fn filter(address: Ipv4Addr) -> [SockFilter; 7] {
    const LOAD_WORD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
    const JUMP_IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
    const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;
    [
        SockFilter::new(LOAD_WORD, 0, 0, SENDER_IP.start as u32),
        SockFilter::new(JUMP_IF_EQUAL, 3, 0, address.to_bits()),
        SockFilter::new(JUMP_IF_EQUAL, 0, 3, 0),
        SockFilter::new(LOAD_WORD, 0, 0, TARGET_IP.start as u32),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, address.to_bits()),
        SockFilter::new(RETURN, 0, 0, FRAME_BYTES as u32),
        SockFilter::new(RETURN, 0, 0, 0),
    ]
}

fn link_addresses() -> impl Iterator<Item = LinkAddr> {
    let interfaces = getifaddrs().into_iter().flatten();
    interfaces.filter_map(|interface| interface.address?.as_link_addr().copied())
}

/// A packet socket for the ARP traffic about one address on one interface.
pub(super) struct ArpSocket {
    socket: AsyncFd<Socket>,
    address: Ipv4Addr,
    mac: Mac,
}

impl ArpSocket {
    pub fn open(interface: u32, mac: Mac, address: Ipv4Addr) -> io::Result<ArpSocket> {
        let link = link_addresses().find(|link| link.ifindex() == interface as usize);
        let link = link.ok_or(io::ErrorKind::NotFound)?;
        let protocol = Protocol::from(i32::from(ETHERTYPE_ARP.to_be()));
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol))?;
        socket.attach_filter(&filter(address))?;
        bind(socket.as_raw_fd(), &link)?;
        // Until it was bound, the socket received the packets of all interfaces.
        while (&socket).read(&mut [0; FRAME_BYTES]).is_ok() {}
        // SAFETY: the Socket owns its descriptor, never replaces it, and closes it only on drop.
        #[allow(unsafe_code)]
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?;
        Ok(ArpSocket { socket, address, mac })
    }

    pub fn send(&self, to: Mac, message: Message) -> io::Result<()> {
        self.socket.get_ref().send(&encode(self.address, self.mac, to, message)).map(drop)
    }

    /// Waits for the next relevant packet. This method is cancel safe.
    pub async fn receive(&self) -> io::Result<(Mac, Message)> {
        let mut frame = [0; FRAME_BYTES];
        loop {
            let read = |mut socket: &Socket| socket.read(&mut frame);
            let length = self.socket.async_io(Interest::READABLE, read).await?;
            if let Some(received) =
                frame.get(..length).and_then(|frame| decode(self.address, frame))
            {
                return Ok(received);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 50);
    const MAC: Mac = Mac([2, 0, 0, 0, 0xab, 1]);

    fn message(purpose: Purpose) -> Message {
        Message::Gateway { purpose, priority: 2, node: Ipv4Addr::new(192, 168, 1, 7) }
    }

    #[test]
    fn only_announcements_update_arp_caches() {
        for purpose in [Purpose::Announce, Purpose::Probe, Purpose::Recheck, Purpose::Resign] {
            let frame = encode(ADDRESS, MAC, Mac::BROADCAST, message(purpose));
            assert_eq!(decode(ADDRESS, &frame), Some((MAC, message(purpose))));
            assert_eq!(frame[SENDER_IP] == [0; 4], purpose != Purpose::Announce);
            assert_eq!(decode(Ipv4Addr::new(192, 168, 1, 51), &frame), None);
        }
    }

    #[test]
    fn a_truncated_announcement_counts_as_ordinary_use() {
        let frame = encode(ADDRESS, MAC, Mac::BROADCAST, message(Purpose::Announce));
        for length in 0..NODE_IP.end {
            let expected = (length >= TARGET_IP.end).then_some((MAC, Message::InUse));
            assert_eq!(decode(ADDRESS, &frame[..length]), expected, "{length}");
        }
    }

    #[test]
    fn a_reply_that_echoes_the_trailer_is_not_from_a_gateway() {
        let mut frame = encode(ADDRESS, MAC, Mac::BROADCAST, message(Purpose::Probe));
        frame[OPERATION].copy_from_slice(&[0, 2]);
        frame[SENDER_IP].copy_from_slice(&ADDRESS.octets());
        assert_eq!(decode(ADDRESS, &frame), Some((MAC, Message::InUse)));
    }
}
