//! Writes an image of the store as an archive that [`crate::load_archive`] reads.

use super::archive::blob_path;
use super::model::{Document, OCI_MANIFEST};
use super::reference::ImageReference;
use super::store::{Blob, Parts, Store};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

/// Writes an OCI layout, which preserves the image's digest. An image without a manifest, or whose
/// layers are stored in other blobs than it lists, gets the format of `docker save`. Blocks.
///
/// # Errors
/// The store lacks the image or one of its blobs, or reading or writing fails.
pub fn save_archive(
    store: &Store,
    reference: &ImageReference,
    output: impl Write,
) -> io::Result<()> {
    let parts = store.parts(reference).filter(Parts::is_complete);
    let parts = parts.ok_or_else(|| io::Error::other("this node lacks some of its layers"))?;
    let open = |blob: &Blob| {
        let opened = store.open_blob(&blob.digest).map_err(io::Error::other)?;
        opened.map(|(file, _)| file).ok_or_else(|| io::Error::other("the image was removed"))
    };
    let mut manifest = parts.manifest.as_ref();
    if let Some(blob) = manifest {
        let mut bytes = Vec::new();
        open(blob)?.read_to_end(&mut bytes)?;
        let stored = parts.layers.iter().map(|layer| &layer.blob.digest);
        let lists_stored = matches!(Document::parse(&bytes, "manifest"),
            Ok(Document::Manifest(listed)) if listed.layers.iter().map(|layer| &layer.digest).eq(stored));
        manifest = manifest.filter(|_| lists_stored);
    }
    let mut archive = tar::Builder::new(output);
    let mut append = |path: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, content)
    };
    for (path, document) in documents(reference, &parts, manifest) {
        append(path, document.len() as u64, &mut document.as_bytes())?;
    }
    let blobs = parts.layers.iter().map(|layer| &layer.blob).chain([&parts.config]).chain(manifest);
    for (path, blob) in
        blobs.map(|blob| (blob_path(&blob.digest), blob)).collect::<BTreeMap<_, _>>()
    {
        append(&path, blob.size, &mut open(blob)?)?;
    }
    archive.into_inner()?.flush()
}

/// Returns the files that name the image, by their paths.
fn documents(
    reference: &ImageReference,
    parts: &Parts,
    manifest: Option<&Blob>,
) -> Vec<(&'static str, String)> {
    let name = reference.to_string();
    let Some(manifest) = manifest else {
        let layers: Vec<String> =
            parts.layers.iter().map(|layer| blob_path(&layer.blob.digest)).collect();
        let image = json!({ "Config": blob_path(&parts.config.digest), "RepoTags": [name], "Layers": layers });
        return vec![("manifest.json", json!([image]).to_string())];
    };
    let descriptor = json!({
        "mediaType": OCI_MANIFEST, "digest": manifest.digest.to_string(), "size": manifest.size,
        "annotations": { super::layout::CONTAINERD_NAME: name },
    });
    vec![
        ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" }).to_string()),
        ("index.json", json!({ "schemaVersion": 2, "manifests": [descriptor] }).to_string()),
    ]
}
