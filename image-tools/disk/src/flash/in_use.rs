//! Detects whether a disk or disk image file is in use, to avoid overwriting data.

use crate::board::Board;
use crate::error::{DiskError, ErrorContext, failed_to};
use crate::mbr;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

/// The sysfs directory that lists block devices.
pub const BLOCK_DEVICES: &str = "/sys/class/block";

/// Rejects a file that is neither blank nor a raw node image, or that backs a loop device.
///
/// # Errors
/// The file must not be overwritten.
pub fn refuse_file(path: &Path, sysfs: &Path) -> Result<(), DiskError> {
    let Ok(mut file) = File::open(path) else { return Ok(()) };
    let mut first = Vec::new();
    (&mut file).take(512).read_to_end(&mut first).with_context(failed_to("read", path))?;
    let is_node_image = first
        .first_chunk()
        .is_some_and(|first| Board::from_disk_signature(mbr::signature(first)).is_some());
    if !is_node_image && first.iter().any(|byte| *byte != 0) {
        let text = format!(
            "{} is not a raw node image (it may be compressed or a VM image). Pass a raw \
             image, an SD card device or, for `flash`, a new file",
            path.display()
        );
        return Err(DiskError::Refused(text));
    }
    let canonical = path.canonicalize().with_context(failed_to("resolve", path))?;
    for disk in fs::read_dir(sysfs).into_iter().flatten().flatten() {
        let backing = fs::read_to_string(disk.path().join("loop/backing_file"));
        if backing.is_ok_and(|backing| Path::new(backing.trim_end_matches('\n')) == canonical) {
            let device = disk.file_name().to_string_lossy().into_owned();
            let text = format!(
                "{} is in use as /dev/{device}. Pass that device or detach it",
                canonical.display()
            );
            return Err(DiskError::Refused(text));
        }
    }
    Ok(())
}

/// Rejects a partition, or a disk that is wholly or partly in use.
///
/// # Errors
/// The device must not be overwritten.
pub fn reject_if_in_use(path: &Path) -> Result<(), DiskError> {
    let path = path.canonicalize().with_context(failed_to("resolve", path))?;
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let read = |name: &str| fs::read_to_string(name).unwrap_or_default();
    let (mounts, swaps) = (read("/proc/self/mountinfo"), read("/proc/swaps"));
    match in_use_reason(Path::new(BLOCK_DEVICES), &name, &mounts, &swaps) {
        None => Ok(()),
        Some(text) => Err(DiskError::Refused(format!("{} {text}", path.display()))),
    }
}

/// Returns the reason why a disk must not be written, if there is one.
pub fn in_use_reason(sysfs: &Path, name: &str, mounts: &str, swaps: &str) -> Option<String> {
    let disk = sysfs.join(name);
    if disk.join("partition").exists() {
        return Some("is a partition. Pass the whole disk".into());
    }
    let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default().trim().to_string();
    if read(disk.join("ro")) == "1" {
        return Some("is write-protected. Check the card's lock switch".into());
    }
    let entries = fs::read_dir(&disk).into_iter().flatten().flatten().map(|entry| entry.path());
    let parts = entries.filter(|path| path.join("partition").exists());
    for part in parts.chain([disk.clone()]) {
        let part_name = part.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let number = read(part.join("dev"));
        let mut mounted = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let mounted = mounted.find(|fields| {
            // Some file systems report their own device number, so also match on the mount source.
            let source = fields.iter().skip_while(|field| **field != "-").nth(2);
            fields.get(2).is_some_and(|field| **field == number && !number.is_empty())
                || source.is_some_and(|source| *source == format!("/dev/{part_name}"))
        });
        if let Some(mount_point) = mounted.and_then(|fields| fields.get(4).map(ToString::to_string))
        {
            return Some(match mount_point.as_str() {
                "/" | "/boot" | "/usr" | "/var" | "/home" => {
                    format!("holds this host's {mount_point}. Pass the SD card device")
                }
                _ => {
                    format!("is in use: {part_name} is mounted at {mount_point}. Unmount it first")
                }
            });
        }
        if swaps.lines().any(|line| line.starts_with(&format!("/dev/{part_name} "))) {
            return Some(format!("is in use: {part_name} is active swap"));
        }
        let mut holders = fs::read_dir(part.join("holders")).into_iter().flatten().flatten();
        if let Some(holder) = holders.next() {
            let holder = holder.file_name().to_string_lossy().into_owned();
            return Some(format!("is in use: {part_name} is part of {holder}"));
        }
    }
    None
}
