//! The ledger's database, which is verified on open and repaired if damaged.
//!
//! Before each write, the checksums of the contents before and after the write are recorded in a
//! watermark file. An intact database matches one of the two.

use super::mirror::Mirror;
use super::record::{Change, Contents, EncodedChange, KEY_GENERATION, Reader, encode, part_key};
use super::{DAMAGED_DIR, LedgerError};
use bramble_storage::{
    Reserve, StoreFile, WatermarkFile, is_read_failure, record_checksum, remove_derived_files,
    set_aside,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// Reserved disk space, so that tasks can still be stopped when the disk is full.
const BALLAST_BYTES: u64 = 4 << 20;
/// Size of sled's page cache in bytes. It is small because the ledger is read only at startup.
const CACHE_BYTES: u64 = 256 * 1024;

/// The keys and values of a ledger.
pub(super) type Records = BTreeMap<Vec<u8>, Vec<u8>>;
/// The last value of each key in a batch; `None` removes the key.
type WriteBatch = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Watermark {
    generation: u64,
    checksums: [u64; 2],
}

impl Watermark {
    fn of(records: &Records) -> Self {
        let checksums = records.iter().map(|(key, value)| record_checksum(key, value));
        let generation = records.get(KEY_GENERATION).map_or(0, |value| generation_in(value));
        Self { generation, checksums: [checksums.fold(0, u64::wrapping_add); 2] }
    }

    /// Returns whether `records` match one of the checksums. Also accepts a later generation, which
    /// means that an older release without watermarks has run since.
    fn accepts(&self, records: &Records) -> bool {
        let actual = Self::of(records);
        self.checksums.contains(&actual.checksums[0]) || actual.generation > self.generation
    }
}

fn generation_in(value: &[u8]) -> u64 {
    value.try_into().map_or(0, u64::from_be_bytes)
}

/// The directories of an agent.
pub(super) struct Location {
    pub agent_dir: PathBuf,
    pub run_dir: PathBuf,
}

impl Location {
    fn database(&self) -> PathBuf {
        self.agent_dir.join("ledger")
    }

    fn reserve(&self) -> Reserve {
        Reserve::new(self.database().join("db"), self.database().join("ballast"), BALLAST_BYTES)
    }
}

pub(super) struct Store {
    db: sled::Db,
    data: StoreFile,
    watermark_file: WatermarkFile,
    watermark: Watermark,
    mirror: Mirror,
    reserve: Reserve,
}

impl Store {
    /// Opens the database and returns its content.
    pub fn open(location: &Location) -> Result<(Self, Contents), LedgerError> {
        let (directory, path) = (location.database(), location.agent_dir.join("ledger.watermark"));
        let opened = location.reserve().create(|| WatermarkFile::open(&path));
        let (watermark_file, stored) = opened.map_err(io_error(&path))?;
        let mirror = Mirror(location.run_dir.join("ledger"));
        let (db, records) = match open_verified(location, stored) {
            Err(error) if is_damage(&error) => {
                let records = mirror.read().filter(|r| stored.is_some_and(|s| s.accepts(r)));
                rebuild(location, stored, records, &error)?
            }
            opened => opened?,
        };
        let mut reader = Reader::default();
        records.iter().try_for_each(|(key, value)| reader.take(key, value))?;
        let contents = reader.finish()?;
        let data = StoreFile::open(&directory).map_err(io_error(&directory))?;
        // The file's directory entry must be durable too.
        File::open(&directory).and_then(|dir| dir.sync_all()).map_err(io_error(&directory))?;
        let (watermark, reserve) = (Watermark::of(&records), location.reserve());
        let mut store = Self { db, data, watermark_file, watermark, mirror, reserve };
        store.sync()?;
        store.mirror.replace(&records);
        Ok((store, contents))
    }

    pub fn write<'a>(
        &mut self,
        changes: impl Iterator<Item = &'a Change>,
    ) -> Result<(), LedgerError> {
        let _timer = bramble_storage::SyncTimer::start();
        let writes = self.build_batch(changes)?;
        let Watermark { mut generation, checksums: [before, _] } = self.watermark;
        let (mut after, mut batch) = (before, sled::Batch::default());
        for (key, value) in &writes {
            if let Some(old) = self.db.get(key).map_err(LedgerError::Read)? {
                after = after.wrapping_sub(record_checksum(key, &old));
            }
            let Some(value) = value else {
                batch.remove(key.as_slice());
                continue;
            };
            after = after.wrapping_add(record_checksum(key, value));
            if key == KEY_GENERATION {
                generation = generation_in(value);
            }
            batch.insert(key.as_slice(), value.as_slice());
        }
        let file = &mut self.watermark_file;
        let result = file.write(&Watermark { generation, checksums: [before, after] });
        result.and_then(|()| file.sync()).map_err(LedgerError::Sync)?;
        self.db.apply_batch(batch).map_err(LedgerError::Write)?;
        self.watermark = Watermark { generation, checksums: [after; 2] };
        self.sync()?;
        writes.iter().for_each(|(key, value)| self.mirror.set(key, value.as_deref()));
        Ok(())
    }

    /// Syncs the database. The watermark needs no fsync, because its on-disk version already
    /// accepts these contents.
    fn sync(&mut self) -> Result<(), LedgerError> {
        self.db.flush().map_err(LedgerError::Write)?;
        self.reserve.refill();
        self.data.sync().map_err(LedgerError::Sync)?;
        self.watermark_file.write(&self.watermark).map_err(LedgerError::Sync)
    }

    fn build_batch<'a>(
        &self,
        changes: impl Iterator<Item = &'a Change>,
    ) -> Result<WriteBatch, LedgerError> {
        let mut writes = WriteBatch::new();
        for change in changes {
            match encode(change)? {
                EncodedChange::Plain { key, value } => {
                    drop(writes.insert(key.to_vec(), Some(value)))
                }
                EncodedChange::Remove { prefix } => self.remove(&mut writes, &prefix)?,
                EncodedChange::Put { prefix, parts } => {
                    // Remove the old record first, or its extra parts would be read as part of the
                    // new record.
                    self.remove(&mut writes, &prefix)?;
                    for (part, value) in (0u16..).zip(parts) {
                        writes.insert(part_key(&prefix, part), Some(value));
                    }
                }
            }
        }
        Ok(writes)
    }

    /// Removes every part of a record, both on disk and in the pending batch.
    fn remove(&self, writes: &mut WriteBatch, prefix: &[u8]) -> Result<(), LedgerError> {
        let entries = writes.range_mut(prefix.to_vec()..);
        for (_, value) in entries.take_while(|(key, _)| key.starts_with(prefix)) {
            *value = None;
        }
        for key in self.db.scan_prefix(prefix).keys() {
            writes.insert(key.map_err(LedgerError::Read)?.to_vec(), None);
        }
        Ok(())
    }
}

fn open_verified(
    location: &Location,
    stored: Option<Watermark>,
) -> Result<(sled::Db, Records), LedgerError> {
    let _opening = bramble_storage::OpeningStore::new(&location.database());
    let (directory, reserve) = (location.database(), location.reserve());
    // sled's periodic flush would need one more thread; every write here is flushed.
    let db = reserve.open(&directory, |path| {
        sled::Config::new().path(path).cache_capacity(CACHE_BYTES).flush_every_ms(None).open()
    });
    let db = db.map_err(|source| LedgerError::Open { path: directory.clone(), source })?;
    let records = db.iter().map(|pair| pair.map(|(key, value)| (key.to_vec(), value.to_vec())));
    let records: Records = records.collect::<Result<_, _>>().map_err(LedgerError::Read)?;
    if stored.is_none_or(|stored| stored.accepts(&records)) {
        Ok((db, records))
    } else {
        Err(LedgerError::ChecksumMismatch)
    }
}

/// Repairs the database from its log. Failing that, restores it from the mirror or starts empty.
fn rebuild(
    location: &Location,
    stored: Option<Watermark>,
    mirrored: Option<Records>,
    error: &LedgerError,
) -> Result<(sled::Db, Records), LedgerError> {
    let (directory, damaged_dir) = (location.database(), location.agent_dir.join(DAMAGED_DIR));
    let cause: &dyn std::error::Error = error;
    if matches!(error, LedgerError::Open { .. }) && stored.is_some() {
        tracing::warn!(error = cause, "rebuilding the index of the ledger");
        remove_derived_files(&directory).map_err(io_error(&directory))?;
        if let Ok(opened) = open_verified(location, stored) {
            return Ok(opened);
        }
    }
    let source = if mirrored.is_some() { "its in-memory mirror" } else { "the leader" };
    tracing::error!(error = cause, kept_in = %damaged_dir.display(), "the ledger is damaged; rebuilding it from {source}");
    let _absent = std::fs::remove_dir_all(&damaged_dir);
    set_aside(&directory, &damaged_dir).map_err(io_error(&directory))?;
    let _absent = std::fs::remove_file(damaged_dir.join("ballast"));
    let (db, _) = open_verified(location, None)?;
    let records = mirrored.unwrap_or_default();
    for (key, value) in &records {
        db.insert(key, value.as_slice()).map_err(LedgerError::Write)?;
    }
    Ok((db, records))
}

fn is_damage(error: &LedgerError) -> bool {
    match error {
        LedgerError::Open { source, .. } | LedgerError::Read(source) => match source {
            sled::Error::Io(error) => is_read_failure(error),
            _ => true,
        },
        _ => matches!(error, LedgerError::ChecksumMismatch),
    }
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> LedgerError + use<> {
    let path = path.to_path_buf();
    move |source| LedgerError::File { path, source }
}

#[cfg(test)]
bramble_golden::encodings!(ledger_watermark: Watermark);
