//! Finds a file system for the containers' layers if the node's directories are on overlayfs, as in a
//! container or on a read-only SD card set up by `raspi-config`. The kernel accepts neither writable
//! layers nor the whiteouts of image layers there. The mounts outlive the agent, like its tasks.

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{FsType, OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use std::path::{Path, PathBuf};

/// The image store, in the data directory.
pub const IMAGES_DIR: &str = "images";
/// Marks an image store that stands in for the tmpfs while the node may not mount one.
const VOLATILE_MARKER: &str = "volatile";
/// The parent of the tasks' work directories, in the data directory or the run directory.
pub const WORK_DIR: &str = "work";

fn file_system(directory: &Path) -> Option<FsType> {
    let existing = directory.ancestors().find(|path| path.exists())?;
    Some(statfs(existing).ok()?.filesystem_type())
}

fn is_overlay(directory: &Path) -> bool {
    file_system(directory) == Some(OVERLAYFS_SUPER_MAGIC)
}

fn mount_tmpfs(directory: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    Ok(mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), Some("mode=700"))?)
}

/// Returns the directory whose [`WORK_DIR`] can hold writable layers, and mounts a tmpfs there if
/// neither can.
pub fn prepare<'a>(data_dir: &'a Path, run_dir: &'a Path) -> &'a Path {
    if !is_overlay(data_dir) {
        return data_dir;
    }
    let work = run_dir.join(WORK_DIR);
    if is_overlay(&work) && mount_tmpfs(&work).is_err() {
        // The container check reports the missing privilege.
        return data_dir;
    }
    tracing::warn!(
        data_dir = %data_dir.display(),
        "the data directory is on overlayfs, so containers will write to memory. \
         Put --data-dir on its own partition or volume"
    );
    run_dir
}

/// Unmounts the tmpfs of the work directories, if there is one. No task may be running.
pub fn release(run_dir: &Path) {
    let _not_mounted = umount2(&run_dir.join(WORK_DIR), MntFlags::MNT_DETACH);
}

/// Returns the directory of the image store. On overlayfs, it becomes a tmpfs unless that would hide
/// images that were meant to persist.
pub fn prepare_images(data_dir: &Path) -> PathBuf {
    let images = data_dir.join(IMAGES_DIR);
    let marker = images.join(VOLATILE_MARKER);
    if is_overlay(&images) && (marker.exists() || !bramble_oci::Store::has_index(&images)) {
        tracing::warn!(
            "the data directory is on overlayfs, so images are kept only until this host restarts"
        );
        if mount_tmpfs(&images).is_err() {
            // Opening the store reports a directory that cannot be written.
            let _ = std::fs::write(marker, "");
        }
    }
    images
}

pub fn has_images_in_memory(data_dir: &Path) -> bool {
    is_overlay(data_dir) && file_system(&data_dir.join(IMAGES_DIR)) == Some(TMPFS_MAGIC)
}

/// Unmounts the tmpfs of the image store, if there is one, which deletes its images.
///
/// # Errors
/// The process may not unmount it.
pub fn discard_images(data_dir: &Path) -> std::io::Result<()> {
    if has_images_in_memory(data_dir) {
        umount2(&data_dir.join(IMAGES_DIR), MntFlags::MNT_DETACH)?;
    }
    Ok(())
}
