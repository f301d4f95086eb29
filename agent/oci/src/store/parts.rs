//! Lists the blobs that a peer must fetch to import an image from this store.
//!
//! A local layer may have come from a different blob than its image lists (for example, an
//! uncompressed one). Any blob that unpacks to the layer is acceptable.

use super::{Image, Object, Store, StoreError, failed};
use crate::digest::Digest;
use crate::platform::Platform;
use crate::reference::ImageReference;
use std::fs::File;
use std::io;

/// The digest and size of a blob in the source store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    pub digest: Digest,
    pub size: u64,
}

impl Blob {
    /// Whether the source lacks the blob. Only a store that already has its layer can do without.
    pub fn is_absent(&self) -> bool {
        self.size == 0 && self.digest != Digest::of(&[])
    }
}

/// A layer, and a blob that unpacks to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayerPart {
    pub diff_id: Digest,
    pub blob: Blob,
}

/// The blobs that make up an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parts {
    /// Platform of the node that has the image, in the format of [`Image::platform`].
    pub host: String,
    pub config: Blob,
    /// `None` for images from `docker save` archives, which are identified by their config digest.
    pub manifest: Option<Blob>,
    /// The multi-platform index from which the manifest was selected, if it was retained.
    pub index: Option<Blob>,
    /// Bottom first.
    pub layers: Vec<LayerPart>,
    /// When the image was added to the cluster, in Unix seconds.
    pub created_unix_s: u64,
    /// See [`Image::pulled`]. Such an image may have [absent](Blob::is_absent) layers.
    pub pulled: bool,
}

impl Parts {
    /// Returns the digest that identifies the image.
    pub fn digest(&self) -> &Digest {
        &self.manifest.as_ref().unwrap_or(&self.config).digest
    }

    pub fn is_complete(&self) -> bool {
        !self.layers.iter().any(|layer| layer.blob.is_absent())
    }

    /// Returns the total transfer size of all layers in bytes.
    pub fn layer_bytes(&self) -> u64 {
        self.layers.iter().fold(0, |sum, layer| sum.saturating_add(layer.blob.size))
    }
}

impl Store {
    /// Returns the parts of an image that this store can serve. A pulled image needs only one of its
    /// layers, because peers with an earlier version may have the others. Blocks briefly.
    pub fn parts(&self, reference: &ImageReference) -> Option<Parts> {
        self.parts_of(&self.find(reference)?)
    }

    /// Returns the images that peers can fetch from this store. Blocks briefly.
    pub fn servable_images(&self) -> Vec<Image> {
        self.images().into_iter().filter(|image| self.parts_of(image).is_some()).collect()
    }

    /// Opens a blob for reading and returns it with its size. Blocks briefly.
    ///
    /// # Errors
    /// The blob exists but cannot be opened.
    pub fn open_blob(&self, digest: &Digest) -> Result<Option<(File, u64)>, StoreError> {
        let path = self.path(&Object::Blob(digest.clone()));
        // Another node may need the manifest that this one has looked up.
        let is_document = !path.exists() && self.document(digest).is_some();
        let path = if is_document { self.partial_path(digest) } else { path };
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed("failed to open", &path)(error)),
        };
        let size = file.metadata().map_err(failed("failed to stat", &path))?.len();
        Ok(Some((file, size)))
    }

    fn parts_of(&self, image: &Image) -> Option<Parts> {
        let named_by_config = image.digest == image.config_digest;
        let manifest = if named_by_config { None } else { Some(self.blob(&image.digest)?) };
        let layers = image.layers.iter().map(|layer| {
            let primary = self.blob(&layer.blob);
            let blob = primary.or_else(|| self.blob(&self.other_blob(&layer.diff_id)?));
            let blob = blob
                .or_else(|| image.pulled.then(|| Blob { digest: layer.blob.clone(), size: 0 }))?;
            Some(LayerPart { diff_id: layer.diff_id.clone(), blob })
        });
        let layers: Vec<LayerPart> = layers.collect::<Option<_>>()?;
        if !layers.is_empty() && layers.iter().all(|layer| layer.blob.is_absent()) {
            return None;
        }
        Some(Parts {
            host: Platform::host().to_string(),
            config: self.blob(&image.config_digest)?,
            manifest,
            index: image.index_digest.as_ref().and_then(|digest| self.blob(digest)),
            layers,
            created_unix_s: image.created_unix_s,
            pulled: image.pulled,
        })
    }

    /// Finds a local blob, from any image, that unpacks to the layer.
    pub(crate) fn other_blob(&self, diff_id: &Digest) -> Option<Digest> {
        let state = self.state();
        let layers = state.index.images.values().flat_map(|image| &image.layers);
        let mut blobs = layers.filter(|layer| layer.diff_id == *diff_id).map(|layer| &layer.blob);
        blobs.find(|blob| self.path(&Object::Blob((*blob).clone())).exists()).cloned()
    }

    fn blob(&self, digest: &Digest) -> Option<Blob> {
        let metadata = self.path(&Object::Blob(digest.clone())).metadata().ok()?;
        Some(Blob { digest: digest.clone(), size: metadata.len() })
    }
}
