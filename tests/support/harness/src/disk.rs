//! A node's disk: an ext4 file system on a loop device, whose power can be cut.

use crate::registry::succeed;
use crate::{eventually, require_programs, require_root, skip};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The image is sparse.
const SIZE_BYTES: u64 = 24 << 30;
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: neither the journal nor any cached data is written.
const WITHOUT_FLUSH: u32 = 2;

// `EXT4_IOC_SHUTDOWN` is declared as a read, although the kernel reads its argument.
nix::ioctl_read!(shut_down, b'X', 125, u32);

#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    directory: TempDir,
}

impl Disk {
    /// Creates and mounts an empty disk.
    pub fn create() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let image = directory.path().join("image");
        format(&image, SIZE_BYTES);
        Self::mount_in(image, directory)
    }

    /// Mounts an image that has been [formatted](format).
    pub(crate) fn mount_in(image: PathBuf, directory: TempDir) -> Self {
        let disk = Self { image, directory };
        disk.mount();
        disk
    }

    pub fn mount_point(&self) -> PathBuf {
        self.directory.path().join("mounted")
    }

    fn mount(&self) {
        fs::create_dir(self.mount_point()).expect("a mount point");
        // The image is sparse, so its inode tables need no zeroing.
        run(
            "mount",
            &["-t", "ext4", "-o", "loop,noinit_itable"],
            &[&self.image, &self.mount_point()],
        );
    }

    /// Removing the mount point also detaches the copies of the mount in other namespaces.
    fn unmount(&self) -> std::io::Result<()> {
        nix::mount::umount2(&self.mount_point(), nix::mount::MntFlags::MNT_DETACH)?;
        fs::remove_dir(self.mount_point())
    }

    /// Loses every write that has not reached the device. All further I/O fails.
    #[allow(unsafe_code)]
    pub(crate) fn cut_power(&self) {
        let root = File::open(self.mount_point()).expect("the disk is mounted");
        let mut flags = WITHOUT_FLUSH;
        // SAFETY: the request reads one `u32`.
        unsafe { shut_down(root.as_raw_fd(), &raw mut flags) }.expect("ext4 shuts down");
    }

    /// Mounts the disk again after [`Disk::cut_power`], once all its users have exited.
    pub(crate) fn restore_power(&self) {
        self.unmount().expect("the disk is unmounted");
        // The kernel first releases the volumes' loop files, and only then this device.
        eventually("the release of the disk", || (!self.is_attached()).then_some(()));
        self.mount();
    }

    fn is_attached(&self) -> bool {
        let devices = fs::read_dir("/sys/block").expect("sysfs lists the block devices");
        let mut files = devices
            .flatten()
            .filter_map(|device| fs::read_to_string(device.path().join("loop/backing_file")).ok());
        files.any(|file| Path::new(file.trim_end()) == self.image)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ends_with_the_namespace = self.unmount();
    }
}

/// Creates a sparse image with an empty file system.
pub(crate) fn format(image: &Path, bytes: u64) {
    require_root();
    require_programs(&["mke2fs"]);
    if !Path::new("/dev/loop-control").exists() {
        skip("needs a kernel with loop devices");
    }
    File::create(image).and_then(|file| file.set_len(bytes)).expect("an image");
    let options = ["-qt", "ext4", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1"];
    run("mke2fs", &options, &[image]);
}

pub(crate) fn run(program: &str, options: &[&str], paths: &[&Path]) {
    let mut command = Command::new(program);
    command.args(options).args(paths);
    succeed(command);
}
