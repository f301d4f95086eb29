//! Checks and mounts the file systems for data, and grows the data partition to the end of the disk.
//!
//! Growing updates the partition table entry, then the kernel's copy of that entry, then the file
//! system. Each step is skipped if already done, so the next boot resumes after a power failure.

use super::console::log;
use super::disk::{Disk, Mbr};
use super::{process, sys};
use bramble_image_format::layout::{DATA_PARTITION, SECTOR_BYTES, SYSTEM_DATA_DIR};
use nix::mount::{MsFlags, mount};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use thiserror::Error;

const E2FSCK: &str = "/sbin/e2fsck";
/// Exit code of e2fsck(8): errors were left uncorrected.
const UNCORRECTED: i32 = 4;
/// Alignment of the end of the data partition, in sectors.
const END_ALIGN: u64 = 2048;
/// Maximum number of sectors that an MBR can address.
const MBR_SECTORS_MAX: u64 = u32::MAX as u64;

#[derive(Debug, Error)]
pub enum DataError {
    #[error(
        "the data on {device} is corrupt ({reason}) and was not modified further. \
         Reflash the node, or repair it with e2fsck on another computer"
    )]
    Damaged { device: String, reason: String },
}

/// Mounts the data partition of the system disk, and grows it.
///
/// # Errors
/// See [`mount_ext4`].
pub fn attach(disk: &Disk) -> Result<(), DataError> {
    mount_ext4(&disk.partition(DATA_PARTITION), Path::new(SYSTEM_DATA_DIR))?;
    if let Err(error) = grow(disk) {
        log(&format!("failed to grow the data partition: {error}"));
    }
    Ok(())
}

/// Mounts a file system, repairing it first if necessary.
///
/// # Errors
/// It cannot be mounted or repaired. It is never reformatted, because it may hold the only copy of a
/// user's data.
pub fn mount_ext4(device: &Path, directory: &Path) -> Result<(), DataError> {
    let _ = std::fs::create_dir_all(directory);
    let flags = MsFlags::MS_NOATIME | MsFlags::MS_NODEV;
    let try_mount =
        || mount(Some(device), directory, Some("ext4"), flags, Some("errors=remount-ro"));
    let name = device.display().to_string();
    if has_errors(device) {
        log(&format!("{name} has errors, running e2fsck"));
        check(device);
    }
    try_mount().or_else(|first| {
        log(&format!("failed to mount {name} ({first}), running e2fsck"));
        check(device);
        try_mount().map_err(|error| DataError::Damaged { device: name, reason: error.to_string() })
    })
}

/// Runs e2fsck, first with safe repairs only and then, if errors remain, with all repairs.
fn check(device: &Path) {
    for flag in ["-p", "-y"] {
        let finished = process::run(r#""$@" >/dev/console"#, &[&E2FSCK, &flag, &device]);
        finished.output.lines().for_each(log);
        if finished.code.is_some_and(|code| code < UNCORRECTED) {
            return;
        }
    }
}

/// The fields of an ext4 superblock that are needed here.
#[derive(Debug, PartialEq, Eq)]
struct Superblock {
    blocks: u64,
    block_bytes: u64,
    /// The kernel has found errors in the file system.
    errors: bool,
}

impl Superblock {
    const BYTES: usize = 1024;

    fn read(device: &Path) -> io::Result<Superblock> {
        let mut bytes = [0; Self::BYTES];
        let mut file = File::open(device)?;
        file.seek(SeekFrom::Start(1024))?;
        file.read_exact(&mut bytes)?;
        Self::parse(&bytes).ok_or_else(|| io::Error::other("no ext4 superblock"))
    }

    fn parse(bytes: &[u8; Self::BYTES]) -> Option<Superblock> {
        const MAGIC: [u8; 2] = [0x53, 0xef];
        const STATE_ERRORS: u8 = 2;
        const INCOMPAT_64BIT: u32 = 0x80;
        let read_u32 = |at: usize| {
            u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
        };
        if bytes[0x38..0x3a] != MAGIC || read_u32(0x18) > 6 {
            return None;
        }
        let high = if read_u32(0x60) & INCOMPAT_64BIT != 0 { read_u32(0x150) } else { 0 };
        Some(Superblock {
            blocks: u64::from(high) << 32 | u64::from(read_u32(0x4)),
            block_bytes: 1024 << read_u32(0x18),
            errors: bytes[0x3a] & STATE_ERRORS != 0,
        })
    }
}

fn has_errors(device: &Path) -> bool {
    Superblock::read(device).is_ok_and(|superblock| superblock.errors)
}

/// Returns the sector count to grow the data partition to, or `None` if it cannot grow.
pub fn target(mbr: &Mbr, disk_sectors: u64) -> Option<u64> {
    let entry = mbr.entry(DATA_PARTITION);
    let end = disk_sectors.min(MBR_SECTORS_MAX) / END_ALIGN * END_ALIGN;
    let count = end.checked_sub(entry.start)?;
    (count > entry.count).then_some(count)
}

fn grow(disk: &Disk) -> io::Result<()> {
    let mut mbr = disk.read_mbr()?;
    if let Some(count) = target(&mbr, disk.sectors()?) {
        mbr.set_count(DATA_PARTITION, u32::try_from(count).map_err(io::Error::other)?);
        disk.write_mbr(&mbr)?;
    }
    let entry = mbr.entry(DATA_PARTITION);
    let device = disk.partition(DATA_PARTITION);
    let kernel_sectors = sectors(&device)?;
    if kernel_sectors < entry.count {
        let (start, length) = (entry.start * SECTOR_BYTES, entry.count * SECTOR_BYTES);
        sys::resize_partition(&File::open(disk.path())?, DATA_PARTITION, start, length)?;
    }
    let superblock = Superblock::read(&device)?;
    let blocks = entry.count * SECTOR_BYTES / superblock.block_bytes;
    // A remainder that is too small for a block group stays unused.
    if blocks.saturating_sub(superblock.blocks) * superblock.block_bytes > 32 << 20 {
        log(&format!("growing the data partition to {} MiB", entry.count >> 11));
        sys::resize_ext4(&File::open(SYSTEM_DATA_DIR)?, blocks)?;
    }
    Ok(())
}

fn sectors(device: &Path) -> io::Result<u64> {
    let name = device.file_name().unwrap_or_default();
    let path = Path::new("/sys/class/block").join(name).join("size");
    std::fs::read_to_string(path)?.trim().parse().map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mbr(start: u32, count: u32) -> Mbr {
        let mut sector = [0; 512];
        sector[510..].copy_from_slice(&[0x55, 0xaa]);
        sector[446 + 48 + 8..][..4].copy_from_slice(&start.to_le_bytes());
        sector[446 + 48 + 12..][..4].copy_from_slice(&count.to_le_bytes());
        Mbr::parse(sector).unwrap()
    }

    #[test]
    fn the_partition_grows_to_the_end_of_the_disk_and_never_shrinks() {
        for (disk, count, grown) in [
            (1_000_000, 65_536, Some(999_424 - 8192)),
            (999_424, 999_424 - 8192, None),
            (70_000, 65_536, None),
            (1000, 65_536, None),
            (u64::MAX, 65_536, Some((MBR_SECTORS_MAX / 2048 * 2048) - 8192)),
        ] {
            assert_eq!(target(&mbr(8192, count), disk), grown, "{disk}");
        }
    }

    #[test]
    fn superblock_reports_size_and_state() {
        let mut bytes = [0; 1024];
        assert_eq!(Superblock::parse(&bytes), None);
        bytes[0x38..0x3b].copy_from_slice(&[0x53, 0xef, 3]);
        bytes[0x4..0x8].copy_from_slice(&8192u32.to_le_bytes());
        bytes[0x18] = 2;
        let expected = Superblock { blocks: 8192, block_bytes: 4096, errors: true };
        assert_eq!(Superblock::parse(&bytes), Some(expected));
        (bytes[0x150], bytes[0x60], bytes[0x3a]) = (1, 0x80, 1);
        let expected = Superblock::parse(&bytes).unwrap();
        assert_eq!((expected.blocks, expected.errors), ((1 << 32) + 8192, false));
    }
}
