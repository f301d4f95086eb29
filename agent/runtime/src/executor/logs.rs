//! A sandbox log file with size-based rotation. A full disk must never fail or block the caller,
//! and symlinks that the task creates in its sandbox must never be followed.

use crate::log_index::{self, IndexWriter};
use bramble_core::model::Time;
use nix::fcntl::{OFlag, openat, renameat};
use nix::sys::stat::Mode;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// Smallest rotation size in bytes, so that a misconfigured node does not rotate on every line.
pub const LOG_BYTES_MIN: u64 = 4096;

pub struct LogFile {
    sandbox: Option<File>,
    name: &'static str,
    rotated: &'static str,
    file: Option<File>,
    index: Option<IndexWriter>,
    /// Whether the last byte written was not a newline.
    mid_line: bool,
    written: u64,
    limit: u64,
}

impl LogFile {
    /// Opens `<sandbox>/<name>` for appending. A failed open is retried on the next write. With a
    /// `limit` of 0, nothing is stored.
    pub fn open(sandbox: &Path, name: &'static str, rotated: &'static str, limit: u64) -> Self {
        let mut log = Self {
            sandbox: File::open(sandbox).ok().filter(|_| limit > 0),
            name,
            rotated,
            file: None,
            index: None,
            mid_line: false,
            written: 0,
            limit: limit.max(LOG_BYTES_MIN),
        };
        log.reopen();
        log
    }

    /// Appends bytes, rotating first if they do not fit. Bytes that cannot be written are dropped.
    pub fn append(&mut self, bytes: &[u8]) {
        // If the task has deleted the file, further writes to it would be lost. If the task has
        // truncated it or written to it, the size has changed.
        match self.file.as_ref().and_then(|file| file.metadata().ok()) {
            Some(metadata) if metadata.nlink() > 0 => {
                if let Some(index) = self.index.as_mut().filter(|_| metadata.len() < self.written) {
                    index.reset();
                    self.mid_line = false;
                }
                self.written = metadata.len();
            }
            _ => self.reopen(),
        }
        let index_bytes = self.index.as_ref().map_or(0, IndexWriter::bytes);
        if self.written.saturating_add(bytes.len() as u64).max(index_bytes) > self.limit {
            self.rotate();
        }
        self.index_first_line(bytes);
        let Some(file) = &mut self.file else { return };
        let mut rest = bytes;
        while !rest.is_empty() {
            match file.write(rest) {
                Ok(0) => return,
                Ok(count) => {
                    self.written += count as u64;
                    rest = &rest[count..];
                }
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                // The container must keep running if the disk is full, over quota or read-only.
                Err(_) => return,
            }
        }
    }

    /// Records the time of the first line that starts in `bytes`. This precedes the write, so that
    /// a reader finds a time for every line that it sees.
    fn index_first_line(&mut self, bytes: &[u8]) {
        let start = if self.mid_line {
            bytes.iter().position(|byte| *byte == b'\n').map(|newline| newline + 1)
        } else {
            Some(0)
        };
        self.mid_line = bytes.last().map_or(self.mid_line, |byte| *byte != b'\n');
        if let (Some(index), Some(start)) = (&mut self.index, start.filter(|at| *at < bytes.len()))
        {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            index.record(self.written + start as u64, Time(now.as_millis() as u64));
        }
    }

    fn rotate(&mut self) {
        if let Some(dir) = &self.sandbox {
            match renameat(dir, self.name, dir, self.rotated) {
                // ENOENT means the task has moved the file, so there is nothing to rename.
                Ok(()) | Err(nix::Error::ENOENT) => {
                    let [from, to] = [self.name, self.rotated].map(log_index::file_name);
                    let _absent = renameat(dir, from.as_str(), dir, to.as_str());
                }
                Err(_) if self.file.is_none() => {}
                Err(_) => {
                    // Truncate instead: losing old lines is better than unbounded growth.
                    let _full = self.file.as_ref().map(|f| f.set_len(0));
                    return self.reopen();
                }
            }
        }
        self.reopen();
    }

    fn reopen(&mut self) {
        self.file = self.open_for_append(self.name, OFlag::O_WRONLY);
        let metadata = self.file.as_ref().and_then(|file| file.metadata().ok());
        self.written = metadata.as_ref().map_or(0, |metadata| metadata.len());
        self.index = metadata.and_then(|metadata| {
            let file = self.open_for_append(&log_index::file_name(self.name), OFlag::O_RDWR)?;
            Some(IndexWriter::new(file, metadata.ino(), metadata.len()))
        });
    }

    fn open_for_append(&self, name: &str, access: OFlag) -> Option<File> {
        let flags = access
            | OFlag::O_APPEND
            | OFlag::O_CREAT
            | OFlag::O_NOFOLLOW
            | OFlag::O_CLOEXEC
            | OFlag::O_NONBLOCK;
        let mode = Mode::S_IRUSR | Mode::S_IWUSR | Mode::S_IRGRP | Mode::S_IROTH;
        let file = File::from(openat(self.sandbox.as_ref()?, name, flags, mode).ok()?);
        // Accept only regular files. A pipe or device created by the task could block or redirect
        // the output.
        file.metadata().is_ok_and(|metadata| metadata.is_file()).then_some(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    fn open(dir: &Path, limit: u64) -> LogFile {
        LogFile::open(dir, "stdout", "stdout.1", limit)
    }

    #[test]
    fn one_rotation_is_kept() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut log = open(dir.path(), LOG_BYTES_MIN);
        let line = [b'x'; 1000];
        for _ in 0..21 {
            log.append(&line);
        }
        let size = |name: &str| fs::metadata(dir.path().join(name)).expect("exists").len();
        assert_eq!((size("stdout"), size("stdout.1")), (1000, 4000));
        assert_eq!(fs::read_dir(dir.path()).expect("lists").count(), 4, "two logs and two indexes");
    }

    #[test]
    fn reopening_appends() {
        let dir = tempfile::tempdir().expect("temporary directory");
        open(dir.path(), LOG_BYTES_MIN).append(b"one\n");
        open(dir.path(), LOG_BYTES_MIN).append(b"two\n");
        assert_eq!(fs::read_to_string(dir.path().join("stdout")).expect("reads"), "one\ntwo\n");
    }

    #[test]
    fn recreates_a_log_that_the_task_removed_or_moved() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("stdout");
        let mut log = open(dir.path(), LOG_BYTES_MIN);
        log.append(b"one\n");
        fs::remove_file(&path).expect("removes");
        log.append(b"two\n");
        assert_eq!(fs::read_to_string(&path).expect("reads"), "two\n");

        fs::rename(&path, dir.path().join("kept")).expect("moves");
        log.append(b"three\n");
        log.append(&[b'x'; LOG_BYTES_MIN as usize]);
        assert_eq!(fs::read_to_string(dir.path().join("kept")).expect("reads"), "two\nthree\n");
        assert_eq!(fs::metadata(&path).expect("exists").len(), LOG_BYTES_MIN);
    }

    #[test]
    fn planted_links_and_pipes_are_refused() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let victim = dir.path().join("victim");
        fs::write(&victim, "untouched").expect("writes");
        symlink(&victim, dir.path().join("stdout")).expect("symlink");
        open(dir.path(), LOG_BYTES_MIN).append(b"attack");
        assert_eq!(fs::read_to_string(&victim).expect("reads"), "untouched");

        let pipes = tempfile::tempdir().expect("temporary directory");
        nix::unistd::mkfifo(&pipes.path().join("stdout"), Mode::S_IRWXU).expect("fifo");
        open(pipes.path(), LOG_BYTES_MIN).append(b"does not block");
    }

    #[test]
    fn a_missing_sandbox_is_ignored() {
        open(Path::new("/nonexistent/sandbox"), LOG_BYTES_MIN).append(b"lost");
    }
}
