//! Serves the files in a task's sandbox. The task controls them, so paths are resolved inside the
//! sandbox, and only regular files are read.

use bramble_oci::open_in_root;
use bramble_protocol::mesos::files::{FileEntry, FileReply, FileRequest, READ_BYTES_MAX};
use rustix::fs::OFlags;
use std::fs::{DirEntry, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Maximum number of entries in a listing.
const ENTRIES_MAX: usize = 2000;

pub(super) fn read(sandbox: &Path, path: &str, request: &FileRequest) -> io::Result<FileReply> {
    // Opening a device can have effects, so the type is checked on a descriptor without access.
    let relative = format!("./{path}");
    let found = File::from(open_in_root(File::open(sandbox)?, Path::new(&relative), OFlags::PATH)?);
    let (metadata, reopened) = (found.metadata()?, format!("/proc/self/fd/{}", found.as_raw_fd()));
    let FileRequest::Read { offset, length } = *request else {
        let entries = std::fs::read_dir(reopened)?.flatten().filter_map(entry);
        return Ok(FileReply::Entries(entries.take(ENTRIES_MAX).collect()));
    };
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let (mut file, mut data) = (File::open(reopened)?, Vec::new());
    file.seek(SeekFrom::Start(offset.min(metadata.len())))?;
    file.take(length.min(READ_BYTES_MAX).into()).read_to_end(&mut data)?;
    Ok(FileReply::Data { data, size: metadata.len() })
}

fn entry(entry: DirEntry) -> Option<FileEntry> {
    let metadata = entry.metadata().ok()?;
    Some(FileEntry {
        name: entry.file_name().to_string_lossy().into(),
        size: metadata.len(),
        mode: metadata.mode(),
        links: metadata.nlink(),
        uid: metadata.uid(),
        gid: metadata.gid(),
        modified: metadata.mtime(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_outside_the_sandbox_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let (sandbox, secret) = (directory.path().join("sandbox"), directory.path().join("secret"));
        std::fs::create_dir(&sandbox).unwrap();
        std::fs::write(&secret, "secret").unwrap();
        std::fs::write(sandbox.join("file"), "hello").unwrap();
        std::os::unix::fs::symlink(&secret, sandbox.join("link")).unwrap();
        nix::unistd::mkfifo(&sandbox.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let request = FileRequest::Read { offset: 1, length: 3 };
        assert_eq!(
            read(&sandbox, "file", &request).unwrap(),
            FileReply::Data { data: b"ell".into(), size: 5 }
        );
        for path in ["link", "../secret", "fifo", ""] {
            assert!(read(&sandbox, path, &request).is_err(), "{path}");
        }
    }
}
