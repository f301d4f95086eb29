//! Partially fetched blobs in `partial/`. They survive failures and restarts, so a transfer can
//! resume from any peer or from the registry.
//!
//! Their content is trusted only once the digest of the whole blob matches.

use super::growing::{GrowingFile, Growth, follow};
use super::{BlobWriter, Object, Staged, Store, StoreError, children, failed, remove_any};
use crate::budget::Budget;
use crate::digest::{Digest, Hasher};
use crate::writeback::Submitted;
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// Maximum number of retained files. The least recently written are removed first.
const PARTIALS_MAX: usize = 256;
/// Age at which a partial file is removed. Measured by the wall clock, since a wrong clock only
/// restarts a transfer.
const STALE_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Maximum time to wait for a previous writer to release the file.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between attempts to lock a file.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);
const READ_BUFFER_BYTES: usize = 128 * 1024;

/// A blob that is being written, by one writer at a time.
pub(crate) struct Partial {
    writer: BlobWriter,
    /// Whether the file already had content, from any peer, when it was opened.
    resumed: bool,
    /// Opened separately, because copies of the writer's descriptor outlive it while the disk is busy.
    lock: File,
    growth: Option<Growth>,
}

impl Partial {
    /// Opens or creates a blob's partial file, and hashes any existing content.
    pub(crate) fn open(store: &Store, blob: &Digest) -> Result<Partial, StoreError> {
        let path = store.partial_path(blob);
        let (lock, mut file) = (lock(&path)?, open(&path)?);
        let (hasher, size) = hash(&mut file).map_err(failed("failed to read", &path))?;
        let writer = BlobWriter { file, path, hasher, size, submitted: Submitted(size) };
        Ok(Partial { writer, resumed: size > 0, lock, growth: None })
    }

    pub(crate) fn write(&mut self, bytes: &[u8], budget: &Budget) -> Result<(), StoreError> {
        self.writer.write(bytes, budget)?;
        self.growth.iter().for_each(|growth| growth.report(self.writer.size));
        Ok(())
    }

    /// Returns a reader of the bytes as they arrive. A resumed transfer has none, so that failing
    /// attempts do not unpack the same bytes again and again.
    pub(crate) fn follow(&mut self, total_bytes: u64) -> Result<Option<GrowingFile>, StoreError> {
        if self.resumed {
            return Ok(None);
        }
        let (growth, reader) = follow(open(&self.writer.path)?, total_bytes);
        self.growth = Some(growth);
        Ok(Some(reader))
    }

    pub(crate) fn size(&self) -> u64 {
        self.writer.size
    }

    pub(crate) fn is_resumed(&self) -> bool {
        self.resumed
    }

    /// Truncates the file to restart the transfer.
    pub(crate) fn restart(self) -> Result<Partial, StoreError> {
        drop(self.growth);
        let BlobWriter { mut file, path, .. } = self.writer;
        let emptied = file.set_len(0).and_then(|()| io::Seek::rewind(&mut file));
        emptied.map_err(failed("failed to truncate", &path))?;
        let writer =
            BlobWriter { file, path, hasher: Hasher::new(), size: 0, submitted: Submitted(0) };
        Ok(Partial { writer, resumed: false, lock: self.lock, growth: None })
    }

    /// Returns the digest of the content written so far.
    pub(crate) fn digest(&self) -> Digest {
        self.writer.hasher.clone().finish()
    }

    /// Finishes writing. The file stays in `partial/` until it is published.
    pub(crate) fn finish(self) -> Staged {
        self.writer.finish()
    }
}

fn open(path: &Path) -> Result<File, StoreError> {
    let file = File::options().create(true).truncate(false).read(true).write(true).open(path);
    file.map_err(failed("failed to open", path))
}

/// Opens and locks the file. A cancelled transfer may still be writing its last chunk.
fn lock(path: &Path) -> Result<File, StoreError> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        let file = open(path)?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(file),
            Err(Errno::WOULDBLOCK) if Instant::now() < deadline => {
                std::thread::sleep(LOCK_RETRY_DELAY)
            }
            Err(error) => return Err(failed("failed to lock", path)(error.into())),
        }
    }
}

/// Hashes a file to its end, and leaves the cursor there.
fn hash(file: &mut File) -> io::Result<(Hasher, u64)> {
    let (mut hasher, mut size) = (Hasher::new(), 0);
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok((hasher, size)),
            Ok(count) => {
                hasher.update(&buffer[..count]);
                size += count as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

impl Store {
    pub(crate) fn partial_path(&self, blob: &Digest) -> PathBuf {
        self.root.join("partial").join(blob.hex())
    }

    /// Removes abandoned partial files. Claimed blobs are in use and are skipped.
    pub(crate) fn sweep_partials(&self) -> Result<(), StoreError> {
        let now = SystemTime::now();
        let mut retained: Vec<(SystemTime, PathBuf)> = Vec::new();
        for path in children(&self.root.join("partial"))? {
            if self.is_claimed(&path) {
                continue;
            }
            let modified = path.symlink_metadata().and_then(|m| m.modified()).unwrap_or(now);
            let age = now.duration_since(modified).unwrap_or_default();
            if age > STALE_AFTER { remove_any(&path)? } else { retained.push((modified, path)) }
        }
        retained.sort();
        let excess = retained.len().saturating_sub(PARTIALS_MAX);
        retained[..excess].iter().try_for_each(|(_, path)| remove_any(path))
    }

    /// Removes a blob that is corrupt or does not fit.
    pub(crate) fn discard_partial(&self, blob: &Digest) {
        let _usually_absent = std::fs::remove_file(self.partial_path(blob));
    }

    fn is_claimed(&self, path: &Path) -> bool {
        let hex = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(digest) = Digest::from_hex(hex) else { return false };
        self.state().claims.contains_key(&Object::Blob(digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(partial: &mut Partial, bytes: &[u8]) {
        partial.write(bytes, &Budget::new(1 << 20, std::path::Path::new("/"))).unwrap();
    }

    #[test]
    fn resumes_after_restart_and_verifies_only_when_complete() {
        let dir = tempfile::tempdir().unwrap();
        let blob = Digest::of(b"hello world");
        let store = Store::open(dir.path()).unwrap();
        let mut partial = Partial::open(&store, &blob).unwrap();
        assert!(!partial.is_resumed());
        write(&mut partial, b"hello ");
        assert!(Partial::open(&store, &blob).is_err(), "one writer at a time");
        drop(partial);
        drop(store);

        let store = Store::open(dir.path()).unwrap();
        let mut partial = Partial::open(&store, &blob).unwrap();
        assert_eq!((partial.size(), partial.is_resumed()), (6, true));
        assert_ne!(partial.digest(), blob, "the blob is incomplete");
        write(&mut partial, b"world");
        assert_eq!(partial.digest(), blob);
        let staged = partial.finish();
        assert_eq!(std::fs::read(&staged.path).unwrap(), b"hello world");

        let partial = Partial::open(&store, &blob).unwrap().restart().unwrap();
        assert_eq!((partial.size(), partial.is_resumed()), (0, false));
        assert_eq!(std::fs::read(&staged.path).unwrap(), b"");
    }

    #[test]
    fn abandoned_partials_are_removed_oldest_first() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let now = SystemTime::now();
        let path = |n: usize| store.partial_path(&Digest::of(n.to_string().as_bytes()));
        let make = |n: usize, age: Duration| {
            let file = File::create(path(n)).unwrap();
            file.set_modified(now - age).unwrap();
        };
        for n in 0..PARTIALS_MAX + 3 {
            make(n, Duration::from_secs(10_000 - n as u64));
        }
        make(1000, STALE_AFTER + Duration::from_secs(9));
        make(1001, STALE_AFTER + Duration::from_secs(9));
        store.claim(&Object::Blob(Digest::of(b"1001")));
        store.sweep_partials().unwrap();
        let exists = |n| path(n).exists();
        assert_eq!((exists(0), exists(1), exists(2), exists(3)), (false, false, false, true));
        assert_eq!((exists(1000), exists(1001)), (false, true));
    }
}
