//! Automatic backups on a master's local disk, which an operator can restore if the Raft log is
//! damaged.
//!
//! They are encrypted with a key derived from the node key, so other nodes cannot use them. A file has the
//! compressed stream of a frame with the [`Backup`]'s keys, and then of the state. Neither writing nor
//! verifying it holds the encoded state in memory.

use super::{BackupError, Backups};
use crate::consensus::StateSnapshot;
use crate::store::Store;
use bramble_core::model::Sealed;
use bramble_io::SealingKey;
use bramble_io::backup::{Backup, FileError, open};
use bramble_io::sealed_file::{ChunkCipher, SealedWriter};
use bramble_net::NodeKey;
use bramble_protocol::codec::{self, FRAME_HEADER_BYTES};
use bramble_storage::trim_memory;
use flate2::Compression;
use flate2::write::{DeflateDecoder, DeflateEncoder};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

const DIRECTORY: &str = "master/backups";
const EXTENSION: &str = "state";
/// Data directories up to format 5 have backup files that are encrypted in one piece.
const WHOLE_FILE_EXTENSION: &str = "backup";
const UNFINISHED_FILE: &str = "unfinished";
const KEY_PURPOSE: &str = "automatic backups";
const BACKUPS_RETAINED: usize = 3;
/// A backup is written once the state has not changed for `QUIET`, or after `DELAY_MAX`.
const QUIET: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(60);
/// Rate limit that reduces SD card wear: after `BURST` backups, at most one is written per
/// `INTERVAL`.
const BURST: u32 = 20;
const INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The pause after a backup, for each full MiB of its encoded state, up to `INTERVAL`. Backing up a large
/// state takes seconds of CPU time.
const PAUSE_PER_MIB: Duration = Duration::from_secs(30);

/// The automatic backups of one node.
pub struct AutomaticBackups {
    directory: PathBuf,
    key: Arc<SealingKey>,
}

impl AutomaticBackups {
    pub fn of(data_dir: &Path, key: &NodeKey) -> Self {
        Self { directory: data_dir.join(DIRECTORY), key: key.sealing_key(KEY_PURPOSE).into() }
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
                let result = this.write(index, &backups);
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
    fn write(&self, index: u64, backups: &Backups) -> Result<u64, BackupError> {
        let unfinished = self.directory.join(UNFINISHED_FILE);
        let written = self.write_verified(&unfinished, backups);
        let state_bytes = written.inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
        fs::rename(&unfinished, self.directory.join(format!("{index:020}.{EXTENSION}")))
            .and_then(|()| File::open(&self.directory)?.sync_all())
            .map_err(BackupError::Write)?;
        for old in self.files().iter().rev().skip(BACKUPS_RETAINED) {
            let _removed_next_time = fs::remove_file(old);
        }
        Ok(state_bytes)
    }

    /// Returns the size before compression.
    fn write_verified(&self, path: &Path, backups: &Backups) -> Result<u64, BackupError> {
        let (backup, snapshot) = backups.parts()?;
        let frame = codec::to_frame(&backup).map_err(FileError::Encode)?;
        let write = || -> io::Result<u64> {
            fs::create_dir_all(&self.directory)?;
            let file =
                File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
            let sealed = SealedWriter::new(file, self.cipher());
            let mut writer = BufWriter::new(DeflateEncoder::new(sealed, Compression::fast()));
            writer.write_all(&frame)?;
            snapshot.stream(&mut writer).map_err(io::Error::other)?;
            let compressed = writer.into_inner()?;
            let bytes = compressed.total_in();
            compressed.finish()?.finish()?;
            Ok(bytes)
        };
        let bytes = write().map_err(BackupError::Write)?;
        self.decrypt(path, &mut io::sink()).map_err(BackupError::Read)?;
        Ok(bytes)
    }

    fn cipher(&self) -> ChunkCipher {
        ChunkCipher::new(EXTENSION, self.key.clone())
    }

    /// Reads a file past the page cache, which would hide corruption on a failing disk.
    fn decrypt(&self, path: &Path, output: &mut impl Write) -> io::Result<()> {
        let file = File::open(path)?;
        let _only_a_hint = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
        self.cipher().open_all(file, output)
    }

    fn read(&self, path: &Path) -> Result<Backup, BackupError> {
        let backup = if path.extension() == Some(WHOLE_FILE_EXTENSION.as_ref()) {
            let sealed = Sealed(fs::read(path).map_err(BackupError::Read)?);
            open(self.key.open(&[], &sealed).map_err(|_| FileError::Damaged)?.expose(), None)?
        } else {
            self.read_streamed(path)?
        };
        StateSnapshot::decode(&backup.snapshot)?;
        Ok(backup)
    }

    fn read_streamed(&self, path: &Path) -> Result<Backup, BackupError> {
        let mut decoder = DeflateDecoder::new(Vec::new());
        self.decrypt(path, &mut decoder).map_err(BackupError::Read)?;
        let mut bytes = decoder.finish().map_err(BackupError::Read)?;
        let header = bytes.first_chunk().ok_or(FileError::Damaged)?;
        let end = FRAME_HEADER_BYTES + codec::body_length(header).map_err(FileError::Decode)?;
        let body = bytes.get(FRAME_HEADER_BYTES..end).ok_or(FileError::Damaged)?;
        let backup: Backup = codec::from_bytes(body).map_err(FileError::Decode)?;
        bytes.drain(..end);
        Ok(Backup { snapshot: StateSnapshot::from_streamed(bytes)?, ..backup })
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
    let (index, extension) = path.file_name()?.to_str()?.split_once('.')?;
    if [EXTENSION, WHOLE_FILE_EXTENSION].contains(&extension) { index.parse().ok() } else { None }
}
