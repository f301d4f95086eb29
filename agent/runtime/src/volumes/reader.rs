//! Reads the files of a copy from the disk, at a rate that leaves the disk to the tasks.

use super::VolumeError;
use super::disk::Pace;
use super::programs::blocking;
use rustix::fs::{Advice, Mode, OFlags, ResolveFlags, SeekFrom};
use rustix::io::Errno;
use std::fs::File;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A background pass reads at most this much per second, a fifth of what an SD card delivers.
const BACKGROUND_BYTES_PER_SECOND: f64 = 4e6;
/// The number of bytes that opening a file counts as in that limit.
const OPEN_BYTES: usize = 16 * 1024;
const CHUNK_BYTES: usize = 256 * 1024;
/// Chunks begin at a multiple of this size.
pub(super) const BLOCK_BYTES: usize = 4096;

pub(super) struct Reader {
    pace: Pace,
    stop: CancellationToken,
    buffer: Vec<u8>,
}

impl Reader {
    /// Runs a pass on a blocking thread. Once the future is dropped, the reader's calls fail.
    pub async fn run<T: Send + 'static>(
        pace: Pace,
        pass: impl FnOnce(&mut Reader) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let stop = CancellationToken::new();
        let _stop_when_dropped = stop.clone().drop_guard();
        blocking(move || pass(&mut Reader { pace, stop, buffer: vec![0; CHUNK_BYTES] })).await
    }

    /// Opens a file or a directory below `root`, without following symlinks.
    pub fn open(&self, root: &Path, path: &Path) -> Result<File, Errno> {
        self.account(OPEN_BYTES)?;
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let root = rustix::fs::open(root, flags, Mode::empty())?;
        let beneath = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        rustix::fs::openat2(root, path, flags, Mode::empty(), beneath).map(File::from)
    }

    /// Calls `visit` with the offset and the bytes of each chunk that is not in a hole.
    pub fn read(&mut self, file: &File, mut visit: impl FnMut(u64, &[u8])) -> Result<(), Errno> {
        // Cached pages would hide damage on the disk, and would displace those of the tasks.
        rustix::fs::fadvise(file, 0, None, Advice::DontNeed)?;
        let size = u64::try_from(rustix::fs::fstat(file)?.st_size).unwrap_or_default();
        let mut offset = 0;
        loop {
            let start = match rustix::fs::seek(file, SeekFrom::Data(offset)) {
                Ok(data) => data - data % BLOCK_BYTES as u64,
                Err(Errno::NXIO) => return Ok(()),
                Err(error) => return Err(error),
            };
            let Some(bytes) = NonZeroU64::new(size.saturating_sub(start).min(CHUNK_BYTES as u64))
            else {
                return Ok(());
            };
            let length = bytes.get() as usize;
            let read = file.read_exact_at(&mut self.buffer[..length], start);
            read.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::NODATA))?;
            visit(start, &self.buffer[..length]);
            rustix::fs::fadvise(file, start, Some(bytes), Advice::DontNeed)?;
            offset = start + bytes.get();
            self.account(length)?;
        }
    }

    fn account(&self, bytes: usize) -> Result<(), Errno> {
        if self.pace == Pace::Background {
            std::thread::sleep(Duration::from_secs_f64(bytes as f64 / BACKGROUND_BYTES_PER_SECOND));
        }
        if self.stop.is_cancelled() { Err(Errno::CANCELED) } else { Ok(()) }
    }
}
