//! A copy of the ledger, stored as files in the run directory (a tmpfs).
//!
//! The mirror lives as long as the running containers, so an agent with a damaged ledger can still
//! recover them. Each record is a file that holds the key length, the key and the value.

use super::store::Records;
use rustix::fs::{StatVfs, statvfs};
use sha2::{Digest, Sha256};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

/// The mirror is deleted when free space drops below this limit, because a full run directory
/// prevents tasks from starting.
const FREE_BYTES_MIN: u64 = 16 << 20;

pub(super) struct Mirror(pub PathBuf);

impl Mirror {
    /// Returns the records, or `None` if there is no mirror. The caller verifies their checksum.
    pub fn read(&self) -> Option<Records> {
        let read = |entry: io::Result<fs::DirEntry>| {
            let bytes = fs::read(entry.ok()?.path()).ok()?;
            let (length, rest) = bytes.split_first_chunk()?;
            let (key, value) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
            Some((key.to_vec(), value.to_vec()))
        };
        fs::read_dir(&self.0).ok()?.map(read).collect()
    }

    pub fn replace(&self, records: &Records) {
        let _absent = fs::remove_dir_all(&self.0);
        let _reported_by_set = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        records.iter().for_each(|(key, value)| self.set(key, Some(value)));
    }

    /// Writes or removes a record. A failure loses only the redundancy.
    pub fn set(&self, key: &[u8], value: Option<&[u8]>) {
        let is_low = |disk: StatVfs| disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN;
        if statvfs(&self.0).is_ok_and(is_low) {
            let _absent = fs::remove_dir_all(&self.0);
        }
        let path = self.0.join(hex::encode(Sha256::digest(key)));
        let length = u32::try_from(key.len()).unwrap_or(u32::MAX).to_be_bytes();
        match value.map(|value| fs::write(&path, [&length, key, value].concat())) {
            Some(Err(error)) => tracing::debug!(%error, "failed to mirror a ledger record"),
            Some(Ok(())) => {}
            None => drop(fs::remove_file(&path)),
        }
    }
}
