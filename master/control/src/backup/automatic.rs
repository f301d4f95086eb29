//! Automatic backups on a master's local disk, which an operator can restore if the Raft log is
//! damaged.
//!
//! They are encrypted with a key derived from the node key, so other nodes cannot use them.

use super::{BackupError, Backups};
use crate::consensus::StateSnapshot;
use crate::store::Store;
use bramble_core::model::Sealed;
use bramble_io::SealingKey;
use bramble_io::backup::{Backup, FileError, open};
use bramble_net::NodeKey;
use bramble_storage::{trim_memory, write_private};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

const DIRECTORY: &str = "master/backups";
const EXTENSION: &str = "backup";
const KEY_PURPOSE: &str = "automatic backups";
const BACKUPS_RETAINED: usize = 3;
/// A backup is written once the state has not changed for `QUIET`, or after `DELAY_MAX`.
const QUIET: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(60);
/// Rate limit that reduces SD card wear: after `BURST` backups, at most one is written per
/// `INTERVAL`.
const BURST: u32 = 20;
const INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The pause after a backup, for each full MiB of its size, up to `INTERVAL`. Backing up a large
/// state takes seconds of CPU time.
const PAUSE_PER_MIB: Duration = Duration::from_secs(30);

/// The automatic backups of one node.
pub struct AutomaticBackups {
    directory: PathBuf,
    key: SealingKey,
}

impl AutomaticBackups {
    pub fn of(data_dir: &Path, key: &NodeKey) -> Self {
        Self { directory: data_dir.join(DIRECTORY), key: key.sealing_key(KEY_PURPOSE) }
    }

    /// Returns the newest intact backup.
    pub fn newest(&self) -> Option<Backup> {
        self.files().iter().rev().find_map(|path| self.read(path).ok())
    }

    /// Writes a backup after the state changes, and a final backup when `stop` is cancelled.
    pub async fn run(self, backups: Arc<Backups>, store: Arc<Store>, stop: CancellationToken) {
        let this = Arc::new(self);
        let mut changes = store.watch_all();
        let mut saved = this.files().last().and_then(|path| index_of(path)).unwrap_or(0);
        // The time at which the burst allowance is fully replenished.
        let mut replenished_at = Instant::now();
        let mut paused_until = Instant::now();
        while !stop.is_cancelled() {
            let due = async {
                // This can only fail if the store is dropped, and this task holds a reference to
                // it.
                let _ = changes.wait_for(|index| *index > saved).await.map(drop);
                let earliest = replenished_at.checked_sub(INTERVAL * BURST);
                sleep_until(earliest.unwrap_or(paused_until).max(paused_until)).await;
                let quiet = async { while timeout(QUIET, changes.changed()).await.is_ok() {} };
                let _busy = timeout(DELAY_MAX, quiet).await;
            };
            stop.run_until_cancelled(due).await;
            let index = *changes.borrow_and_update();
            if index <= saved {
                continue;
            }
            // A failed backup is retried after the next change.
            saved = index;
            replenished_at = replenished_at.max(Instant::now()) + INTERVAL;
            let (this, backups) = (this.clone(), backups.clone());
            let result = tokio::task::spawn_blocking(move || {
                let result = backups
                    .make()
                    .and_then(|backup| this.write(index, &backup).map(|()| backup.len()));
                // A backup briefly needs several times the memory of the state.
                trim_memory();
                result
            });
            match result.await {
                Ok(Ok(bytes)) => {
                    let pause = PAUSE_PER_MIB * u32::try_from(bytes >> 20).unwrap_or(u32::MAX);
                    paused_until = Instant::now() + pause.min(INTERVAL);
                }
                Ok(Err(error)) => {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(error, "failed to write an automatic backup");
                }
                Err(_cancelled) => {}
            }
        }
    }

    /// Writes a backup. Older backups are removed only after the new file has been read back and
    /// verified.
    fn write(&self, index: u64, backup: &[u8]) -> Result<(), BackupError> {
        let path = self.directory.join(format!("{index:020}.{EXTENSION}"));
        let Sealed(sealed) = self.key.seal(&[], backup).map_err(FileError::Seal)?;
        write_private(&path, &sealed).map_err(BackupError::Write)?;
        self.read(&path).inspect_err(|_| drop(fs::remove_file(&path)))?;
        for old in self.files().iter().rev().skip(BACKUPS_RETAINED) {
            let _removed_next_time = fs::remove_file(old);
        }
        Ok(())
    }

    fn read(&self, path: &Path) -> Result<Backup, BackupError> {
        let sealed = Sealed(read_from_disk(path).map_err(BackupError::Read)?);
        let bytes = self.key.open(&[], &sealed).map_err(|_| FileError::Damaged)?;
        let backup = open(bytes.expose(), None)?;
        StateSnapshot::decode(&backup.snapshot)?;
        Ok(backup)
    }

    /// Returns the backup files, oldest first.
    fn files(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let mut files: Vec<_> =
            entries.map(|e| e.path()).filter(|p| index_of(p).is_some()).collect();
        files.sort();
        files
    }
}

fn index_of(path: &Path) -> Option<u64> {
    path.file_stem()
        .filter(|_| path.extension() == Some(EXTENSION.as_ref()))?
        .to_str()?
        .parse()
        .ok()
}

/// Reads a file, bypassing the page cache, which would hide corruption on a failing disk.
fn read_from_disk(path: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    let _only_a_hint =
        posix_fadvise(file.as_raw_fd(), 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}
