//! The image index (`images.json`), which maps references to content.
//!
//! An entry does not prove that the content exists, only that it was complete when the index was
//! written.

use super::{Object, StoreError, failed};
use crate::digest::Digest;
use crate::model::RunConfig;
use crate::reference::ImageReference;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

const VERSION: u32 = 1;

/// An image in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The normalised reference, such as `docker.io/library/nginx:latest`.
    pub reference: String,
    /// Manifest digest, or the configuration digest for `docker save` archives, which have no
    /// manifest.
    pub digest: Digest,
    /// Digest of the multi-platform index from which the manifest was selected.
    pub index_digest: Option<Digest>,
    pub config_digest: Digest,
    /// For example `linux/arm/v7`.
    pub platform: String,
    /// Bottom layer first, in manifest order.
    pub layers: Vec<Layer>,
    pub config: RunConfig,
    /// Unpacked bytes; shared layers count in full.
    pub size_bytes: u64,
    /// When the image was added to this store, in Unix seconds.
    pub created_unix_s: u64,
    /// Whether the image came from a registry, directly or through a peer, and can be pulled again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pulled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// Digest of the uncompressed archive. It is also the name of the unpacked directory.
    pub diff_id: Digest,
    /// Digest of the archive as transferred. The blob may be missing if the layer already existed
    /// from another source.
    pub blob: Digest,
    pub unpacked_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    pub images: BTreeMap<String, Image>,
}

#[derive(Serialize, Deserialize)]
struct IndexFile {
    version: u32,
    #[serde(default)]
    images: Vec<Image>,
}

impl Index {
    pub(super) fn read(path: &Path) -> Result<Index, StoreError> {
        let bytes = match std::fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Index::default()),
            Err(error) => return Err(failed("failed to read", path)(error)),
        };
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let damaged = |source| StoreError::Index { path: path.to_owned(), source };
        // Read the version first: a later version may have other fields.
        let version = serde_json::from_slice::<Versioned>(&bytes).map_err(damaged)?.version;
        if version != VERSION {
            return Err(StoreError::IndexVersion { path: path.to_owned(), version });
        }
        let file: IndexFile = serde_json::from_slice(&bytes).map_err(damaged)?;
        let by_reference = file.images.into_iter().map(|image| (image.reference.clone(), image));
        Ok(Index { images: by_reference.collect() })
    }

    /// Replaces the index file atomically, so that a crash leaves either the old or the new
    /// version.
    pub(super) fn write(&self, path: &Path, temporary: &Path) -> Result<(), StoreError> {
        let file = IndexFile { version: VERSION, images: self.images.values().cloned().collect() };
        let bytes = serde_json::to_vec_pretty(&file)
            .map_err(|source| StoreError::Index { path: path.to_owned(), source })?;
        let write = || -> io::Result<()> {
            let mut out = File::create(temporary)?;
            out.write_all(&bytes)?;
            out.sync_all()?;
            std::fs::rename(temporary, path)?;
            let parent = path.parent().unwrap_or(Path::new("."));
            File::open(parent)?.sync_all()
        };
        write().map_err(failed("failed to write", path))
    }

    pub(super) fn by_digest(&self, reference: &ImageReference) -> Option<&Image> {
        let digest = reference.digest()?;
        self.images.values().find(|image| {
            let same_digest =
                image.digest == *digest || image.index_digest.as_ref() == Some(digest);
            let other = image.reference.parse::<ImageReference>();
            same_digest && other.is_ok_and(|other| other.same_repository(reference))
        })
    }

    /// Whether any image references this object.
    pub(super) fn references(&self, object: &Object) -> bool {
        self.images.values().any(|image| match object {
            Object::Layer(digest) => image.layers.iter().any(|layer| layer.diff_id == *digest),
            Object::Blob(digest) => {
                image.digest == *digest
                    || image.config_digest == *digest
                    || image.index_digest.as_ref() == Some(digest)
                    || image.layers.iter().any(|layer| layer.blob == *digest)
            }
        })
    }

    pub(super) fn layer_bytes(&self, diff_id: &Digest) -> Option<u64> {
        let mut layers = self.images.values().flat_map(|image| &image.layers);
        layers.find(|layer| layer.diff_id == *diff_id).map(|layer| layer.unpacked_bytes)
    }
}
