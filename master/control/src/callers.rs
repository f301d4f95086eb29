//! Tracks each node's open links to this master, and detects cloned nodes.
//!
//! Each bramble process picks a random incarnation number (`life`) at startup. After a restart, the
//! new incarnation either has the same address, or the previous incarnation no longer responds. If
//! both incarnations respond, the node's disk has been cloned. The clone must not act for the node,
//! because two voters with the same key would vote twice.

use bramble_core::level::{VersionMismatch, check_window};
use bramble_core::model::NodeId;
use bramble_net::CloseReason;
use bramble_net::PeerAddress;
use bramble_protocol::native::CloneView;
use bytes::Bytes;
use parking_lot::Mutex;
use quinn::Connection;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of links tracked per node, which is more than a node needs.
const LINKS_MAX: usize = 16;
/// Timeout for a response from the previous process.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between checks for that response.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a detected clone is rejected without another probe.
const CLONE_CACHE_TTL: Duration = Duration::from_secs(2);
/// How long a clone is reported after its last contact.
const CLONE_RETENTION: Duration = Duration::from_secs(600);

/// The open links and the accepted incarnation of each node.
#[derive(Default)]
pub struct Callers {
    links: Mutex<BTreeMap<NodeId, Vec<Caller>>>,
    clones: Mutex<BTreeMap<NodeId, Clone>>,
    /// The latest accepted incarnation of each node. It outlives the node's links.
    incarnations: Mutex<BTreeMap<NodeId, u64>>,
    /// The nodes whose last handshake was from a release outside the window, with that process's incarnation.
    mismatches: Mutex<BTreeMap<NodeId, (u64, VersionMismatch)>>,
}

struct Caller {
    connection: Connection,
    /// The incarnation number, or 0 if it was not sent or is not confirmed yet.
    incarnation: u64,
}

/// The latest clone detected for a node.
#[derive(Clone, Copy, Debug)]
struct Clone {
    incarnation: u64,
    first: SocketAddr,
    second: SocketAddr,
    at: Instant,
}

impl Callers {
    /// Registers a link that a node has opened.
    pub fn register(&self, node: &NodeId, connection: &Connection) {
        let mut links = self.links.lock();
        let callers = links.entry(node.clone()).or_default();
        callers.retain(|caller| caller.connection.close_reason().is_none());
        if callers.len() < LINKS_MAX {
            callers.push(Caller { connection: connection.clone(), incarnation: 0 });
        }
    }

    /// Checks the level in a node's handshake, and remembers the result.
    ///
    /// # Errors
    /// Its release does not work with this one.
    pub fn check_level(
        &self,
        node: &NodeId,
        incarnation: u64,
        level: u32,
    ) -> Result<(), VersionMismatch> {
        let result = check_window(level);
        let mut mismatches = self.mismatches.lock();
        match result {
            Ok(()) => drop(mismatches.remove(node)),
            Err(mismatch) => {
                if mismatches.insert(node.clone(), (incarnation, mismatch)).is_none() {
                    tracing::warn!(%node, "node refused, because {mismatch}");
                }
            }
        }
        result
    }

    /// Returns why a process was refused. A master's requests have no level, unlike its responses.
    pub fn mismatch_of(&self, node: &NodeId, incarnation: u64) -> Option<VersionMismatch> {
        let (refused, mismatch) = *self.mismatches.lock().get(node)?;
        (refused == incarnation).then_some(mismatch)
    }

    pub fn mismatches(&self) -> BTreeMap<NodeId, VersionMismatch> {
        let mismatches = self.mismatches.lock();
        mismatches.iter().map(|(node, (_, mismatch))| (node.clone(), *mismatch)).collect()
    }

    /// Closes every link of a node.
    pub fn disconnect(&self, node: &NodeId, rejection: CloseReason) {
        let removed = self.links.lock().remove(node).unwrap_or_default();
        removed.iter().for_each(|caller| rejection.close(&caller.connection));
    }

    /// Returns whether the process behind a link may act for its node, which requires that no other
    /// process does.
    pub async fn accept_incarnation(
        &self,
        node: &NodeId,
        incarnation: u64,
        link: &Connection,
    ) -> bool {
        if incarnation == 0 {
            return true;
        }
        let accepted = self.is_unique(node, incarnation, link).await;
        if accepted {
            self.incarnations.lock().insert(node.clone(), incarnation);
        }
        accepted
    }

    /// Returns the incarnation that last acted for a node.
    pub fn incarnation(&self, node: &NodeId) -> Option<u64> {
        self.incarnations.lock().get(node).copied()
    }

    async fn is_unique(&self, node: &NodeId, incarnation: u64, link: &Connection) -> bool {
        let others = self.others(node, incarnation, link);
        if others.is_empty() {
            return true;
        }
        let clone = self.clones.lock().get(node).copied();
        if clone.is_some_and(|detected| {
            detected.incarnation == incarnation && detected.at.elapsed() < CLONE_CACHE_TTL
        }) {
            return false;
        }
        let Some(first) = responding_address(&others).await else {
            // The previous process died unnoticed. Close its links so that they do not block the
            // new process.
            others.iter().for_each(|stale| stale.close(1u32.into(), b"another process took over"));
            return self.others(node, incarnation, link).is_empty();
        };
        let second = link.peer_address();
        let detected = Clone { incarnation, first, second, at: Instant::now() };
        let before = self.clones.lock().insert(node.clone(), detected);
        if before.is_none_or(|before| before.incarnation != incarnation) {
            tracing::error!(node_id = %node, %first, %second,
                "rejected a second host that uses this node's key (cloned disk?); run \
                 `bramble reset-identity` on the second host");
        }
        false
    }

    /// Returns the links of a node's other incarnations at other addresses. If there are none,
    /// records this incarnation for the node.
    fn others(&self, node: &NodeId, incarnation: u64, link: &Connection) -> Vec<Connection> {
        let mut links = self.links.lock();
        let callers = links.entry(node.clone()).or_default();
        callers.retain(|caller| caller.connection.close_reason().is_none());
        // A node uses a single port, so a process at the same address has replaced the previous
        // process.
        let address = link.peer_address();
        let is_other = |caller: &&Caller| {
            caller.incarnation != 0
                && caller.incarnation != incarnation
                && caller.connection.peer_address() != address
        };
        let others: Vec<Connection> =
            callers.iter().filter(is_other).map(|caller| caller.connection.clone()).collect();
        if !others.is_empty() {
            return others;
        }
        let id = link.stable_id();
        if let Some(caller) = callers.iter_mut().find(|c| c.connection.stable_id() == id) {
            caller.incarnation = incarnation;
        } else if callers.len() < LINKS_MAX {
            callers.push(Caller { connection: link.clone(), incarnation });
        }
        others
    }

    /// Returns the recently detected clones.
    pub fn cloned(&self, name: impl Fn(&NodeId) -> String) -> Vec<CloneView> {
        let mut clones = self.clones.lock();
        clones.retain(|_, clone| clone.at.elapsed() < CLONE_RETENTION);
        let view = |(id, clone): (&NodeId, &Clone)| CloneView {
            id: id.to_string(),
            name: name(id),
            address: clone.first.to_string(),
            refused: clone.second.to_string(),
            seconds_ago: clone.at.elapsed().as_secs(),
        };
        clones.iter().map(view).collect()
    }
}

/// Returns the address of a process that still responds on one of these links. QUIC acknowledges a
/// datagram even if the application never reads it, so the peer needs no handler.
async fn responding_address(links: &[Connection]) -> Option<SocketAddr> {
    let received = |link: &Connection| link.stats().udp_rx.datagrams;
    let before: Vec<u64> = links.iter().map(received).collect();
    let until = Instant::now() + PROBE_TIMEOUT;
    while Instant::now() < until {
        for (link, before) in links.iter().zip(&before) {
            if link.close_reason().is_none() && received(link) > *before {
                return Some(link.peer_address());
            }
            // A failed send is treated like a missing response.
            let _ = link.send_datagram(Bytes::from_static(b"?"));
        }
        if links.iter().all(|link| link.close_reason().is_some()) {
            return None;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    None
}

#[cfg(test)]
mod tests;
