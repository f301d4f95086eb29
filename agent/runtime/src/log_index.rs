//! Records when each line of a log was written. The times are in a hidden file beside the log, so
//! that the log itself stays exactly what the task wrote.
//!
//! The file consists of pairs of little-endian `u64`. The first pair holds the inode of its log,
//! which lets a reader match the two files during a rotation. Each further pair holds the offset of
//! a line and its Unix time in milliseconds, which also applies to the lines up to the next pair.
//!
//! The task can modify the file. Invalid content yields wrong times, but never an error.

use bramble_core::model::Time;
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;

const PAIR_BYTES: u64 = 16;
/// Number of entries that a reader loads at once.
const WINDOW_ENTRIES: u64 = 256;

/// Returns the file name of a log's index.
pub fn file_name(log_name: &str) -> String {
    format!(".{log_name}.times")
}

/// Appends entries to an index. Write errors are ignored, as they are for the log.
pub struct IndexWriter {
    file: File,
    inode: u64,
    bytes: u64,
    last: Option<(u64, Time)>,
}

impl IndexWriter {
    /// Continues the index in `file`, or starts anew if it does not match the log. The file must be
    /// open for reading and appending.
    pub fn new(file: File, inode: u64, log_bytes: u64) -> Self {
        let entries = entry_count(&file).filter(|count| *count > 0 && belongs_to(&file, inode));
        let last = entries.and_then(|count| read_entry(&file, count - 1));
        let last = last.filter(|(offset, _)| *offset < log_bytes);
        let bytes = last.and(entries).map_or(0, |count| (count + 1) * PAIR_BYTES);
        Self { file, inode, bytes, last }
    }

    /// Discards all entries, because the log was truncated.
    pub fn reset(&mut self) {
        (self.bytes, self.last) = (0, None);
    }

    /// Returns the size of the index.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Records that the line at `offset` was written at `time`.
    pub fn record(&mut self, offset: u64, time: Time) {
        match self.last {
            // The offset does not advance while the disk is full.
            Some((last_offset, last_time)) if offset <= last_offset || time == last_time => return,
            Some(_) => {}
            None => {
                self.bytes = 0;
                if self.file.set_len(0).is_err() || !self.append(self.inode, 0) {
                    return;
                }
            }
        }
        if self.append(offset, time.0) {
            self.last = Some((offset, time));
        }
    }

    fn append(&mut self, first: u64, second: u64) -> bool {
        let pair = u128::from(first) | u128::from(second) << 64;
        let written = self.file.write_all(&pair.to_le_bytes()).is_ok();
        self.bytes += u64::from(written) * PAIR_BYTES;
        written
    }
}

/// Looks up times and offsets in an index that may still be growing.
pub struct IndexReader {
    file: File,
    /// The end of the latest lookup, and the index of its last entry. A sequential reader needs no search.
    next: Option<(u64, u64)>,
}

impl IndexReader {
    /// Returns `None` unless `file` is the index of the log with this inode.
    pub fn new(file: File, inode: u64) -> Option<Self> {
        belongs_to(&file, inode).then_some(Self { file, next: None })
    }

    /// Returns the offset of the first line that was written at or after `time`.
    pub fn first_line_since(&self, time: Time) -> Option<u64> {
        let index = self.partition_point(|(_, written_at)| written_at < time);
        read_entry(&self.file, index).map(|(offset, _)| offset)
    }

    /// Returns the entries that apply to this part of the log. The first may begin before it.
    pub fn entries_of(&mut self, part: Range<u64>) -> Vec<(u64, Time)> {
        let first = match self.next {
            Some((offset, index)) if offset == part.start => index,
            _ => self.partition_point(|(line, _)| line <= part.start).saturating_sub(1),
        };
        let mut entries = Vec::new();
        // A valid index has at most one entry for each byte.
        for window in (first..=first + part.end - part.start).step_by(WINDOW_ENTRIES as usize) {
            let mut bytes = [0; (WINDOW_ENTRIES * PAIR_BYTES) as usize];
            let count = self.file.read_at(&mut bytes, (window + 1) * PAIR_BYTES).unwrap_or(0);
            let read = bytes[..count].as_chunks().0.iter().map(decode);
            entries.extend(read.take_while(|(line, _)| *line < part.end));
            if first + (entries.len() as u64) < window + WINDOW_ENTRIES {
                break;
            }
        }
        self.next = Some((part.end, first + entries.len().saturating_sub(1) as u64));
        entries
    }

    /// Returns the index of the first entry that does not satisfy `is_before`.
    fn partition_point(&self, is_before: impl Fn((u64, Time)) -> bool) -> u64 {
        let (mut low, mut high) = (0, entry_count(&self.file).unwrap_or(0));
        while low < high {
            let middle = low.midpoint(high);
            if read_entry(&self.file, middle).is_some_and(&is_before) {
                low = middle + 1
            } else {
                high = middle
            }
        }
        low
    }
}

fn belongs_to(file: &File, inode: u64) -> bool {
    read_pair(file, 0).is_some_and(|(header, _)| header == inode)
}

fn entry_count(file: &File) -> Option<u64> {
    (file.metadata().ok()?.len() / PAIR_BYTES).checked_sub(1)
}

fn read_entry(file: &File, index: u64) -> Option<(u64, Time)> {
    read_pair(file, index + 1)
}

fn read_pair(file: &File, index: u64) -> Option<(u64, Time)> {
    let mut bytes = [0; PAIR_BYTES as usize];
    file.read_exact_at(&mut bytes, index * PAIR_BYTES).ok()?;
    Some(decode(&bytes))
}

fn decode(bytes: &[u8; PAIR_BYTES as usize]) -> (u64, Time) {
    let pair = u128::from_le_bytes(*bytes);
    (pair as u64, Time((pair >> 64) as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::NamedTempFile;

    fn writer(file: &NamedTempFile, inode: u64) -> IndexWriter {
        IndexWriter::new(
            File::options().read(true).append(true).open(file).unwrap(),
            inode,
            u64::MAX,
        )
    }

    fn reader(file: &NamedTempFile, inode: u64) -> Option<IndexReader> {
        IndexReader::new(file.reopen().unwrap(), inode)
    }

    impl IndexReader {
        fn time_of(&mut self, offset: u64) -> Option<Time> {
            self.entries_of(offset..offset + 1).pop().map(|(_, time)| time)
        }
    }

    #[test]
    fn finds_times_and_offsets_while_the_index_grows() {
        let file = NamedTempFile::new().unwrap();
        let mut index = writer(&file, 7);
        (1..=1000).for_each(|line| index.record(line * 10, Time(line * 2)));
        let mut reader = reader(&file, 7).unwrap();
        assert_eq!(reader.time_of(9), None);
        for offset in 10..10_010 {
            assert_eq!(reader.time_of(offset), Some(Time(offset / 10 * 2)));
        }
        let since = |ms| reader.first_line_since(Time(ms));
        assert_eq!([0, 4, 5, 2001].map(since), [Some(10), Some(20), Some(30), None]);
        // A restarted task continues the index.
        writer(&file, 7).record(10_010, Time(9000));
        assert_eq!(
            [10_010, 10].map(|offset| reader.time_of(offset)),
            [Some(Time(9000)), Some(Time(2))]
        );
    }

    #[test]
    fn starts_anew_for_a_truncated_or_replaced_log() {
        let file = NamedTempFile::new().unwrap();
        let mut index = writer(&file, 7);
        for (offset, ms) in [(0, 1), (50, 2), (50, 3), (45, 4)] {
            index.record(offset, Time(ms));
        }
        assert_eq!(
            reader(&file, 7).unwrap().time_of(0),
            Some(Time(1)),
            "failed writes erase nothing"
        );
        index.reset();
        index.record(0, Time(3));
        assert_eq!(reader(&file, 7).unwrap().time_of(60), Some(Time(3)));
        assert!(reader(&file, 8).is_none());
        writer(&file, 8).record(70, Time(4));
        assert_eq!(reader(&file, 8).unwrap().time_of(60), None);
    }
}
