//! Tracks the content that one load or pull has staged and claimed.
//!
//! A session owns a directory in `tmp/` and a list of claims. Dropping it without a commit discards
//! everything. All calls block, so async callers use `spawn_blocking`.

use super::{Image, Object, Store, StoreError, failed};
use crate::budget::Budget;
use crate::digest::{Digest, Hasher, HashingReader};
use crate::read_ahead::read_ahead;
use crate::tarstream::TarStream;
use crate::unpack::{UnpackError, Unpacked, unpack_layer};
use crate::writeback::Submitted;
use bramble_decompress::decompressed;
use parking_lot::Mutex;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) struct Session {
    store: Arc<Store>,
    dir: PathBuf,
    budget: Budget,
    claims: Mutex<Vec<Object>>,
    next_file: AtomicU64,
}

/// Content in the session's own directory, hashed while it was written.
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    pub path: PathBuf,
    pub digest: Digest,
    pub size: u64,
}

/// A verified layer in the session's own directory.
pub(crate) struct StagedLayer {
    dir: PathBuf,
    diff_id: Digest,
    unpacked: Unpacked,
}

impl Session {
    pub(crate) fn begin(store: &Arc<Store>) -> Result<Session, StoreError> {
        let number = store.next_session.fetch_add(1, Ordering::Relaxed);
        let dir = store.root().join("tmp").join(number.to_string());
        let mut budget = store.budget()?;
        budget.written = Arc::clone(&store.written);
        std::fs::create_dir(&dir).map_err(failed("failed to create directory", &dir))?;
        Ok(Session {
            store: Arc::clone(store),
            dir,
            budget,
            claims: Mutex::default(),
            next_file: AtomicU64::new(0),
        })
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.store
    }

    fn new_path(&self, kind: &str) -> PathBuf {
        self.dir.join(format!("{kind}{}", self.next_file.fetch_add(1, Ordering::Relaxed)))
    }

    /// Protects an object from being removed until this session ends.
    pub(crate) fn claim(&self, object: &Object) {
        let mut claims = self.claims.lock();
        if !claims.contains(object) {
            self.store.claim(object);
            claims.push(object.clone());
        }
    }

    /// Claims a layer and the blob that it arrives in. Returns the blob's path, if it exists.
    pub(crate) fn claim_layer(&self, diff_id: &Digest, blob: &Digest) -> Option<PathBuf> {
        let blob = Object::Blob(blob.clone());
        self.claim(&Object::Layer(diff_id.clone()));
        self.claim(&blob);
        Some(self.store.path(&blob)).filter(|path| path.exists())
    }

    /// Opens a file that hashes and counts what is written to it.
    pub(crate) fn stage(&self) -> Result<BlobWriter, StoreError> {
        let path = self.new_path("blob");
        let file = File::create_new(&path).map_err(failed("failed to create", &path))?;
        Ok(BlobWriter { file, path, hasher: Hasher::new(), size: 0, submitted: Submitted(0) })
    }

    pub(crate) fn stage_bytes(&self, bytes: &[u8]) -> Result<Staged, StoreError> {
        let mut writer = self.stage()?;
        writer.write(bytes, &self.budget)?;
        Ok(writer.finish())
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Moves staged content into the blob store.
    pub(crate) fn publish_blob(&self, staged: &Staged) -> Result<(), StoreError> {
        let object = Object::Blob(staged.digest.clone());
        self.claim(&object);
        self.store.publish(&staged.path, &object)?;
        // Remove any partial file from another transfer of this blob. Usually there is none.
        let _ = std::fs::remove_file(self.store.partial_path(&staged.digest));
        Ok(())
    }

    /// Returns the unpacked size of a layer if it already exists. The caller must hold the layer's
    /// claim and lock.
    pub(crate) fn existing_layer_size(&self, diff_id: &Digest) -> Option<u64> {
        let dir = self.store.path(&Object::Layer(diff_id.clone()));
        if !dir.is_dir() {
            return None;
        }
        let indexed = self.store.state().index.layer_bytes(diff_id);
        Some(indexed.unwrap_or_else(|| tree_bytes(&dir)))
    }

    /// Unpacks a layer archive, verifies it against `diff_id`, and publishes the layer. The caller
    /// must hold the layer's claim and lock.
    pub(crate) fn unpack(&self, archive: &Path, diff_id: &Digest) -> Result<Unpacked, StoreError> {
        let file = File::open(archive).map_err(failed("failed to open", archive))?;
        self.publish_layer(self.stage_layer(file, diff_id)?)
    }

    /// Unpacks a layer archive into the session's directory, and verifies it against `diff_id`.
    /// Decompression, hashing and writing each have a thread.
    pub(crate) fn stage_layer(
        &self,
        archive: impl Read + Send + 'static,
        diff_id: &Digest,
    ) -> Result<StagedLayer, StoreError> {
        let mut decoder = decompressed(archive)
            .map_err(|source| StoreError::Decompress { diff_id: diff_id.clone(), source })?;
        let dir = self.new_path("layer");
        std::fs::create_dir(&dir).map_err(failed("failed to create directory", &dir))?;
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(&dir, mode).map_err(failed("failed to set the mode of", &dir))?;

        let hash_and_write = |plain| {
            let mut hashing = HashingReader::new(plain);
            let written = read_ahead(&mut hashing, |tar| self.write_layer(tar, &dir, diff_id))?;
            Ok((written, hashing.finish().0))
        };
        let verified = match read_ahead(&mut decoder, hash_and_write).flatten() {
            Ok((Ok(_), actual)) if actual != *diff_id => Err(StoreError::DigestMismatch {
                what: "unpacked layer".to_owned(),
                expected: diff_id.clone(),
                actual,
            }),
            Ok((written, _)) => written,
            Err(error) => Err(failed("failed to start a thread to unpack", &dir)(error)),
        };
        if verified.is_err() {
            let _removed_with_the_session = super::remove_any(&dir);
        }
        Ok(StagedLayer { unpacked: verified?, dir, diff_id: diff_id.clone() })
    }

    fn write_layer(
        &self,
        tar: impl Read,
        dir: &Path,
        diff_id: &Digest,
    ) -> Result<Unpacked, StoreError> {
        let mut tar = TarStream::verified(tar);
        let unpacked = unpack_layer(&mut tar, dir, &self.budget)
            .map_err(|source| StoreError::Unpack { diff_id: diff_id.clone(), source })?;
        self.drain(&mut tar.into_inner(), diff_id)?;
        Ok(unpacked)
    }

    /// Moves a layer into the store. The caller must hold the layer's claim and lock.
    pub(crate) fn publish_layer(&self, layer: StagedLayer) -> Result<Unpacked, StoreError> {
        let StagedLayer { dir, diff_id, unpacked } = layer;
        self.store.save_implied(&diff_id, &unpacked.implied)?;
        self.store.save_links(&diff_id, &unpacked.lower_layer_links)?;
        self.store.publish(&dir, &Object::Layer(diff_id))?;
        Ok(unpacked)
    }

    /// Reads the padding after the end of the archive, because the diff ID covers it too.
    fn drain(&self, reader: &mut impl Read, diff_id: &Digest) -> Result<(), StoreError> {
        let mut buffer = [0; 8192];
        loop {
            let count = match reader.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(source) => {
                    return Err(StoreError::Decompress { diff_id: diff_id.clone(), source });
                }
            };
            self.budget.take(count as u64).map_err(|error| StoreError::Unpack {
                diff_id: diff_id.clone(),
                source: UnpackError::Budget(error),
            })?;
        }
    }

    /// Adds the images to the index. Their content must have been published through this session.
    pub(crate) fn commit(&self, images: &[Image]) -> Result<(), StoreError> {
        let claims = self.claims.lock().clone();
        let clone_object = Object::clone;
        let objects: Vec<Object> = claims
            .iter()
            .filter(|object| images.iter().any(|image| image_references(image, object)))
            .map(clone_object)
            .collect();
        self.store.commit(images, &objects)
    }
}

fn image_references(image: &Image, object: &Object) -> bool {
    let index =
        super::Index { images: [(image.reference.clone(), image.clone())].into_iter().collect() };
    index.references(object)
}

impl Drop for Session {
    fn drop(&mut self) {
        self.discard();
    }
}

impl Session {
    /// Removes everything that was not committed. Nothing can be staged afterward.
    pub(crate) fn discard(&self) {
        let claims = std::mem::take(&mut *self.claims.lock());
        for object in &claims {
            self.store.release(object);
        }
        if let Err(error) = super::remove_any(&self.dir) {
            let path = self.dir.display();
            tracing::warn!(%path, %error, "failed to remove temporary files; they remain until restart");
        }
    }
}

/// A staged file that is being written.
pub(crate) struct BlobWriter {
    pub(super) file: File,
    pub(super) path: PathBuf,
    pub(super) hasher: Hasher,
    pub(super) size: u64,
    pub(super) submitted: Submitted,
}

impl BlobWriter {
    pub(crate) fn write(&mut self, bytes: &[u8], budget: &Budget) -> Result<(), StoreError> {
        budget.take(bytes.len() as u64)?;
        self.file.write_all(bytes).map_err(failed("failed to write", &self.path))?;
        self.hasher.update(bytes);
        self.size += bytes.len() as u64;
        budget.record_progress(bytes.len());
        budget.writeback.grew(&self.file, &mut self.submitted, self.size);
        Ok(())
    }

    pub(crate) fn finish(self) -> Staged {
        Staged { path: self.path, digest: self.hasher.finish(), size: self.size }
    }
}

impl Staged {
    /// Returns an error if the content does not match the expected digest and size.
    pub(crate) fn check(
        &self,
        description: &str,
        digest: &Digest,
        size: Option<u64>,
    ) -> Result<(), StoreError> {
        let description = description.to_owned();
        if let Some(expected) = size
            && expected != self.size
        {
            return Err(StoreError::SizeMismatch {
                what: description,
                expected,
                actual: self.size,
            });
        }
        if self.digest != *digest {
            let (expected, actual) = (digest.clone(), self.digest.clone());
            return Err(StoreError::DigestMismatch { what: description, expected, actual });
        }
        Ok(())
    }
}

/// Sums the file sizes of a layer that is no longer in the index. Unreadable entries count as zero,
/// because the result is only for display.
fn tree_bytes(dir: &Path) -> u64 {
    let mut bytes = 0;
    let mut pending = vec![dir.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(&dir).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => pending.push(entry.path()),
                Ok(metadata) if metadata.is_file() => bytes += metadata.len(),
                _ => {}
            }
        }
    }
    bytes
}
