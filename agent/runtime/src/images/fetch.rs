//! Chooses between other nodes and the registry as the source of an image.

use super::claim::{Claim, Turn};
use super::peer_fetcher::FetchAttempts;
use super::{ImageError, Images, Progress, matches_digests};
use bramble_oci::{ImageReference, Login};

/// How often a node may turn to new holders of an image before it pulls the image itself.
const PEER_ROUNDS_MAX: usize = 4;
/// How often a node may leave its pull to another node. After that, it completes its own.
const HANDOVERS_MAX: usize = 8;

impl Images {
    /// Fetches an image from other nodes, or else from the registry. With `force_pull`, only the
    /// version that the registry has now will do, unless the registry fails.
    pub(super) async fn fetch(
        &self,
        reference: &ImageReference,
        force_pull: bool,
        login: Option<&Login>,
        progress: Progress<'_>,
    ) -> Result<(), ImageError> {
        // Another pull may have fetched the image since the first check.
        let local = self.local(reference).await?;
        let is_local = local.is_some();
        if is_local && !force_pull {
            return Ok(());
        }
        // The digests to accept from other nodes. An empty list accepts any, and `None` none.
        let digests = if force_pull {
            (self.registry.digest(&self.store, reference, login).await)
                .map(|digest| digest.map(|digest| vec![digest.to_string()]))
        } else {
            Ok(Some(Vec::new()))
        };
        if let (Some(image), Ok(Some(digests))) = (&local, &digests)
            && matches_digests(image, digests)
        {
            progress(format!("{reference} is up to date"));
            return Ok(());
        }
        let mut attempts = FetchAttempts::default();
        let mut claim = Claim::new(&self.exchange, reference);
        let mut handovers = 0..HANDOVERS_MAX;
        let pulled = loop {
            let digests = match digests {
                Ok(ref digests) => digests,
                Err(error) => break Err(error),
            };
            let sharing = self.peers.get().zip(digests.as_ref());
            if let Some((peers, digests)) = sharing {
                for _ in 0..PEER_ROUNDS_MAX {
                    if peers.fetch(&self.store, reference, digests, &mut attempts, progress).await?
                    {
                        return Ok(());
                    }
                    if claim.wait_for_turn(&attempts.nodes, progress).await == Turn::Pull {
                        break;
                    }
                }
            }
            if let Some((peers, digest)) = self.peers.get().zip(reference.digest()) {
                peers.fetch_manifests(&self.store, digest, &attempts).await;
            }
            let hands_over = sharing.is_some() && handovers.next().is_some();
            let lost = async {
                loop {
                    claim.renew_until_lost(&self.store, &attempts.nodes).await;
                    if hands_over {
                        break;
                    }
                }
            };
            let pulled = tokio::select! {
                pulled = self.registry.pull(&self.store, reference, login, progress) => Some(pulled),
                () = lost => None,
            };
            // The leader must know of this node's copy before the next node gets the claim.
            self.publish_held().await;
            claim.release().await;
            if let Some(pulled) = pulled {
                break pulled.map(drop);
            }
        };
        let Err(error) = pulled else { return Ok(()) };
        let error = ImageError::from(error);
        if is_local {
            return Err(error);
        }
        let Some(peers) = self.peers.get() else { return Err(error) };
        let fetched = if force_pull {
            peers.fetch(&self.store, reference, &[], &mut attempts, progress).await?
        } else {
            peers.fetch_from_untried(&self.store, reference, &mut attempts, progress).await?
        };
        if fetched {
            if force_pull {
                let reason = error.reason();
                progress(format!("warning: {reason}; using the image from another node"));
            }
            return Ok(());
        }
        match attempts.summary() {
            Some(peer_failures) => {
                Err(ImageError::Unavailable { registry: Box::new(error), others: peer_failures })
            }
            None => Err(error),
        }
    }
}
