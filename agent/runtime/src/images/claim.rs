//! Takes turns with other nodes to pull an image, so that its registry sends it only once. Without
//! a leader, every node has its turn at once.

use super::Progress;
use super::exchange::{Exchange, Holders};
use bramble_core::model::NodeId;
use bramble_oci::{ImageReference, Platform, Store};
use bramble_protocol::message::PullClaim;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::sleep;

/// The delay between two attempts to acquire a claim. It grows within this range.
const POLL_DELAY: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(1);
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// When an outage ends, the pulls of all nodes continue until they notice their progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// A claim is renewed only after this much progress, so that another node replaces a stalled one.
const RENEW_AFTER_BYTES: u64 = 64 * 1024;
/// A node waits for at most this many others. If they all fail, the registry is the likely cause,
/// and its error should not take longer in a larger cluster.
const PULLERS_AWAITED_MAX: usize = 2;

/// One node's attempt to get one image.
pub(super) struct Claim<'a> {
    exchange: &'a Exchange,
    reference: &'a ImageReference,
    /// The names of the nodes that this node has waited for.
    awaited: BTreeSet<String>,
}

#[derive(PartialEq, Eq)]
pub(super) enum Turn {
    Pull,
    /// Another node has the image now.
    FetchFromPeers,
}

impl<'a> Claim<'a> {
    pub fn new(exchange: &'a Exchange, reference: &'a ImageReference) -> Self {
        Self { exchange, reference, awaited: BTreeSet::new() }
    }

    /// Waits while another node pulls the image. `tried` are the holders that are of no use.
    pub async fn wait_for_turn(
        &mut self,
        tried: &BTreeSet<NodeId>,
        progress: Progress<'_>,
    ) -> Turn {
        let (mut delay, mut has_waited) = (*POLL_DELAY.start(), false);
        while let Some(Holders { nodes, puller }) = self.send(false).await {
            // A node that held an older version may have just pulled the current one.
            let pull_ended = has_waited && puller.is_none();
            if nodes.iter().any(|holder| pull_ended || !tried.contains(&holder.node_id)) {
                self.send(true).await;
                return Turn::FetchFromPeers;
            }
            let Some(puller) = puller else { break };
            if self.awaited.insert(puller.clone()) {
                progress(format!("{}: waiting for {puller}, which is pulling it", self.reference));
            }
            if self.awaited.len() > PULLERS_AWAITED_MAX {
                break;
            }
            sleep(delay).await;
            has_waited = true;
            delay = (delay * 5 / 4).min(*POLL_DELAY.end());
        }
        Turn::Pull
    }

    /// Renews the claim for as long as `store` receives data. Returns if that shows that another node has taken
    /// over or finished, which happens while the registry is unreachable. `tried` are the holders that are of no use.
    pub async fn renew_until_lost(&mut self, store: &Store, tried: &BTreeSet<NodeId>) {
        loop {
            let renewed_at_bytes = store.written_bytes();
            sleep(RENEW_INTERVAL).await;
            while store.written_bytes() < renewed_at_bytes + RENEW_AFTER_BYTES {
                sleep(PROGRESS_INTERVAL).await;
            }
            if let Some(Holders { nodes, puller }) = self.send(false).await
                && (puller.is_some() || nodes.iter().any(|holder| !tried.contains(&holder.node_id)))
            {
                // The registry works, so earlier waits say nothing about it.
                self.awaited.clear();
                return;
            }
        }
    }

    /// Lets the other nodes continue. A claim that is only dropped expires.
    pub async fn release(&self) {
        self.send(true).await;
    }

    async fn send(&self, release: bool) -> Option<Holders> {
        let claim = PullClaim { platform: Platform::host().to_string(), release };
        self.exchange.find_holders(self.reference, Some(claim)).await
    }
}
