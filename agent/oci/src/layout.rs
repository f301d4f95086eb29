//! Finds the images of an OCI layout through `index.json` (image-spec, "Image Layout").
//!
//! Descriptors are grouped by name. For each name, the image that best matches the host platform is
//! selected, including from nested indexes.

use super::archive::{Archive, ArchiveError, ArchiveImage, blob_path};
use super::digest::Digest;
use super::model::{self, ConfigFile, Descriptor, Document, DocumentError, INDEX_DEPTH_MAX};
use super::platform::Platform;
use super::reference::ImageReference;
use super::store::Staged;
use serde::Deserialize;
use std::collections::BTreeMap;

const INDEX: &str = "index.json";
const LAYOUT_FILE: &str = "oci-layout";
/// Annotation in which containerd and buildx store the full image name. They put only the tag in
/// the standard annotation.
pub(super) const CONTAINERD_NAME: &str = "io.containerd.image.name";
const REF_NAME: &str = "org.opencontainers.image.ref.name";
/// Maximum number of manifests reachable from an index, across all levels.
const CANDIDATES_MAX: usize = 1024;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LayoutFile {
    image_layout_version: String,
}

/// A manifest that could be the image for a name.
struct Candidate {
    descriptor: Descriptor,
    /// The outermost index below `index.json` that references this manifest, directly or through
    /// the nested indexes in `documents`.
    index_digest: Option<Digest>,
    documents: Vec<Staged>,
}

/// An image's name. Unnamed images are keyed by their position in the index, so that they are not
/// merged.
type Key = Result<ImageReference, usize>;

/// Finds the images in an OCI layout. `file`, derived from the archive's file name, names images
/// that have only a tag.
pub(super) fn find(
    archive: &Archive,
    host: &Platform,
    file: Option<&str>,
) -> Result<Vec<ArchiveImage>, ArchiveError> {
    let marker: LayoutFile =
        read(archive, archive.file(LAYOUT_FILE, "OCI layout marker")?, LAYOUT_FILE)?;
    if !marker.image_layout_version.starts_with("1.") {
        return Err(ArchiveError::LayoutVersion(marker.image_layout_version));
    }
    let bytes = archive.document(archive.file(INDEX, "image list")?, INDEX)?;
    let document = Document::parse(&bytes, INDEX).map_err(in_document(INDEX))?;
    let Document::Index(entries) = document else {
        return Err(in_document(INDEX)(DocumentError::MediaType(String::new())));
    };
    let mut by_name: BTreeMap<Key, Vec<Candidate>> = BTreeMap::new();
    let mut walk = Walk { archive, file, by_name: &mut by_name, count: 0 };
    for (position, entry) in entries.iter().enumerate() {
        walk.descend(entry, &Err(position), None, &[], 0)?;
    }
    let mut images = Vec::new();
    for (name, candidates) in by_name {
        images.push(choose(archive, name, candidates, host)?);
    }
    Ok(images)
}

struct Walk<'a> {
    archive: &'a Archive,
    file: Option<&'a str>,
    by_name: &'a mut BTreeMap<Key, Vec<Candidate>>,
    count: usize,
}

impl Walk<'_> {
    fn descend(
        &mut self,
        entry: &Descriptor,
        name: &Key,
        index_digest: Option<&Digest>,
        documents: &[Staged],
        depth: usize,
    ) -> Result<(), ArchiveError> {
        self.count += 1;
        if depth > INDEX_DEPTH_MAX || self.count > CANDIDATES_MAX {
            return Err(in_document(INDEX)(DocumentError::TooDeep));
        }
        if entry.is_attestation() {
            return Ok(());
        }
        let entry_name = name_of(entry, self.file)?.map(Ok);
        let name = entry_name.as_ref().unwrap_or(name);
        // Docker lists all platforms of an image, but saves only the ones it has locally.
        if !self.archive.has(&blob_path(&entry.digest)) && entry.platform.is_some() {
            return Ok(());
        }
        if !entry.is_index() {
            self.by_name.entry(name.clone()).or_default().push(Candidate {
                descriptor: entry.clone(),
                index_digest: index_digest.cloned(),
                documents: documents.to_vec(),
            });
            return Ok(());
        }
        let path = blob_path(&entry.digest);
        let staged = self.archive.blob(&entry.digest, Some(entry.size), "index")?;
        let bytes = self.archive.document(staged, &path)?;
        let Document::Index(inner) =
            Document::parse(&bytes, "index").map_err(in_document(&path))?
        else {
            let source = DocumentError::MediaType(entry.media_type.clone());
            return Err(in_document(&path)(source));
        };
        let index_digest = index_digest.unwrap_or(&entry.digest);
        let documents = [documents, std::slice::from_ref(staged)].concat();
        for entry in &inner {
            self.descend(entry, name, Some(index_digest), &documents, depth + 1)?;
        }
        Ok(())
    }
}

fn name_of(entry: &Descriptor, file: Option<&str>) -> Result<Option<ImageReference>, ArchiveError> {
    let full_name = entry.annotations.get(CONTAINERD_NAME);
    let Some(name) = full_name.or_else(|| entry.annotations.get(REF_NAME)) else { return Ok(None) };
    let mut name = name.clone();
    if let Some(file) = file.filter(|_| full_name.is_none() && !name.contains(['/', ':'])) {
        name = if name == file { name } else { format!("{file}:{name}") };
    }
    let parsed = name.parse().map_err(|source| ArchiveError::Name { name, source });
    parsed.map(Some)
}

fn choose(
    archive: &Archive,
    name: Key,
    candidates: Vec<Candidate>,
    host: &Platform,
) -> Result<ArchiveImage, ArchiveError> {
    let is_single = candidates.len() == 1;
    let mut best: Option<(u32, &Candidate)> = None;
    for candidate in &candidates {
        let rank = match &candidate.descriptor.platform {
            Some(platform) => host.rank(&platform.into()),
            // Many tools record the platform only in the image config.
            None => host.rank(&configured_platform(archive, candidate, host)?),
        };
        // A sole candidate is accepted for any platform, as in Docker, because some images are
        // mislabelled.
        let rank = if is_single { Some(0) } else { rank };
        if let Some(rank) = rank
            && best.is_none_or(|(best_rank, _)| rank < best_rank)
        {
            best = Some((rank, candidate));
        }
    }
    let Some((_, candidate)) = best else {
        let offered = candidates.iter().filter_map(|c| c.descriptor.platform.as_ref());
        let name = name.map_or_else(|_| INDEX.to_string(), |name| name.to_string());
        return Err(in_document(&name)(model::no_platform(host, offered)));
    };
    let (staged, manifest) = manifest(archive, &candidate.descriptor)?;
    let size = Some(manifest.config.size);
    let config = archive.blob(&manifest.config.digest, size, "configuration")?.clone();
    let mut layers = Vec::new();
    for layer in &manifest.layers {
        layers.push(Some(archive.blob(&layer.digest, Some(layer.size), "layer")?.clone()));
    }
    Ok(ArchiveImage {
        names: name.into_iter().collect(),
        digest: candidate.descriptor.digest.clone(),
        index_digest: candidate.index_digest.clone(),
        config,
        documents: [candidate.documents.as_slice(), &[staged]].concat(),
        layers,
    })
}

fn manifest(
    archive: &Archive,
    descriptor: &Descriptor,
) -> Result<(Staged, model::Manifest), ArchiveError> {
    let path = blob_path(&descriptor.digest);
    let staged = archive.blob(&descriptor.digest, Some(descriptor.size), "manifest")?;
    let bytes = archive.document(staged, &path)?;
    match Document::parse(&bytes, "manifest").map_err(in_document(&path))? {
        Document::Manifest(manifest) => Ok((staged.clone(), manifest)),
        Document::Index(_) => Err(in_document(&path)(DocumentError::MediaType("index".to_owned()))),
    }
}

fn configured_platform(
    archive: &Archive,
    candidate: &Candidate,
    host: &Platform,
) -> Result<Platform, ArchiveError> {
    let (_, manifest) = manifest(archive, &candidate.descriptor)?;
    let digest = &manifest.config.digest;
    let staged = archive.blob(digest, Some(manifest.config.size), "configuration")?;
    let path = blob_path(digest);
    let bytes = archive.document(staged, &path)?;
    let config = ConfigFile::parse(&bytes).map_err(in_document(&path))?;
    Ok(config.platform(host))
}

fn read<T: for<'de> Deserialize<'de>>(
    archive: &Archive,
    staged: &Staged,
    path: &str,
) -> Result<T, ArchiveError> {
    let bytes = archive.document(staged, path)?;
    model::parse(&bytes, path).map_err(in_document(path))
}

fn in_document(path: &str) -> impl FnOnce(DocumentError) -> ArchiveError {
    let path = path.to_owned();
    move |source| ArchiveError::Document { path, source }
}
