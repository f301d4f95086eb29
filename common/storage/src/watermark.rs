//! A small file next to a store that records the writes that the store has acknowledged.
//!
//! sled treats corruption at the end of its file as an interrupted write and silently discards that
//! data. Only a record outside sled's file can distinguish the two cases.
//!
//! The watermark file has two slots that are overwritten alternately. A torn write therefore leaves
//! the previous record intact, and a full disk does not prevent a write.

use super::durable::write_private;
use super::prepare_store::is_read_failure;
use bramble_protocol::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Each slot fills one file system block and holds a checksum, a sequence number, a length and the
/// record.
const SLOT_BYTES: usize = 4096;
const SLOTS: usize = 2;
const HEADER_BYTES: usize = 8 + 8 + 2;

/// Returns the checksum of one key and value. A store's checksum is the sum over all its records,
/// so it can be updated incrementally.
pub fn record_checksum(key: &[u8], value: &[u8]) -> u64 {
    let length = (key.len() as u64).to_be_bytes();
    let digest = Sha256::new().chain_update(length).chain_update(key).chain_update(value);
    u64::from_be_bytes(digest.finalize().first_chunk().copied().unwrap_or_default())
}

/// An open watermark file.
#[derive(Debug)]
pub struct WatermarkFile {
    file: File,
    sequence: u64,
}

impl WatermarkFile {
    /// Opens or creates the file, and returns its latest intact record. A file with an unreadable
    /// block is replaced.
    ///
    /// # Errors
    /// The file cannot be read or created.
    pub fn open<T: DeserializeOwned>(path: &Path) -> io::Result<(Self, Option<T>)> {
        let (mut bytes, mut intact) = (vec![0; SLOTS * SLOT_BYTES], true);
        for (slot, offset) in bytes.chunks_mut(SLOT_BYTES).zip((0..).step_by(SLOT_BYTES)) {
            match File::open(path).and_then(|file| file.read_exact_at(slot, offset)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => intact = false,
                Err(error) if is_read_failure(&error) => intact = false,
                result => result?,
            }
        }
        if !intact {
            write_private(path, &bytes).map_err(io::Error::other)?;
        }
        let latest =
            bytes.chunks(SLOT_BYTES).filter_map(read_slot).max_by_key(|(number, _)| *number);
        let (sequence, record) = latest.unzip();
        let record = record.and_then(|record| codec::from_bytes(record).ok());
        let file = File::options().write(true).open(path)?;
        Ok((Self { file, sequence: sequence.unwrap_or(0) }, record))
    }

    /// Replaces the record. It is durable after [`WatermarkFile::sync`].
    ///
    /// # Errors
    /// The record exceeds a slot, or the disk fails.
    pub fn write(&mut self, record: &impl Serialize) -> io::Result<()> {
        let record = codec::to_bytes(record).map_err(io::Error::other)?;
        let length = u16::try_from(record.len()).ok();
        let length = length.filter(|_| record.len() <= SLOT_BYTES - HEADER_BYTES);
        let length = length.ok_or(io::ErrorKind::InvalidInput)?.to_be_bytes();
        let sequence = self.sequence + 1;
        let number = sequence.to_be_bytes();
        let checksum = record_checksum(&number, &record).to_be_bytes();
        let slot = [&checksum[..], &number, &length, &record].concat();
        self.file.write_all_at(&slot, sequence % SLOTS as u64 * SLOT_BYTES as u64)?;
        self.sequence = sequence;
        Ok(())
    }

    /// Flushes the latest record to disk.
    ///
    /// # Errors
    /// When the sync fails.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

fn read_slot(slot: &[u8]) -> Option<(u64, &[u8])> {
    let (checksum, rest) = slot.split_first_chunk()?;
    let (number, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let record = rest.get(..usize::from(u16::from_be_bytes(*length)))?;
    let intact = u64::from_be_bytes(*checksum) == record_checksum(number, record);
    intact.then_some((u64::from_be_bytes(*number), record))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_damaged_slot_yields_the_previous_record() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("watermark");
        let read = || WatermarkFile::open::<String>(&path).unwrap().1;
        assert_eq!(read(), None);
        for record in ["one", "two", "three"] {
            WatermarkFile::open::<String>(&path).unwrap().0.write(&record).unwrap();
            assert_eq!(read().as_deref(), Some(record));
        }
        let mut bytes = fs::read(&path).unwrap();
        bytes[SLOT_BYTES + HEADER_BYTES + 1] ^= 1;
        fs::write(&path, &bytes).unwrap();
        assert_eq!(read().as_deref(), Some("two"));
        fs::write(&path, &bytes[..5]).unwrap();
        assert_eq!(read(), None);
    }
}
