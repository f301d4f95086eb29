//! Reads a sandbox's logs across the rotated and current files, with support for tailing and
//! following.
//!
//! The task can modify these files, so they are untrusted: symlinks are not followed, and only
//! regular files are read.

use crate::log_index::{self, IndexReader};
use bramble_core::model::Time;
use bramble_protocol::timestamp;
use nix::fcntl::OFlag;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Bytes read at a time.
const CHUNK_BYTES: usize = 16 * 1024;
/// Maximum bytes scanned for the last lines, several times the rotation size. A task could have
/// made its log a sparse file of terabytes.
const TAIL_BYTES_MAX: u64 = 64 * 1024 * 1024;

#[derive(Debug, Error)]
pub enum LogError {
    #[error("failed to open {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is not a regular file", path.display())]
    NotAFile { path: PathBuf },
    #[error("failed to read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// One log file, held open so that its last lines are not lost in a rotation.
struct LogSegment {
    path: PathBuf,
    file: File,
    inode: u64,
    index: Option<IndexReader>,
}

impl LogSegment {
    /// Returns `None` if the file does not exist.
    fn open(path: &Path) -> Result<Option<LogSegment>, LogError> {
        let opened = OpenOptions::new()
            .read(true)
            // O_NONBLOCK keeps a FIFO with this name from blocking the thread forever.
            .custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits())
            .open(path);
        let file = match opened {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(LogError::Open { path: path.to_path_buf(), source }),
        };
        let metadata = file
            .metadata()
            .map_err(|source| LogError::Read { path: path.to_path_buf(), source })?;
        if !metadata.is_file() {
            return Err(LogError::NotAFile { path: path.to_path_buf() });
        }
        Ok(Some(LogSegment { path: path.to_path_buf(), file, inode: metadata.ino(), index: None }))
    }

    fn length(&self) -> Result<u64, LogError> {
        self.file.metadata().map(|metadata| metadata.len()).map_err(|source| self.failed(source))
    }

    fn seek(&mut self, to: u64) -> Result<(), LogError> {
        self.file.seek(SeekFrom::Start(to)).map(drop).map_err(|source| self.failed(source))
    }

    fn position(&mut self) -> Result<u64, LogError> {
        self.file.stream_position().map_err(|source| self.failed(source))
    }

    /// Returns the file's index, if it has one. A rotation may have renamed both since the file was
    /// opened.
    fn index(&mut self) -> Option<&mut IndexReader> {
        if self.index.is_none() {
            let name = self.path.file_stem()?.to_str()?;
            self.index = [name, &format!("{name}.1")].into_iter().find_map(|name| {
                let path = self.path.with_file_name(log_index::file_name(name));
                IndexReader::new(LogSegment::open(&path).ok()??.file, self.inode)
            });
        }
        self.index.as_mut()
    }

    /// Skips the lines written before `time`, and returns whether any line remains. A file without
    /// an index is skipped only if it has not been modified since.
    fn skip_before(&mut self, time: Time) -> Result<bool, LogError> {
        let length = self.length()?;
        let modified_s = self.file.metadata().map_or(0, |metadata| metadata.mtime().unsigned_abs());
        let first = match self.index() {
            Some(index) => index.first_line_since(time),
            None => (modified_s >= time.0 / 1000).then_some(0),
        };
        let position = self.position()?.max(first.unwrap_or(length).min(length));
        self.seek(position)?;
        Ok(first.is_some())
    }

    /// Like [`Self::read`], and optionally looks up the times of the lines.
    fn read_chunk(&mut self, with_times: bool) -> Result<Chunk, LogError> {
        let mut chunk = Chunk { bytes: self.read()?, times: Vec::new() };
        if with_times && !chunk.bytes.is_empty() {
            let end = self.position()?;
            let start = end - chunk.bytes.len() as u64;
            let entries =
                self.index().map(|index| index.entries_of(start..end)).unwrap_or_default();
            let relative =
                |(offset, time): (u64, Time)| (offset.saturating_sub(start) as usize, time);
            chunk.times = entries.into_iter().map(relative).collect();
        }
        Ok(chunk)
    }

    /// Reads from the current position, and returns nothing at EOF. A truncated file is reread from
    /// the start.
    fn read(&mut self) -> Result<Vec<u8>, LogError> {
        if self.length()? < self.position()? {
            self.index = None;
            self.seek(0)?;
        }
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            match self.file.read(&mut chunk) {
                Ok(count) => {
                    chunk.truncate(count);
                    return Ok(chunk);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(source) => return Err(self.failed(source)),
            }
        }
    }

    /// Returns the offset at which the last `lines` lines begin, and how many of them this file
    /// contains.
    fn tail(&mut self, lines: u64) -> Result<(u64, u64), LogError> {
        let length = self.length()?;
        let first = length.saturating_sub(TAIL_BYTES_MAX);
        let (mut at, mut newlines) = (length, 0);
        while at > first {
            let begin = at.saturating_sub(CHUNK_BYTES as u64).max(first);
            self.seek(begin)?;
            let mut chunk = vec![0; (at - begin) as usize];
            self.file.read_exact(&mut chunk).map_err(|source| self.failed(source))?;
            for (index, byte) in chunk.iter().enumerate().rev() {
                let position = begin + index as u64;
                // A trailing newline does not start another line.
                if *byte == b'\n' && position + 1 < length {
                    newlines += 1;
                    if newlines == lines {
                        return Ok((position + 1, newlines));
                    }
                }
            }
            at = begin;
        }
        // The text before the first newline also counts as a line.
        Ok((first, if length > 0 { newlines + 1 } else { 0 }))
    }

    fn failed(&self, source: io::Error) -> LogError {
        LogError::Read { path: self.path.clone(), source }
    }
}

/// Consecutive bytes of a log.
#[derive(Default)]
pub struct Chunk {
    pub bytes: Vec<u8>,
    /// The offsets in `bytes` from which each time applies.
    times: Vec<(usize, Time)>,
}

impl Chunk {
    /// Splits the bytes where their time changes.
    pub fn runs(&self) -> impl Iterator<Item = (Option<Time>, &[u8])> {
        let (mut start, mut time) = (0, None);
        let ends = self.times.iter().copied().chain([(self.bytes.len(), Time(0))]);
        ends.filter_map(move |(offset, next)| {
            // The task can write an index that is out of order.
            let run = (time.replace(next), &self.bytes[start..offset.max(start)]);
            start += run.1.len();
            (!run.1.is_empty()).then_some(run)
        })
    }
}

/// A place in a log that stays valid while the log grows or is rotated.
#[derive(Clone, Copy)]
pub struct Position {
    inode: u64,
    offset: u64,
}

/// Whether the last chunk ended within a line, which then needs no second timestamp.
#[derive(Default)]
struct LineState {
    mid_line: bool,
}

/// Reads one log from a chosen position, across rotations. All methods block.
pub struct LogReader {
    current: PathBuf,
    rotated: Option<LogSegment>,
    active: Option<LogSegment>,
    /// Set if lines are prefixed with their time.
    stamps: Option<LineState>,
    /// Set until the first line that was written at or after this time has been found.
    since: Option<Time>,
}

impl LogReader {
    /// Opens a sandbox's `stdout` or `stderr`, limited to the last `tail_lines` lines if set. A log
    /// that does not exist yet reads as empty.
    ///
    /// # Errors
    /// A log is not a regular file or cannot be read.
    pub fn open(sandbox: &Path, name: &str, tail_lines: Option<u32>) -> Result<Self, LogError> {
        let current = sandbox.join(name);
        // Open the current file first, so that a concurrent rotation can duplicate lines but never
        // lose them.
        let mut segment = LogSegment::open(&current)?;
        let mut rotated = LogSegment::open(&sandbox.join(format!("{name}.1")))?;
        if let (Some(old), Some(new)) = (&rotated, &segment)
            && old.inode == new.inode
        {
            rotated = None;
        }
        if let Some(lines) = tail_lines {
            let mut remaining = u64::from(lines);
            for segment in [&mut segment, &mut rotated].into_iter().flatten() {
                let (begin, line_count) = match remaining {
                    0 => (segment.length()?, 0),
                    _ => segment.tail(remaining)?,
                };
                segment.seek(begin)?;
                remaining -= line_count;
            }
        }
        Ok(Self { current, rotated, active: segment, stamps: None, since: None })
    }

    /// Skips the lines that were written before `time`.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn skip_before(&mut self, time: Time) -> Result<(), LogError> {
        self.since = Some(time);
        for segment in [&mut self.rotated, &mut self.active].into_iter().flatten() {
            if segment.skip_before(time)? {
                self.since = None;
                break;
            }
        }
        Ok(())
    }

    /// Prefixes each line with the time at which it was written, if that was recorded.
    pub fn enable_timestamps(&mut self) {
        self.stamps = Some(LineState::default());
    }

    /// Returns where a new reader starts, unless that is the beginning of the log.
    pub fn start(&mut self) -> Option<Position> {
        let mut segments = [&mut self.active, &mut self.rotated].into_iter().flatten();
        segments.find_map(|segment| {
            let offset = segment.position().ok().filter(|offset| *offset > 0)?;
            Some(Position { inode: segment.inode, offset })
        })
    }

    /// Makes a new reader skip to the [`Self::start`] of another.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn skip_to(&mut self, position: Position) -> Result<(), LogError> {
        if self.active.as_ref().is_some_and(|active| active.inode == position.inode) {
            self.rotated = None;
        }
        let mut segments = [&mut self.rotated, &mut self.active].into_iter().flatten();
        let segment = segments.find(|segment| segment.inode == position.inode);
        segment.map_or(Ok(()), |segment| segment.seek(position.offset))
    }

    /// Returns the next chunk, or nothing at the end of the log. Call again later to follow the
    /// log.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(&mut self) -> Result<Vec<u8>, LogError> {
        let chunk = self.read_chunk(self.stamps.is_some())?;
        let Some(LineState { mid_line }) = &mut self.stamps else { return Ok(chunk.bytes) };
        let mut stamped = Vec::with_capacity(chunk.bytes.len() * 2);
        for (time, run) in chunk.runs() {
            let stamp = time.map(|time| timestamp::format(time) + " ").unwrap_or_default();
            for line in run.split_inclusive(|byte| *byte == b'\n') {
                if !*mid_line {
                    stamped.extend_from_slice(stamp.as_bytes());
                }
                stamped.extend_from_slice(line);
                *mid_line = !line.ends_with(b"\n");
            }
        }
        Ok(stamped)
    }

    /// Like [`Self::read`], but the times are optional and separate from the text.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read_chunk(&mut self, with_times: bool) -> Result<Chunk, LogError> {
        if let Some(time) = self.since {
            let current = LogSegment::open(&self.current)?;
            let inode =
                |segment: &Option<LogSegment>| segment.as_ref().map(|segment| segment.inode);
            if current.is_some() && inode(&current) != inode(&self.active) {
                self.rotated = std::mem::replace(&mut self.active, current);
            }
            self.skip_before(time)?;
            if self.since.is_some() {
                return Ok(Chunk::default());
            }
        }
        if let Some(rotated) = &mut self.rotated {
            let chunk = rotated.read_chunk(with_times)?;
            if !chunk.bytes.is_empty() {
                return Ok(chunk);
            }
            self.rotated = None;
        }
        // The rotation is detected before the old file is read for the last time, so no line
        // written to it is lost.
        let new_segment = match (LogSegment::open(&self.current)?, &self.active) {
            (Some(new), Some(old)) if new.inode == old.inode => None,
            (new, _) => new,
        };
        if let Some(part) = &mut self.active {
            let chunk = part.read_chunk(with_times)?;
            if !chunk.bytes.is_empty() || new_segment.is_none() {
                return Ok(chunk);
            }
        }
        match new_segment {
            Some(part) => self.active.insert(part).read_chunk(with_times),
            None => Ok(Chunk::default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::io::Write;

    fn all(reader: &mut LogReader) -> String {
        let mut text = Vec::new();
        loop {
            let bytes = reader.read().unwrap();
            if bytes.is_empty() {
                return String::from_utf8(text).unwrap();
            }
            text.extend_from_slice(&bytes);
        }
    }

    fn append(sandbox: &Path, name: &str, text: &str) {
        let file = OpenOptions::new().append(true).create(true).open(sandbox.join(name));
        file.unwrap().write_all(text.as_bytes()).unwrap();
    }

    #[test]
    fn tail_spans_the_rotated_and_current_files() {
        let cases = [
            ("", "", None, ""),
            ("", "", Some(3), ""),
            ("a\nb\n", "c\nd\n", None, "a\nb\nc\nd\n"),
            ("a\nb\n", "c\nd\n", Some(0), ""),
            ("a\nb\n", "c\nd\n", Some(1), "d\n"),
            ("a\nb\n", "c\nd\n", Some(2), "c\nd\n"),
            ("a\nb\n", "c\nd\n", Some(3), "b\nc\nd\n"),
            ("a\nb\n", "c\nd\n", Some(9), "a\nb\nc\nd\n"),
            ("", "c\nd", Some(1), "d"),
            ("", "\n\n", Some(1), "\n"),
            ("a\n", "", Some(1), "a\n"),
        ];
        for (rotated, current, tail, expected) in cases {
            let sandbox = tempfile::tempdir().unwrap();
            fs::write(sandbox.path().join("stdout.1"), rotated).unwrap();
            fs::write(sandbox.path().join("stdout"), current).unwrap();
            let mut reader = LogReader::open(sandbox.path(), "stdout", tail).unwrap();
            assert_eq!(all(&mut reader), expected, "{rotated:?} {current:?} {tail:?}");
        }
    }

    #[test]
    fn tail_of_a_huge_sparse_file_is_bounded() {
        let sandbox = tempfile::tempdir().unwrap();
        let file = fs::File::create(sandbox.path().join("stdout")).unwrap();
        file.set_len(1 << 40).unwrap();
        append(sandbox.path(), "stdout", "end\n");
        let mut reader = LogReader::open(sandbox.path(), "stdout", Some(1)).unwrap();
        let text = all(&mut reader);
        assert!(text.ends_with("\0end\n"));
        assert_eq!(text.len() as u64, TAIL_BYTES_MAX);
    }

    #[test]
    fn tail_spans_several_chunks() {
        let sandbox = tempfile::tempdir().unwrap();
        let lines: Vec<String> = (0..20_000).map(|n| format!("line {n}\n")).collect();
        append(sandbox.path(), "stderr", &lines.concat());
        let mut reader = LogReader::open(sandbox.path(), "stderr", Some(9_000)).unwrap();
        assert_eq!(all(&mut reader), lines[11_000..].concat());
    }

    #[test]
    fn follows_across_rotation_and_truncation() {
        let sandbox = tempfile::tempdir().unwrap();
        let path = |name: &str| sandbox.path().join(name);
        let mut reader = LogReader::open(sandbox.path(), "stdout", None).unwrap();
        assert_eq!(all(&mut reader), "", "not yet written");
        append(sandbox.path(), "stdout", "one\n");
        assert_eq!(all(&mut reader), "one\n");
        append(sandbox.path(), "stdout", "two\n");
        fs::rename(path("stdout"), path("stdout.1")).unwrap();
        append(sandbox.path(), "stdout", "three\n");
        assert_eq!(all(&mut reader), "two\nthree\n", "the end of the rotated file is not lost");
        fs::write(path("stdout"), "4\n").unwrap();
        assert_eq!(all(&mut reader), "4\n", "truncated by the task");
        fs::remove_file(path("stdout")).unwrap();
        assert_eq!(all(&mut reader), "", "a deleted log is not an error");
    }

    #[test]
    fn planted_files_are_refused() {
        let sandbox = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/etc/passwd", sandbox.path().join("stdout")).unwrap();
        let result = LogReader::open(sandbox.path(), "stdout", None);
        assert!(matches!(result, Err(LogError::Open { .. })));
        let fifo = sandbox.path().join("stderr");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRUSR).unwrap();
        let result = LogReader::open(sandbox.path(), "stderr", None);
        assert!(matches!(result, Err(LogError::NotAFile { .. })));
    }

    /// Writes a log whose lines start at the given offsets and times.
    fn write_indexed(sandbox: &Path, name: &str, text: &str, lines: &[(u64, u64)]) {
        fs::write(sandbox.join(name), text).unwrap();
        let path = sandbox.join(log_index::file_name(name));
        let file = File::options().read(true).append(true).create(true).open(path).unwrap();
        let inode = fs::metadata(sandbox.join(name)).unwrap().ino();
        let mut index = log_index::IndexWriter::new(file, inode, 0);
        lines.iter().for_each(|(offset, ms)| index.record(*offset, Time(*ms)));
    }

    #[test]
    fn filters_by_time_and_stamps_lines_across_a_rotation() {
        let sandbox = tempfile::tempdir().unwrap();
        write_indexed(sandbox.path(), "stdout.1", "a\nb\nc", &[(0, 1000), (4, 2000)]);
        write_indexed(sandbox.path(), "stdout", "c\nd\n", &[(2, 3000)]);
        let read = |tail, since, timestamps| {
            let mut reader = LogReader::open(sandbox.path(), "stdout", tail).unwrap();
            reader.skip_before(Time(since)).unwrap();
            if timestamps {
                reader.enable_timestamps();
            }
            let chunks = std::iter::repeat_with(|| reader.read().unwrap());
            let bytes: Vec<u8> = chunks.take_while(|chunk| !chunk.is_empty()).flatten().collect();
            String::from_utf8(bytes).unwrap().replace("1970-01-01T00:00:", "")
        };
        assert_eq!(read(None, 0, true), "01.000Z a\n01.000Z b\n02.000Z cc\n03.000Z d\n");
        assert_eq!(read(None, 2000, false), "cc\nd\n");
        assert_eq!(read(None, 2001, true), "03.000Z d\n");
        assert_eq!(read(None, 3001, false), "");
        assert_eq!(read(Some(1), 0, false), "d\n");
        // With a start time in the future, a follower waits for the first line from that time.
        let mut follower = LogReader::open(sandbox.path(), "stderr", None).unwrap();
        follower.skip_before(Time(5000)).unwrap();
        write_indexed(sandbox.path(), "stderr", "e\n", &[(0, 4000)]);
        assert_eq!(follower.read().unwrap(), b"");
        write_indexed(sandbox.path(), "stderr", "e\nf\n", &[(0, 4000), (2, 5000)]);
        assert_eq!(follower.read().unwrap(), b"f\n");
        // The log of an older executor has no index.
        fs::remove_file(sandbox.path().join(".stdout.times")).unwrap();
        assert_eq!(read(None, 3001, true), "c\nd\n");
        assert_eq!(read(None, u64::MAX, true), "");
    }
}
