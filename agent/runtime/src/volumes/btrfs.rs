//! The btrfs operations on a loop file and its subvolumes.

use super::disk::Space;
use super::programs::{self, Program, blocking};
use super::{VolumeError, loop_device};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::LazyLock;

/// The flag of a read-only subvolume in [`Subvolume`].
const READ_ONLY: u64 = 1;

/// `struct btrfs_ioctl_get_subvol_info_args`. btrfs-progs does not print `changed_in`.
#[repr(C)]
pub(super) struct Subvolume {
    id: u64,
    name: [u8; 256],
    parent_and_directory: [u64; 2],
    /// The last transaction that touched the subvolume.
    pub generation: u64,
    flags: u64,
    uuid: [u8; 16],
    parent_uuid: [u8; 16],
    received_uuid: [u8; 16],
    /// The last transaction that changed a file. A snapshot inherits it.
    changed_in: u64,
    after: [u64; 19],
}

const _: () = assert!(size_of::<Subvolume>() == 504);

mod ioctl {
    nix::ioctl_read!(get_subvolume_info, 0x94, 60, super::Subvolume);
    nix::ioctl_readwrite!(get_children, 0x94, 61, super::Children);
}

/// `struct btrfs_ioctl_get_subvol_rootref_args`.
#[repr(C)]
struct Children {
    first_id: u64,
    references: [[u64; 2]; 255],
    count: u8,
    padding: [u8; 7],
}

/// Whether a subvolume contains others, which its snapshots leave out.
#[allow(unsafe_code)]
pub(super) fn has_nested_subvolumes(path: &Path) -> bool {
    let Ok(directory) = File::open(path) else { return false };
    let mut children =
        Children { first_id: 0, references: [[0; 2]; 255], count: 0, padding: [0; 7] };
    // SAFETY: `children` has the layout and size that the request encodes. The kernel also fills it in
    // when it reports that there are more than fit.
    let _overflow = unsafe { ioctl::get_children(directory.as_raw_fd(), &raw mut children) };
    children.count > 0
}

impl Subvolume {
    /// Reads a subvolume's state as of the last commit.
    #[allow(unsafe_code)]
    pub fn at(path: &Path) -> Result<Self, VolumeError> {
        let directory = File::open(path).map_err(VolumeError::io("open", path))?;
        let mut info = std::mem::MaybeUninit::<Self>::zeroed();
        // SAFETY: `info` has the layout and size that the request encodes.
        let result = unsafe { ioctl::get_subvolume_info(directory.as_raw_fd(), info.as_mut_ptr()) };
        result.map_err(VolumeError::io("inspect", path))?;
        // SAFETY: all fields are integers, for which any bytes are valid.
        Ok(unsafe { info.assume_init() })
    }

    /// Whether one is a snapshot of the other, and neither has changed since.
    pub fn has_content_of(&self, other: &Self) -> bool {
        let is_related = self.uuid == other.parent_uuid || other.uuid == self.parent_uuid;
        is_related && self.changed_in == other.changed_in
    }

    /// Whether `btrfs receive` has completed the subvolume.
    pub fn is_received(&self) -> bool {
        self.flags & READ_ONLY != 0 && self.received_uuid != [0; 16]
    }
}

/// Returns why this node cannot hold replicated volumes.
pub(super) fn missing_support() -> Option<String> {
    // Look for the modules without loading them, because btrfs takes 10 MB of memory.
    static KERNEL_LACKS: LazyLock<Option<&str>> = LazyLock::new(|| {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let release = read("/proc/sys/kernel/osrelease");
        let modules = read(&format!("/lib/modules/{}/modules.dep", release.trim()));
        if !read("/proc/filesystems").contains("\tbtrfs\n") && !modules.contains("/btrfs.ko") {
            return Some("btrfs");
        }
        let has_loop = Path::new(loop_device::CONTROL).exists() || modules.contains("/loop.ko");
        (!has_loop).then_some("loop devices")
    });
    if programs::find("btrfs").and(programs::find("mkfs.btrfs")).is_err() {
        return Some("btrfs-progs is not installed".into());
    }
    KERNEL_LACKS.map(|feature| format!("the kernel does not support {feature}"))
}

/// Reserves the disk space of a loop file, so that a full host disk cannot damage the volume.
pub(super) async fn allocate(file: &Path, bytes: u64) -> Result<(), VolumeError> {
    let path = file.to_path_buf();
    blocking(move || {
        let mut options = File::options();
        let opened = options.write(true).create(true).truncate(false).mode(0o600).open(&path);
        let file = opened.map_err(VolumeError::io("create", &path))?;
        // This thread outlives a cancelled caller, and must not truncate what a later one has added.
        let locked = rustix::fs::flock(&file, rustix::fs::FlockOperation::LockExclusive);
        locked.map_err(VolumeError::io("lock", &path))?;
        let length = file.metadata().map_err(VolumeError::io("inspect", &path))?.len();
        let allocated = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes);
        if allocated.is_err() {
            // Return the part that was allocated, which has filled the disk.
            let _ = file.set_len(length);
        }
        allocated.map_err(VolumeError::io("reserve disk space for", &path))?;
        file.sync_all().map_err(VolumeError::io("sync", &path))
    })
    .await
}

/// Creates an empty file system in a new loop file.
pub(super) async fn create_file(file: &Path, bytes: u64) -> Result<(), VolumeError> {
    super::layout::remove_path(file)?;
    allocate(file, bytes).await?;
    // Mixed block groups with 4 KiB nodes write half as much per commit as the defaults.
    let options = ["-q", "-K", "-M", "-m", "single", "-d", "single", "-s", "4096", "-n", "4096"];
    Program::new("mkfs.btrfs", &options)?.path(file).run().await?;
    // mkfs.btrfs may have punched holes into the file.
    allocate(file, bytes).await
}

pub(super) async fn mount(file: &Path, directory: &Path) -> Result<(), VolumeError> {
    if !Path::new(loop_device::CONTROL).exists() {
        Program::new("modprobe", &["loop"])?.run().await?;
    }
    let (file, directory) = (file.to_path_buf(), directory.to_path_buf());
    blocking(move || {
        if let Err(error) = fill_holes(&file) {
            tracing::warn!(file = %file.display(), %error, "failed to reserve a volume's disk space");
        }
        loop_device::mount_file(&file, &directory)
    })
    .await
}

/// Reserves the space of a loop file again. Copying a data directory turns unused parts into holes.
fn fill_holes(path: &Path) -> std::io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let (metadata, disk) = (file.metadata()?, rustix::fs::fstatvfs(&file)?);
    match metadata.len().saturating_sub(metadata.blocks() * 512) {
        0 => Ok(()),
        missing if missing > disk.f_bavail.saturating_mul(disk.f_frsize) => {
            Err(std::io::ErrorKind::StorageFull.into())
        }
        _ => Ok(rustix::fs::fallocate(
            &file,
            rustix::fs::FallocateFlags::empty(),
            0,
            metadata.len(),
        )?),
    }
}

pub(super) async fn unmount(directory: &Path) {
    let directory = directory.to_path_buf();
    // Fails only while the process is exiting.
    let _ = tokio::task::spawn_blocking(move || loop_device::unmount(&directory)).await;
}

pub(super) async fn resize(file: &Path, directory: &Path, bytes: u64) -> Result<(), VolumeError> {
    allocate(file, bytes).await?;
    loop_device::update_capacity(file)?;
    Program::new("btrfs", &["filesystem", "resize", "max"])?.path(directory).run().await
}

pub(super) async fn create_subvolume(path: &Path) -> Result<(), VolumeError> {
    Program::new("btrfs", &["subvolume", "create"])?.path(path).run().await
}

/// Deletes a subvolume, if it exists.
pub(super) async fn delete_subvolume(path: &Path) -> Result<(), VolumeError> {
    if !path.exists() {
        return Ok(());
    }
    if has_nested_subvolumes(path) {
        // Like a directory, an empty subvolume can be removed with rmdir.
        let path = path.to_path_buf();
        return blocking(move || super::layout::remove_path(&path)).await;
    }
    Program::new("btrfs", &["subvolume", "delete", "--commit-after"])?.path(path).run().await
}

pub(super) async fn snapshot(from: &Path, to: &Path) -> Result<(), VolumeError> {
    Program::new("btrfs", &["subvolume", "snapshot", "-r"])?.path(from).path(to).run().await
}

pub(super) async fn writable_snapshot(from: &Path, to: &Path) -> Result<(), VolumeError> {
    Program::new("btrfs", &["subvolume", "snapshot"])?.path(from).path(to).run().await
}

pub(super) fn send(snapshot: &Path, parent: Option<&Path>) -> Result<Program, VolumeError> {
    let program = match parent {
        Some(parent) => Program::new("btrfs", &["-q", "send", "-p"])?.path(parent),
        None => Program::new("btrfs", &["-q", "send"])?,
    };
    Ok(program.path(snapshot))
}

/// Returns the program that applies a stream. It cannot reach files outside `directory`.
pub(super) fn receive(directory: &Path) -> Result<Program, VolumeError> {
    Ok(Program::new("btrfs", &["-q", "receive", "--chroot"])?.path(directory))
}

pub(super) fn space(directory: &Path) -> Result<Space, VolumeError> {
    let stats = rustix::fs::statvfs(directory).map_err(VolumeError::io("inspect", directory))?;
    let is_read_only = stats.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY);
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Ok(Space {
        total_bytes: bytes(stats.f_blocks),
        free_bytes: bytes(stats.f_bavail),
        is_read_only,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_loop_file_gets_its_space_back() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "data").unwrap();
        file.as_file().set_len(1 << 20).unwrap();
        fill_holes(file.path()).unwrap();
        assert!(file.as_file().metadata().unwrap().blocks() * 512 >= 1 << 20);
        assert!(std::fs::read(&file).unwrap().starts_with(b"data\0"));
    }
}
