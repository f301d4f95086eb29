//! Finds the images in a `docker save` archive through `manifest.json`.
//!
//! Supports the old `<id>/layer.tar` layout and the newer `blobs/sha256/<hex>` layout, since the
//! manifest lists member paths in both. If the archive is also an OCI layout whose index has the
//! image names, the index takes precedence: it lists all platforms, while the manifest lists only
//! the platform of the host that saved the images.

use super::archive::{Archive, ArchiveError, ArchiveImage};
use super::digest::Digest;
use super::model;
use serde::Deserialize;

const MANIFEST: &str = "manifest.json";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ManifestEntry {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

pub(super) fn find(archive: &Archive) -> Result<Vec<ArchiveImage>, ArchiveError> {
    let bytes = archive.document(archive.file(MANIFEST, "image list")?, MANIFEST)?;
    let saved: Vec<ManifestEntry> = model::parse(&bytes, "image list")
        .map_err(|source| ArchiveError::Document { path: MANIFEST.to_owned(), source })?;
    saved.iter().map(|saved| resolve_image(archive, saved)).collect()
}

fn resolve_image(archive: &Archive, saved: &ManifestEntry) -> Result<ArchiveImage, ArchiveError> {
    let mut names = Vec::new();
    for name in saved.repo_tags.iter().flatten() {
        let reference =
            name.parse().map_err(|source| ArchiveError::Name { name: name.clone(), source })?;
        names.push(reference);
    }
    let config = archive.file(&saved.config, "image configuration")?.clone();
    if let Some(digest) = named_digest(&saved.config) {
        config.check(&format!("configuration {}", saved.config), &digest, None)?;
    }
    let mut layers = Vec::new();
    for layer in saved.layers.iter().flatten() {
        // bramble's client leaves the path of a layer empty if the nodes have it.
        let staged = (!layer.is_empty()).then(|| archive.file(layer, "image layer")).transpose()?;
        layers.push(staged.cloned());
    }
    Ok(ArchiveImage {
        names,
        digest: config.digest.clone(),
        index_digest: None,
        config,
        documents: Vec::new(),
        layers,
    })
}

/// Extracts the digest from a config path, which is `<digest>.json` or `blobs/sha256/<digest>`.
fn named_digest(path: &str) -> Option<Digest> {
    let name = path.rsplit('/').next()?;
    Digest::from_hex(name.strip_suffix(".json").unwrap_or(name))
}
