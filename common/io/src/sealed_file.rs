//! An encrypted file of any size. It is a series of chunks, each bound to the file's name and to its
//! position. The last chunk is shorter than the others, even if that makes it empty.

use crate::seal::SealingKey;
use bramble_core::model::Sealed;
use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::sync::Arc;

/// The size of a chunk's plaintext.
pub const CHUNK_BYTES: usize = 256 * 1024;
/// The file is synced after this many chunks. On a node's own disk, more unwritten data would delay
/// the syncs of the Raft log.
const CHUNKS_PER_SYNC: u64 = 16;

/// Encrypts or decrypts the chunks of one file, in order.
pub struct ChunkCipher {
    name: String,
    key: Arc<SealingKey>,
    count: u64,
}

impl ChunkCipher {
    pub fn new(name: &str, key: Arc<SealingKey>) -> Self {
        Self { name: name.into(), key, count: 0 }
    }

    /// Makes the chunk with this index the next one.
    pub fn skip_to(&mut self, index: u64) {
        self.count = index;
    }

    fn seal(&mut self, chunk: &[u8]) -> io::Result<Sealed> {
        self.count += 1;
        self.key.seal(&[&self.name, &self.count.to_string()], chunk).map_err(io::Error::other)
    }

    /// Decrypts the next chunk in place, and returns where its plaintext is.
    ///
    /// # Errors
    /// The chunk is damaged, or belongs to another file, position or key.
    pub fn open(&mut self, chunk: &mut [u8]) -> io::Result<Range<usize>> {
        self.count += 1;
        let opened = self.key.open_in_place(&[&self.name, &self.count.to_string()], chunk);
        opened.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    /// Decrypts a whole file into `output`.
    ///
    /// # Errors
    /// The file is damaged or truncated, or an I/O error occurs.
    pub fn open_all(mut self, mut file: impl Read, output: &mut impl Write) -> io::Result<()> {
        const SEALED_BYTES: usize = CHUNK_BYTES + SealingKey::OVERHEAD_BYTES;
        let mut chunk = Vec::with_capacity(SEALED_BYTES);
        loop {
            chunk.clear();
            file.by_ref().take(SEALED_BYTES as u64).read_to_end(&mut chunk)?;
            let plaintext = self.open(&mut chunk)?;
            output.write_all(&chunk[plaintext])?;
            if chunk.len() < SEALED_BYTES {
                return Ok(());
            }
        }
    }
}

/// The file is complete only after [`SealedWriter::finish`].
pub struct SealedWriter {
    file: File,
    cipher: ChunkCipher,
    pending: Vec<u8>,
}

impl SealedWriter {
    pub fn new(file: File, cipher: ChunkCipher) -> Self {
        Self { file, cipher, pending: Vec::new() }
    }

    /// Writes the last chunk, and syncs the file.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn finish(mut self) -> io::Result<()> {
        self.write_pending()?;
        self.file.sync_data()
    }

    fn write_pending(&mut self) -> io::Result<()> {
        let Sealed(sealed) = self.cipher.seal(&self.pending)?;
        self.pending.clear();
        self.file.write_all(&sealed)
    }
}

impl Write for SealedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let accepted = bytes.len().min(CHUNK_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..accepted]);
        if self.pending.len() == CHUNK_BYTES {
            self.write_pending()?;
            if self.cipher.count.is_multiple_of(CHUNKS_PER_SYNC) {
                self.file.sync_data()?;
            }
        }
        Ok(accepted)
    }

    /// Does nothing, because only the last chunk may be short.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_file_opens() {
        let key = Arc::new(SealingKey::new(&SealingKey::generate().unwrap()).unwrap());
        let cipher = |name| ChunkCipher::new(name, key.clone());
        for length in [0, 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 5] {
            let (file, plaintext) = (tempfile::NamedTempFile::new().unwrap(), vec![7; length]);
            let mut writer = SealedWriter::new(file.reopen().unwrap(), cipher("a"));
            writer.write_all(&plaintext).unwrap();
            writer.finish().unwrap();
            let (sealed, mut opened) = (std::fs::read(&file).unwrap(), Vec::new());
            cipher("a").open_all(&sealed[..], &mut opened).unwrap();
            assert_eq!(opened, plaintext);
            assert!(cipher("b").open_all(&sealed[..], &mut io::sink()).is_err());
            let last_chunk = length % CHUNK_BYTES + SealingKey::OVERHEAD_BYTES;
            for cut in [1, last_chunk] {
                let truncated = &sealed[..sealed.len() - cut];
                assert!(cipher("a").open_all(truncated, &mut io::sink()).is_err(), "{length}");
            }
        }
    }
}
