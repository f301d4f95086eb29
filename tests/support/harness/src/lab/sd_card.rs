//! An ext4 file system that is as slow as the guaranteed minimum of an A1 SD card.
//!
//! `qemu-storage-daemon` throttles a file and exports it through FUSE, and a loop device is mounted
//! from the export. Ending the daemon releases everything that waits for the card.

use crate::disk::{self, Disk, run};
use crate::{eventually, require_programs};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;

const SIZE_BYTES: u64 = 2 << 30;
const LIMITS: &str = "x-bps-write=10000000,x-iops-write=500,x-bps-read=40000000,x-iops-read=1500";

pub struct SdCard {
    daemon: Child,
    export: PathBuf,
    pub(super) disk: Arc<Disk>,
}

/// A card completes no request until this is dropped.
pub struct Pause<'a>(&'a SdCard);

impl SdCard {
    /// Creates and mounts an empty card.
    pub fn mount() -> Self {
        require_programs(&["qemu-storage-daemon"]);
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [image, export] = ["image", "export"].map(|name| directory.path().join(name));
        disk::format(&image, SIZE_BYTES);
        std::fs::write(&export, "").expect("a mount point");
        // The host's own disk must not add to the card's delays.
        let file =
            format!("driver=file,node-name=file,cache.no-flush=on,filename={}", image.display());
        let fuse =
            format!("fuse,id=card,node-name=card,writable=on,mountpoint={}", export.display());
        let daemon = Command::new("qemu-storage-daemon")
            .args(["--object", &format!("throttle-group,id=limits,{LIMITS}"), "--blockdev", &file])
            .args(["--blockdev", "driver=throttle,node-name=card,throttle-group=limits,file=file"])
            .args(["--export", &fuse])
            .spawn();
        let daemon = daemon.expect("the daemon starts");
        eventually("the export", || {
            export.metadata().ok().filter(|metadata| metadata.len() == SIZE_BYTES)
        });
        Self { daemon, disk: Arc::new(Disk::mount_in(export.clone(), directory)), export }
    }

    fn mount_point(&self) -> PathBuf {
        self.disk.mount_point()
    }

    /// Stops the card. Even buffered writes wait, as they do once the journal or the page cache is
    /// full.
    pub fn pause(&self) -> Pause<'_> {
        run("mount", &["-o", "remount,sync"], &[&self.mount_point()]);
        self.signal(Signal::SIGSTOP);
        Pause(self)
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.daemon.id().try_into().expect("a pid"));
        kill(pid, signal).expect("the daemon runs");
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.signal(Signal::SIGCONT);
        run("mount", &["-o", "remount,async"], &[&self.0.mount_point()]);
    }
}

impl Drop for SdCard {
    fn drop(&mut self) {
        for path in [&self.mount_point(), &self.export] {
            let _ = Command::new("umount").arg("--lazy").arg(path).status();
        }
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}
