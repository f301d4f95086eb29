//! Detects the compression format of a stream and decompresses it.
//!
//! Formats are detected by magic number, because media types and file names may be wrong. Decoder
//! memory is limited, and at most one window is buffered.

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use std::io::{self, BufRead, BufReader, Cursor, Read};
use tokio::sync::{Mutex, MutexGuard};

/// Number of bytes read to detect the format.
const MAGIC_BYTES: u64 = 6;
/// Maximum zstd window size. Matches the limit of the `zstd` tool without `--long`.
const ZSTD_WINDOW_BYTES_MAX: u64 = 128 * 1024 * 1024;
/// A zstd block has up to 128 KiB. A decoder that buffers more blocks than this has a large window.
const ZSTD_SMALL_WINDOW_BLOCKS: usize = 128;
/// Memory limit for an xz stream, twice the amount needed to decompress `xz -9` output.
const XZ_MEMORY_KIB_MAX: u32 = 128 * 1024;
/// Size of the read buffer for compressed data.
const BUFFER_BYTES: usize = 128 * 1024;

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const XZ_MAGIC: &[u8] = b"\xfd7zXZ\0";
const BZIP2_MAGIC: &[u8] = b"BZh";
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Held by the only layer that may fill a large window. Three of them would exhaust a node with 512 MB.
static LARGE_WINDOW: Mutex<()> = Mutex::const_new(());

/// Decompresses a layer, which may be uncompressed, gzip or zstd. A read may block until another layer's
/// reader is dropped.
///
/// # Errors
/// Other known formats are rejected up front with an `Unsupported` error that names the format.
pub fn decompressed<R: Read + Send + 'static>(reader: R) -> io::Result<Box<dyn Read + Send>> {
    open(reader, ExtraFormats::Refused)
}

/// Like [`decompressed`], but also accepts bzip2 and xz, for user-supplied files. Image layers
/// cannot use these formats, because the OCI specification does not include them.
///
/// # Errors
/// Same as [`decompressed`].
pub fn decompressed_any<R: Read + Send + 'static>(reader: R) -> io::Result<Box<dyn Read + Send>> {
    open(reader, ExtraFormats::Allowed)
}

/// Returns whether a stream that starts with these bytes has a format that [`decompressed_any`] decodes.
pub fn is_compressed(start: &[u8]) -> bool {
    let magics: [&[u8]; 4] = [GZIP_MAGIC, &ZSTD_MAGIC, XZ_MAGIC, BZIP2_MAGIC];
    is_skippable(start) || magics.iter().any(|magic| start.starts_with(magic))
}

/// Policy for formats that image layers do not use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExtraFormats {
    Refused,
    Allowed,
}

fn open<R: Read + Send + 'static>(
    mut reader: R,
    extra_formats: ExtraFormats,
) -> io::Result<Box<dyn Read + Send>> {
    let mut magic = Vec::new();
    reader.by_ref().take(MAGIC_BYTES).read_to_end(&mut magic)?;
    let stream = Cursor::new(magic.clone()).chain(reader);
    let unsupported = |name: &str| {
        let text = format!("{name} compression is not supported: use gzip, zstd or none");
        Err(io::Error::new(io::ErrorKind::Unsupported, text))
    };
    let stream = BufReader::with_capacity(BUFFER_BYTES, stream);
    if magic.starts_with(GZIP_MAGIC) {
        return Ok(Box::new(MultiGzDecoder::new(stream)));
    }
    if magic.starts_with(&ZSTD_MAGIC) || is_skippable(&magic) {
        // An archive must not hold the lock, because the layers inside it may need it.
        let lock = (extra_formats == ExtraFormats::Refused).then_some(&LARGE_WINDOW);
        return Ok(Box::new(ZstdReader::new(stream, lock)));
    }
    if extra_formats == ExtraFormats::Allowed && magic.starts_with(XZ_MAGIC) {
        return Ok(Box::new(XzReader::new_mem_limit(stream, true, XZ_MEMORY_KIB_MAX)));
    }
    if extra_formats == ExtraFormats::Allowed && magic.starts_with(BZIP2_MAGIC) {
        return Ok(Box::new(MultiBzDecoder::new(stream)));
    }
    match magic.as_slice() {
        m if m.starts_with(XZ_MAGIC) => unsupported("xz"),
        m if m.starts_with(BZIP2_MAGIC) => unsupported("bzip2"),
        m if m.starts_with(b"\x04\x22\x4d\x18") => unsupported("lz4"),
        _ => Ok(Box::new(stream)),
    }
}

/// Whether `magic` starts a skippable frame (RFC 8878, 3.1.2), as found in zstd:chunked layers.
fn is_skippable(magic: &[u8]) -> bool {
    magic.len() >= 4 && magic[0] & 0xf0 == 0x50 && magic[1..4] == [0x2a, 0x4d, 0x18]
}

/// Reads all frames of a zstd stream. The library's own reader stops after the first frame.
struct ZstdReader<S> {
    source: S,
    decoder: FrameDecoder,
    in_frame: bool,
    /// The lock that a large window needs, until it is taken.
    lock: Option<&'static Mutex<()>>,
    /// Dropped after the decoder has freed its window.
    guard: Option<MutexGuard<'static, ()>>,
}

impl<S: BufRead> ZstdReader<S> {
    fn new(source: S, lock: Option<&'static Mutex<()>>) -> Self {
        let mut decoder = FrameDecoder::new();
        decoder.set_max_window_size(ZSTD_WINDOW_BYTES_MAX);
        ZstdReader { source, decoder, in_frame: false, lock, guard: None }
    }

    /// Advances to the next data frame. Returns `false` at the end of the stream.
    fn next_frame(&mut self) -> io::Result<bool> {
        while !self.source.fill_buf()?.is_empty() {
            match self.decoder.reset(&mut self.source) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    let length = u64::from(length);
                    let mut skipped = self.source.by_ref().take(length);
                    if io::copy(&mut skipped, &mut io::sink())? < length {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
            }
        }
        Ok(false)
    }
}

impl<S: BufRead> Read for ZstdReader<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.in_frame {
                if buffer.is_empty() || !self.next_frame()? {
                    return Ok(0);
                }
                self.in_frame = true;
            }
            let mut blocks = 0;
            while self.decoder.can_collect() == 0 && !self.decoder.is_finished() {
                if blocks == ZSTD_SMALL_WINDOW_BLOCKS
                    && let Some(lock) = self.lock.take()
                {
                    self.guard = Some(lock.blocking_lock());
                }
                blocks += 1;
                self.decoder
                    .decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1))
                    .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            }
            let count = self.decoder.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            self.in_frame = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};
    use std::io::Write;

    fn gzip(data: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Default::default());
        encoder.write_all(data).unwrap();
        encoder.finish().unwrap()
    }

    fn read_all(compressed: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        decompressed(Cursor::new(compressed))?.read_to_end(&mut out)?;
        Ok(out)
    }

    #[test]
    fn reads_every_compression_format() {
        let data: Vec<u8> = (0..300_000u32).map(|n| (n / 7 % 251) as u8).collect();
        let zstd = |data: &[u8]| compress_to_vec(data, CompressionLevel::Fastest);
        let skippable = b"\x50\x2a\x4d\x18\x03\x00\x00\x00abc".to_vec();
        let halves = data.split_at(100_000);
        let cases = [
            data.clone(),
            gzip(&data),
            [gzip(halves.0), gzip(halves.1)].concat(),
            zstd(&data),
            [skippable.clone(), zstd(halves.0), skippable, zstd(halves.1)].concat(),
        ];
        for (number, compressed) in cases.into_iter().enumerate() {
            assert!(read_all(compressed).unwrap() == data, "case {number}");
        }
        assert_eq!(read_all(Vec::new()).unwrap(), b"");
    }

    #[test]
    fn only_one_layer_at_a_time_fills_a_large_zstd_window() {
        // A frame with a window of 2^`exponent` KiB, and 200 run-length blocks of 128 KiB.
        let frame = |exponent: u8| {
            let blocks = (1..=200).flat_map(|number| [2 | u8::from(number == 200), 0, 0x10, 7]);
            Cursor::new(Vec::from_iter(
                ZSTD_MAGIC.into_iter().chain([0, exponent << 3]).chain(blocks),
            ))
        };
        for (reader, is_exclusive) in [
            (decompressed(frame(13)), false),
            (decompressed(frame(17)), true),
            (decompressed_any(frame(17)), false),
        ] {
            let mut reader = reader.unwrap();
            assert_eq!(io::copy(&mut reader, &mut io::sink()).unwrap(), 200 << 17);
            assert_eq!(LARGE_WINDOW.try_lock().is_err(), is_exclusive);
        }
    }

    #[test]
    fn unsupported_format_error_names_the_format() {
        for (magic, name) in [(&b"\xfd7zXZ\0\0"[..], "xz"), (b"BZh91AY", "bzip2")] {
            let error = read_all(magic.to_vec()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::Unsupported);
            assert!(error.to_string().contains(name));
        }
    }

    #[test]
    fn truncation_is_an_error() {
        let data = vec![7u8; 100_000];
        for compressed in [gzip(&data), compress_to_vec(&data[..], CompressionLevel::Fastest)] {
            for length in [5, 9, compressed.len() / 2, compressed.len() - 1] {
                assert!(read_all(compressed[..length].to_vec()).is_err(), "cut at {length}");
            }
        }
    }
}
