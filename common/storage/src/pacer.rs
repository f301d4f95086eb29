//! Limits how much unwritten data a bulk transfer leaves in the page cache.
//!
//! The kernel lets a fifth of the free memory become dirty. On an SD card, a sync of the Raft log or
//! of a database can then wait for many seconds.

use std::fs::File;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// The range of bytes between two syncs. An SD card writes the minimum in 0.2 seconds.
const INTERVAL_BYTES: RangeInclusive<u64> = 2 << 20..=256 << 20;
/// The interval grows while syncs take less than half of this time, and shrinks if they take more.
const SYNC_TIME: Duration = Duration::from_millis(300);

/// Syncs a transfer as often as its disk requires.
#[derive(Debug)]
pub struct Pacer {
    unsynced_bytes: u64,
    interval_bytes: u64,
}

impl Default for Pacer {
    fn default() -> Self {
        Self { unsynced_bytes: 0, interval_bytes: *INTERVAL_BYTES.start() }
    }
}

impl Pacer {
    /// Counts written bytes, and awaits `sync` if it is due.
    ///
    /// # Errors
    /// `sync` fails.
    pub async fn wrote<E>(
        &mut self,
        bytes: usize,
        sync: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        self.unsynced_bytes += bytes as u64;
        if self.unsynced_bytes >= self.interval_bytes {
            let began = Instant::now();
            sync.await?;
            self.synced(began.elapsed());
        }
        Ok(())
    }

    fn synced(&mut self, took: Duration) {
        let interval = match took {
            took if took < SYNC_TIME / 2 => self.interval_bytes * 2,
            took if took > SYNC_TIME => self.interval_bytes / 2,
            _ => self.interval_bytes,
        };
        self.interval_bytes = interval.clamp(*INTERVAL_BYTES.start(), *INTERVAL_BYTES.end());
        self.unsynced_bytes = 0;
    }
}

/// Writes `bytes` at a pace that suits the disk, and syncs the file. Blocks.
///
/// # Errors
/// A write or a sync fails.
pub fn write_and_sync(file: &mut File, mut bytes: &[u8]) -> io::Result<()> {
    let mut pacer = Pacer::default();
    loop {
        let part;
        (part, bytes) = bytes.split_at(bytes.len().min(pacer.interval_bytes as usize));
        file.write_all(part)?;
        let began = Instant::now();
        file.sync_all()?;
        if bytes.is_empty() {
            return Ok(());
        }
        pacer.synced(began.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paced_file_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        for length in [0, 5 << 20] {
            let (path, bytes) = (dir.path().join("file"), b"1234567".repeat(length / 7));
            write_and_sync(&mut File::create(&path).unwrap(), &bytes).unwrap();
            assert!(std::fs::read(&path).unwrap() == bytes, "{length}");
        }
    }

    #[test]
    fn the_interval_follows_the_speed_of_the_disk() {
        let mut pacer = Pacer::default();
        for (megabytes_per_second, expected_mib) in [(2_000, 256), (100, 16), (10, 2), (1, 2)] {
            for _ in 0..10 {
                pacer.synced(Duration::from_micros(pacer.interval_bytes / megabytes_per_second));
            }
            assert_eq!(pacer.interval_bytes >> 20, expected_mib, "{megabytes_per_second} MB/s");
        }
    }
}
