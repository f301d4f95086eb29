//! Verifies a copy by reading it. btrfs checks the checksum of every block that it reads.
//!
//! `btrfs scrub` is not used: it writes to the file system, needs free space, and cannot be paced on
//! every supported kernel.

use super::VolumeError;
use super::programs::blocking;
use super::store::{Store, wall_clock};
use super::volume::Volume;
use bramble_core::model::{VolumeAssignment, VolumeFault};
use bramble_host::Timer;
use rustix::fs::{Advice, Dir, FileType, Mode, OFlags, ResolveFlags, SeekFrom};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often each copy is verified in the background.
const INTERVAL: Timer = Timer::new("volume-verification", Duration::from_secs(7 * 24 * 60 * 60));
/// How often the node checks whether that is due. A corrupt copy is read again at each check, because
/// the damaged file may have been replaced.
const POLL: Duration = Duration::from_secs(60 * 60);
/// A background verification reads at most this much per second, a fifth of what an SD card delivers.
const BACKGROUND_BYTES_PER_SECOND: f64 = 4e6;
const CHUNK_BYTES: usize = 256 * 1024;
/// The number of bytes that opening a file counts as in that limit.
const OPEN_BYTES: usize = 16 * 1024;

/// Runs until it is dropped.
pub(super) async fn run(volume: &Volume) {
    tokio::join!(periodically(volume), before_moves(volume));
}

async fn periodically(volume: &Volume) {
    let interval = INTERVAL.duration();
    loop {
        tokio::time::sleep(POLL.min(interval)).await;
        let (meta, now) = (volume.store.meta(), wall_clock());
        // A time in the future comes from a wrong clock.
        let is_recent = meta
            .verified_at
            .is_some_and(|at| at <= now && Duration::from_millis(now.since_ms(at)) < interval);
        if volume.applied.borrow().is_some() && (meta.corrupt || !is_recent) {
            verify(volume, true).await;
        }
    }
}

async fn before_moves(volume: &Volume) {
    let requested = |applied: &Option<VolumeAssignment>| applied.as_ref()?.verify;
    let mut applied = volume.applied.subscribe();
    loop {
        let operation = requested(&applied.borrow_and_update());
        let work = async {
            if operation.is_some() {
                verify(volume, false).await;
                volume.report(|report| report.verified = operation);
            }
            std::future::pending().await
        };
        tokio::select! {
            () = work => {}
            _ = applied.wait_for(|current| requested(current) != operation) => {}
        }
    }
}

async fn verify(volume: &Volume, is_paced: bool) {
    if !volume.store.is_btrfs() || volume.store.newest().is_none() {
        return;
    }
    let stop = CancellationToken::new();
    let _stop_when_dropped = stop.clone().drop_guard();
    let reader = Reader { store: volume.store.clone(), is_paced, stop };
    let Ok(damaged) = blocking(move || Ok::<_, VolumeError>(reader.first_damaged_path())).await
    else {
        return;
    };
    if let Some(path) = &damaged {
        tracing::error!(volume_id = %volume.id, ?path, "this node's copy of the volume is corrupt");
    }
    let recorded = volume.store.update_meta(|meta| {
        (meta.corrupt, meta.verified_at) = (damaged.is_some(), Some(wall_clock()));
    });
    volume.report_fault();
    if let Err(error) = recorded {
        tracing::warn!(volume_id = %volume.id, error = error.describe(), "failed to record a verification");
        volume
            .report(|report| report.fault = report.fault.or(damaged.map(|_| VolumeFault::Corrupt)));
    }
}

/// Reads each file from the snapshot that is the newest at that moment. A slow pass thus needs no pin,
/// which would hold on to space that the tasks need.
struct Reader {
    store: Store,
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
        let snapshot = self.store.path_of(&self.store.newest().ok_or(Errno::NOENT)?);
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
