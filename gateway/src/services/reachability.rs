//! Detects unreachable nodes, so that traffic avoids them long before the cluster marks them
//! unreachable.
//!
//! A host's kernel responds to pings even while bramble is stopped on that host. A firewall may
//! filter pings and TCP separately, so initial reachability is established with a TCP probe of one
//! of the node's tasks.

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::net::{TcpSocket, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Interval between pings.
const PING_INTERVAL: Duration = Duration::from_millis(400);
/// Nodes pinged per interval. With more nodes, each is pinged less often.
const PINGS_PER_INTERVAL: usize = 20;
/// Consecutive lost pings after which a node is unreachable.
const LOST_PINGS_MAX: u32 = 3;
/// Number of ping rounds between TCP probes, and the timeout of a probe.
const PROBE_INTERVAL_ROUNDS: u32 = 12;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// ICMP message types.
const REQUEST: u8 = 8;
const REPLY: u8 = 0;
/// Header sizes of an IPv4 packet without options, and of an ICMP message.
const IP_HEADER_BYTES: usize = 20;
const ICMP_HEADER_BYTES: usize = 8;

/// The reachability state of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Peer {
    /// Whether the node has ever replied to a ping.
    has_replied: bool,
    unanswered: u32,
    /// Whether the peer has pinged this node since the last round. If so, this node can skip its
    /// own ping.
    pinged_us: bool,
    rounds: u32,
    /// A TCP port of one of the peer's tasks.
    port: Option<u16>,
    /// The result of the last TCP probe.
    connects: Option<bool>,
}

/// The nodes that this node cannot reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnreachableNodes {
    pub all: BTreeSet<IpAddr>,
    /// Nodes that were never reachable, because they are behind NAT or a firewall.
    pub never_reached: BTreeSet<IpAddr>,
}

/// The nodes to watch, each with a TCP port of one of its tasks.
pub(super) type Watchlist = BTreeMap<Ipv4Addr, Option<u16>>;

/// The watched nodes.
#[derive(Debug, Default)]
struct Peers(BTreeMap<Ipv4Addr, Peer>);

impl Peers {
    fn watch(&mut self, watchlist: &Watchlist) {
        self.0.retain(|ip, _| watchlist.contains_key(ip));
        watchlist.iter().for_each(|(ip, port)| self.0.entry(*ip).or_default().port = *port);
    }

    /// Advances a node by one round. Returns whether to ping it, and the port to probe if a probe
    /// is due.
    fn next_round(&mut self, ip: Ipv4Addr) -> (bool, Option<u16>) {
        let peer = self.0.entry(ip).or_default();
        peer.rounds = peer.rounds.wrapping_add(1);
        // The probes stop after one success, so that an overloaded task does not exclude its node.
        let is_due =
            peer.connects != Some(true) && peer.rounds % PROBE_INTERVAL_ROUNDS == LOST_PINGS_MAX;
        let is_known_up =
            std::mem::take(&mut peer.pinged_us) && peer.has_replied && peer.unanswered == 0;
        if !is_known_up {
            peer.unanswered = peer.unanswered.wrapping_add(1);
        }
        (!is_known_up, peer.port.filter(|_| is_due))
    }

    fn received(&mut self, ip: Ipv4Addr, echo: Echo) {
        match (self.0.get_mut(&ip), echo) {
            (Some(peer), Echo::Reply) => (peer.has_replied, peer.unanswered) = (true, 0),
            (Some(peer), Echo::Request) => peer.pinged_us = true,
            (None, _) => {}
        }
    }

    fn probed(&mut self, ip: Ipv4Addr, connects: bool) {
        self.0.entry(ip).and_modify(|peer| peer.connects = Some(connects));
    }

    fn unreachable(&self) -> UnreachableNodes {
        let matching = |test: fn(&Peer) -> bool| -> BTreeSet<IpAddr> {
            self.0.iter().filter(|(_, peer)| test(peer)).map(|(ip, _)| IpAddr::V4(*ip)).collect()
        };
        let is_down = |peer: &Peer| peer.has_replied && peer.unanswered > LOST_PINGS_MAX;
        let (down, blocked) = (matching(is_down), matching(|peer| peer.connects == Some(false)));
        UnreachableNodes { all: &down | &blocked, never_reached: &blocked - &down }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Echo {
    Request,
    Reply,
}

/// Returns whether the port is reachable in both directions. A refused connection counts as
/// reachable.
///
/// The handshake ends with a reset instead of the final ACK, so the task never sees a connection.
async fn probe_tcp(ip: Ipv4Addr, port: u16) -> bool {
    let probe = async {
        let socket = TcpSocket::new_v4()?;
        SockRef::from(&socket).set_tcp_quickack(false)?;
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        socket.connect((ip, port).into()).await
    };
    match timeout(PROBE_TIMEOUT, probe).await {
        Ok(Err(error)) => error.kind() == io::ErrorKind::ConnectionRefused,
        connected => connected.is_ok(),
    }
}

/// Pings the nodes in `watchlist` and publishes those that do not respond.
pub(super) async fn watch_nodes(
    mut watchlist: watch::Receiver<Watchlist>,
    unreachable: watch::Sender<UnreachableNodes>,
) {
    let Ok(socket) = PingSocket::open() else { return };
    let mut peers = Peers::default();
    let mut ticker = interval(PING_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut sequence = 0;
    let mut probes = JoinSet::new();
    loop {
        tokio::select! {
            changed = watchlist.changed() => match changed {
                Ok(()) => peers.watch(&watchlist.borrow_and_update()),
                Err(_) => return,
            },
            reply = socket.receive() => match reply {
                Ok((ip, echo)) => peers.received(ip, echo),
                // ICMP errors about individual nodes also arrive here.
                Err(_) => continue,
            },
            Some(Ok((ip, connects))) = probes.join_next() => peers.probed(ip, connects),
            _ = ticker.tick(), if !peers.0.is_empty() => {
                sequence += 1;
                let batches = peers.0.len().div_ceil(PINGS_PER_INTERVAL);
                let due: Vec<Ipv4Addr> = peers.0.keys().copied().skip(sequence % batches).step_by(batches).collect();
                for ip in due {
                    let (ping, port) = peers.next_round(ip);
                    if ping {
                        // A failed send, for example without a route, counts as a lost ping.
                        let _ = socket.send(ip);
                    }
                    if let Some(port) = port {
                        probes.spawn(async move { (ip, probe_tcp(ip, port).await) });
                    }
                }
            }
        }
        let latest = peers.unreachable();
        unreachable.send_if_modified(|current| {
            let changed = *current != latest;
            *current = latest;
            changed
        });
    }
}

struct PingSocket {
    /// A raw ICMP socket, which is read and written like a UDP socket.
    socket: UdpSocket,
    id: [u8; 2],
}

impl PingSocket {
    fn open() -> io::Result<PingSocket> {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))?;
        socket.set_nonblocking(true)?;
        let id = (std::process::id() as u16).to_be_bytes();
        Ok(PingSocket { socket: UdpSocket::from_std(socket.into())?, id })
    }

    fn send(&self, to: Ipv4Addr) -> io::Result<usize> {
        let mut message = [REQUEST, 0, 0, 0, self.id[0], self.id[1], 0, 0];
        let sum = checksum(&message).to_be_bytes();
        message[2..4].copy_from_slice(&sum);
        self.socket.try_send_to(&message, (to, 0).into())
    }

    /// Waits for the next ping or ping reply from another host, and returns the sender's address.
    async fn receive(&self) -> io::Result<(Ipv4Addr, Echo)> {
        let mut packet = [0; 128];
        loop {
            let length = self.socket.recv(&mut packet).await?;
            if let Some(reply) = echo(&packet[..length], self.id) {
                return Ok(reply);
            }
        }
    }
}

/// Parses an ICMP echo request, or an echo reply with this id, and returns its source address.
fn echo(packet: &[u8], id: [u8; 2]) -> Option<(Ipv4Addr, Echo)> {
    let header_bytes = usize::from(packet.first()? & 0xf) * 4;
    let message = packet.get(header_bytes.max(IP_HEADER_BYTES)..)?;
    let from: [u8; 4] = packet.get(12..16)?.try_into().ok()?;
    match message.get(..ICMP_HEADER_BYTES)? {
        [REQUEST, ..] => Some((from.into(), Echo::Request)),
        [REPLY, _, _, _, a, b, ..] if [*a, *b] == id => Some((from.into(), Echo::Reply)),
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
    fn a_node_is_judged_by_a_tcp_probe_and_then_by_pings() {
        let (mut peers, ip) = (Peers::default(), |last| Ipv4Addr::new(10, 0, 0, last));
        let set = |all: &[u8]| all.iter().map(|last| IpAddr::V4(ip(*last))).collect();
        peers.watch(&(1..=3).map(|last| (ip(last), Some(80))).collect());
        peers.received(ip(1), Echo::Reply);
        let mut probed = Vec::new();
        for _ in 0..=LOST_PINGS_MAX {
            assert_eq!(peers.unreachable(), UnreachableNodes::default());
            probed.extend((1..=3).filter(|last| peers.next_round(ip(*last)).1.is_some()));
        }
        assert_eq!(probed, [1, 2, 3]);
        peers.probed(ip(1), true);
        peers.probed(ip(2), true);
        peers.probed(ip(3), false);
        assert_eq!(
            peers.unreachable(),
            UnreachableNodes { all: set(&[1, 3]), never_reached: set(&[3]) }
        );
        assert!((0..PROBE_INTERVAL_ROUNDS).all(|_| peers.next_round(ip(2)).1.is_none()));
        assert!((0..PROBE_INTERVAL_ROUNDS).any(|_| peers.next_round(ip(3)).1.is_some()));
        // An incoming ping does not prove that an unreachable node can be reached.
        peers.received(ip(1), Echo::Request);
        assert!(peers.next_round(ip(1)).0);
        [1, 3].into_iter().for_each(|last| peers.received(ip(last), Echo::Reply));
        assert_eq!(peers.unreachable().never_reached, set(&[3]), "pings do not open its TCP ports");
        peers.probed(ip(3), true);
        assert_eq!(peers.unreachable(), UnreachableNodes::default());
        peers.received(ip(1), Echo::Request);
        assert_eq!([peers.next_round(ip(1)).0, peers.next_round(ip(1)).0], [false, true]);
    }

    #[test]
    fn echo_messages_are_distinguished_from_other_packets() {
        let mut packet = vec![0x45; 1];
        packet.resize(12, 0);
        packet.extend([10, 0, 0, 7, 10, 0, 0, 1]);
        packet.extend([REPLY, 0, 0, 0, 1, 2, 0, 0]);
        assert_eq!(echo(&packet, [1, 2]), Some((Ipv4Addr::new(10, 0, 0, 7), Echo::Reply)));
        assert_eq!(echo(&packet, [1, 3]), None);
        packet[20] = REQUEST;
        assert_eq!(echo(&packet, [1, 2]), Some((Ipv4Addr::new(10, 0, 0, 7), Echo::Request)));
        assert_eq!(echo(&packet[..22], [1, 2]), None);
        assert_eq!(echo(&[], [1, 2]), None);
        // The example from RFC 1071.
        assert_eq!(checksum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]), !0xddf2);
    }
}
