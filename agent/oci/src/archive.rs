//! Loads image archives (`docker save` or OCI layout, optionally compressed) from any stream.
//!
//! Reads the outer archive into a session's staging files (forward only, each file hashed once,
//! members in any order) and installs images from them. `docker_save` and `layout` interpret the
//! members. An image is added to the index only after it has been fully verified.

use super::budget::BudgetError;
use super::digest::Digest;
use super::model::{ConfigFile, DOCUMENT_BYTES_MAX, DocumentError};
use super::platform::Platform;
use super::reference::{ImageReference, ReferenceError};
use super::rootdir::{clean, join};
use super::store::{
    Image, Layer, MemberWriter, Object, Session, Staged, Store, StoreError, failed,
};
use super::tarstream::{Entry, EntryKind, TarError, TarStream};
use super::upload::{LINK_PREFIX, UploadScope};
use super::{docker_save, layout};
use bramble_decompress::decompressed_any;
use std::collections::HashMap;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum number of members in an outer archive, which has a few per layer.
const MEMBERS_MAX: usize = 100_000;
/// Maximum number of links to follow between members. Old archives link duplicate layers.
const LINKS_MAX: usize = 8;
const COPY_BUFFER_BYTES: usize = 128 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("failed to read the image archive")]
    Tar(#[from] TarError),
    #[error("failed to decompress the image archive")]
    Decompress(#[source] io::Error),
    #[error("member {0:?} points outside the archive")]
    Escape(String),
    #[error("archive has more than {MEMBERS_MAX} members")]
    TooManyMembers,
    #[error(
        "not an image archive: it has neither a manifest.json (docker save) nor an \
         oci-layout and index.json (OCI layout)"
    )]
    NotAnImageArchive,
    #[error("archive is missing {path} ({what})")]
    Missing { what: String, path: String },
    #[error("{path} is {bytes} bytes; the limit is {DOCUMENT_BYTES_MAX}")]
    DocumentTooLong { path: String, bytes: u64 },
    #[error("invalid {path} in the archive")]
    Document {
        path: String,
        #[source]
        source: DocumentError,
    },
    #[error("OCI layout has version {0:?}, which is not supported")]
    LayoutVersion(String),
    #[error("name {name:?} in the archive is not an image reference")]
    Name {
        name: String,
        #[source]
        source: ReferenceError,
    },
    #[error(
        "archive contains no named image. Name it with `bramble image load --name NAME`, or save \
         it by name and tag (docker save NAME:TAG) instead of by ID"
    )]
    Unnamed,
    #[error("archive contains {0} unnamed images; a name can only be applied to a single image")]
    AmbiguousName(usize),
    #[error("{0} runs with the cluster's own secrets, so only an administrator can load it")]
    ReservedName(String),
    #[error("archive contains no images")]
    Empty,
    #[error(transparent)]
    Budget(#[from] BudgetError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Names for images that have no complete name in their archive.
#[derive(Clone, Debug, Default)]
pub struct Naming {
    /// User-supplied name for the archive's only image, or its only unnamed image.
    pub name: Option<ImageReference>,
    /// The archive's file name without extensions. Needed because most tools write only a tag into
    /// an OCI layout.
    pub file: Option<String>,
    /// Whether `name` replaces all names in the archive, which must have one image.
    pub is_exclusive: bool,
    /// Names that no image may get.
    pub reserved: Vec<String>,
    /// Whether a loaded image that loses its name stays under its digest.
    pub keeps_replaced: bool,
    /// The content to which the archive may refer instead of containing it.
    pub uploads: UploadScope,
}

impl Naming {
    /// Converts a file name to an image name: `My App.tar.gz` becomes `my-app`.
    pub fn from_file_name(name: &str) -> Option<String> {
        let stem = name.split('.').next().unwrap_or_default().to_lowercase();
        let sanitize = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
        let stem: String = stem.chars().map(sanitize).collect();
        Some(stem.trim_matches('-').to_string()).filter(|stem| !stem.is_empty())
    }
}

/// Loads all images of an archive atomically, and blocks until they are on disk.
///
/// Calls `progress` with one line per step. Must run on a thread that may block.
///
/// # Errors
/// The archive is invalid or cannot be stored. The store is left unchanged.
pub fn load_archive(
    store: &Arc<Store>,
    reader: impl Read + Send + 'static,
    naming: &Naming,
    progress: &mut dyn FnMut(String),
) -> Result<Vec<Image>, ArchiveError> {
    let archive = Archive::read(Session::begin(store)?, reader, &naming.uploads)?;
    let host = Platform::host();
    let archive_images = match (archive.has("manifest.json"), archive.has("index.json")) {
        (true, true) => find_in_both_formats(&archive, &host)?,
        (true, false) => docker_save::find(&archive)?,
        (false, true) => layout::find(&archive, &host, naming.file.as_deref())?,
        (false, false) => return Err(ArchiveError::NotAnImageArchive),
    };
    if archive_images.is_empty() {
        return Err(ArchiveError::Empty);
    }
    let archive_images = apply_naming(archive_images, naming, progress)?;
    let mut names = archive_images.iter().flat_map(|image| &image.names);
    let is_reserved = |name: &&ImageReference| {
        naming.reserved.iter().any(|reserved| reserved.parse().ok().as_ref() == Some(*name))
    };
    if let Some(name) = names.find(is_reserved) {
        return Err(ArchiveError::ReservedName(name.to_string()));
    }
    let mut images = Vec::new();
    for image in &archive_images {
        images.extend(archive.install(image, &host, progress)?);
    }
    let replaced = images.iter().filter_map(|image| replaced_by(store, image));
    let mut committed = images.clone();
    if naming.keeps_replaced {
        committed.extend(replaced);
    }
    archive.session.commit(&committed)?;
    Ok(images)
}

/// Returns the loaded image that has the name of a new one, under its digest.
fn replaced_by(store: &Store, new: &Image) -> Option<Image> {
    let name: ImageReference = new.reference.parse().ok()?;
    let old = store.find(&name).filter(|old| !old.pulled && old.digest != new.digest)?;
    Some(Image { reference: name.at_digest(old.digest.clone()).to_string(), ..old })
}

/// Merges the two formats that Docker writes: only `manifest.json` has all names, and only the OCI
/// layout has all platforms of an image.
fn find_in_both_formats(
    archive: &Archive,
    host: &Platform,
) -> Result<Vec<ArchiveImage>, ArchiveError> {
    // If the OCI layout is incomplete, fall back to `manifest.json`, as read by `docker load`.
    let by_platform = layout::find(archive, host, None).unwrap_or_default();
    let mut images = Vec::new();
    for mut image in docker_save::find(archive)? {
        let (in_layout, manifest_only): (Vec<ImageReference>, Vec<ImageReference>) = image
            .names
            .iter()
            .cloned()
            .partition(|name| by_platform.iter().any(|other| other.names.contains(name)));
        if in_layout.is_empty() || !manifest_only.is_empty() {
            image.names = manifest_only;
            images.push(image);
        }
    }
    images.extend(by_platform.into_iter().filter(|image| !image.names.is_empty()));
    Ok(images)
}

/// Skips unnamed images, or applies the user-supplied name to one of them.
fn apply_naming(
    mut images: Vec<ArchiveImage>,
    naming: &Naming,
    progress: &mut dyn FnMut(String),
) -> Result<Vec<ArchiveImage>, ArchiveError> {
    if naming.is_exclusive {
        images.iter_mut().for_each(|image| image.names.clear());
    }
    let unnamed = images.iter().filter(|image| image.names.is_empty()).count();
    if let Some(name) = &naming.name {
        let is_single = images.len() == 1;
        match images.iter_mut().find(|image| image.names.is_empty() || is_single) {
            Some(image) if unnamed <= 1 => image.names.push(name.clone()),
            _ => return Err(ArchiveError::AmbiguousName(unnamed)),
        }
        return Ok(images);
    }
    images.retain(|image| !image.names.is_empty());
    if images.is_empty() {
        return Err(ArchiveError::Unnamed);
    }
    if unnamed > 0 {
        progress(format!("warning: skipping {unnamed} unnamed images"));
    }
    Ok(images)
}

/// Reads a whole archive to check that it is complete and lists images. Does not verify the images.
///
/// # Errors
/// The archive is truncated or contains no images.
pub fn check_archive(reader: impl Read + Send + 'static) -> Result<(), ArchiveError> {
    let mut tar = TarStream::new(decompressed_any(reader).map_err(ArchiveError::Decompress)?);
    let mut has_image_list = false;
    while let Some(entry) = tar.next_entry()? {
        let name = member_name(&entry.path, &entry)?;
        if entry.kind == EntryKind::File && (name == "manifest.json" || name == "index.json") {
            let list = serde_json::from_reader((&mut tar).take(DOCUMENT_BYTES_MAX));
            has_image_list |= list.is_ok_and(|list| lists_images(&list));
        }
    }
    if has_image_list { Ok(()) } else { Err(ArchiveError::NotAnImageArchive) }
}

/// Whether a `manifest.json` or `index.json` lists at least one image.
fn lists_images(list: &serde_json::Value) -> bool {
    let images = list.as_array().or_else(|| list.get("manifests")?.as_array());
    images.is_some_and(|images| !images.is_empty())
}

/// An image listed in an archive, with its members verified.
pub(super) struct ArchiveImage {
    /// Empty if the archive has no full name for the image.
    pub names: Vec<ImageReference>,
    pub digest: Digest,
    pub index_digest: Option<Digest>,
    pub config: Staged,
    /// Manifests and indexes, which are stored as blobs.
    pub documents: Vec<Staged>,
    /// Bottom layer first. `None` is a layer that the archive expects the store to have.
    pub layers: Vec<Option<Staged>>,
}

enum Member {
    File(Staged),
    Link(String),
}

pub(super) struct Archive {
    session: Session,
    members: HashMap<String, Member>,
}

impl Archive {
    fn read(
        session: Session,
        reader: impl Read + Send + 'static,
        uploads: &UploadScope,
    ) -> Result<Archive, ArchiveError> {
        let mut tar = TarStream::new(decompressed_any(reader).map_err(ArchiveError::Decompress)?);
        let mut archive = Archive { session, members: HashMap::new() };
        let mut buffer = vec![0; COPY_BUFFER_BYTES];
        while let Some(entry) = tar.next_entry()? {
            let name = member_name(&entry.path, &entry)?;
            let uploaded =
                || String::from_utf8_lossy(&entry.link).strip_prefix(LINK_PREFIX)?.parse().ok();
            let member = match (&entry.kind, uploaded()) {
                (EntryKind::File, _) => {
                    Member::File(archive.stage(&mut tar, &entry, &mut buffer)?)
                }
                (EntryKind::Symlink, Some(digest)) => {
                    Member::File(uploads.member(&archive.session, &digest)?)
                }
                (EntryKind::Symlink | EntryKind::Hardlink, _) => {
                    Member::Link(link_target(&name, &entry)?)
                }
                _ => continue,
            };
            if let Member::File(staged) = &member {
                check_blob_name(&name, staged)?;
            }
            archive.members.insert(name, member);
            if archive.members.len() > MEMBERS_MAX {
                return Err(ArchiveError::TooManyMembers);
            }
        }
        archive.drain(tar.into_inner(), &mut buffer)?;
        Ok(archive)
    }

    fn stage(
        &self,
        tar: &mut TarStream<impl Read>,
        entry: &Entry,
        buffer: &mut [u8],
    ) -> Result<Staged, ArchiveError> {
        let mut writer = MemberWriter::new(&self.session, entry.size)?;
        loop {
            let count = match tar.read(buffer) {
                Ok(0) => return Ok(writer.finish()),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(source) => return Err(TarError::reading(&entry.name(), source).into()),
            };
            writer.write(&buffer[..count])?;
        }
    }

    /// Reads the rest of the stream, so that the trailing checksum of compressed data is verified.
    fn drain(&self, mut reader: impl Read, buffer: &mut [u8]) -> Result<(), ArchiveError> {
        loop {
            match reader.read(buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => self.session.budget().take(count as u64)?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(source) => return Err(ArchiveError::Decompress(source)),
            }
        }
    }

    pub(super) fn has(&self, path: &str) -> bool {
        self.members.contains_key(path)
    }

    /// Finds a member, following links between members.
    pub(super) fn file(&self, path: &str, description: &str) -> Result<&Staged, ArchiveError> {
        let missing =
            || ArchiveError::Missing { what: description.to_owned(), path: path.to_owned() };
        let names = clean(path.as_bytes()).ok_or_else(missing)?;
        let mut name = join(&names).to_string_lossy().into_owned();
        for _ in 0..LINKS_MAX {
            match self.members.get(&name) {
                Some(Member::File(staged)) => return Ok(staged),
                Some(Member::Link(target)) => name = target.clone(),
                None => break,
            }
        }
        Err(missing())
    }

    /// Finds a blob of a layout and checks it against its descriptor.
    pub(super) fn blob(
        &self,
        digest: &Digest,
        size: Option<u64>,
        description: &str,
    ) -> Result<&Staged, ArchiveError> {
        let path = blob_path(digest);
        let staged = self.file(&path, description)?;
        staged.check(&format!("{description} {path}"), digest, size)?;
        Ok(staged)
    }

    pub(super) fn document(&self, staged: &Staged, path: &str) -> Result<Vec<u8>, ArchiveError> {
        if staged.size > DOCUMENT_BYTES_MAX {
            let path = path.to_owned();
            return Err(ArchiveError::DocumentTooLong { path, bytes: staged.size });
        }
        let path = self.content(staged);
        Ok(std::fs::read(&path).map_err(failed("failed to read", &path))?)
    }

    /// Returns the current path of a staged file. Installing an earlier image may have moved it
    /// into the blob store.
    fn content(&self, staged: &Staged) -> PathBuf {
        if staged.path.exists() {
            return staged.path.clone();
        }
        self.session.store().path(&Object::Blob(staged.digest.clone()))
    }

    fn install(
        &self,
        archive_image: &ArchiveImage,
        host: &Platform,
        progress: &mut dyn FnMut(String),
    ) -> Result<Vec<Image>, ArchiveError> {
        let label = archive_image.names.first().ok_or(ArchiveError::Unnamed)?.to_string();
        let in_config = |source| ArchiveError::Document { path: label.clone(), source };
        let bytes = self.document(&archive_image.config, &label)?;
        let config = ConfigFile::parse(&bytes).map_err(in_config)?;
        config.check_layers(archive_image.layers.len()).map_err(in_config)?;
        let platform = config.platform(host);
        if host.rank(&platform).is_none() {
            progress(format!("warning: {label} is for {platform}, but this node is {host}"));
        }
        let mut layers = Vec::new();
        let count = archive_image.layers.len();
        for (number, (diff_id, staged)) in
            config.rootfs.diff_ids.iter().zip(&archive_image.layers).enumerate()
        {
            let step = format!("{label}: layer {} of {count}", number + 1);
            let Some(staged) = staged else {
                layers.push(self.stored_layer(&archive_image.names[0], diff_id)?);
                continue;
            };
            let unpacked_bytes = self.install_layer(diff_id, staged, &step, progress)?;
            self.session.publish_blob(staged)?;
            let (diff_id, blob) = (diff_id.clone(), staged.digest.clone());
            layers.push(Layer { diff_id, blob, unpacked_bytes });
        }
        for staged in archive_image.documents.iter().chain([&archive_image.config]) {
            self.session.publish_blob(staged)?;
        }
        let image = |name: &ImageReference| Image {
            reference: name.to_string(),
            digest: archive_image.digest.clone(),
            index_digest: archive_image.index_digest.clone(),
            config_digest: archive_image.config.digest.clone(),
            platform: platform.to_string(),
            size_bytes: layers.iter().map(|layer| layer.unpacked_bytes).sum(),
            layers: layers.clone(),
            config: config.config.clone(),
            created_unix_s: now_unix_s(),
            pulled: false,
        };
        Ok(archive_image.names.iter().map(image).collect())
    }

    /// Finds a layer in another image of the same repository, to which the sender has access.
    fn stored_layer(&self, name: &ImageReference, diff_id: &Digest) -> Result<Layer, ArchiveError> {
        let is_related = |image: &Image| {
            image.reference.parse().is_ok_and(|other: ImageReference| other.same_repository(name))
        };
        let related = self.session.store().images().into_iter().filter(is_related);
        let mut layers = related.flat_map(|image| image.layers);
        let layer = layers.find(|layer| {
            layer.diff_id == *diff_id
                && self.session.claim_layer(diff_id, &layer.blob).is_some()
                && self.session.existing_layer_size(diff_id).is_some()
        });
        layer.ok_or_else(|| ArchiveError::Missing {
            what: "image layer".into(),
            path: diff_id.to_string(),
        })
    }

    fn install_layer(
        &self,
        diff_id: &Digest,
        staged: &Staged,
        step: &str,
        progress: &mut dyn FnMut(String),
    ) -> Result<u64, ArchiveError> {
        self.session.claim(&Object::Layer(diff_id.clone()));
        let lock = self.session.store().layer_lock(diff_id);
        let _held = lock.blocking_lock();
        if let Some(bytes) = self.session.existing_layer_size(diff_id) {
            progress(format!("{step} already exists"));
            return Ok(bytes);
        }
        progress(format!("{step}: unpacking {} bytes", staged.size));
        let unpacked = self.session.unpack(&self.content(staged), diff_id)?;
        for note in unpacked.notes() {
            progress(format!("{step}: {note}"));
        }
        Ok(unpacked.bytes)
    }
}

pub(super) fn blob_path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

pub(super) fn now_unix_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

fn member_name(path: &[u8], entry: &Entry) -> Result<String, ArchiveError> {
    let names = clean(path).ok_or_else(|| ArchiveError::Escape(entry.name()))?;
    Ok(join(&names).to_string_lossy().into_owned())
}

/// Resolves a link's target. Symlinks are relative to their directory, and hard links to the
/// archive root.
fn link_target(name: &str, entry: &Entry) -> Result<String, ArchiveError> {
    if entry.kind == EntryKind::Hardlink {
        return member_name(&entry.link, entry);
    }
    let parent = name.rsplit_once('/').map_or("", |(parent, _)| parent);
    let target = [parent.as_bytes(), b"/", &entry.link].concat();
    member_name(&target, entry)
}

/// Checks that a file under `blobs/sha256/` matches the digest in its name, even if no image uses
/// the file.
fn check_blob_name(name: &str, staged: &Staged) -> Result<(), StoreError> {
    let Some(hex) = name.strip_prefix("blobs/sha256/") else { return Ok(()) };
    match Digest::from_hex(hex) {
        Some(digest) => staged.check(&format!("blob {name}"), &digest, None),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
