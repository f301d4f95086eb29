//! The encrypted files of a full backup. The backup's encrypted state has their key and lengths.

use anyhow::{Context, Result, ensure};
use bramble_io::SealingKey;
use bramble_io::sealed_file::{CHUNK_BYTES, ChunkCipher, SealedWriter};
use bramble_protocol::backup::BackupItem;
use bytes::{Bytes, BytesMut};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) struct ItemWriter {
    writer: SealedWriter,
    path: PathBuf,
}

pub(super) struct ItemReader {
    file: File,
    path: PathBuf,
    cipher: ChunkCipher,
    length: u64,
    position: u64,
    /// The plaintext of the chunk that was read last, with its index.
    chunk: Option<(u64, Bytes)>,
    buffer: BytesMut,
}

impl ItemWriter {
    pub fn create(directory: &Path, name: &str, key: Arc<SealingKey>) -> Result<Self> {
        let path = directory.join(name);
        let file = File::create_new(&path)
            .with_context(|| format!("failed to create {}", path.display()))?;
        Ok(Self { writer: SealedWriter::new(file, ChunkCipher::new(name, key)), path })
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        let written = self.writer.write_all(bytes);
        written.with_context(|| format!("failed to write {}", self.path.display()))
    }

    pub fn finish(self) -> Result<()> {
        self.writer.finish().with_context(|| format!("failed to write {}", self.path.display()))
    }
}

impl ItemReader {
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
            file,
            path,
            cipher: ChunkCipher::new(&item.path, key),
            length: item.bytes,
            position: 0,
            chunk: None,
            buffer: BytesMut::new(),
        })
    }

    /// Returns up to `limit` of the next bytes, or `None` at the end.
    pub fn next_bytes(&mut self, limit: usize) -> Result<Option<Bytes>> {
        if self.position >= self.length {
            return Ok(None);
        }
        let index = self.position / CHUNK_BYTES as u64;
        let cached = self.chunk.take().filter(|(cached, _)| *cached == index);
        let chunk = cached.map_or_else(|| self.decrypt(index), |(_, chunk)| Ok(chunk))?;
        let start = (self.position % CHUNK_BYTES as u64) as usize;
        let bytes = chunk.slice(start..chunk.len().min(start + limit));
        self.position += bytes.len() as u64;
        self.chunk = Some((index, chunk));
        Ok(Some(bytes))
    }

    fn decrypt(&mut self, index: u64) -> Result<Bytes> {
        let length = (self.length - index * CHUNK_BYTES as u64).min(CHUNK_BYTES as u64) as usize;
        let Self { file, path, cipher, .. } = self;
        // The last chunk's memory is reused if it has been sent.
        self.buffer.resize(length + SealingKey::OVERHEAD_BYTES, 0);
        let start = index * (CHUNK_BYTES + SealingKey::OVERHEAD_BYTES) as u64;
        file.seek(SeekFrom::Start(start))
            .and_then(|_| file.read_exact(&mut self.buffer))
            .with_context(|| format!("failed to read {}", path.display()))?;
        cipher.skip_to(index);
        let plaintext = cipher.open(&mut self.buffer).ok();
        let plaintext = plaintext.with_context(|| format!("{} is damaged", path.display()))?;
        Ok(self.buffer.split().freeze().slice(plaintext))
    }
}

impl Read for ItemReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self
            .next_bytes(buffer.len())
            .map_err(|error| io::Error::other(format!("{error:#}")))?;
        bytes.as_deref().unwrap_or_default().read(buffer)
    }
}

impl Seek for ItemReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
            SeekFrom::End(offset) => self.length.checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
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
            let mut writer = ItemWriter::create(directory.path(), "a", key.clone()).unwrap();
            data.chunks(100_000).for_each(|part| writer.write(part).unwrap());
            writer.finish().unwrap();
            let read = |name: &str, file: &[u8]| {
                std::fs::write(directory.path().join(name), file).unwrap();
                let item = BackupItem::new(ItemKind::Volume, "db", "pi");
                let item = BackupItem { path: name.into(), bytes: length as u64, ..item };
                let mut reader = ItemReader::open(directory.path(), &item, key.clone())?;
                std::iter::from_fn(|| reader.next_bytes(99_999).transpose())
                    .collect::<Result<Vec<Bytes>>>()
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
