//! Sends data to the disk as it is written, and limits how much is under way.
//!
//! Otherwise, a whole image would wait in the page cache for the final sync, and on an SD card every
//! other sync would queue behind it. This does not make the data durable. It waits only for its own
//! files, so other programs' writes do not slow it down.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::AsRawFd;

/// A file's data is submitted in parts of this size.
const PART_BYTES: u64 = 256 * 1024;
/// Maximum bytes under way. An SD card writes them in 0.1 seconds.
const QUEUED_BYTES_MAX: u64 = 1024 * 1024;
/// A part counts as at least this large, because a card needs 2 ms for any write. This also limits
/// the number of open files.
const PART_BYTES_MIN: u64 = 16 * 1024;

struct Part {
    file: File,
    offset: u64,
    bytes: u64,
}

/// The parts that are being written to the disk, oldest first.
#[derive(Default)]
pub(crate) struct Writeback(Mutex<VecDeque<Part>>);

/// How much of a file has been submitted.
#[derive(Default)]
pub(crate) struct Submitted(pub u64);

impl Writeback {
    /// Reports that `file` has grown to `length`. May wait for the disk.
    pub(crate) fn grew(&self, file: &File, submitted: &mut Submitted, length: u64) {
        if length >= submitted.0 + PART_BYTES {
            self.finish(file, submitted, length);
        }
    }

    /// Submits the rest of a file. May wait for the disk.
    pub(crate) fn finish(&self, file: &File, submitted: &mut Submitted, length: u64) {
        let offset = std::mem::replace(&mut submitted.0, length);
        let Some(file) = (length > offset).then(|| file.try_clone().ok()).flatten() else { return };
        let part = Part { file, offset, bytes: length - offset };
        part.sync(libc::SYNC_FILE_RANGE_WRITE);
        let mut queue = self.0.lock();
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
    fn every_byte_is_submitted_and_the_queue_is_bounded() {
        for (files, chunks, chunk_bytes, queued) in [(1, 100, 65_536, 4), (200, 1, 100, 64)] {
            let writeback = Writeback::default();
            for _ in 0..files {
                let (mut file, mut submitted) = (tempfile::tempfile().unwrap(), Submitted(0));
                for chunk in 1..=chunks {
                    file.write_all(&vec![1; chunk_bytes as usize]).unwrap();
                    writeback.grew(&file, &mut submitted, chunk * chunk_bytes);
                    assert!(chunk * chunk_bytes - submitted.0 < PART_BYTES);
                }
                writeback.finish(&file, &mut submitted, chunks * chunk_bytes);
                assert_eq!(submitted.0, chunks * chunk_bytes);
            }
            assert_eq!(writeback.0.lock().len(), queued);
        }
    }
}
