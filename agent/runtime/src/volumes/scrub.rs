//! Finds damaged data by reading it. btrfs checks the checksum of every block that it reads.
//!
//! `btrfs scrub` is not used: it writes to the file system, needs free space, and cannot be paced on
//! every supported kernel.

use super::VolumeError;
use super::disk::NewestSnapshot;
use super::programs::blocking;
use rustix::fs::{Advice, Dir, FileType, Mode, OFlags, ResolveFlags, SeekFrom};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A background verification reads at most this much per second, a fifth of what an SD card delivers.
const BACKGROUND_BYTES_PER_SECOND: f64 = 4e6;
const CHUNK_BYTES: usize = 256 * 1024;
/// The number of bytes that opening a file counts as in that limit.
const OPEN_BYTES: usize = 16 * 1024;

pub(super) async fn find_damage(
    newest: NewestSnapshot,
    is_paced: bool,
) -> Result<Option<PathBuf>, VolumeError> {
    let stop = CancellationToken::new();
    let _stop_when_dropped = stop.clone().drop_guard();
    let reader = Reader { newest, is_paced, stop };
    blocking(move || Ok(reader.first_damaged_path())).await
}

/// Reads each file from the snapshot that is the newest at that moment. A slow pass thus needs no pin,
/// which would hold on to space that the tasks need.
struct Reader {
    newest: NewestSnapshot,
    is_paced: bool,
    stop: CancellationToken,
}

impl Reader {
    fn first_damaged_path(&self) -> Option<PathBuf> {
        let (mut pending, mut buffer) = (vec![PathBuf::from(".")], vec![0; CHUNK_BYTES]);
        while let Some(path) = pending.pop().filter(|_| !self.stop.is_cancelled()) {
            // Other errors mean that the file was removed or replaced in the meantime.
            if let Err(Errno::IO | Errno::UCLEAN) = self.read(&path, &mut pending, &mut buffer) {
                return Some(path);
            }
        }
        None
    }

    fn open(&self, path: &Path) -> Result<OwnedFd, Errno> {
        let snapshot = (self.newest)().ok_or(Errno::NOENT)?;
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let root = rustix::fs::open(snapshot, flags, Mode::empty())?;
        rustix::fs::openat2(
            root,
            path,
            flags,
            Mode::empty(),
            ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
        )
    }

    /// Reads a file, or adds the entries of a directory to `pending`.
    fn read(
        &self,
        path: &Path,
        pending: &mut Vec<PathBuf>,
        buffer: &mut [u8],
    ) -> Result<(), Errno> {
        self.pace(OPEN_BYTES);
        let file = self.open(path)?;
        match FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode) {
            FileType::Directory => {
                for entry in Dir::new(file)? {
                    let entry = entry?;
                    let name = OsStr::from_bytes(entry.file_name().to_bytes());
                    let has_data =
                        matches!(entry.file_type(), FileType::Directory | FileType::RegularFile);
                    pending
                        .extend((has_data && name != "." && name != "..").then(|| path.join(name)));
                }
                Ok(())
            }
            FileType::RegularFile => self.read_file(&file, buffer),
            _ => Ok(()),
        }
    }

    fn read_file(&self, file: &OwnedFd, buffer: &mut [u8]) -> Result<(), Errno> {
        // Cached pages would hide damage on the disk, and would displace those of the tasks.
        rustix::fs::fadvise(file, 0, None, Advice::DontNeed)?;
        let mut offset = 0;
        while !self.stop.is_cancelled() {
            // This skips holes, and fails after the last data.
            let start = rustix::fs::seek(file, SeekFrom::Data(offset))?;
            let length = rustix::io::read(file, &mut *buffer)?;
            let Some(bytes) = NonZeroU64::new(length as u64) else { break };
            rustix::fs::fadvise(file, start, Some(bytes), Advice::DontNeed)?;
            offset = start + bytes.get();
            self.pace(length);
        }
        Ok(())
    }

    fn pace(&self, bytes: usize) {
        if self.is_paced {
            std::thread::sleep(Duration::from_secs_f64(bytes as f64 / BACKGROUND_BYTES_PER_SECOND));
        }
    }
}
