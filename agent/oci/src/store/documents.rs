//! Manifests, indexes and configurations of images that are not complete yet. Registries count each
//! download of a manifest, so they stay in `partial/` until their image arrives or they expire.

use super::{Object, Store};
use crate::digest::Digest;
use crate::model::{self, DOCUMENT_BYTES_MAX, Document, INDEX_DEPTH_MAX};
use crate::platform::Platform;
use std::path::PathBuf;

impl Store {
    /// Returns a document if an intact copy is stored. Blocks.
    pub(crate) fn document(&self, digest: &Digest) -> Option<Vec<u8>> {
        let read = |path: PathBuf| {
            path.metadata().ok().filter(|metadata| metadata.len() <= DOCUMENT_BYTES_MAX)?;
            std::fs::read(path).ok().filter(|bytes| Digest::of(bytes) == *digest)
        };
        read(self.path(&Object::Blob(digest.clone()))).or_else(|| read(self.partial_path(digest)))
    }

    /// Stores a document for later pulls. Blocks.
    pub fn keep_document(&self, bytes: &[u8]) {
        let _downloaded_again = std::fs::write(self.partial_path(&Digest::of(bytes)), bytes);
    }

    /// Returns the next index or manifest that a pull of `root` would have to download. Blocks.
    pub fn missing_manifest(&self, root: &Digest) -> Option<Digest> {
        let mut digest = root.clone();
        for _ in 0..=INDEX_DEPTH_MAX {
            let Some(bytes) = self.document(&digest) else { return Some(digest) };
            let Ok(Document::Index(entries)) = Document::parse(&bytes, "manifest") else { break };
            digest = model::choose(&entries, &Platform::host()).ok()?.digest.clone();
        }
        None
    }
}
