//! Image information exchanged with the leader: which images this node has, and which nodes have an
//! image that it needs.
//!
//! Owns the pending queries. A query is dropped with its caller, and a new session resends all
//! pending queries.

use bramble_oci::ImageReference;
use bramble_protocol::message::{HeldImage, NodeObservation, PullClaim};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// Maximum wait for the leader's response. The leader serves it from memory.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A query to the leader for the nodes that have an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderQuery {
    pub number: u64,
    /// The fully qualified image reference.
    pub reference: String,
    pub digest: Option<String>,
    pub claim: Option<PullClaim>,
}

/// The leader's response to a [`HolderQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holders {
    pub nodes: Vec<NodeObservation>,
    /// The name of the node that holds the requested claim, unless it was granted.
    pub puller: Option<String>,
}

/// Connects the image store with the current session, if there is one.
#[derive(Debug, Default)]
pub struct Exchange {
    local_images: watch::Sender<Arc<Vec<HeldImage>>>,
    pending: Mutex<PendingQueries>,
    changed: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct PendingQueries {
    last: u64,
    /// Number of sessions connected to a leader.
    sessions: usize,
    waiting: BTreeMap<u64, (HolderQuery, oneshot::Sender<Holders>)>,
}

impl Exchange {
    /// Returns a receiver for the list of images on this node.
    pub fn held(&self) -> watch::Receiver<Arc<Vec<HeldImage>>> {
        self.local_images.subscribe()
    }

    pub(super) fn set_held(&self, images: Vec<HeldImage>) {
        self.local_images.send_replace(Arc::new(images));
    }

    /// Queries the leader for the nodes that have an image. Returns `None` if no leader responds.
    pub async fn find_holders(
        &self,
        reference: &ImageReference,
        claim: Option<PullClaim>,
    ) -> Option<Holders> {
        let (digest, reference) =
            (reference.digest().map(ToString::to_string), reference.to_string());
        let (sender, receiver) = oneshot::channel();
        let number = {
            let mut pending = self.pending();
            if pending.sessions == 0 {
                return None;
            }
            pending.last += 1;
            let number = pending.last;
            pending
                .waiting
                .insert(number, (HolderQuery { number, reference, digest, claim }, sender));
            number
        };
        let _guard = QueryGuard(self, number);
        self.changed.send_modify(|n| *n += 1);
        tokio::time::timeout(RESPONSE_TIMEOUT, receiver).await.ok()?.ok()
    }

    /// Registers a session that can query the leader.
    pub fn register_session(&self) -> QuerySession<'_> {
        self.pending().sessions += 1;
        QuerySession { exchange: self, last_sent: 0 }
    }

    /// Returns a receiver that changes whenever a query is added.
    pub fn query_changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Delivers the leader's response, or drops it if the caller is gone.
    pub fn respond(&self, number: u64, holders: Holders) {
        let waiting = self.pending().waiting.remove(&number);
        if let Some((_, sender)) = waiting {
            let _ = sender.send(holders);
        }
    }

    fn pending(&self) -> MutexGuard<'_, PendingQueries> {
        self.pending.lock()
    }
}

/// Removes a query when its caller stops waiting.
struct QueryGuard<'a>(&'a Exchange, u64);

impl Drop for QueryGuard<'_> {
    fn drop(&mut self) {
        self.0.pending().waiting.remove(&self.1);
    }
}

/// Tracks which queries a session has sent.
pub struct QuerySession<'a> {
    exchange: &'a Exchange,
    /// Number of the last query that this session sent.
    last_sent: u64,
}

impl QuerySession<'_> {
    /// Returns the queries that this session has not sent yet.
    pub fn take_unsent(&mut self) -> Vec<HolderQuery> {
        let pending = self.exchange.pending();
        let unsent =
            pending.waiting.range(self.last_sent + 1..).map(|(_, (query, _))| query.clone());
        let unsent: Vec<HolderQuery> = unsent.collect();
        self.last_sent = pending.last;
        unsent
    }
}

impl Drop for QuerySession<'_> {
    fn drop(&mut self) {
        self.exchange.pending().sessions -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::poll;

    #[tokio::test]
    async fn each_session_sends_the_pending_queries() {
        let exchange = Exchange::default();
        let digest = format!("sha256:{}", "d".repeat(64));
        let image: ImageReference = format!("x@{digest}").parse().unwrap();
        assert_eq!(exchange.find_holders(&image, None).await, None, "no session, no leader");
        let mut first = exchange.register_session();
        assert!(first.take_unsent().is_empty());
        let mut changes = exchange.query_changes();
        let mut query = Box::pin(exchange.find_holders(&image, None));
        assert!(poll!(query.as_mut()).is_pending());
        changes.changed().await.unwrap();
        let unsent = first.take_unsent().remove(0);
        assert_eq!((&unsent.reference, &unsent.digest), (&image.to_string(), &Some(digest)));
        assert!(first.take_unsent().is_empty(), "sent once per session");
        drop(first);
        let mut second = exchange.register_session();
        assert_eq!(second.take_unsent(), std::slice::from_ref(&unsent));
        exchange.respond(unsent.number, Holders::default());
        assert_eq!(query.await, Some(Holders::default()));
        exchange.respond(unsent.number, Holders::default());

        let mut dropped = Box::pin(exchange.find_holders(&image, None));
        assert!(poll!(dropped.as_mut()).is_pending());
        drop(dropped);
        assert!(second.take_unsent().is_empty(), "a dropped query is not sent");
    }
}
