//! Removes images and garbage-collects unreferenced content.
//!
//! Content that a load, a pull or a container still uses is never removed.

use super::{Index, Object, Store, StoreError, children, remove_any};
use crate::digest::Digest;
use crate::reference::ImageReference;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

impl Store {
    /// Removes an image from the index and returns whether it existed. The next [`Store::sweep`]
    /// removes its content.
    ///
    /// # Errors
    /// The index cannot be written. The image is not removed.
    pub fn remove(&self, reference: &ImageReference) -> Result<bool, StoreError> {
        let mut state = self.state();
        let mut images = state.index.images.clone();
        if images.remove(&reference.to_string()).is_none() {
            return Ok(false);
        }
        let next = Index { images };
        next.write(&self.root.join(super::INDEX_FILE), &self.root.join("tmp/images.json"))?;
        state.index = next;
        Ok(true)
    }

    /// Gives an image that was pulled by its digest a tag as its name, unless another image has that tag.
    ///
    /// # Errors
    /// The index cannot be written.
    pub fn claim_tag(
        &self,
        by_digest: &ImageReference,
        tag: &ImageReference,
    ) -> Result<(), StoreError> {
        let (mut state, reference) = (self.state(), tag.to_string());
        if state.index.images.contains_key(&reference) {
            return Ok(());
        }
        let mut images = state.index.images.clone();
        let Some(image) = images.remove(&by_digest.to_string()) else { return Ok(()) };
        images.insert(reference.clone(), super::Image { reference, ..image });
        let next = Index { images };
        next.write(&self.root.join(super::INDEX_FILE), &self.root.join("tmp/images.json"))?;
        state.index = next;
        Ok(())
    }

    /// Removes the layer blobs of the pulled images in `redundant`, and keeps their unpacked layers.
    /// The blobs of a layer that any other image uses remain. Returns the number removed. Blocks.
    pub fn remove_layer_blobs(&self, redundant: &BTreeSet<Digest>) -> usize {
        let state = self.state();
        let images = state.index.images.values();
        let (redundant, others): (Vec<_>, Vec<_>) =
            images.partition(|image| image.pulled && redundant.contains(&image.digest));
        let needed: BTreeSet<&Digest> =
            others.iter().flat_map(|image| &image.layers).map(|layer| &layer.diff_id).collect();
        let layers = redundant.iter().flat_map(|image| &image.layers);
        layers
            .filter(|layer| !needed.contains(&layer.diff_id))
            .filter(|layer| !state.claims.contains_key(&Object::Layer(layer.diff_id.clone())))
            .filter(|layer| {
                std::fs::remove_file(self.path(&Object::Blob(layer.blob.clone()))).is_ok()
            })
            .count()
    }

    /// Removes blobs and layers that no image references, no load has claimed and `in_use` does not
    /// list. Returns the number removed. Blocks.
    ///
    /// # Errors
    /// The store cannot be read or written.
    pub fn sweep(&self, in_use: &BTreeSet<PathBuf>) -> Result<usize, StoreError> {
        let mut removed = 0;
        for (dir, object) in [
            ("blobs/sha256", Object::Blob as fn(Digest) -> Object),
            ("layers", Object::Layer as fn(Digest) -> Object),
        ] {
            for path in children(&self.root.join(dir))? {
                let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
                let Some(digest) = Digest::from_hex(name) else { continue };
                if in_use.contains(&path) {
                    continue;
                }
                let object = object(digest);
                let trash_path = {
                    let state = self.state();
                    if state.index.references(&object) || state.claims.contains_key(&object) {
                        continue;
                    }
                    // Only the rename must happen under the lock; removing a directory tree takes
                    // longer.
                    let number = self.next_session.fetch_add(1, Ordering::Relaxed);
                    let trash_path = self.root.join("tmp").join(format!("{number}-removed"));
                    std::fs::rename(&path, &trash_path)
                        .map_err(super::failed("failed to remove", &path))?;
                    let _ = std::fs::remove_file(self.marker(&object));
                    self.remove_layer_metadata(&object);
                    trash_path
                };
                remove_any(&trash_path)?;
                removed += 1;
            }
        }
        Ok(removed)
    }
}
