//! Makes the writes to a sled store durable.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// sled's default segment size.
const SEGMENT_BYTES: u64 = 512 * 1024;
/// The amount of zeros per write. The kernel may cache a write as one unit, and then writes all of
/// that unit back after any change.
const BLOCK_BYTES: usize = 4096;

/// A second descriptor for sled's data file. sled's `flush` only calls `sync_file_range`, which does
/// not protect against a power cut.
#[derive(Debug)]
pub struct StoreFile(File);

impl StoreFile {
    /// Opens the data file of the store in `dir`.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn open(dir: &Path) -> io::Result<Self> {
        File::options().append(true).open(dir.join("db")).map(Self)
    }

    /// Syncs everything that sled has flushed.
    ///
    /// # Errors
    /// When the sync fails.
    pub fn sync(&self) -> io::Result<()> {
        let _only_an_optimisation = self.fill_segment();
        self.0.sync_data()
    }

    /// Fills the rest of the last segment with zeros, as sled does after a restart. Later syncs then
    /// change no metadata, whereas a growing file costs a journal commit each time. Appending cannot
    /// overwrite a concurrent write of sled's.
    fn fill_segment(&self) -> io::Result<()> {
        let length = self.0.metadata()?.len();
        let mut missing = (length.next_multiple_of(SEGMENT_BYTES) - length) as usize;
        while missing > 0 {
            let count = (missing - 1) % BLOCK_BYTES + 1;
            (&self.0).write_all(&[0; BLOCK_BYTES][..count])?;
            missing -= count;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn the_file_grows_only_once_per_segment_and_keeps_its_data() {
        let dir = tempfile::tempdir().unwrap();
        let sled = File::create(dir.path().join("db")).unwrap();
        let file = StoreFile::open(dir.path()).unwrap();
        let mut expected = Vec::new();
        for (offset, segments) in [(0, 1), (5_000, 1), (SEGMENT_BYTES - 4, 1), (SEGMENT_BYTES, 2)] {
            sled.write_all_at(b"data", offset).unwrap();
            file.sync().unwrap();
            expected.resize(segments * SEGMENT_BYTES as usize, 0);
            expected[offset as usize..][..4].copy_from_slice(b"data");
            assert!(std::fs::read(dir.path().join("db")).unwrap() == expected, "{offset}");
        }
    }
}
