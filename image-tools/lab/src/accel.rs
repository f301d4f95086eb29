//! Selects the QEMU accelerator: KVM if it works, otherwise emulation (TCG).

use super::disks;
use super::error::LabError;
use super::interrupt::Interrupt;
use super::lab_dir::LabDir;
use super::machine::{self, PID_FILE, QEMU, command};
use bramble_disk::error::{ErrorContext, failed_to};
use bramble_disk::tool::run;
use clap::ValueEnum;
use std::fs::{self, OpenOptions};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A VM that prints nothing for this long is considered hung. A healthy VM needs less than a fifth
/// of this time.
const CONSOLE_OUTPUT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The accelerator that the user requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AccelMode {
    /// Use KVM if it works, otherwise emulate
    Auto,
    /// Use hardware virtualization
    Kvm,
    /// Emulate the CPU (slow, but works everywhere)
    Tcg,
}

/// The accelerator in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accel {
    Kvm,
    Tcg,
}

impl Accel {
    /// Selects the accelerator. The result of the KVM probe is cached in the lab directory.
    ///
    /// # Errors
    /// KVM was requested but does not work, QEMU is not installed, or the probe was interrupted.
    pub fn select(
        mode: AccelMode,
        lab_dir: &LabDir,
        interrupt: &Interrupt,
    ) -> Result<Accel, LabError> {
        let cache_path = lab_dir.accel();
        let cached = fs::read_to_string(&cache_path).unwrap_or_default();
        let cached_accel =
            [Accel::Kvm, Accel::Tcg].into_iter().find(|accel| accel.name() == cached);
        match (mode, cached_accel) {
            (AccelMode::Tcg, _) => return Ok(Accel::Tcg),
            (AccelMode::Auto, Some(accel)) | (AccelMode::Kvm, Some(accel @ Accel::Kvm)) => {
                return Ok(accel);
            }
            _ => {}
        }
        let detected = if kvm_works(lab_dir, interrupt)? { Accel::Kvm } else { Accel::Tcg };
        fs::write(&cache_path, detected.name()).with_context(failed_to("write", &cache_path))?;
        if mode == AccelMode::Kvm && detected != Accel::Kvm {
            return Err(LabError::refused(
                "KVM (/dev/kvm) cannot run a VM on this host. Omit --accel kvm to use \
                 emulation",
            ));
        }
        Ok(detected)
    }

    pub fn name(self) -> &'static str {
        match self {
            Accel::Kvm => "kvm",
            Accel::Tcg => "tcg",
        }
    }
}

/// Returns whether KVM can boot the image. On some cloud hosts `/dev/kvm` opens and runs the
/// firmware but hangs in the boot loader, so only booting an image proves that it works.
fn kvm_works(lab_dir: &LabDir, interrupt: &Interrupt) -> Result<bool, LabError> {
    if OpenOptions::new().read(true).write(true).open("/dev/kvm").is_err() {
        return Ok(false);
    }
    let base = disks::latest(&lab_dir.images()?)?;
    let files = lab_dir.probe_files()?;
    let started_at = Instant::now();
    let started = run(command(QEMU).args(arguments(&base, &files.console, &files.pid)));
    let has_console_output =
        || fs::metadata(&files.console).is_ok_and(|metadata| metadata.len() > 0);
    while started.is_ok()
        && !interrupt.received()
        && !has_console_output()
        && started_at.elapsed() < CONSOLE_OUTPUT_TIMEOUT
    {
        sleep(POLL_INTERVAL);
    }
    let booted = started.is_ok() && has_console_output();
    machine::stop(&files)?;
    fs::remove_dir_all(&files.top).with_context(failed_to("remove", &files.top))?;
    interrupt.check()?;
    Ok(booted)
}

/// Returns the QEMU arguments for a probe VM that leaves the image unmodified.
fn arguments(base: &Path, console: &Path, pid: &Path) -> Vec<String> {
    let path = |path: &Path| path.display().to_string().replace(',', ",,");
    let disk = format!("file={},format=qcow2,if=none,id=disk", path(base));
    let console = format!("file,id=console,path={}", path(console));
    let pid = pid.display().to_string();
    let args = [
        "-nodefaults",
        "-no-user-config",
        "-daemonize",
        "-snapshot",
        "-machine",
        "q35",
        "-accel",
        "kvm",
        "-cpu",
        "host",
        "-m",
        "128",
        "-display",
        "none",
        "-vga",
        "none",
        "-monitor",
        "none",
        "-drive",
        &disk,
        "-device",
        "virtio-blk-pci,drive=disk,bootindex=1",
        "-chardev",
        &console,
        "-serial",
        "chardev:console",
        PID_FILE,
        &pid,
    ];
    args.map(String::from).to_vec()
}
