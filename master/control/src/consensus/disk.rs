//! An ordered, atomic, durable map of small values. This is the only module in this crate that uses
//! sled.
//!
//! Three properties of sled 0.34 determine the design:
//!
//! - Its `flush` only calls `sync_file_range`, which protects against a process crash but not
//!   against power loss. Each flush is therefore followed by `fdatasync` on a second file
//!   descriptor.
//! - A page larger than a quarter of a segment (128 KiB) is stored outside the log, in a separate
//!   file that is never synced. A leaf holds up to 17 values before it splits, and the whole leaf
//!   must stay below that size, hence [`VALUE_BYTES_MAX`].
//! - All databases of a process share one lock, which a flush holds while it waits for the disk. Even
//!   a read may therefore block, and must not run on a thread of the async runtime.

use super::blocking;
use super::watermark::Watermark;
use bramble_storage::{
    Reserve, StoreFile, SyncTimer, WatermarkFile, is_read_failure, prepare_store,
};
use parking_lot::{Mutex, MutexGuard};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum value size in bytes. 17 values with their keys take 75 KB, well below sled's 128 KiB
/// threshold.
pub(super) const VALUE_BYTES_MAX: usize = 4 * 1024;
/// Size of sled's page cache in bytes. It can be small because log entries are only read right
/// after they are written, or at startup.
const CACHE_BYTES: u64 = 1024 * 1024;

#[derive(Debug, Error)]
pub enum DiskError {
    #[error("failed to open the store in {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: sled::Error,
    },
    #[error("failed to open {path} for syncing")]
    OpenToSync {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to read from the store")]
    Read(#[source] sled::Error),
    #[error("failed to write to the store")]
    Write(#[source] sled::Error),
    #[error("failed to flush the store")]
    Flush(#[source] sled::Error),
    #[error("failed to sync the store")]
    Sync(#[source] io::Error),
    #[error("a value of {bytes} bytes exceeds the limit of {VALUE_BYTES_MAX}")]
    ValueTooLarge { bytes: usize },
    /// After a failure, every operation fails until a restart. A failed fsync leaves the disk
    /// contents unknown, and a later successful fsync would not prove that the earlier pages were
    /// written.
    #[error("the store is unavailable after an earlier failure")]
    FailedEarlier(#[source] Arc<DiskError>),
    #[error("the store was closed during a read or write")]
    Closed,
}

impl DiskError {
    /// Returns whether the error indicates that the store's files are damaged.
    pub fn is_damage(&self) -> bool {
        match self {
            DiskError::Open { source, .. } | DiskError::Read(source) => match source {
                sled::Error::Io(error) => is_read_failure(error),
                _ => true,
            },
            _ => false,
        }
    }
}

/// A batch of changes that is applied atomically, even across a crash.
#[derive(Default)]
pub(super) struct Changes {
    /// Keys and their new values, in order. `None` removes the key.
    pub changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    too_large: Option<usize>,
}

impl Changes {
    pub fn put(&mut self, key: &[u8], value: Vec<u8>) {
        if value.len() > VALUE_BYTES_MAX {
            self.too_large = Some(value.len());
        }
        self.changes.push((key.to_vec(), Some(value)));
    }

    pub fn remove(&mut self, key: &[u8]) {
        self.changes.push((key.to_vec(), None));
    }

    fn apply(self, db: &sled::Db) -> sled::Result<()> {
        // A batch costs an extra disk write for its header, and one change is atomic anyway.
        if let [(key, Some(value))] = &self.changes[..] {
            return db.insert(key, value.as_slice()).map(drop);
        }
        let mut batch = sled::Batch::default();
        for (key, value) in self.changes {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        db.apply_batch(batch)
    }
}

/// The writes in progress.
#[derive(Clone, Copy)]
struct Writes {
    count: usize,
    /// When the disk last made progress.
    since: Instant,
}

/// Counts as a write in progress until it is dropped.
struct WriteGuard(watch::Sender<Writes>);

impl WriteGuard {
    fn new(writes: &watch::Sender<Writes>) -> Self {
        writes.send_modify(|writes| {
            let since = if writes.count == 0 { Instant::now() } else { writes.since };
            *writes = Writes { count: writes.count + 1, since };
        });
        Self(writes.clone())
    }
}

impl Drop for WriteGuard {
    fn drop(&mut self) {
        self.0.send_modify(|writes| {
            *writes = Writes { count: writes.count - 1, since: Instant::now() }
        });
    }
}

type Recorded = Option<(WatermarkFile, Watermark)>;

/// The storage backend of the map.
enum DiskBackend {
    Sled {
        db: sled::Db,
        file: StoreFile,
        reserve: Option<Reserve>,
    },
    #[cfg(feature = "simulation")]
    Memory(Arc<super::simulated::FakeDisk>),
}

pub(super) struct Disk {
    backend: DiskBackend,
    writes: watch::Sender<Writes>,
    failed: OnceLock<Arc<DiskError>>,
    /// The watermark of all writes, including those that are not synced yet.
    watermark: Mutex<Watermark>,
    /// The watermark file and the last watermark written to it. Locked for the whole of a sync.
    recorded: Mutex<Recorded>,
    /// A sync waits while this is locked.
    #[cfg(test)]
    pub pause: Arc<tokio::sync::RwLock<()>>,
    #[cfg(test)]
    pub fail_syncs: std::sync::atomic::AtomicBool,
    #[cfg(test)]
    pub syncs: std::sync::atomic::AtomicU64,
}

impl Disk {
    /// Opens or creates the store in `dir`.
    pub fn open(dir: &Path, reserve: Option<Reserve>) -> Result<Self, DiskError> {
        #[cfg(feature = "simulation")]
        if let Some(fake_disk) = super::simulated::fake_disk(dir) {
            return Ok(Self::with_backend(DiskBackend::Memory(fake_disk)));
        }
        let open = |path: &Path| {
            sled::Config::new()
                .path(path)
                .cache_capacity(CACHE_BYTES)
                .mode(sled::Mode::LowSpace)
                // Disable automatic flushes so that an idle voter writes nothing.
                .flush_every_ms(None)
                .open()
        };
        let db = match &reserve {
            Some(reserve) => reserve.open(dir, open),
            None => prepare_store(dir).map_err(sled::Error::from).and_then(|()| open(dir)),
        };
        let db = db.map_err(|source| DiskError::Open { path: dir.to_path_buf(), source })?;
        db.flush().map_err(DiskError::Flush)?;
        let opened = |path: PathBuf| {
            File::open(&path).map_err(|source| DiskError::OpenToSync { path, source })
        };
        let file = StoreFile::open(dir)
            .map_err(|source| DiskError::OpenToSync { path: dir.to_path_buf(), source })?;
        // The directory entries of sled's files must survive power loss too.
        for path in [dir.join("conf"), dir.to_path_buf()] {
            opened(path)?.sync_all().map_err(DiskError::Sync)?;
        }
        file.sync().map_err(DiskError::Sync)?;
        Ok(Self::with_backend(DiskBackend::Sled { db, file, reserve }))
    }

    fn with_backend(backend: DiskBackend) -> Self {
        Self {
            backend,
            writes: watch::Sender::new(Writes { count: 0, since: Instant::now() }),
            failed: OnceLock::new(),
            watermark: Mutex::default(),
            recorded: Mutex::default(),
            #[cfg(test)]
            pause: Arc::default(),
            #[cfg(test)]
            fail_syncs: Default::default(),
            #[cfg(test)]
            syncs: Default::default(),
        }
    }

    pub fn watermark(&self) -> Watermark {
        lock(&self.watermark).clone()
    }

    /// Changes the watermark. The next sync records it.
    pub fn mark(&self, change: impl FnOnce(&mut Watermark)) {
        change(&mut lock(&self.watermark));
    }

    /// Records the watermark in `file`, now and after every sync.
    pub fn record_in(&self, mut file: WatermarkFile) -> io::Result<()> {
        let watermark = self.watermark();
        file.write(&watermark)?;
        self.sync_watermark(&file)?;
        *lock(&self.recorded) = Some((file, watermark));
        Ok(())
    }

    /// Records a watermark whose writes have been synced.
    fn record(&self, recorded: &mut Recorded, watermark: Watermark) -> Result<(), DiskError> {
        let Some((file, last)) = recorded.as_mut().filter(|(_, last)| *last != watermark) else {
            return Ok(());
        };
        file.write(&watermark).and_then(|()| self.sync_watermark(file)).map_err(DiskError::Sync)?;
        *last = watermark;
        Ok(())
    }

    fn sync_watermark(&self, file: &WatermarkFile) -> io::Result<()> {
        match &self.backend {
            DiskBackend::Sled { .. } => file.sync(),
            #[cfg(feature = "simulation")]
            DiskBackend::Memory(_) => Ok(()),
        }
    }

    /// Applies `changes`. They are readable immediately and durable after the next sync.
    pub fn write(&self, changes: Changes) -> Result<(), DiskError> {
        self.check()?;
        if let Some(bytes) = changes.too_large {
            return Err(DiskError::ValueTooLarge { bytes });
        }
        match &self.backend {
            DiskBackend::Sled { db, .. } => {
                changes.apply(db).map_err(|e| self.fail(DiskError::Write(e)))
            }
            #[cfg(feature = "simulation")]
            DiskBackend::Memory(fake_disk) => {
                fake_disk.write(changes.changes);
                Ok(())
            }
        }
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.check()?;
        match &self.backend {
            DiskBackend::Sled { db, .. } => {
                Ok(db.get(key).map_err(DiskError::Read)?.map(|v| v.to_vec()))
            }
            #[cfg(feature = "simulation")]
            DiskBackend::Memory(fake_disk) => Ok(fake_disk.get(key)),
        }
    }

    /// Returns the keys and values from `from` (inclusive) to `to` (exclusive), in key order.
    pub fn scan(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<(Vec<u8>, Vec<u8>), DiskError>> + use<> {
        match &self.backend {
            DiskBackend::Sled { db, .. } => {
                let pairs = db
                    .range(from..to)
                    .map(|kv| kv.map(|(k, v)| (k.to_vec(), v.to_vec())).map_err(DiskError::Read));
                #[cfg(feature = "simulation")]
                let pairs = super::simulated::Pairs::Real(pairs);
                pairs
            }
            #[cfg(feature = "simulation")]
            DiskBackend::Memory(fake_disk) => {
                super::simulated::Pairs::Memory(fake_disk.scan(from, to))
            }
        }
    }

    /// Runs `write` off the runtime's threads, and returns once its changes are durable.
    pub async fn commit<E: From<DiskError> + Send + 'static>(
        self: &Arc<Self>,
        write: impl FnOnce() -> Result<(), E> + Send + 'static,
    ) -> Result<(), E> {
        let (disk, _writing) = (self.clone(), WriteGuard::new(&self.writes));
        #[cfg(test)]
        drop(self.pause.read().await);
        #[cfg(feature = "simulation")]
        if let DiskBackend::Memory(fake_disk) = &self.backend {
            write()?;
            let _one_at_a_time = fake_disk.syncing.lock().await;
            let watermark = self.watermark();
            fake_disk.sync().await;
            return Ok(self.record(&mut lock(&self.recorded), watermark)?);
        }
        let work = move || {
            let _timer = SyncTimer::start();
            write()?;
            disk.check()?;
            Ok(disk.flush_and_sync().map_err(|error| disk.fail(error))?)
        };
        blocking::run(work).await.unwrap_or_else(|_| Err(DiskError::Closed.into()))
    }

    /// Waits until all earlier writes are durable.
    pub async fn sync(self: &Arc<Self>) -> Result<(), DiskError> {
        self.commit(|| Ok(())).await
    }

    /// Like [`Disk::sync`], but writes to the disk even if nothing has changed.
    pub async fn rewrite_watermark(self: &Arc<Self>) -> Result<(), DiskError> {
        let disk = self.clone();
        self.commit(move || match lock(&disk.recorded).as_mut() {
            Some((file, last)) => {
                file.write(last).and_then(|()| disk.sync_watermark(file)).map_err(DiskError::Sync)
            }
            None => Ok(()),
        })
        .await
    }

    pub fn is_writing(&self) -> bool {
        self.writes.borrow().count > 0
    }

    /// Returns for how long the current write has been in progress.
    pub fn writing_for(&self) -> Duration {
        let writes = *self.writes.borrow();
        if writes.count > 0 { writes.since.elapsed() } else { Duration::ZERO }
    }

    pub async fn wait_until_idle(&self) {
        // This cannot fail, because `self` has the sender.
        let _ = self.writes.subscribe().wait_for(|writes| writes.count == 0).await;
    }

    /// Returns once a write has been in progress for `duration`.
    pub async fn wait_until_writing_for(&self, duration: Duration) {
        while self.writing_for() < duration {
            let _ = self.writes.subscribe().wait_for(|writes| writes.count > 0).await;
            tokio::time::sleep(duration.saturating_sub(self.writing_for())).await;
        }
    }

    fn fail(&self, error: DiskError) -> DiskError {
        DiskError::FailedEarlier(self.failed.get_or_init(|| Arc::new(error)).clone())
    }

    fn flush_and_sync(&self) -> Result<(), DiskError> {
        #[cfg(test)]
        {
            use std::sync::atomic::Ordering;
            self.syncs.fetch_add(1, Ordering::SeqCst);
            if self.fail_syncs.load(Ordering::SeqCst) {
                return Err(DiskError::Sync(io::Error::from(io::ErrorKind::StorageFull)));
            }
        }
        match &self.backend {
            DiskBackend::Sled { db, file, reserve } => {
                let mut recorded = lock(&self.recorded);
                // Read the watermark before the flush, so that it only covers writes that the flush
                // includes.
                let watermark = self.watermark();
                db.flush().map_err(DiskError::Flush)?;
                reserve.iter().for_each(Reserve::refill);
                file.sync().map_err(DiskError::Sync)?;
                self.record(&mut recorded, watermark)
            }
            #[cfg(feature = "simulation")]
            DiskBackend::Memory(_) => Ok(()),
        }
    }

    fn check(&self) -> Result<(), DiskError> {
        match self.failed.get() {
            Some(error) => Err(DiskError::FailedEarlier(error.clone())),
            None => Ok(()),
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.failed.get().is_some() {
            // Leak the database, because dropping it would fsync again and panic on failure.
            match &self.backend {
                DiskBackend::Sled { db, .. } => std::mem::forget(db.clone()),
                #[cfg(feature = "simulation")]
                DiskBackend::Memory(_) => {}
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Syncs a directory to make its entries durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Creates `dir` and syncs its parent, so that the new directory is durable.
pub(super) fn create_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent),
        _ => Ok(()),
    }
}
