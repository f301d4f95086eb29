//! Fetches images from other nodes of the cluster.
//!
//! Decides which nodes to query, in which order, and which to ban temporarily. The leader knows
//! which nodes have an image; without a leader, the known nodes are queried directly. Blobs come
//! from one node at a time. If that node fails, the next node sends only what is still missing.

use super::exchange::{Exchange, Holders};
use super::source::{PeerOffer, PeerSource, query_image, query_manifest};
use super::{ImageError, Progress};
use bramble_core::model::{NodeId, NodeRole};
use bramble_net::Links;
use bramble_oci::{Digest, ImageReference, Import, ImportError, Parts, Store};
use futures_util::stream::{self, StreamExt};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of nodes to query when no leader is available to list an image's holders.
const QUERIED_NODES_MAX: usize = 64;
/// Number of nodes queried concurrently.
const QUERY_CONCURRENCY: usize = 16;
/// Maximum attempts while all holders are busy.
const BUSY_ATTEMPTS_MAX: u32 = 30;
const BUSY_RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long a node is banned as a source for an image after sending corrupt content.
const BAN_DURATION: Duration = Duration::from_secs(10 * 60);
/// Maximum number of (node, image) bans. The oldest are evicted first.
const BANS_MAX: usize = 256;
/// Maximum number of nodes named in an error.
const NAMED_MAX: usize = 4;

/// Fetches images from peer nodes.
pub(super) struct PeerFetcher {
    links: Arc<Links>,
    node_id: NodeId,
    exchange: Arc<Exchange>,
    bans: Mutex<BTreeMap<(NodeId, String), Instant>>,
}

/// The nodes that were tried without success, for the error message.
#[derive(Debug, Default)]
pub(super) struct FetchAttempts {
    /// Whether any node was queried, even if only the leader.
    pub queried: bool,
    pub nodes: BTreeSet<NodeId>,
    responsive: BTreeSet<NodeId>,
    /// Number of nodes that did not respond.
    unresponsive: usize,
    failures: Vec<String>,
}

impl FetchAttempts {
    /// Returns a one-line summary, or `None` if there were no other nodes to query.
    pub(super) fn summary(&self) -> Option<String> {
        let unresponsive = match self.unresponsive {
            0 => String::new(),
            unresponsive => format!(" ({unresponsive} did not respond)"),
        };
        if self.failures.is_empty() {
            return self
                .queried
                .then(|| format!("no other node can provide the image{unresponsive}"));
        }
        let listed = self.failures.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join("; ");
        let more = match self.failures.len().saturating_sub(NAMED_MAX) {
            0 => String::new(),
            more => format!("; and {more} more"),
        };
        Some(format!("other nodes{unresponsive}: {listed}{more}"))
    }

    fn record_failure(&mut self, node: &str, error: &ImportError) {
        let line = format!("{node}: {}", bramble_core::error_chain::chain(error));
        if !self.failures.contains(&line) {
            self.failures.push(line);
        }
    }
}

impl PeerFetcher {
    pub(super) fn new(links: Arc<Links>, local_id: NodeId, exchange: Arc<Exchange>) -> Self {
        Self { links, node_id: local_id, exchange, bans: Mutex::default() }
    }

    /// Fetches an image from a node that holds it. Holders are found through the leader, or by
    /// querying nodes directly if there is no leader. If `digests` is not empty, the image must
    /// match one of them. Returns whether the image was fetched.
    ///
    /// # Errors
    /// Only local failures are errors. Failures of other nodes are recorded in `attempts`.
    pub(super) async fn fetch(
        &self,
        store: &Arc<Store>,
        reference: &ImageReference,
        digests: &[String],
        attempts: &mut FetchAttempts,
        progress: Progress<'_>,
    ) -> Result<bool, ImageError> {
        self.fetch_from(Candidates::FromLeader, store, (reference, digests), attempts, progress)
            .await
    }

    /// Fetches an image from any known node not yet tried, since the leader's list may be stale.
    ///
    /// # Errors
    /// See [`PeerFetcher::fetch`].
    pub(super) async fn fetch_from_untried(
        &self,
        store: &Arc<Store>,
        reference: &ImageReference,
        attempts: &mut FetchAttempts,
        progress: Progress<'_>,
    ) -> Result<bool, ImageError> {
        let untried = self.known_nodes().into_iter().filter(|node| !attempts.nodes.contains(node));
        let untried = Candidates::Fixed(untried.collect());
        self.fetch_from(untried, store, (reference, &[]), attempts, progress).await
    }

    /// Gets an image's manifests from the nodes that have looked it up, which saves a counted pull.
    pub(super) async fn fetch_manifests(
        &self,
        store: &Store,
        root: &Digest,
        attempts: &FetchAttempts,
    ) {
        for node in &attempts.responsive {
            while let Some(digest) = crate::disk_bound::call(|| store.missing_manifest(root))
                && let Some(bytes) = query_manifest(&self.links, node, &digest).await
            {
                let next = crate::disk_bound::call(|| {
                    store.keep_document(&bytes);
                    store.missing_manifest(root)
                });
                if next == Some(digest) {
                    break;
                }
            }
        }
    }

    /// Counts the nodes with a lower ID that can serve all of an image. The nodes with the lowest IDs
    /// thus never rely on the others.
    pub(super) async fn lower_copies(&self, reference: &ImageReference, digest: &Digest) -> usize {
        let mut attempts = FetchAttempts::default();
        let mut holders = self.holders_from_leader(reference, &mut attempts).await;
        holders.retain(|node| *node < self.node_id);
        let offers = self.offers(holders, reference, &mut attempts).await;
        offers
            .iter()
            .filter(|offer| offer.parts.digest() == digest && offer.parts.is_complete())
            .count()
    }

    async fn fetch_from(
        &self,
        candidates: Candidates,
        store: &Arc<Store>,
        selector: ImageSelector<'_>,
        attempts: &mut FetchAttempts,
        progress: Progress<'_>,
    ) -> Result<bool, ImageError> {
        let mut import = None;
        let result = self
            .fetch_with_retries(&candidates, &mut import, store, selector, attempts, progress)
            .await;
        if let Some(import) = import {
            import.finish().await?;
        }
        result
    }

    async fn fetch_with_retries(
        &self,
        candidates: &Candidates,
        import: &mut Option<Import>,
        store: &Arc<Store>,
        (reference, digests): ImageSelector<'_>,
        attempts: &mut FetchAttempts,
        progress: Progress<'_>,
    ) -> Result<bool, ImageError> {
        for attempt in 1.. {
            // Query on every attempt, because another node may have fetched the image since.
            let candidates = match candidates {
                Candidates::FromLeader => self.holders_from_leader(reference, attempts).await,
                Candidates::Fixed(nodes) => nodes.clone(),
            };
            let mut busy = None;
            let mut offers = self.offers(candidates, reference, attempts).await;
            offers.retain(|offer| digests.is_empty() || is_one_of(&offer.parts, digests));
            for offer in offers {
                let active_import = match import {
                    Some(active_import) => active_import,
                    None => import.insert(Import::begin(store, reference).await?),
                };
                let name = offer.name.clone();
                match self.import_from(active_import, &offer, progress).await {
                    Ok(()) => return Ok(true),
                    Err(error) if error.is_local() => return Err(error.into()),
                    Err(error) if is_busy(&error) => busy = Some(name),
                    Err(error) => {
                        if error.is_corrupt() {
                            self.ban(&offer.node, reference);
                        }
                        attempts.record_failure(&name, &error);
                    }
                }
            }
            let Some(name) = busy else { break };
            if attempt == BUSY_ATTEMPTS_MAX {
                attempts.failures.push(format!("{name}: busy serving other nodes"));
                break;
            }
            progress(format!("{reference}: waiting for {name}, which is busy"));
            tokio::time::sleep(BUSY_RETRY_DELAY).await;
        }
        Ok(false)
    }

    async fn import_from(
        &self,
        import: &Import,
        offer: &PeerOffer,
        progress: Progress<'_>,
    ) -> Result<(), ImportError> {
        let PeerOffer { node, name, parts } = offer;
        let source = PeerSource { links: &self.links, node, name };
        let result = import.from(parts, &source, progress).await;
        match &result {
            Ok(image) => {
                let image = &image.reference;
                tracing::info!(image, node = %name, "fetched image from peer");
            }
            Err(error) => {
                let error: &dyn Error = error;
                tracing::info!(node = %name, error, "failed to fetch image from peer");
            }
        }
        result.map(drop)
    }

    /// Returns the holders that the leader lists, or all known nodes if no leader responds.
    async fn holders_from_leader(
        &self,
        reference: &ImageReference,
        attempts: &mut FetchAttempts,
    ) -> Vec<NodeId> {
        let Some(Holders { nodes: holders, .. }) =
            self.exchange.find_holders(reference, None).await
        else {
            return self.known_nodes();
        };
        attempts.queried = true;
        holders.iter().for_each(|holder| self.links.directory().record_gossip(holder));
        holders.into_iter().map(|holder| holder.node_id).collect()
    }

    fn known_nodes(&self) -> Vec<NodeId> {
        let mut observations = self.links.directory().observations();
        observations.retain(|observations| {
            observations.node_id != self.node_id && observations.role != NodeRole::Master
        });
        observations
            .into_iter()
            .map(|observations| observations.node_id)
            .take(QUERIED_NODES_MAX)
            .collect()
    }

    /// Queries nodes for their copy of an image. Sorts the offers newest image first; ties keep the
    /// order of `candidates`.
    async fn offers(
        &self,
        candidates: Vec<NodeId>,
        reference: &ImageReference,
        attempts: &mut FetchAttempts,
    ) -> Vec<PeerOffer> {
        attempts.nodes.extend(candidates.iter().cloned());
        let candidates: Vec<NodeId> = candidates
            .into_iter()
            .filter(|node| *node != self.node_id && !self.is_banned(node, reference))
            .collect();
        attempts.queried |= !candidates.is_empty();
        let reference = &reference.to_string();
        // Collect the futures first, because the compiler cannot prove that a closure inside the
        // stream is `Send`.
        let queries: Vec<_> =
            candidates.iter().map(|node| query_image(&self.links, node, reference)).collect();
        let responses: Vec<_> = stream::iter(queries).buffered(QUERY_CONCURRENCY).collect().await;
        let mut offers: Vec<PeerOffer> = Vec::new();
        for (node, response) in candidates.iter().zip(responses) {
            match response {
                Ok(offer) => {
                    attempts.responsive.insert(node.clone());
                    offers.extend(offer);
                }
                Err(error) => {
                    let error: &dyn Error = &error;
                    tracing::debug!(%node, error, "failed to query peer for image");
                    attempts.unresponsive += 1;
                }
            }
        }
        offers.sort_by_key(|peer_offers| Reverse(peer_offers.parts.created_unix_s));
        offers
    }

    fn ban(&self, node: &NodeId, reference: &ImageReference) {
        let mut bans = self.bans.lock();
        bans.retain(|_, since| since.elapsed() < BAN_DURATION);
        let oldest = bans.iter().min_by_key(|(_, since)| **since).map(|(key, _)| key.clone());
        if bans.len() >= BANS_MAX
            && let Some(oldest) = oldest
        {
            bans.remove(&oldest);
        }
        bans.insert((node.clone(), reference.to_string()), Instant::now());
    }

    fn is_banned(&self, node: &NodeId, reference: &ImageReference) -> bool {
        let bans = self.bans.lock();
        let since = bans.get(&(node.clone(), reference.to_string()));
        since.is_some_and(|since| since.elapsed() < BAN_DURATION)
    }
}

/// An image reference and its acceptable digests. An empty list accepts any digest.
type ImageSelector<'a> = (&'a ImageReference, &'a [String]);

fn is_one_of(parts: &Parts, digests: &[String]) -> bool {
    let index = parts.index.as_ref().map(|index| &index.digest);
    let image_digests = std::iter::once(parts.digest()).chain(index);
    image_digests.map(ToString::to_string).any(|digest| digests.contains(&digest))
}

/// The nodes to query for an image.
enum Candidates {
    /// The holders listed by the leader, refreshed on each attempt.
    FromLeader,
    Fixed(Vec<NodeId>),
}

fn is_busy(error: &ImportError) -> bool {
    matches!(error, ImportError::Transfer { source, .. }
        if source.kind() == io::ErrorKind::ResourceBusy)
}
