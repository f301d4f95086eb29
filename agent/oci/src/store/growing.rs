//! Reads a file while it is being downloaded. The download never waits for the reader.

use parking_lot::{Condvar, Mutex};
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

#[derive(Default)]
struct Shared {
    progress: Mutex<Progress>,
    changed: Condvar,
}

#[derive(Default)]
struct Progress {
    written_bytes: u64,
    has_ended: bool,
}

/// The writer's side. Dropping it before the file is complete makes the reader fail.
pub(super) struct Growth(Arc<Shared>);

/// The reader's side. A read blocks until there is more data.
pub(crate) struct GrowingFile {
    file: File,
    read_bytes: u64,
    total_bytes: u64,
    shared: Arc<Shared>,
}

/// Follows an empty file until it has `total_bytes`.
pub(super) fn follow(file: File, total_bytes: u64) -> (Growth, GrowingFile) {
    let shared = Arc::<Shared>::default();
    (Growth(shared.clone()), GrowingFile { file, read_bytes: 0, total_bytes, shared })
}

impl Growth {
    pub fn report(&self, written_bytes: u64) {
        self.0.progress.lock().written_bytes = written_bytes;
        self.0.changed.notify_one();
    }
}

impl Drop for Growth {
    fn drop(&mut self) {
        self.0.progress.lock().has_ended = true;
        self.0.changed.notify_one();
    }
}

impl Read for GrowingFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.read_bytes == self.total_bytes {
            return Ok(0);
        }
        let mut progress = self.shared.progress.lock();
        while progress.written_bytes == self.read_bytes && !progress.has_ended {
            self.shared.changed.wait(&mut progress);
        }
        if progress.has_ended && progress.written_bytes < self.total_bytes {
            return Err(io::Error::other("the download has stopped"));
        }
        let available = progress.written_bytes - self.read_bytes;
        drop(progress);
        let count = (&self.file).take(available).read(buffer)?;
        self.read_bytes += count as u64;
        Ok(count)
    }
}
