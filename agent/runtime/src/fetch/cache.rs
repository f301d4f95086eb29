//! Cache of fetched files by URI, for tasks that set `cache`.
//!
//! The directory holds one file per URI, named by the URI's digest, with LRU eviction. Each task
//! gets a hard link, so it can still read an evicted file. As in Mesos, a cached URI is never
//! requested again: changed content needs a new URI.

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

/// Maximum cache size in bytes (Mesos' default).
const CACHE_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;
/// Maximum number of cached files.
const CACHE_FILES_MAX: usize = 1024;

type DownloadLock = Arc<tokio::sync::Mutex<()>>;

pub(super) struct Cache {
    dir: PathBuf,
    bytes_max: u64,
    files_max: usize,
    download_locks: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Cache {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(dir)?;
        let cache = Self {
            dir: dir.into(),
            bytes_max: CACHE_BYTES_MAX,
            files_max: CACHE_FILES_MAX,
            download_locks: Mutex::default(),
        };
        cache.evict();
        Ok(cache)
    }

    /// Returns the lock that serializes downloads of a URI.
    pub(super) fn download_lock(&self, uri: &str) -> DownloadLock {
        let mut locks = self.download_locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(uri).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = DownloadLock::default();
        locks.insert(uri.to_string(), Arc::downgrade(&lock));
        lock
    }

    /// Hard-links the cached file for a URI to `to`. Returns false on a cache miss.
    pub(super) fn get(&self, uri: &str, to: &Path) -> bool {
        let cached = self.path(uri);
        if std::fs::hard_link(&cached, to).is_err() {
            return false;
        }
        // Ignore errors: the modification time affects only the eviction order.
        let _ = File::open(&cached).and_then(|file| file.set_modified(SystemTime::now()));
        true
    }

    /// Adds a file to the cache. If that fails, the file is downloaded again next time.
    pub(super) fn put(&self, uri: &str, from: &Path) {
        let cached = self.path(uri);
        let _ = std::fs::remove_file(&cached);
        if let Err(error) = std::fs::hard_link(from, &cached) {
            tracing::warn!(%error, "failed to cache fetched file");
        }
        self.evict();
    }

    fn path(&self, uri: &str) -> PathBuf {
        self.dir.join(hex::encode(Sha256::digest(uri.as_bytes())))
    }

    /// Evicts the least recently used files until the cache is within its limits.
    fn evict(&self) {
        let Ok(entries) = std::fs::read_dir(&self.dir) else { return };
        let mut files: Vec<(SystemTime, u64, PathBuf)> = entries
            .flatten()
            .filter_map(|entry| {
                let metadata = entry.metadata().ok()?;
                Some((metadata.modified().ok()?, metadata.len(), entry.path()))
            })
            .collect();
        files.sort();
        let mut bytes: u64 = files.iter().map(|(_, bytes, _)| bytes).sum();
        let mut count = files.len();
        for (_, size, path) in files {
            if bytes <= self.bytes_max && count <= self.files_max {
                return;
            }
            if std::fs::remove_file(&path).is_ok() {
                bytes -= size;
                count -= 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn evicts_least_recently_used_and_keeps_hard_links() {
        let dir = tempfile::tempdir().unwrap();
        let mut cache = Cache::open(&dir.path().join("cache")).unwrap();
        cache.bytes_max = 10;
        let file = dir.path().join("file");
        let age = |uri: &str, seconds| {
            let at = SystemTime::now() - Duration::from_secs(seconds);
            File::open(cache.path(uri)).unwrap().set_modified(at).unwrap();
        };
        for (uri, seconds) in [("a", 30), ("b", 20)] {
            let _ = std::fs::remove_file(&file);
            std::fs::write(&file, "12345").unwrap();
            cache.put(uri, &file);
            age(uri, seconds);
        }
        let linked = dir.path().join("taken");
        assert!(cache.get("a", &linked), "this hit leaves b as the least recently used");
        std::fs::remove_file(&file).unwrap();
        std::fs::write(&file, "1").unwrap();
        cache.put("c", &file);
        let is_cached = |uri: &str| cache.path(uri).exists();
        assert_eq!((is_cached("a"), is_cached("b"), is_cached("c")), (true, false, true));
        cache.bytes_max = 0;
        cache.evict();
        assert!(!cache.get("a", &dir.path().join("again")));
        assert_eq!(std::fs::read(&linked).unwrap(), b"12345");
    }

    #[tokio::test]
    async fn downloads_of_a_uri_are_serialized() {
        let dir = tempfile::tempdir().unwrap();
        let cache = Cache::open(dir.path()).unwrap();
        let first = cache.download_lock("u");
        let guard = first.lock().await;
        assert!(cache.download_lock("u").try_lock().is_err());
        assert!(cache.download_lock("v").try_lock().is_ok());
        drop(guard);
        assert!(cache.download_lock("u").try_lock().is_ok());
    }
}
