//! Writes the update file that upgrades running nodes to the OS in a disk image.

use super::board::Board;
use super::error::{DiskError, ErrorContext, failed_to};
use super::fat::VolumeSize;
use bramble_image_format::update;
use digest_io::IoWrapper;
use flate2::Compression;
use flate2::write::DeflateEncoder;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

/// Higher compression levels take twice as long and save only 2.5%.
const COMPRESSION_LEVEL: Compression = Compression::new(4);

/// Writes a header followed by the compressed, used part of the slot at offset `start`.
///
/// # Errors
/// The disk cannot be read, or the file cannot be written.
pub fn write(
    board: Board,
    version: &str,
    (disk, start, size): (&Path, u64, VolumeSize),
    path: &Path,
) -> Result<(), DiskError> {
    let mut source = File::open(disk).with_context(failed_to("read", disk))?;
    let mut copy_used = |sink: &mut dyn Write| {
        source.seek(SeekFrom::Start(start))?;
        io::copy(&mut (&source).take(size.used), sink)
    };
    let mut digest = IoWrapper(Sha256::new());
    copy_used(&mut digest).with_context(failed_to("read", disk))?;
    let mut file = File::create(path).with_context(failed_to("write", path))?;
    file.seek(SeekFrom::Start(update::HEADER_BYTES as u64))
        .with_context(failed_to("write", path))?;
    let mut encoder = DeflateEncoder::new(&mut file, COMPRESSION_LEVEL);
    copy_used(&mut encoder)
        .and_then(|_| encoder.finish())
        .with_context(failed_to("write", path))?;
    let end = file.stream_position().with_context(failed_to("write", path))?;
    let header = update::Header {
        version: version.into(),
        board: board.name().into(),
        length: end - update::HEADER_BYTES as u64,
        unpacked: size.used,
        filesystem: size.bytes,
        sha256: hex::encode(digest.0.finalize()),
    };
    let header = header.render().map_err(|error| DiskError::Refused(error.to_string()))?;
    file.rewind().and_then(|()| file.write_all(&header)).with_context(failed_to("write", path))
}
