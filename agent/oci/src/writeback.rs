//! Sends data to the disk as it is written, and limits how much is under way.
//!
//! Otherwise, a whole image would wait in the page cache for the final sync, and on an SD card every
//! other sync would queue behind it. This does not make the data durable.
//!
//! Large files are submitted in parts, which waits only for those parts. Small files are written in
//! batches by `syncfs`, because the kernel then merges them into few requests.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

/// A file's data is submitted in parts of this size.
const PART_BYTES: u64 = 256 * 1024;
/// Maximum bytes under way. An SD card writes them in 0.1 seconds.
const QUEUED_BYTES_MAX: u64 = 1024 * 1024;
/// A part counts as at least this large, because a card needs 2 ms for any write. This also limits
/// the number of open files.
const PART_BYTES_MIN: u64 = 16 * 1024;
/// Small files are synced after this many bytes, which an SD card writes in 0.2 seconds.
const BATCH_BYTES: u64 = 2 * 1024 * 1024;
const BLOCK_BYTES: u64 = 4096;
/// `syncfs` also waits for other programs' writes. After two syncs in a row that are slower than this, small
/// files are submitted one by one for [`PAUSE_FACTOR`] times the last one's duration. A single slow sync may only
/// have written what was dirty before.
const SLOW_SYNC: Duration = Duration::from_secs(1);
const PAUSE_FACTOR: u32 = 10;

/// The small files since the last sync.
#[derive(Default)]
struct Batch {
    bytes: u64,
    was_slow: bool,
    paused_until: Option<Instant>,
}

impl Batch {
    /// Adds a file, and calls `sync` if the batch is full. Returns `false` while batches are paused.
    fn add(&mut self, bytes: u64, now: impl Fn() -> Instant, sync: impl FnOnce()) -> bool {
        let began = now();
        if self.paused_until.is_some_and(|until| began < until) {
            return false;
        }
        self.bytes += bytes.next_multiple_of(BLOCK_BYTES);
        if self.bytes >= BATCH_BYTES {
            sync();
            let took = now() - began;
            let is_slow = took > SLOW_SYNC;
            let paused_until = (is_slow && self.was_slow).then(|| now() + took * PAUSE_FACTOR);
            *self = Batch { bytes: 0, was_slow: is_slow, paused_until };
        }
        true
    }
}

struct Part {
    file: File,
    offset: u64,
    bytes: u64,
}

#[derive(Default)]
pub(crate) struct Writeback {
    /// The parts that are being written to the disk, oldest first.
    parts: Mutex<VecDeque<Part>>,
    batch: Mutex<Batch>,
}

/// How much of a file has been submitted.
#[derive(Default)]
pub(crate) struct Submitted(pub u64);

impl Writeback {
    /// Reports that `file` has grown to `length`. May wait for the disk.
    pub(crate) fn grew(&self, file: &File, submitted: &mut Submitted, length: u64) {
        if length >= submitted.0 + PART_BYTES {
            self.submit(file, submitted, length);
        }
    }

    /// Submits the rest of a file. May wait for the disk.
    pub(crate) fn finish(&self, file: &File, submitted: &mut Submitted, length: u64) {
        let sync = || _ = rustix::fs::syncfs(file);
        if length >= PART_BYTES || !self.batch.lock().add(length, Instant::now, sync) {
            self.submit(file, submitted, length);
        }
    }

    fn submit(&self, file: &File, submitted: &mut Submitted, length: u64) {
        let offset = std::mem::replace(&mut submitted.0, length);
        let Some(file) = (length > offset).then(|| file.try_clone().ok()).flatten() else { return };
        let part = Part { file, offset, bytes: length - offset };
        part.sync(libc::SYNC_FILE_RANGE_WRITE);
        let mut queue = self.parts.lock();
        queue.push_back(part);
        while queue.iter().map(|part| part.bytes.max(PART_BYTES_MIN)).sum::<u64>()
            > QUEUED_BYTES_MAX
        {
            queue.pop_front().inspect(|oldest| oldest.sync(libc::SYNC_FILE_RANGE_WAIT_BEFORE));
        }
    }
}

impl Part {
    /// The final `syncfs` reports any error.
    fn sync(&self, flags: u32) {
        let (offset, bytes) = (self.offset.cast_signed(), self.bytes.cast_signed());
        // SAFETY: the call takes only integers, and the descriptor is open.
        #[allow(unsafe_code)]
        unsafe {
            libc::sync_file_range(self.file.as_raw_fd(), offset, bytes, flags);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn every_byte_of_a_large_file_is_submitted_and_the_queue_is_bounded() {
        let writeback = Writeback::default();
        let (mut file, mut submitted) = (tempfile::tempfile().unwrap(), Submitted(0));
        for chunk in 1..=101 {
            file.write_all(&vec![1; 65_536]).unwrap();
            writeback.grew(&file, &mut submitted, chunk * 65_536);
            assert!(chunk * 65_536 - submitted.0 < PART_BYTES);
        }
        writeback.finish(&file, &mut submitted, 101 * 65_536);
        assert_eq!((submitted.0, writeback.parts.lock().len()), (101 * 65_536, 4));
    }

    #[test]
    fn small_files_are_submitted_only_while_batches_are_paused() {
        let (writeback, file) = (Writeback::default(), tempfile::tempfile().unwrap());
        let later = Instant::now() + Duration::from_secs(3600);
        for (paused_until, queued) in [(None, 0), (Some(later), 64)] {
            writeback.batch.lock().paused_until = paused_until;
            (0..200).for_each(|_| writeback.finish(&file, &mut Submitted(0), 100));
            assert_eq!(writeback.parts.lock().len(), queued);
        }
    }

    #[test]
    fn a_batch_takes_one_sync_and_two_slow_syncs_in_a_row_pause_batches() {
        let (mut batch, clock) = (Batch::default(), std::cell::Cell::new(Instant::now()));
        let advance = |time| clock.set(clock.get() + time);
        let mut syncs = 0;
        for _ in 0..1024 {
            assert!(batch.add(100, || clock.get(), || syncs += 1));
        }
        assert_eq!(syncs, 2);
        for took in [SLOW_SYNC * 2, Duration::ZERO, SLOW_SYNC * 2, SLOW_SYNC * 2] {
            assert!(batch.add(BATCH_BYTES, || clock.get(), || advance(took)));
        }
        assert!(!batch.add(100, || clock.get(), || ()));
        advance(SLOW_SYNC * 2 * PAUSE_FACTOR);
        assert!(batch.add(100, || clock.get(), || ()));
    }
}
