//! Decides which nodes may connect to this master: members, and nodes with a certificate from the
//! current CA.
//!
//! A removed node receives the reason for its rejection. The rejection is logged at most once per
//! minute, because the node opens several links and keeps retrying until an operator intervenes.

use crate::consensus::Consensus;
use crate::store::Store;
use bramble_core::model::NodeId;
use bramble_net::PeerAddress;
use bramble_net::{CloseReason, Link, issued_by};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Minimum interval between log messages about the same node.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Authorizes incoming links.
pub struct MemberLinks {
    store: Arc<Store>,
    consensus: Arc<Consensus>,
    log_limiter: LogLimiter,
}

impl MemberLinks {
    pub fn new(store: Arc<Store>, consensus: Arc<Consensus>) -> Self {
        Self { store, consensus, log_limiter: LogLimiter::default() }
    }

    /// Returns whether the link is authorized. An unauthorized link is closed with the reason.
    pub fn authorize(&self, link: &Link, node: &NodeId) -> bool {
        if self.store.read(|state| state.removed.contains_key(node)) {
            self.reject_removed(link, node);
            return false;
        }
        let certified = self.is_certified(link, node);
        if !certified {
            let reason = b"this node's certificate is of an earlier CA, and it is no member";
            link.connection.close(1u32.into(), reason);
        }
        certified
    }

    /// Returns whether the link's certificate is acceptable. Certificates from earlier CAs are
    /// accepted only from members, because a removed master may know an earlier CA key and could
    /// issue certificates to outsiders.
    fn is_certified(&self, link: &Link, node: &NodeId) -> bool {
        let (ca, is_member) = self.store.read(|state| {
            let ca = state.cluster.as_ref().filter(|cluster| !cluster.previous.is_empty());
            (ca.map(|cluster| cluster.ca_certificate.clone()), state.nodes.contains_key(node))
        });
        is_member || ca.is_none_or(|ca| issued_by(&link.connection, &ca))
    }

    /// Rejects a removed node. Only the leader's rejection is final, because a follower may not
    /// know yet that the node has been readmitted.
    fn reject_removed(&self, link: &Link, node_id: &NodeId) {
        if self.log_limiter.should_log(node_id, Instant::now()) {
            let address = link.connection.peer_address();
            tracing::warn!(%node_id, %address, "rejected connection from a removed node");
        }
        if self.consensus.is_leader() {
            CloseReason::Removed.close(&link.connection)
        } else {
            CloseReason::reject_unconfirmed(&link.connection)
        }
    }
}

/// When each node was last logged.
#[derive(Default)]
pub struct LogLimiter(Mutex<BTreeMap<NodeId, Instant>>);

impl LogLimiter {
    /// Returns whether `node` may be logged at `now`, and if so records that it was.
    pub(super) fn should_log(&self, node: &NodeId, now: Instant) -> bool {
        let mut last_logged = self.0.lock();
        last_logged.retain(|_, at| now.duration_since(*at) < LOG_INTERVAL);
        if last_logged.contains_key(node) {
            false
        } else {
            last_logged.insert(node.clone(), now).is_none()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_logged_once_a_minute() {
        let (limiter, start) = (LogLimiter::default(), Instant::now());
        let at = |id: &str, after| {
            limiter.should_log(&NodeId::new(id), start + Duration::from_secs(after))
        };
        assert!(at("a", 0) && !at("a", 1) && at("b", 1));
        assert!(!at("a", 59) && at("a", 60) && !at("b", 60));
    }
}
