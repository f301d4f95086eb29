//! Pool of links to other nodes, keyed by node ID. Links are dialed on first use and stay open.
//!
//! Callers are short-lived (a vote, a forwarded request) and may be cancelled at any time, so a
//! separate task dials and all waiting callers share the result.

use super::close_reason::CloseReason;
use super::directory::Directory;
use super::endpoint::{Alpn, Endpoint};
use super::transport::LONG_ROUND_TRIP;
use crate::PeerAddress;
use bramble_core::model::NodeId;
use bramble_io::{FrameError, read_frame, write_frame};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use quinn::{Connection, ConnectionError, RecvStream, SendStream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::Instant;

/// Delay between starting the connection attempts to successive addresses.
const STAGGER: Duration = Duration::from_millis(100);
/// How long a link to a node's previous address may receive no packets before it is closed. A
/// working link is never silent for this long.
const STALE_LINK_TIMEOUT: Duration = Duration::from_millis(1_300);
/// Interval for checking links whose node may have moved.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Retry delay after all addresses of a node have failed. A change in the directory ends the delay
/// early.
const RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, Error)]
pub enum LinkError {
    #[error("no known address for node {0}")]
    NoAddress(NodeId),
    #[error("node {node} is unreachable: {reason}")]
    Unreachable { node: NodeId, reason: String },
    #[error("failed to open a stream to node {node}")]
    Stream {
        node: NodeId,
        #[source]
        source: ConnectionError,
    },
    #[error("failed to exchange a frame with node {node}: {reason}")]
    Frame { node: NodeId, reason: String },
    #[error("node {0} closed the stream without a response")]
    NoResponse(NodeId),
    #[error("node {node} closed the link: {}", dismissal.reason())]
    CloseReason { node: NodeId, dismissal: CloseReason },
}

/// The outgoing links of one endpoint, by node and protocol.
pub struct Links {
    endpoint: Arc<Endpoint>,
    directory: Arc<Directory>,
    /// Link states, keyed by node ID and protocol name.
    slots: Mutex<BTreeMap<(NodeId, &'static str), SharedSlot>>,
}

/// The watchable state of one link.
type SharedSlot = Arc<watch::Sender<Slot>>;

#[derive(Clone, Debug)]
enum Slot {
    Idle,
    Dialling,
    Up(Connection),
    Down { since: Instant, directory_version: u64, error: LinkError },
}

/// A link whose node was seen at another address.
struct SuspectLink {
    /// Packets received on the link, and when this count last changed.
    packets: u64,
    since: Instant,
    suspected_at: Instant,
    /// Whether packets still arrived long after the node was seen at the other address.
    is_alive: bool,
}

impl Links {
    pub fn new(endpoint: Arc<Endpoint>, directory: Arc<Directory>) -> Self {
        Self { endpoint, directory, slots: Mutex::default() }
    }

    /// Returns the directory of node addresses.
    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Returns the endpoint that opens the links.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        &self.endpoint
    }

    /// Returns an open link to `node`, connecting if there is none.
    ///
    /// # Errors
    /// When the node responds at none of its addresses.
    pub async fn get_or_connect(&self, node: &NodeId, alpn: Alpn) -> Result<Connection, LinkError> {
        let slot = self.slot(node, alpn);
        let mut receiver = slot.subscribe();
        loop {
            let state = receiver.borrow_and_update().clone();
            match state {
                Slot::Up(link) => match link.close_reason() {
                    None => return Ok(link),
                    Some(reason) => {
                        self.check_dismissal(node, &slot, &reason)?;
                        self.dial(node, alpn, &slot);
                    }
                },
                Slot::Dialling => {}
                Slot::Down { since, directory_version, error } => {
                    let changed = *self.directory.changes().borrow() != directory_version;
                    if !changed && since.elapsed() < RETRY_DELAY {
                        return Err(error);
                    }
                    self.dial(node, alpn, &slot);
                }
                Slot::Idle => self.dial(node, alpn, &slot),
            }
            // This fails only if all senders are dropped, and `slot` is a sender.
            let _ = receiver.changed().await;
            if let Slot::Down { error, .. } = &*receiver.borrow() {
                return Err(error.clone());
            }
        }
    }

    /// Returns an error if the link was closed with a dismissal. The error is returned only once,
    /// and the next call reconnects.
    fn check_dismissal(
        &self,
        node: &NodeId,
        slot: &SharedSlot,
        reason: &ConnectionError,
    ) -> Result<(), LinkError> {
        let Some(dismissal) = CloseReason::of(reason) else { return Ok(()) };
        self.endpoint.set_dismissal(Some(dismissal));
        slot.send_if_modified(|state| {
            let is_closed = matches!(state, Slot::Up(link) if link.close_reason().is_some());
            if is_closed {
                *state = Slot::Idle;
            }
            is_closed
        });
        Err(LinkError::CloseReason { node: node.clone(), dismissal })
    }

    /// Opens a stream to `node`.
    ///
    /// # Errors
    /// As [`Links::get_or_connect`], and when the link fails twice.
    pub async fn open(
        &self,
        node: &NodeId,
        alpn: Alpn,
    ) -> Result<(SendStream, RecvStream), LinkError> {
        // The cached link may have failed without being detected yet, so a second attempt uses a
        // new link.
        if let Ok(streams) = self.get_or_connect(node, alpn).await?.open_bi().await {
            return Ok(streams);
        }
        let link = self.get_or_connect(node, alpn).await?;
        link.open_bi().await.map_err(|source| LinkError::Stream { node: node.clone(), source })
    }

    /// Sends one request to `node` on a new stream and reads one response.
    ///
    /// # Errors
    /// As [`Links::open`], and when no valid response arrives.
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        node: &NodeId,
        alpn: Alpn,
        request: &Q,
    ) -> Result<A, LinkError> {
        let link = self.get_or_connect(node, alpn).await?;
        let streams = match link.open_bi().await {
            Ok(streams) => Ok(streams),
            // The cached link may have been dead, so retry unless it was closed with a dismissal.
            Err(error) if CloseReason::of(&error).is_none() => self.open(node, alpn).await,
            Err(source) => Err(LinkError::Stream { node: node.clone(), source }),
        };
        let close_reason = || link.close_reason().as_ref().and_then(CloseReason::of);
        let prefer_dismissal = |error| match close_reason() {
            Some(dismissal) => LinkError::CloseReason { node: node.clone(), dismissal },
            None => error,
        };
        let (mut send, mut receive) = streams.map_err(prefer_dismissal)?;
        let failed = |error: FrameError| {
            prefer_dismissal(LinkError::Frame { node: node.clone(), reason: error.to_string() })
        };
        write_frame(&mut send, request).await.map_err(failed)?;
        // Ignore a failure here, because reading the response returns a more useful error.
        let _ = send.finish();
        let response = read_frame(&mut receive).await.map_err(failed)?;
        consume_end(&mut receive);
        response.ok_or_else(|| prefer_dismissal(LinkError::NoResponse(node.clone())))
    }

    /// Runs a loop that closes links to a node's previous address. Such links receive no packets
    /// and would otherwise take seconds to time out.
    pub async fn close_stale_links(&self) {
        let mut changes = self.directory.changes();
        // Keyed by link ID and the address at which its node was last seen.
        let mut suspects: BTreeMap<(usize, SocketAddr), SuspectLink> = BTreeMap::new();
        loop {
            let (moved_links, open_ids) = self.suspect_links();
            suspects.retain(|(id, _), _| open_ids.contains(id));
            let mut has_suspects = false;
            for (link, new_address) in &moved_links {
                let received = link.stats().udp_rx.datagrams;
                let now = Instant::now();
                let initial = SuspectLink {
                    packets: received,
                    since: now,
                    suspected_at: now,
                    is_alive: false,
                };
                let suspect = suspects.entry((link.stable_id(), *new_address)).or_insert(initial);
                if suspect.is_alive {
                    continue;
                }
                if suspect.packets != received {
                    (suspect.packets, suspect.since) = (received, now);
                    // If packets still arrive after the timeout, the node is reachable at both
                    // addresses.
                    suspect.is_alive = suspect.suspected_at.elapsed() >= STALE_LINK_TIMEOUT;
                } else if suspect.since.elapsed() >= STALE_LINK_TIMEOUT {
                    tracing::debug!(address = %link.peer_address(), "closing link to a node's previous address");
                    link.close(
                        1u32.into(),
                        b"nothing is heard here, and the node was seen elsewhere",
                    );
                }
                has_suspects |= !suspect.is_alive;
            }
            let changed = if !has_suspects {
                changes.changed().await
            } else {
                match tokio::time::timeout(POLL_INTERVAL, changes.changed()).await {
                    Ok(changed) => changed,
                    Err(_) => Ok(()),
                }
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Returns the links whose node was last seen at another address, each with that address, and
    /// the IDs of all open links.
    fn suspect_links(&self) -> (Vec<(Connection, SocketAddr)>, BTreeSet<usize>) {
        let slots = self.slots.lock();
        let open_links = slots.iter().filter_map(|((node, _), slot)| match &*slot.borrow() {
            Slot::Up(link) if link.close_reason().is_none() => Some((node.clone(), link.clone())),
            _ => None,
        });
        let all: Vec<(NodeId, Connection)> = open_links.collect();
        drop(slots);
        let ids = all.iter().map(|(_, link)| link.stable_id()).collect();
        // Canonicalize, because IPv6 sockets report IPv4 addresses in mapped form.
        let canonical =
            |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        let with_new_address = |(node, link): (NodeId, Connection)| {
            let latest = canonical(self.directory.observed_addresses(&node).first().copied()?);
            (latest != canonical(link.peer_address())).then_some((link, latest))
        };
        (all.into_iter().filter_map(with_new_address).collect(), ids)
    }

    /// Returns the number of packets received on the open link to `node`.
    pub fn packets(&self, node: &NodeId, alpn: Alpn) -> Option<u64> {
        match &*self.slot(node, alpn).borrow() {
            Slot::Up(link) => Some(link.stats().udp_rx.datagrams),
            _ => None,
        }
    }

    /// Closes every link to `node`, for example after its removal.
    pub fn drop_links(&self, node: &NodeId, reason: &str) {
        let mut slots = self.slots.lock();
        slots.retain(|(node_id, _), slot| {
            if node_id != node {
                return true;
            }
            if let Slot::Up(link) = &*slot.borrow() {
                link.close(1u32.into(), reason.as_bytes());
            }
            false
        });
    }

    fn slot(&self, node: &NodeId, alpn: Alpn) -> SharedSlot {
        let mut slots = self.slots.lock();
        let slot = slots.entry((node.clone(), alpn.as_str()));
        slot.or_insert_with(|| Arc::new(watch::Sender::new(Slot::Idle))).clone()
    }

    /// Starts connecting, unless an attempt is already in progress.
    fn dial(&self, node: &NodeId, alpn: Alpn, slot: &SharedSlot) {
        let started = slot.send_if_modified(|state| {
            let idle = match state {
                Slot::Dialling => false,
                Slot::Up(link) => link.close_reason().is_some(),
                Slot::Idle | Slot::Down { .. } => true,
            };
            if idle {
                *state = Slot::Dialling;
            }
            idle
        });
        if !started {
            return;
        }
        let (endpoint, directory) = (self.endpoint.clone(), self.directory.clone());
        let (node, slot) = (node.clone(), slot.clone());
        tokio::spawn(async move {
            let directory_version = *directory.changes().borrow();
            let outcome = race(&endpoint, &directory.addresses(&node), &node, alpn).await;
            slot.send_replace(match outcome {
                Ok((link, role)) => {
                    directory.record(&node, role, link.peer_address());
                    Slot::Up(link)
                }
                Err(error) => Slot::Down { since: Instant::now(), directory_version, error },
            });
        });
    }
}

/// Consumes the end of a stream if it has already arrived. Otherwise, dropping the stream would
/// send a STOP_SENDING frame, which costs an extra packet per heartbeat.
pub fn consume_end(receive: &mut RecvStream) {
    let _ = receive.read(&mut [0]).now_or_never();
}

/// Dials all addresses with staggered starts, and returns the first link that is established.
async fn race(
    endpoint: &Endpoint,
    addresses: &[SocketAddr],
    node: &NodeId,
    alpn: Alpn,
) -> Result<(Connection, bramble_core::model::NodeRole), LinkError> {
    let dial = |(index, address): (usize, &SocketAddr)| {
        let address = *address;
        let wait = STAGGER * u32::try_from(index).unwrap_or(u32::MAX);
        async move {
            tokio::time::sleep(wait).await;
            endpoint.connect(address, alpn, Some(node)).await
        }
    };
    let mut dials: FuturesUnordered<_> = addresses.iter().enumerate().map(dial).collect();
    let mut reasons = Vec::new();
    while let Some(outcome) = dials.next().await {
        match outcome {
            Ok(link) => {
                // An outgoing link always has a peer, because the handshake fails without one.
                let Some(peer) = link.peer else { continue };
                drop(dials);
                let connection = link.connection;
                // QUIC fixes the windows of streams in the handshake, so they take a new link.
                if alpn == Alpn::Peer
                    && connection.rtt() >= LONG_ROUND_TRIP
                    && let Ok(long) = endpoint.connect_long(connection.peer_address(), node).await
                {
                    return Ok((long.connection, peer.role));
                }
                return Ok((connection, peer.role));
            }
            Err(error) => reasons.push(bramble_core::error_chain::chain(&error)),
        }
    }
    if reasons.is_empty() {
        Err(LinkError::NoAddress(node.clone()))
    } else {
        Err(LinkError::Unreachable { node: node.clone(), reason: reasons.join("; ") })
    }
}

#[cfg(test)]
mod tests;
