//! The content store, which holds blobs, unpacked layers and the image index in one directory.
//!
//! ```text
//! lock                   locked (flock) while a process has the store open
//! images.json            maps references to images; replaced by rename, with fsync
//! blobs/sha256/<hex>     manifests, configs and layers as received, retained so that peers can
//!                        fetch them and verify them by the same digest
//! partial/<hex>          a blob of an incomplete image; its transfer resumes at its length
//! layers/<hex>/          an unpacked layer, named by its diff ID and shared between images
//! */<hex>.pending        marks content that no indexed image is known to reference yet
//! tmp/                   work in progress; emptied when the store is opened
//! ```
//!
//! Writes follow a fixed order: content is verified in `tmp/`, marked as pending, renamed into
//! place, and only then added to the index. A crash therefore leaves only temporary or pending
//! files, which the next open removes. Unreferenced layers remain until [`Store::sweep`], because
//! containers may still use them.

mod async_session;
mod documents;
mod gc;
mod growing;
mod implied;
mod index;
mod links;
mod partial;
mod parts;
mod session;
mod twins;

pub(crate) use async_session::{AsyncSession, Stopped, blocking};
pub use implied::DirectoryOwner;
pub use index::{Image, Layer};
pub(crate) use partial::Partial;
pub use parts::{Blob, LayerPart, Parts};
pub(crate) use session::{BlobWriter, Session, Staged, StagedLayer};
pub(crate) use twins::MemberWriter;

use super::budget::{Budget, BudgetError};
use super::digest::Digest;
use super::reference::ImageReference;
use index::Index;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::FlockOperation;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

const INDEX_FILE: &str = "images.json";
const PENDING: &str = "pending";

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("image store {0} is in use by another process")]
    InUse(PathBuf),
    #[error("disk is full: no space left to write {0}")]
    DiskFull(PathBuf),
    #[error("{operation} {path}")]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("image index {path} is corrupt. Move it away to start with an empty image store")]
    Index {
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
    #[error(
        "image index {path} has version {version}, which this version of bramble does not \
         support"
    )]
    IndexVersion { path: PathBuf, version: u32 },
    #[error("{what} has digest {actual}, expected {expected}")]
    DigestMismatch { what: String, expected: Digest, actual: Digest },
    #[error("{what} has {actual} bytes, expected {expected}")]
    SizeMismatch { what: String, expected: u64, actual: u64 },
    #[error(
        "hard link {path:?} points to {target:?}, which is not in its layer or any lower \
         layer"
    )]
    LinkTarget { path: String, target: String },
    #[error(
        "hard link {path:?} to {target:?} resolves to a different file in another image \
         that shares this layer. Remove that image first"
    )]
    LinkDiffers { path: String, target: String },
    #[error(transparent)]
    Budget(#[from] BudgetError),
    #[error("failed to unpack layer {diff_id}")]
    Unpack {
        diff_id: Digest,
        #[source]
        source: super::unpack::UnpackError,
    },
    #[error("failed to decompress layer {diff_id}")]
    Decompress {
        diff_id: Digest,
        #[source]
        source: io::Error,
    },
}

impl StoreError {
    /// Whether the work needs more than was free when it began, whatever else has been written since.
    pub(crate) fn exceeds_budget(&self) -> bool {
        matches!(
            self,
            Self::Budget(_) | Self::Unpack { source: super::unpack::UnpackError::Budget(_), .. }
        )
    }

    pub fn is_out_of_space(&self) -> bool {
        use super::unpack::UnpackError::{Budget, DiskFull};
        matches!(
            self,
            Self::DiskFull(_)
                | Self::Budget(_)
                | Self::Unpack { source: Budget(_) | DiskFull { .. }, .. }
        )
    }
}

/// Adds the failed operation and path to an I/O error. A full disk has its own variant.
pub(crate) fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    move |source| match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::DiskFull(path),
        _ => StoreError::Io { operation, path, source },
    }
}

/// Content that images can share.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Object {
    Blob(Digest),
    Layer(Digest),
}

type LayerLock = tokio::sync::Mutex<()>;

/// A node's image store. Only one process may open a store directory.
pub struct Store {
    root: PathBuf,
    state: Mutex<State>,
    /// One lock per layer being added, so that concurrent loads do not unpack the same layer twice.
    layer_locks: Mutex<HashMap<Digest, Weak<LayerLock>>>,
    next_session: AtomicU64,
    written: Arc<AtomicU64>,
    limit_bytes: Option<u64>,
    _lock: File,
}

struct State {
    index: Index,
    /// Number of in-progress loads that have claimed each object.
    claims: HashMap<Object, usize>,
}

impl Store {
    /// Opens or creates the store, and cleans up after any earlier crash.
    ///
    /// # Errors
    /// [`StoreError::InUse`] if another process has the store open.
    pub fn open(root: &Path) -> Result<Arc<Store>, StoreError> {
        Store::open_limited(root, None)
    }

    /// Whether an image has ever been added to the store at `root`.
    pub fn has_index(root: &Path) -> bool {
        root.join(INDEX_FILE).exists()
    }

    /// Opens the store with a fixed byte limit per load, instead of a limit based on free disk
    /// space.
    pub(crate) fn open_limited(
        root: &Path,
        limit_bytes: Option<u64>,
    ) -> Result<Arc<Store>, StoreError> {
        for dir in ["blobs/sha256", "layers", "partial", "tmp"] {
            let path = root.join(dir);
            std::fs::create_dir_all(&path).map_err(failed("failed to create directory", &path))?;
        }
        let lock_path = root.join("lock");
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&lock_path)
            .map_err(failed("failed to open", &lock_path))?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(StoreError::InUse(root.to_owned())),
            Err(error) => return Err(failed("failed to lock", &lock_path)(error.into())),
        }
        let index = Index::read(&root.join(INDEX_FILE))?;
        let store = Store {
            root: root.to_owned(),
            state: Mutex::new(State { index, claims: HashMap::new() }),
            layer_locks: Mutex::new(HashMap::new()),
            next_session: AtomicU64::new(0),
            written: Arc::default(),
            limit_bytes,
            _lock: lock,
        };
        store.recover()?;
        Ok(Arc::new(store))
    }

    /// Returns the number of bytes that were downloaded or unpacked since the store was opened.
    pub fn written_bytes(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// All images, sorted by reference.
    pub fn images(&self) -> Vec<Image> {
        self.state().index.images.values().cloned().collect()
    }

    /// Finds an image, provided that all its layers exist locally.
    ///
    /// A digest reference matches an image in the same repository by either its own digest or the
    /// digest of its multi-platform index.
    pub fn find(&self, reference: &ImageReference) -> Option<Image> {
        let image = {
            let state = self.state();
            let by_name = state.index.images.get(&reference.to_string());
            by_name.or_else(|| state.index.by_digest(reference)).cloned()?
        };
        self.layer_dirs(&image).iter().all(|dir| dir.is_dir()).then_some(image)
    }

    /// Returns the directories of an image's layers in overlayfs order, topmost first.
    ///
    /// A repeated layer is listed only at its topmost position. overlayfs rejects duplicate
    /// directories, and the upper occurrence would hide the lower one anyway.
    pub fn layer_dirs(&self, image: &Image) -> Vec<PathBuf> {
        let mut dirs: Vec<PathBuf> = Vec::new();
        for layer in image.layers.iter().rev() {
            let dir = self.path(&Object::Layer(layer.diff_id.clone()));
            if !dirs.contains(&dir) {
                dirs.push(dir);
            }
        }
        dirs
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn path(&self, object: &Object) -> PathBuf {
        match object {
            Object::Blob(digest) => self.root.join("blobs/sha256").join(digest.hex()),
            Object::Layer(digest) => self.root.join("layers").join(digest.hex()),
        }
    }

    fn marker(&self, object: &Object) -> PathBuf {
        self.path(object).with_extension(PENDING)
    }

    /// Removes the metadata files that were saved when a layer was unpacked.
    fn remove_layer_metadata(&self, object: &Object) {
        for kind in [implied::IMPLIED, links::LINKS] {
            // Most layers have no such file.
            let _ = std::fs::remove_file(self.path(object).with_extension(kind));
        }
    }

    pub(crate) fn budget(&self) -> Result<Budget, StoreError> {
        match self.limit_bytes {
            Some(limit) => Ok(Budget::new(limit, &self.root)),
            None => Budget::from_free_space(&self.root)
                .map_err(failed("failed to check the free space of", &self.root)),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Poisoning is harmless, because each change under the lock completes before anything can
        // panic.
        self.state.lock()
    }

    /// Returns a layer's lock. Hold it from before checking for the layer until the layer is
    /// published.
    pub(crate) fn layer_lock(&self, diff_id: &Digest) -> Arc<LayerLock> {
        let mut locks = self.layer_locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(diff_id).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(LayerLock::new(()));
        locks.insert(diff_id.clone(), Arc::downgrade(&lock));
        lock
    }

    fn claim(&self, object: &Object) {
        *self.state().claims.entry(object.clone()).or_default() += 1;
    }

    /// Releases a claim, and removes the content if no other load claims it and no image references
    /// it.
    fn release(&self, object: &Object) {
        let mut state = self.state();
        if let Some(count) = state.claims.get_mut(object) {
            *count -= 1;
            if *count > 0 {
                return;
            }
        }
        state.claims.remove(object);
        let marker = self.marker(object);
        if state.index.references(object) || !marker.exists() {
            return;
        }
        // Only the rename must happen under the lock; removing a directory tree takes longer.
        let session = self.next_session.fetch_add(1, Ordering::Relaxed);
        let trash_path = self.root.join("tmp").join(format!("{session}-removed"));
        let renamed = std::fs::rename(self.path(object), &trash_path);
        let unmarked = std::fs::remove_file(&marker);
        self.remove_layer_metadata(object);
        drop(state);
        let removed = match object {
            Object::Blob(_) => std::fs::remove_file(&trash_path),
            Object::Layer(_) => std::fs::remove_dir_all(&trash_path),
        };
        if let Err(error) = renamed.and(unmarked).and(removed) {
            let path = self.path(object);
            tracing::warn!(path = %path.display(), %error, "failed to remove unused content; it remains until restart");
        }
    }

    /// Moves verified content to its content-addressed path. Does nothing if the content already
    /// exists.
    fn publish(&self, staged: &Path, object: &Object) -> Result<(), StoreError> {
        let _state = self.state();
        let destination = self.path(object);
        if destination.exists() {
            return Ok(());
        }
        let marker = self.marker(object);
        File::create(&marker).map_err(failed("failed to create marker", &marker))?;
        std::fs::rename(staged, &destination)
            .map_err(failed("failed to move content to", &destination))
    }

    /// Adds images to the index durably, so that they survive a power failure.
    fn commit(&self, images: &[Image], objects: &[Object]) -> Result<(), StoreError> {
        for image in images {
            self.link_lower_layers(image)?;
        }
        let root = File::open(&self.root).map_err(failed("failed to open", &self.root))?;
        // Sync the whole file system once. Syncing thousands of files individually takes minutes on
        // an SD card.
        rustix::fs::syncfs(&root)
            .map_err(|error| failed("failed to sync", &self.root)(error.into()))?;
        let mut state = self.state();
        let mut updated_images: BTreeMap<String, Image> = state.index.images.clone();
        for image in images {
            updated_images.insert(image.reference.clone(), image.clone());
        }
        let next = Index { images: updated_images };
        next.write(&self.root.join(INDEX_FILE), &self.root.join("tmp/images.json"))?;
        state.index = next;
        for object in objects {
            // A leftover marker is harmless: the index references the object, so the next open
            // removes only the marker.
            let _ = std::fs::remove_file(self.marker(object));
        }
        Ok(())
    }

    /// Removes temporary files, and pending content that the index does not reference.
    fn recover(&self) -> Result<(), StoreError> {
        self.sweep_partials()?;
        let tmp = self.root.join("tmp");
        for path in children(&tmp)? {
            remove_any(&path)?;
        }
        for (dir, object) in [
            ("blobs/sha256", Object::Blob as fn(Digest) -> Object),
            ("layers", Object::Layer as fn(Digest) -> Object),
        ] {
            for marker in children(&self.root.join(dir))? {
                if marker.extension().is_none_or(|extension| extension != PENDING) {
                    continue;
                }
                let hex = marker.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
                if let Some(digest) = Digest::from_hex(hex) {
                    let object = object(digest);
                    if !self.state().index.references(&object) {
                        remove_any(&self.path(&object))?;
                        self.remove_layer_metadata(&object);
                    }
                }
                remove_any(&marker)?;
            }
        }
        Ok(())
    }
}

fn children(dir: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let entries = std::fs::read_dir(dir).map_err(failed("failed to list", dir))?;
    entries.map(|entry| entry.map(|e| e.path()).map_err(failed("failed to list", dir))).collect()
}

fn remove_any(path: &Path) -> Result<(), StoreError> {
    let removed = match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => std::fs::remove_dir_all(path),
        Ok(_) => std::fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    };
    removed.map_err(failed("failed to remove", path))
}

#[cfg(test)]
mod tests;
