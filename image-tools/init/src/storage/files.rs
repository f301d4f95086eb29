//! Operations on whole disks and data directories.

use crate::bramble::IDENTITY;
use crate::disk::Disk;
use crate::disk_error::{DiskError, failed_to};
use crate::process::run;
use crate::sys;
use bramble_image_format::layout::NODE_DIR;
use std::fs::{self, DirEntry, File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Partition tables and the signatures of RAID arrays are this close to either end of a disk.
const SIGNATURE_BYTES: usize = 1 << 20;

/// Opens a disk for writing, unless a part of it is mounted.
pub fn open_exclusively(disk: &Disk) -> io::Result<File> {
    OpenOptions::new().write(true).custom_flags(libc::O_EXCL).open(disk.path())
}

/// Removes a disk's partitions, and writes `mark` at its start.
pub fn erase(disk: &Disk, mark: &str) -> Result<(), DiskError> {
    let write = || {
        let mut file = open_exclusively(disk)?;
        for position in [SeekFrom::End(-(SIGNATURE_BYTES as i64)), SeekFrom::Start(0)] {
            file.seek(position)?;
            file.write_all(&vec![0; SIGNATURE_BYTES])?;
        }
        file.rewind()?;
        file.write_all(mark.as_bytes())?;
        file.sync_all()
    };
    write().map_err(failed_to("erase", disk.name()))?;
    reread_partitions(disk)
}

pub fn reread_partitions(disk: &Disk) -> Result<(), DiskError> {
    Ok(run(r#"blockdev --rereadpt "$1""#, &[&disk.path()]).check()?)
}

pub fn format(device: &Path, label: &str) -> Result<(), DiskError> {
    // Some USB adapters hang at a discard request.
    let script = r#"/usr/sbin/mke2fs -q -F -t ext4 -b 4096 -m 1 -E nodiscard -L "$2" "$1""#;
    let formatted = run(script, &[&device, &label]).check();
    formatted.map_err(failed_to("format", device.display()))
}

/// Returns the entries of a data directory, without PID 1's own.
fn entries(directory: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| entry.file_name() != NODE_DIR && entry.file_name() != "lost+found");
    Ok(entries)
}

pub fn is_empty(directory: &Path) -> bool {
    entries(directory).is_ok_and(|entries| entries.is_empty())
}

/// Returns whether bramble has ever run in a data directory.
pub fn has_node(directory: &Path) -> bool {
    [IDENTITY, "volumes"].iter().any(|name| directory.join(name).is_dir())
}

/// Deletes everything in a data directory but PID 1's state.
pub fn clear(directory: &Path) -> Result<(), DiskError> {
    let remove = |entry: DirEntry| {
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())
        } else {
            fs::remove_file(entry.path())
        }
    };
    let cleared = entries(directory).and_then(|entries| entries.into_iter().try_for_each(remove));
    let cleared = cleared.and_then(|()| sys::sync_file_system(File::open(directory)?));
    cleared.map_err(failed_to("clear", directory.display()))
}

/// Copies a data directory, with PID 1's state only if `with_state` is set, and syncs the copy.
pub fn copy(from: &Path, to: &Path, with_state: bool) -> Result<(), DiskError> {
    let script = r#"
        tar() { /usr/bin/tar --numeric-owner --xattrs --xattrs-include='*' --warning=no-timestamp "$@"; }
        tar -c -C "$1" --sparse --anchored --exclude=./lost+found --exclude="./$3" . | tar -x -p -C "$2""#;
    run(script, &[&from, &to, &if with_state { "lost+found" } else { NODE_DIR }]).check()?;
    File::open(to).and_then(sys::sync_file_system).map_err(failed_to("sync", to.display()))
}

/// Returns the used bytes of the file system that contains a directory.
pub fn used_bytes(directory: &Path) -> u64 {
    let used = |disk: nix::sys::statvfs::Statvfs| {
        u128::from(disk.blocks() - disk.blocks_free()) * u128::from(disk.fragment_size())
    };
    nix::sys::statvfs::statvfs(directory).map_or(0, used) as u64
}
