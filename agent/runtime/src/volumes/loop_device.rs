//! Mounts loop files.
//!
//! A file is never attached to two loop devices, because two mounts that do not share their caches
//! corrupt a file system. Containers can keep a device alive after the agent has unmounted it.

use super::VolumeError;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(super) const CONTROL: &str = "/dev/loop-control";
/// How often to ask for a free device, which another process may take first.
const ATTEMPTS_MAX: u32 = 20;
/// Detach the device when its last user is gone.
const FLAG_AUTOCLEAR: u32 = 4;
/// Bypass the page cache of the file, which would hold all data a second time.
const FLAG_DIRECT_IO: u32 = 16;
/// btrfs uses sectors of this size, and direct I/O needs at least the size of the disk's sectors.
const BLOCK_BYTES: u32 = 4096;

/// Without it, a snapshot or a power cut can keep a rename but lose the data that was written just before.
const FLUSH_ON_COMMIT: &str = "flushoncommit";
/// A discard would return the space that is reserved for the file to the host's file system.
const OPTIONS: &str = "nodiscard,flushoncommit";

/// `struct loop_info64`.
#[repr(C)]
struct Info {
    device: u64,
    inode: u64,
    unused: [u64; 3],
    number: u32,
    encryption: [u32; 2],
    flags: u32,
    rest: [u64; 22],
}

/// `struct loop_config`.
#[repr(C)]
struct Config {
    file: u32,
    block_bytes: u32,
    info: Info,
    reserved: [u64; 8],
}

const EMPTY: Info = Info {
    device: 0,
    inode: 0,
    unused: [0; 3],
    number: 0,
    encryption: [0; 2],
    flags: 0,
    rest: [0; 22],
};

mod ioctl {
    nix::ioctl_read_bad!(get_status, 0x4C05, super::Info);
    nix::ioctl_none_bad!(set_capacity, 0x4C07);
    nix::ioctl_write_ptr_bad!(configure, 0x4C0A, super::Config);
    nix::ioctl_none_bad!(get_free, 0x4C82);
}

/// Returns the loop device to which a file is attached, opened so that it stays attached.
#[allow(unsafe_code)]
fn attached(file: &Path) -> io::Result<Option<(PathBuf, File)>> {
    let metadata = fs::metadata(file)?;
    for entry in fs::read_dir("/sys/block")?.flatten() {
        let path = Path::new("/dev").join(entry.file_name());
        if !entry.path().join("loop").exists() {
            continue;
        }
        let Ok(device) = File::open(&path) else { continue };
        let mut info = EMPTY;
        // SAFETY: `info` has the layout and size of `struct loop_info64`.
        let result = unsafe { ioctl::get_status(device.as_raw_fd(), &raw mut info) };
        if result.is_ok() && (info.device, info.inode) == (metadata.dev(), metadata.ino()) {
            return Ok(Some((path, device)));
        }
    }
    Ok(None)
}

#[allow(unsafe_code)]
fn attach(file: &Path) -> io::Result<(PathBuf, File)> {
    if let Some(device) = attached(file)? {
        return Ok(device);
    }
    let open = |path: &Path| File::options().read(true).write(true).open(path);
    let (backing, control) = (open(file)?, open(CONTROL.as_ref())?);
    let config = Config {
        file: backing.as_raw_fd().cast_unsigned(),
        block_bytes: BLOCK_BYTES,
        info: Info { flags: FLAG_AUTOCLEAR | FLAG_DIRECT_IO, ..EMPTY },
        reserved: [0; 8],
    };
    for _ in 0..ATTEMPTS_MAX {
        // SAFETY: the request has no argument.
        let number = unsafe { ioctl::get_free(control.as_raw_fd()) }?;
        let path = PathBuf::from(format!("/dev/loop{number}"));
        let device = open(&path)?;
        // SAFETY: `config` has the layout and size of `struct loop_config`, and its file is open.
        match unsafe { ioctl::configure(device.as_raw_fd(), &raw const config) } {
            Err(nix::Error::EBUSY) => {}
            result => return Ok(result.map(|_| (path, device))?),
        }
    }
    Err(io::ErrorKind::ResourceBusy.into())
}

/// Whether a file still backs a loop device, for example because a container has it mounted.
pub(super) fn is_attached(file: &Path) -> bool {
    !matches!(attached(file), Ok(None))
}

pub(super) fn is_mounted(directory: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
    device(directory).is_some_and(|own| directory.parent().and_then(device) != Some(own))
}

/// Mounts the btrfs file system in `file`. If `directory` is already a mount point, it only gets the options.
pub(super) fn mount_file(file: &Path, directory: &Path) -> Result<(), VolumeError> {
    let flags = MsFlags::MS_NOATIME | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    if is_mounted(directory) {
        // Mounts outlive the agent. A file system that has failed refuses the change, and is reported elsewhere.
        if lacks_option(directory, FLUSH_ON_COMMIT) {
            let _ = mount(
                None::<&str>,
                directory,
                None::<&str>,
                flags | MsFlags::MS_REMOUNT,
                Some(OPTIONS),
            );
        }
        return Ok(());
    }
    super::layout::create(directory, super::layout::MODE_PRIVATE)?;
    let (device, _open) = attach(file).map_err(VolumeError::io("attach a loop device to", file))?;
    let mounted = mount(Some(&device), directory, Some("btrfs"), flags, Some(OPTIONS));
    mounted.map_err(VolumeError::io("mount", file))
}

fn lacks_option(directory: &Path, option: &str) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    mounts
        .lines()
        .any(|mount| mount.contains(&format!("/{name} btrfs ")) && !mount.contains(option))
}

/// Unmounts a directory. Removing it also detaches the copies of the mount in other namespaces.
pub(super) fn unmount(directory: &Path) {
    let _not_mounted = umount2(directory, MntFlags::MNT_DETACH);
    let _absent = fs::remove_dir(directory);
}

/// Makes the loop device of a file as large as the file.
#[allow(unsafe_code)]
pub(super) fn update_capacity(file: &Path) -> Result<(), VolumeError> {
    let resize = || -> io::Result<()> {
        let (_, device) = attached(file)?.ok_or(io::ErrorKind::NotFound)?;
        // SAFETY: the request has no argument.
        unsafe { ioctl::set_capacity(device.as_raw_fd()) }?;
        Ok(())
    };
    resize().map_err(VolumeError::io("resize the loop device of", file))
}

const _: () = assert!(size_of::<Info>() == 232 && size_of::<Config>() == 304);
