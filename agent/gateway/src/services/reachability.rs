//! Detects unreachable nodes, so that traffic avoids them long before the cluster marks them
//! unreachable.
//!
//! A host's kernel responds to pings even while bramble is stopped on that host. A firewall may
//! filter pings and TCP separately, so initial reachability is established with a TCP probe of one
//! of the node's tasks. The same probe stands in for pings once a node stops responding to them.

use crate::ping::{Echo, PingSocket, SMALLEST_BYTES};
use socket2::SockRef;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::net::TcpSocket;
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
/// The round without a ping reply in which TCP probes start, early enough for the first result to
/// arrive before the node counts as unreachable, and the number of rounds between these probes.
const SILENT_PROBE_START: u32 = 2;
const SILENT_PROBE_INTERVAL_ROUNDS: u32 = 3;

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
    /// Whether any TCP probe has succeeded; `None` before the first result.
    connects: Option<bool>,
    /// Whether the latest TCP probe succeeded while pings went unanswered.
    drops_pings: bool,
    is_probing: bool,
}

/// The nodes that this node cannot reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnreachableNodes {
    /// The proxies' copy also has the overlay addresses of the tasks whose tunnel is down.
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
        // These probes stop after one success, so that an overloaded task does not exclude its node.
        let is_due =
            peer.connects != Some(true) && peer.rounds % PROBE_INTERVAL_ROUNDS == LOST_PINGS_MAX;
        let is_known_up =
            std::mem::take(&mut peer.pinged_us) && peer.has_replied && peer.unanswered == 0;
        if !is_known_up {
            peer.unanswered = peer.unanswered.wrapping_add(1);
        }
        let silent_rounds = peer.unanswered.checked_sub(SILENT_PROBE_START);
        let replaces_ping = peer.has_replied
            && silent_rounds.is_some_and(|rounds| rounds % SILENT_PROBE_INTERVAL_ROUNDS == 0);
        let port = peer.port.filter(|_| (is_due || replaces_ping) && !peer.is_probing);
        peer.is_probing |= port.is_some();
        (!is_known_up, port)
    }

    fn received(&mut self, ip: Ipv4Addr, echo: Echo) {
        match (self.0.get_mut(&ip), echo) {
            (Some(peer), Echo::Reply { .. }) => {
                (peer.has_replied, peer.unanswered, peer.drops_pings) = (true, 0, false);
            }
            (Some(peer), Echo::Request) => peer.pinged_us = true,
            (None, _) => {}
        }
    }

    fn probed(&mut self, ip: Ipv4Addr, connects: bool) {
        let Some(peer) = self.0.get_mut(&ip) else { return };
        peer.connects = peer.connects.max(Some(connects));
        peer.drops_pings = connects && peer.unanswered >= SILENT_PROBE_START;
        peer.is_probing = false;
    }

    fn unreachable(&self) -> UnreachableNodes {
        let matching = |test: fn(&Peer) -> bool| -> BTreeSet<IpAddr> {
            self.0.iter().filter(|(_, peer)| test(peer)).map(|(ip, _)| IpAddr::V4(*ip)).collect()
        };
        let is_down = |peer: &Peer| {
            peer.has_replied
                && peer.unanswered > LOST_PINGS_MAX
                && !(peer.drops_pings && peer.port.is_some())
        };
        let (down, blocked) = (matching(is_down), matching(|peer| peer.connects == Some(false)));
        UnreachableNodes { all: &down | &blocked, never_reached: &blocked - &down }
    }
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
    let Ok(socket) = PingSocket::open(None) else { return };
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
                        let _ = socket.send(ip, SMALLEST_BYTES);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_starts_to_drop_pings_stays_reachable_while_it_accepts_connections() {
        let (mut peers, ip) = (Peers::default(), Ipv4Addr::new(10, 0, 0, 1));
        peers.watch(&[(ip, Some(80))].into());
        peers.received(ip, Echo::Reply { padded: false });
        peers.probed(ip, true);
        let mut is_down_after_round = |connects| {
            if peers.next_round(ip).1.is_some() {
                peers.probed(ip, connects);
            }
            !peers.unreachable().all.is_empty()
        };
        assert!(!(0..30).any(|_| is_down_after_round(true)));
        assert!((0..SILENT_PROBE_INTERVAL_ROUNDS).any(|_| is_down_after_round(false)));
        assert!((0..SILENT_PROBE_INTERVAL_ROUNDS).any(|_| !is_down_after_round(true)));
    }

    #[test]
    fn a_node_is_judged_by_a_tcp_probe_and_then_by_pings() {
        let (mut peers, ip) = (Peers::default(), |last| Ipv4Addr::new(10, 0, 0, last));
        let set = |all: &[u8]| all.iter().map(|last| IpAddr::V4(ip(*last))).collect();
        peers.watch(&(1..=3).map(|last| (ip(last), Some(80))).collect());
        peers.received(ip(1), Echo::Reply { padded: false });
        let mut probed = Vec::new();
        for _ in 0..=LOST_PINGS_MAX {
            assert_eq!(peers.unreachable(), UnreachableNodes::default());
            probed.extend((1..=3).filter(|last| peers.next_round(ip(*last)).1.is_some()));
        }
        assert_eq!(probed, [1, 2, 3]);
        peers.probed(ip(1), false);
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
        [1, 3].into_iter().for_each(|last| peers.received(ip(last), Echo::Reply { padded: false }));
        assert_eq!(
            peers.unreachable().never_reached,
            set(&[1, 3]),
            "pings do not open its TCP ports"
        );
        [1, 3].into_iter().for_each(|last| peers.probed(ip(last), true));
        assert_eq!(peers.unreachable(), UnreachableNodes::default());
        peers.received(ip(1), Echo::Request);
        assert_eq!([peers.next_round(ip(1)).0, peers.next_round(ip(1)).0], [false, true]);
    }
}
