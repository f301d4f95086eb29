//! Frees disk space in the image store.
//!
//! Content without a name is always removed. Of the named images, only those that came from a
//! registry ever lose anything: their compressed layers once enough nodes have them, and the whole
//! image if it is unused and the disk is full.

use super::{ImageError, Images};
use bramble_oci::{Image, ImportError, PullError};
use bramble_storage::Timer;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A layer is only released when its last container exits, so collection also runs periodically.
const INTERVAL: Timer = Timer::new("image-gc", Duration::from_secs(15 * 60));
/// The number of nodes that keep the compressed layers of a pulled image, to serve them to others.
const COMPRESSED_COPIES: usize = 2;

/// What the node's tasks need.
#[derive(Default)]
pub struct InUse {
    /// The layers that containers have mounted.
    pub layers: BTreeSet<PathBuf>,
    /// The fully qualified images of the assigned tasks, which may not be running yet.
    pub references: BTreeSet<String>,
}

/// Returns what is in use. May block.
pub type UsageSource = Box<dyn Fn() -> InUse + Send + Sync>;

#[derive(Default)]
pub(super) struct Collector {
    /// Unset until garbage collection starts.
    usage: OnceLock<UsageSource>,
    running: Mutex<()>,
    removed: AtomicUsize,
}

impl Collector {
    /// Returns the number of layers and blobs that were removed so far.
    pub fn removed(&self) -> usize {
        self.removed.load(Ordering::Relaxed)
    }
}

impl ImageError {
    pub(super) fn is_out_of_space(&self) -> bool {
        match self {
            ImageError::Store(error)
            | ImageError::Pull(PullError::Store(error))
            | ImageError::Import(ImportError::Store(error)) => error.is_out_of_space(),
            ImageError::Unavailable { registry, .. } => registry.is_out_of_space(),
            _ => false,
        }
    }
}

impl Images {
    /// Collects garbage until the future is dropped. `is_full` may block, and `disk_changes` reports
    /// when its result may have changed.
    pub async fn collect_garbage<T>(
        self: Arc<Self>,
        usage: UsageSource,
        is_full: impl Fn() -> bool + Sync,
        mut disk_changes: watch::Receiver<T>,
    ) {
        // A node has only one collector.
        let _ = self.collector.usage.set(usage);
        let mut local_images = self.exchange.held();
        let mut next_round = Instant::now() + INTERVAL.duration();
        loop {
            local_images.mark_unchanged();
            self.collect(&is_full).await;
            tokio::select! {
                changed = local_images.changed() => if changed.is_err() { return },
                Ok(()) = async {
                    loop {
                        disk_changes.changed().await?;
                        if is_full() {
                            return Ok::<_, watch::error::RecvError>(());
                        }
                    }
                } => {}
                () = tokio::time::sleep_until(next_round) => {
                    self.remove_redundant_blobs().await;
                    next_round = Instant::now() + INTERVAL.duration();
                }
            }
        }
    }

    /// Removes content without a name. Then removes unused images that can be pulled again, oldest
    /// first, while `needs_space` holds.
    pub(super) async fn collect(&self, needs_space: &(dyn Fn() -> bool + Sync)) {
        let collect = || {
            let _one_at_a_time = self.collector.running.lock();
            self.registry.collect_garbage(&self.store, needs_space());
            self.sweep(self.in_use().layers);
            let mut has_removed = false;
            while needs_space() && self.remove_oldest_unused() {
                self.sweep(self.in_use().layers);
                has_removed = true;
            }
            has_removed
        };
        if self.collector.usage.get().is_some() && crate::disk_bound::call(collect) {
            self.publish_held().await;
        }
    }

    fn remove_oldest_unused(&self) -> bool {
        let InUse { layers, references } = self.in_use();
        let is_unused = |image: &Image| {
            // Images share their lower layers, so only the topmost shows that this one is mounted.
            let top = self.store.layer_dirs(image).into_iter().next();
            let is_named_by_digest = |name: &String| {
                [Some(&image.digest), image.index_digest.as_ref()]
                    .into_iter()
                    .flatten()
                    .any(|digest| name.ends_with(digest.hex()))
            };
            !top.is_some_and(|layer| layers.contains(&layer))
                && !references
                    .iter()
                    .any(|name| *name == image.reference || is_named_by_digest(name))
        };
        let unused =
            self.store.images().into_iter().filter(|image| image.pulled && is_unused(image));
        let Some(image) = unused.min_by_key(|image| image.created_unix_s) else { return false };
        tracing::info!(image = image.reference, "removing an unused image to free disk space");
        let reference = image.reference.parse();
        reference.is_ok_and(|reference| self.store.remove(&reference).is_ok_and(|existed| existed))
    }

    /// Includes the layers that were recently returned to a caller.
    fn in_use(&self) -> InUse {
        let mut in_use = self.collector.usage.get().map(|usage| usage()).unwrap_or_default();
        in_use.layers.extend(self.pinned().iter().flat_map(|(_, layers)| layers.iter().cloned()));
        in_use
    }

    /// Garbage-collects content that is neither referenced by an image nor listed in `in_use`.
    /// Blocks.
    fn sweep(&self, in_use: BTreeSet<PathBuf>) {
        match self.store.sweep(&in_use) {
            Ok(0) => {}
            Ok(removed) => {
                self.collector.removed.fetch_add(removed, Ordering::Relaxed);
                tracing::info!(removed, "garbage-collected unreferenced image content");
            }
            Err(error) => {
                let error: &dyn Error = &error;
                tracing::warn!(error, "failed to remove unused image content");
            }
        }
    }

    async fn remove_redundant_blobs(&self) {
        let Some(peers) = self.peers.get() else { return };
        let (all, servable) =
            crate::disk_bound::call(|| (self.store.images(), self.store.servable_images()));
        let mut redundant = BTreeSet::new();
        for image in all.into_iter().filter(|image| image.pulled) {
            let Ok(reference) = image.reference.parse() else { continue };
            if !servable.contains(&image)
                || peers.lower_copies(&reference, &image.digest).await >= COMPRESSED_COPIES
            {
                redundant.insert(image.digest);
            }
        }
        let removed = crate::disk_bound::call(|| self.store.remove_layer_blobs(&redundant));
        if removed > 0 {
            tracing::info!(removed, "removed compressed layers that other nodes keep");
            self.publish_held().await;
        }
    }
}
