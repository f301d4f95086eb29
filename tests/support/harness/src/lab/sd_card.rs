//! An ext4 file system that is as slow as the guaranteed minimum of an A1 SD card.
//!
//! `qemu-storage-daemon` throttles a file and exports it through FUSE, and a loop device is mounted
//! from the export. Ending the daemon releases everything that waits for the card.

use crate::registry::succeed;
use crate::{eventually, require_programs};
use bramble_skip::require_root;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use tempfile::TempDir;

const SIZE_BYTES: u64 = 2 << 30;
const LIMITS: &str = "x-bps-write=10000000,x-iops-write=500,x-bps-read=40000000,x-iops-read=1500";

pub struct SdCard {
    daemon: Child,
    directory: TempDir,
}

/// A card completes no request until this is dropped.
pub struct Pause<'a>(&'a SdCard);

impl SdCard {
    /// Creates and mounts an empty card.
    pub fn mount() -> Self {
        require_root();
        require_programs(&["qemu-storage-daemon", "mke2fs"]);
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [image, export] = ["image", "export"].map(|name| directory.path().join(name));
        std::fs::File::create(&image).and_then(|file| file.set_len(SIZE_BYTES)).expect("an image");
        std::fs::write(&export, "").expect("a mount point");
        run("mke2fs", &["-qt", "ext4", "-E", "lazy_itable_init=0,lazy_journal_init=0"], &[&image]);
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
        let card = Self { daemon: daemon.expect("the daemon starts"), directory };
        eventually("the export", || {
            export.metadata().ok().filter(|metadata| metadata.len() == SIZE_BYTES)
        });
        std::fs::create_dir(card.mount_point()).expect("a mount point");
        run("mount", &["-o", "loop"], &[&export, &card.mount_point()]);
        card
    }

    pub fn mount_point(&self) -> PathBuf {
        self.directory.path().join("mounted")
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
        for path in [self.mount_point(), self.directory.path().join("export")] {
            let _ = Command::new("umount").arg("--lazy").arg(path).status();
        }
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}

fn run(program: &str, options: &[&str], paths: &[&Path]) {
    let mut command = Command::new(program);
    command.args(options).args(paths);
    succeed(command);
}
