//! Stores files that clients upload to this node for tasks to fetch (`--artifact-store`).
//!
//! This module owns `<data>/artifacts`. Uploads are written to `incoming` and moved to their path
//! under `files` when complete, so partial files are never visible. Artifacts are local to this
//! node and are not replicated to other masters.

use bramble_storage::Pacer;
use parking_lot::Mutex;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use thiserror::Error;
use tokio::io::AsyncWriteExt;

/// Maximum size of an artifact in bytes.
pub const ARTIFACT_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// Maximum total size of all artifacts in bytes.
pub const ARTIFACTS_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Minimum size charged against the quota per file, which also limits the number of empty files.
const FILE_BYTES_MIN: u64 = 4096;
/// Maximum length of a path, and of a path segment, in bytes.
const PATH_BYTES_MAX: usize = 1024;
const PART_BYTES_MAX: usize = 200;

#[derive(Debug, Error)]
pub enum ArtifactError {
    #[error(
        "invalid artifact path '{0}': use segments of up to {PART_BYTES_MAX} bytes that are \
         separated by single slashes and do not start with a dot"
    )]
    Path(String),
    #[error("artifact exceeds the limit of {ARTIFACT_BYTES_MAX} bytes")]
    TooLarge,
    #[error(
        "the artifact store on this node has reached its limit of {ARTIFACTS_BYTES_MAX} \
         bytes. Delete some artifacts"
    )]
    Full,
    #[error("Artifact '{0}' does not exist")]
    Unknown(ArtifactPath),
    #[error("'{0}' conflicts with the path of another artifact")]
    Taken(ArtifactPath),
    #[error("failed to {doing} an artifact")]
    Io {
        doing: &'static str,
        #[source]
        source: io::Error,
    },
}

fn io_error(doing: &'static str) -> impl FnOnce(io::Error) -> ArtifactError {
    move |source| ArtifactError::Io { doing, source }
}

/// A relative path that cannot escape the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArtifactPath(String);

impl ArtifactPath {
    /// Parses a relative path.
    ///
    /// # Errors
    /// [`ArtifactError::Path`] if a segment is `..`, hidden, empty or too long.
    pub fn parse(text: &str) -> Result<Self, ArtifactError> {
        let is_valid = |part: &str| {
            !part.is_empty()
                && part.len() <= PART_BYTES_MAX
                && !part.starts_with('.')
                && !part.contains(['\\', '\0'])
                && !part.chars().any(char::is_control)
        };
        if text.len() > PATH_BYTES_MAX || !text.split('/').all(is_valid) {
            return Err(ArtifactError::Path(text.chars().take(PART_BYTES_MAX).collect()));
        }
        Ok(Self(text.to_string()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ArtifactPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A node's artifact store.
#[derive(Debug)]
pub struct Artifacts {
    files: PathBuf,
    incoming: PathBuf,
    /// Bytes charged against the quota, including uploads in progress.
    used: AtomicU64,
    next: AtomicU64,
    /// Held while directories are created or removed.
    tree: Mutex<()>,
}

impl Artifacts {
    /// Opens the store in `dir`, creating the directory if needed and removing incomplete uploads.
    ///
    /// # Errors
    /// The directory cannot be created or read.
    pub fn open(dir: &Path) -> io::Result<Self> {
        let (files, incoming) = (dir.join("files"), dir.join("incoming"));
        match fs::remove_dir_all(&incoming) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => fs::create_dir_all(&incoming)?,
        }
        fs::create_dir_all(&files)?;
        let used = AtomicU64::new(charged_bytes_in(&files)?);
        Ok(Self { files, incoming, used, next: AtomicU64::new(0), tree: Mutex::new(()) })
    }

    /// Starts an upload.
    ///
    /// # Errors
    /// The store or the disk is full.
    pub async fn begin(self: &Arc<Self>) -> Result<Incoming, ArtifactError> {
        self.reserve(FILE_BYTES_MIN)?;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let path = self.incoming.join(number.to_string());
        let mut incoming = Incoming {
            store: self.clone(),
            path,
            file: None,
            bytes: 0,
            committed: false,
            pacer: Pacer::default(),
        };
        let file = tokio::fs::File::create(&incoming.path).await;
        incoming.file = Some(file.map_err(io_error("create"))?);
        Ok(incoming)
    }

    /// Opens an artifact and returns the file with its length.
    ///
    /// # Errors
    /// The artifact does not exist or cannot be read.
    pub async fn read(&self, path: &ArtifactPath) -> Result<(tokio::fs::File, u64), ArtifactError> {
        let unknown = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
                ArtifactError::Unknown(path.clone())
            }
            _ => ArtifactError::Io { doing: "open", source: error },
        };
        let file = tokio::fs::File::open(self.file_path(path)).await.map_err(unknown)?;
        let metadata = file.metadata().await.map_err(io_error("read"))?;
        if metadata.is_file() {
            Ok((file, metadata.len()))
        } else {
            Err(ArtifactError::Unknown(path.clone()))
        }
    }

    /// Removes an artifact and any directories that become empty.
    ///
    /// # Errors
    /// The artifact does not exist or cannot be removed.
    pub fn remove(&self, path: &ArtifactPath) -> Result<(), ArtifactError> {
        let _tree = self.tree.lock();
        let file_path = self.file_path(path);
        let length = file_length(&file_path).ok_or_else(|| ArtifactError::Unknown(path.clone()))?;
        fs::remove_file(&file_path).map_err(io_error("remove"))?;
        self.release(charged_bytes(length));
        let ancestors_in_store = file_path.ancestors().skip(1).take_while(|dir| *dir != self.files);
        for directory in ancestors_in_store {
            // Stop at the first directory that is not empty.
            if fs::remove_dir(directory).is_err() {
                break;
            }
        }
        Ok(())
    }

    fn file_path(&self, path: &ArtifactPath) -> PathBuf {
        self.files.join(path.as_str())
    }

    fn reserve(&self, bytes: u64) -> Result<(), ArtifactError> {
        let before = self.used.fetch_add(bytes, Ordering::Relaxed);
        if before.saturating_add(bytes) > ARTIFACTS_BYTES_MAX {
            self.release(bytes);
            return Err(ArtifactError::Full);
        }
        Ok(())
    }

    fn release(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Moves a completed upload to its path. Returns whether it replaced an existing artifact.
    fn commit(&self, from: &Path, path: &ArtifactPath) -> Result<bool, ArtifactError> {
        let _tree = self.tree.lock();
        let destination = self.file_path(path);
        let parent = destination.parent().unwrap_or(&self.files);
        let map_conflict = |error: io::Error| match error.kind() {
            io::ErrorKind::NotADirectory
            | io::ErrorKind::IsADirectory
            | io::ErrorKind::AlreadyExists
            | io::ErrorKind::DirectoryNotEmpty => ArtifactError::Taken(path.clone()),
            _ => ArtifactError::Io { doing: "store", source: error },
        };
        fs::create_dir_all(parent).map_err(map_conflict)?;
        let replaced = file_length(&destination);
        fs::rename(from, &destination).map_err(map_conflict)?;
        File::open(parent).and_then(|dir| dir.sync_all()).map_err(io_error("store"))?;
        self.release(replaced.map_or(0, charged_bytes));
        Ok(replaced.is_some())
    }
}

/// An upload in progress. The file is deleted if this is dropped before it is committed.
pub struct Incoming {
    store: Arc<Artifacts>,
    path: PathBuf,
    file: Option<tokio::fs::File>,
    bytes: u64,
    committed: bool,
    pacer: Pacer,
}

impl Incoming {
    /// Appends a chunk to the file.
    ///
    /// # Errors
    /// The file is too large, the store is full, or the write fails.
    pub async fn write(&mut self, chunk: &[u8]) -> Result<(), ArtifactError> {
        let after = self.bytes + chunk.len() as u64;
        if after > ARTIFACT_BYTES_MAX {
            return Err(ArtifactError::TooLarge);
        }
        self.store.reserve(charged_bytes(after) - charged_bytes(self.bytes))?;
        self.bytes = after;
        let Some(file) = &mut self.file else { return Ok(()) };
        file.write_all(chunk).await.map_err(io_error("write"))?;
        self.pacer.wrote(chunk.len(), file.sync_data()).await.map_err(io_error("write"))
    }

    /// Stores the file as an artifact. Returns whether it replaced an existing artifact.
    ///
    /// # Errors
    /// The path conflicts with a directory, or the write fails.
    pub async fn commit(mut self, path: ArtifactPath) -> Result<bool, ArtifactError> {
        if let Some(mut file) = self.file.take() {
            file.flush().await.map_err(io_error("write"))?;
            file.sync_all().await.map_err(io_error("write"))?;
        }
        let (store, from) = (self.store.clone(), self.path.clone());
        let committed = tokio::task::spawn_blocking(move || store.commit(&from, &path)).await;
        let committed = committed.map_err(|error| ArtifactError::Io {
            doing: "store",
            source: io::Error::other(error),
        })?;
        self.committed = committed.is_ok();
        committed
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if !self.committed {
            self.store.release(charged_bytes(self.bytes));
            // If this fails, the file is removed at the next startup.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn charged_bytes(length: u64) -> u64 {
    length.max(FILE_BYTES_MIN)
}

/// Returns the length of the file at `path`, if it exists.
fn file_length(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().filter(fs::Metadata::is_file).map(|metadata| metadata.len())
}

fn charged_bytes_in(dir: &Path) -> io::Result<u64> {
    let mut total = 0;
    let mut pending = vec![dir.to_path_buf()];
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            match entry.metadata()? {
                metadata if metadata.is_dir() => pending.push(entry.path()),
                metadata => total += charged_bytes(metadata.len()),
            }
        }
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> ArtifactPath {
        ArtifactPath::parse(text).unwrap()
    }

    async fn put(store: &Arc<Artifacts>, at: &str, bytes: &[u8]) -> Result<bool, ArtifactError> {
        let mut incoming = store.begin().await?;
        incoming.write(bytes).await?;
        incoming.commit(path(at)).await
    }

    #[test]
    fn paths_cannot_escape_the_store() {
        for valid in ["a", "a/b.tgz", "a b/ü", "x..y"] {
            assert!(ArtifactPath::parse(valid).is_ok(), "{valid}");
        }
        let too_long = "x".repeat(PART_BYTES_MAX + 1);
        let deep = "x/".repeat(PATH_BYTES_MAX) + "x";
        for invalid in [
            "", "/a", "a/", "a//b", "..", "a/../b", ".hidden", "a\\b", "a\nb", "a\0", &too_long,
            &deep,
        ] {
            assert!(
                matches!(ArtifactPath::parse(invalid), Err(ArtifactError::Path(_))),
                "{invalid:?}"
            );
        }
    }

    #[tokio::test]
    async fn uploads_are_atomic_and_removal_cleans_up() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Artifacts::open(dir.path()).unwrap());
        assert!(!put(&store, "a/b/c.txt", b"one").await.unwrap());
        assert!(put(&store, "a/b/c.txt", &[7; 10_000]).await.unwrap());
        assert_eq!(store.read(&path("a/b/c.txt")).await.unwrap().1, 10_000);
        assert_eq!(store.used.load(Ordering::Relaxed), 10_000);
        for conflicting in ["a", "a/b", "a/b/c.txt/d"] {
            let error = put(&store, conflicting, b"x").await.unwrap_err();
            assert!(matches!(error, ArtifactError::Taken(_)), "{conflicting}: {error}");
            let unknown = store.read(&path(conflicting)).await.unwrap_err();
            assert!(matches!(unknown, ArtifactError::Unknown(_)), "{conflicting}: {unknown}");
        }
        let mut aborted = store.begin().await.unwrap();
        aborted.write(b"half").await.unwrap();
        drop(aborted);
        assert_eq!(store.used.load(Ordering::Relaxed), 10_000);
        let reopened = Arc::new(Artifacts::open(dir.path()).unwrap());
        assert_eq!(reopened.used.load(Ordering::Relaxed), 10_000);
        reopened.remove(&path("a/b/c.txt")).unwrap();
        assert!(matches!(reopened.remove(&path("a/b/c.txt")), Err(ArtifactError::Unknown(_))));
        assert_eq!(reopened.used.load(Ordering::Relaxed), 0);
        for subdir in [&reopened.files, &reopened.incoming] {
            assert_eq!(fs::read_dir(subdir).unwrap().count(), 0, "{}", subdir.display());
        }
    }

    #[tokio::test]
    async fn storage_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Artifacts::open(dir.path()).unwrap());
        store.used.store(ARTIFACTS_BYTES_MAX - 2 * FILE_BYTES_MIN, Ordering::Relaxed);
        let mut incoming = store.begin().await.unwrap();
        incoming.write(&[0; 2 * FILE_BYTES_MIN as usize]).await.unwrap();
        assert!(matches!(incoming.write(b"x").await, Err(ArtifactError::Full)));
        assert!(matches!(store.begin().await, Err(ArtifactError::Full)));
        drop(incoming);
        store.begin().await.unwrap();
        let mut large = store.begin().await.unwrap();
        large.bytes = ARTIFACT_BYTES_MAX;
        store.used.store(large.bytes, Ordering::Relaxed);
        assert!(matches!(large.write(b"x").await, Err(ArtifactError::TooLarge)));
    }
}
