//! Finds damaged data by reading it. btrfs checks the checksum of every block that it reads.
//!
//! `btrfs scrub` is not used: it writes to the file system, needs free space, and cannot be paced on
//! every supported kernel.

use super::VolumeError;
use super::disk::{NewestSnapshot, Pace};
use super::reader::Reader;
use rustix::fs::{Dir, FileType};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Reads each file from the snapshot that is the newest at that moment. A slow pass thus needs no pin,
/// which would hold on to space that the tasks need.
pub(super) async fn find_damage(
    newest: NewestSnapshot,
    pace: Pace,
) -> Result<Option<PathBuf>, VolumeError> {
    Reader::run(pace, move |reader| {
        let mut pending = vec![PathBuf::from(".")];
        while let Some(path) = pending.pop() {
            let Some(snapshot) = newest() else { break };
            match read(reader, &snapshot, &path, &mut pending) {
                Err(Errno::IO | Errno::UCLEAN) => return Ok(Some(path)),
                Err(Errno::CANCELED) => break,
                // Other errors mean that the file was removed or replaced in the meantime.
                _ => {}
            }
        }
        Ok(None)
    })
    .await
}

/// Reads a file, or adds the entries of a directory to `pending`.
fn read(
    reader: &mut Reader,
    snapshot: &Path,
    path: &Path,
    pending: &mut Vec<PathBuf>,
) -> Result<(), Errno> {
    let file = reader.open(snapshot, path)?;
    match FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode) {
        FileType::Directory => {
            for entry in Dir::new(file)? {
                let entry = entry?;
                let name = OsStr::from_bytes(entry.file_name().to_bytes());
                let has_data =
                    matches!(entry.file_type(), FileType::Directory | FileType::RegularFile);
                if has_data && name != "." && name != ".." {
                    pending.push(path.join(name));
                }
            }
            Ok(())
        }
        FileType::RegularFile => reader.read(&file, |_, _| {}),
        _ => Ok(()),
    }
}
