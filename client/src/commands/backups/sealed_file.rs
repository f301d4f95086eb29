//! An encrypted file of a full backup. It is a series of chunks of a fixed size, each bound to the
//! file's name and its position. The backup's encrypted state has the key and the length.

use anyhow::{Context, Result, ensure};
use bramble_core::model::Sealed;
use bramble_io::SealingKey;
use bramble_protocol::backup::BackupItem;
use bytes::{Bytes, BytesMut};
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const CHUNK_BYTES: usize = 256 * 1024;
/// The file is synced after this many chunks. On a node's own disk, more unwritten data would delay
/// the syncs of the Raft log.
const CHUNKS_PER_SYNC: u64 = 16;

struct Chunks {
    file: File,
    path: PathBuf,
    name: String,
    key: Arc<SealingKey>,
    count: u64,
}

impl Chunks {
    /// Returns the next chunk's position.
    fn advance(&mut self) -> String {
        self.count += 1;
        self.count.to_string()
    }
}

pub(super) struct SealedWriter {
    chunks: Chunks,
    pending: Vec<u8>,
}

pub(super) struct SealedReader {
    chunks: Chunks,
    remaining: u64,
    buffer: BytesMut,
}

impl SealedWriter {
    pub fn create(directory: &Path, name: &str, key: Arc<SealingKey>) -> Result<Self> {
        let path = directory.join(name);
        let file = File::create_new(&path)
            .with_context(|| format!("failed to create {}", path.display()))?;
        Ok(Self {
            chunks: Chunks { file, path, name: name.into(), key, count: 0 },
            pending: Vec::new(),
        })
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.pending.extend_from_slice(bytes);
        while self.pending.len() >= CHUNK_BYTES {
            self.write_chunk(
                CHUNK_BYTES,
                self.chunks.count % CHUNKS_PER_SYNC == CHUNKS_PER_SYNC - 1,
            )?;
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<()> {
        self.write_chunk(self.pending.len(), true)
    }

    fn write_chunk(&mut self, length: usize, sync: bool) -> Result<()> {
        let position = self.chunks.advance();
        let Chunks { file, path, name, key, .. } = &mut self.chunks;
        let Sealed(sealed) = key.seal(&[name, &position], &self.pending[..length])?;
        self.pending.drain(..length);
        let written =
            file.write_all(&sealed).and_then(|()| if sync { file.sync_data() } else { Ok(()) });
        written.with_context(|| format!("failed to write {}", path.display()))
    }
}

impl SealedReader {
    /// # Errors
    /// The file is missing, or does not have the size that the item implies.
    pub fn open(directory: &Path, item: &BackupItem, key: Arc<SealingKey>) -> Result<Self> {
        let path = directory.join(&item.path);
        let opened = File::open(&path).and_then(|file| Ok((file.metadata()?.len(), file)));
        let (length, file) = opened
            .with_context(|| format!("failed to open {}, which holds {item}", path.display()))?;
        // The last chunk is shorter than the others, even if that makes it empty.
        let expected =
            item.bytes + (item.bytes / CHUNK_BYTES as u64 + 1) * SealingKey::OVERHEAD_BYTES as u64;
        ensure!(
            length == expected,
            "{}, which holds {item}, is truncated or damaged: it has {length} bytes instead of {expected}",
            path.display()
        );
        Ok(Self {
            chunks: Chunks { file, path, name: item.path.clone(), key, count: 0 },
            remaining: item.bytes,
            buffer: BytesMut::new(),
        })
    }

    pub fn read(&mut self) -> Result<Option<Bytes>> {
        let length = usize::try_from(self.remaining)
            .map_or(CHUNK_BYTES, |remaining| remaining.min(CHUNK_BYTES));
        if length == 0 {
            return Ok(None);
        }
        let position = self.chunks.advance();
        let Chunks { file, path, name, key, .. } = &mut self.chunks;
        // The last chunk's memory is reused if it has been sent.
        self.buffer.resize(length + SealingKey::OVERHEAD_BYTES, 0);
        file.read_exact(&mut self.buffer)
            .with_context(|| format!("failed to read {}", path.display()))?;
        let plaintext = key.open_in_place(&[name, &position], &mut self.buffer).ok();
        let plaintext = plaintext.with_context(|| format!("{} is damaged", path.display()))?;
        self.remaining -= length as u64;
        Ok(Some(self.buffer.split().freeze().slice(plaintext)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::backup::ItemKind;

    #[test]
    fn any_change_of_a_file_is_detected() {
        let key = Arc::new(SealingKey::new(&SealingKey::generate().unwrap()).unwrap());
        for length in [1, CHUNK_BYTES, 2 * CHUNK_BYTES + 7] {
            let directory = tempfile::tempdir().unwrap();
            let data: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let mut writer = SealedWriter::create(directory.path(), "a", key.clone()).unwrap();
            data.chunks(100_000).for_each(|part| writer.write(part).unwrap());
            writer.finish().unwrap();
            let read = |name: &str, file: &[u8]| {
                std::fs::write(directory.path().join(name), file).unwrap();
                let item = BackupItem::new(ItemKind::Volume, "db", "pi");
                let item = BackupItem { path: name.into(), bytes: length as u64, ..item };
                let mut reader = SealedReader::open(directory.path(), &item, key.clone())?;
                std::iter::from_fn(|| reader.read().transpose()).collect::<Result<Vec<Bytes>>>()
            };
            let error = |name, file| read(name, file).unwrap_err().to_string();
            let file = std::fs::read(directory.path().join("a")).unwrap();
            assert!(read("a", &file).unwrap().concat() == data);
            assert!(error("a", &file[1..]).contains("which holds the volume db, is truncated"));
            assert!(error("b", &file).ends_with("b is damaged"), "the file of another item");
            let mut changed = file.clone();
            if length > 2 * CHUNK_BYTES {
                let sealed = CHUNK_BYTES + SealingKey::OVERHEAD_BYTES;
                changed[..2 * sealed].rotate_left(sealed);
            } else {
                changed[13] ^= 1;
            }
            assert!(error("a", &changed).ends_with("a is damaged"));
        }
    }
}
