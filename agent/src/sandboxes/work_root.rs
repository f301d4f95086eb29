//! Chooses the file system for the containers' writable layers, which the kernel does not accept on
//! overlayfs. A node's directories are on overlayfs in a container, and on a read-only SD card as set
//! up by `raspi-config`.

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::path::Path;

/// The parent of the tasks' work directories, in the data directory or the run directory.
pub const WORK_DIR: &str = "work";

fn is_overlay(directory: &Path) -> bool {
    let existing = directory.ancestors().find(|path| path.exists());
    let stats = existing.and_then(|path| nix::sys::statfs::statfs(path).ok());
    stats.is_some_and(|stats| stats.filesystem_type() == nix::sys::statfs::OVERLAYFS_SUPER_MAGIC)
}

/// Returns the directory whose [`WORK_DIR`] can hold writable layers, and mounts a tmpfs there if
/// neither can. That mount outlives the agent, like the tasks that use it.
pub fn prepare<'a>(data_dir: &'a Path, run_dir: &'a Path) -> &'a Path {
    if !is_overlay(data_dir) {
        return data_dir;
    }
    let work = run_dir.join(WORK_DIR);
    let mount_tmpfs = || -> std::io::Result<()> {
        std::fs::create_dir_all(&work)?;
        Ok(mount(Some("tmpfs"), &work, Some("tmpfs"), MsFlags::empty(), Some("mode=700"))?)
    };
    if is_overlay(&work) && mount_tmpfs().is_err() {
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

/// Unmounts the tmpfs, if there is one. No task may be running.
pub fn release(run_dir: &Path) {
    let _not_mounted = umount2(&run_dir.join(WORK_DIR), MntFlags::MNT_DETACH);
}
