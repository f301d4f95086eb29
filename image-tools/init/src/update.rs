//! Validates an update, writes it to the spare slot and verifies the result.

use super::console::log;
use super::identity::hex;
use super::sys;
use bramble_image_format::update::{HEADER_BYTES, Header, UpdateError};
use flate2::read::DeflateDecoder;
use sha2::{Digest, Sha256};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use thiserror::Error;

const CHUNK_BYTES: usize = 1 << 20;
/// Bytes to write between flushes. Other writes to the card, such as a master's log, wait for each
/// flush.
const FLUSH_BYTES: u64 = 2 << 20;
/// Number of bytes to zero at the start of the slot before writing. This covers the boot sector.
const WIPE_BYTES: usize = 4096;

#[derive(Debug, Error)]
pub enum StageError {
    #[error("failed to open {path}")]
    Open {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Update(#[from] UpdateError),
    #[error("the update is for board {theirs}, but this node is {ours}")]
    Board { theirs: String, ours: String },
    #[error("the update's file system needs {theirs} bytes, but the slot has {ours}")]
    Size { theirs: u64, ours: u64 },
    #[error("the update file is corrupt: its content does not match its header")]
    Damaged,
    #[error("failed to write the spare slot")]
    Write(#[source] io::Error),
    #[error(
        "verification of the spare slot failed, so it will not be booted. The card may be \
         worn out"
    )]
    ReadBack,
}

/// Writes the update file at `path` to the slot on `device` and returns its version. The boot
/// sector is cleared first and written last, so that an incomplete slot never looks complete.
///
/// # Errors
/// The file is not an update for this board, or the data read back differs from the data written.
pub fn write(path: &Path, device: &Path, board: &str) -> Result<String, StageError> {
    let open_error = |source| StageError::Open { path: path.display().to_string(), source };
    let mut file = File::open(path).map_err(open_error)?;
    let header = read_header(&mut file)?;
    if header.board != board {
        return Err(StageError::Board { theirs: header.board, ours: board.into() });
    }
    let actual_digest = match digest(content(&mut file).map_err(open_error)?, header.unpacked) {
        Err(error) if is_decompression_error(&error) => return Err(StageError::Damaged),
        actual_digest => actual_digest.map_err(open_error)?,
    };
    if actual_digest != header.sha256 {
        return Err(StageError::Damaged);
    }
    let mut slot =
        OpenOptions::new().read(true).write(true).open(device).map_err(StageError::Write)?;
    let capacity = slot.seek(SeekFrom::End(0)).map_err(StageError::Write)?;
    if header.filesystem > capacity {
        return Err(StageError::Size { theirs: header.filesystem, ours: capacity });
    }
    log(&format!("writing {} to the spare slot, {} MiB", header.version, header.unpacked >> 20));
    let content = content(&mut file).map_err(open_error)?;
    let copied = copy(content, &mut slot, header.unpacked)
        .and_then(|()| read_back(&mut slot, header.unpacked));
    let error = match copied {
        Ok(actual_digest) if actual_digest == header.sha256 => return Ok(header.version),
        Ok(_) => StageError::ReadBack,
        Err(source) => StageError::Write(source),
    };
    // Wipe the slot, because it may already look complete.
    wipe(&mut slot).map_err(StageError::Write)?;
    Err(error)
}

/// Returns the digest of the data on the medium, bypassing the cache.
fn read_back(slot: &mut File, length: u64) -> io::Result<String> {
    sys::drop_cache(slot).or_else(ignore_enotty)?;
    slot.rewind()?;
    digest(slot, length)
}

/// Ignores `ENOTTY`, which the regular files in tests return because only block devices support
/// dropping the cache.
fn ignore_enotty(error: io::Error) -> io::Result<()> {
    if error.raw_os_error() == Some(libc::ENOTTY) { Ok(()) } else { Err(error) }
}

/// Returns the uncompressed content of an update file.
fn content(file: &mut File) -> io::Result<impl Read> {
    file.seek(SeekFrom::Start(HEADER_BYTES as u64))?;
    Ok(DeflateDecoder::new(file))
}

fn is_decompression_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::UnexpectedEof)
}

fn read_header(file: &mut File) -> Result<Header, UpdateError> {
    let mut bytes = vec![0; HEADER_BYTES];
    file.read_exact(&mut bytes).map_err(|_| UpdateError::Magic)?;
    Header::parse(&bytes)
}

/// Returns the digest of the next `length` bytes. A short input yields a different digest, not an
/// error.
fn digest(from: impl Read, length: u64) -> io::Result<String> {
    let mut hash = Sha256::new();
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut from = from.take(length);
    loop {
        match from.read(&mut chunk)? {
            0 => return Ok(hex(&hash.finalize())),
            count => hash.update(&chunk[..count]),
        }
    }
}

/// Clears the slot's boot sector, so that it contains no file system.
fn wipe(slot: &mut File) -> io::Result<()> {
    slot.rewind()?;
    slot.write_all(&[0; WIPE_BYTES])?;
    slot.sync_data()
}

/// Copies and flushes everything except the boot sector, then writes the boot sector.
fn copy(mut from: impl Read, to: &mut File, length: u64) -> io::Result<()> {
    wipe(to)?;
    let mut boot_sector = vec![0; WIPE_BYTES.min(length as usize)];
    from.read_exact(&mut boot_sector)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut written = boot_sector.len() as u64;
    let mut flushed = written;
    let mut rest = from.take(length - written);
    to.seek(SeekFrom::Start(written))?;
    while written < length {
        let count = rest.read(&mut chunk)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        to.write_all(&chunk[..count])?;
        written += count as u64;
        if written - flushed >= FLUSH_BYTES {
            to.sync_data()?;
            flushed = written;
        }
    }
    to.sync_data()?;
    to.rewind()?;
    to.write_all(&boot_sector)?;
    to.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    struct Fixture {
        dir: tempfile::TempDir,
        content: Vec<u8>,
    }

    impl Fixture {
        fn new() -> Fixture {
            let content = (0..100_000u32).flat_map(u32::to_le_bytes).collect();
            let fixture = Fixture { dir: tempfile::tempdir().unwrap(), content };
            fs::write(fixture.dir.path().join("slot"), vec![7; 500_000]).unwrap();
            fixture
        }

        fn header(&self) -> Header {
            Header {
                version: "2".into(),
                board: "x86".into(),
                length: 1,
                unpacked: self.content.len() as u64,
                filesystem: 500_000,
                sha256: hex(&Sha256::digest(&self.content)),
            }
        }

        fn stage(&self, header: &Header, content: &[u8]) -> Result<String, StageError> {
            self.stage_compressed(header, &compress(content))
        }

        fn stage_compressed(&self, header: &Header, content: &[u8]) -> Result<String, StageError> {
            let (file, slot) = (self.dir.path().join("update"), self.dir.path().join("slot"));
            fs::write(&file, [&header.render().unwrap(), content].concat()).unwrap();
            write(&file, &slot, "x86")
        }

        fn slot(&self) -> Vec<u8> {
            fs::read(self.dir.path().join("slot")).unwrap()
        }
    }

    fn compress(content: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), Default::default());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn update_leaves_the_rest_of_the_slot_unchanged() {
        let fixture = Fixture::new();
        assert_eq!(fixture.stage(&fixture.header(), &fixture.content).unwrap(), "2");
        assert_eq!(fixture.slot()[..fixture.content.len()], fixture.content);
        assert_eq!(fixture.slot()[fixture.content.len()..], [7; 100_000]);
    }

    #[test]
    fn invalid_updates_leave_the_slot_unchanged() {
        let fixture = Fixture::new();
        let valid = fixture.header();
        let mut damaged = fixture.content.clone();
        damaged[300_000] ^= 1;
        let rejected = [
            fixture.stage(&Header { board: "pi".into(), ..valid.clone() }, &fixture.content),
            fixture.stage(&Header { filesystem: 500_001, ..valid.clone() }, &fixture.content),
            fixture.stage(&valid, &damaged),
            fixture.stage(&valid, &fixture.content[..399_999]),
            fixture.stage_compressed(&valid, &compress(&fixture.content)[..9_999]),
            fixture.stage_compressed(&valid, &fixture.content),
        ];
        for rejected in rejected {
            let rejected = rejected.unwrap_err();
            assert!(!matches!(rejected, StageError::Open { .. }), "{rejected}");
            assert_eq!(fixture.slot(), vec![7; 500_000]);
        }
        let missing = write(Path::new("/nowhere"), Path::new("/nowhere"), "x86");
        assert!(matches!(missing, Err(StageError::Open { .. })));
    }

    #[test]
    fn truncated_file_aborts_the_copy() {
        let fixture = Fixture::new();
        let path = fixture.dir.path().join("short");
        fs::write(&path, [1; 10_000]).unwrap();
        let mut slot = OpenOptions::new()
            .read(true)
            .write(true)
            .open(fixture.dir.path().join("slot"))
            .unwrap();
        let error = copy(&mut File::open(&path).unwrap(), &mut slot, 20_000).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(fixture.slot()[..WIPE_BYTES], [0; WIPE_BYTES], "the boot sector stays wiped");
    }
}
