//! A node's A/B slots: the running slot, the next boot slot and their releases.

use super::console::log;
use super::disk::Disk;
use super::fat;
use super::sys::ShutdownMode;
use bramble_image_format::boot::{
    BootChoice, BootError, GRUB_ENVIRONMENT_BYTES, argument, read_autoboot, read_grub,
    write_autoboot, write_grub, write_tryboot,
};
use bramble_image_format::control;
use bramble_image_format::error_chain::chain;
use bramble_image_format::layout::{
    AUTOBOOT_FILE, FALLBACK_ARGUMENT, GRUB_ENVIRONMENT_FILE, RELEASE_FILE, SLOT_DIR,
};
use bramble_image_format::{Release, Slot, pi_settings};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thiserror::Error;

/// How long a trial slot may run unconfirmed. An update is confirmed when the node rejoins its
/// cluster, which takes a minute or two on a slow card with a large log.
pub const TRIAL_TIMEOUT: Duration = Duration::from_secs(600);
/// Exists only with vendor Pi kernels, which support the firmware's `tryboot`. With other kernels,
/// the node does not roll back if the new system hangs before PID 1 runs.
const TRYBOOT_KERNEL: &str = "/dev/vcio";
/// Temporary mount point for reading the spare slot.
const SPARE_DIR: &str = "/run/spare";

#[derive(Debug, Error)]
pub enum SlotError {
    #[error("the running slot is on trial. Confirm it or reboot to roll back, then try again")]
    OnTrial,
    #[error("the spare slot has no complete system. Write an update to it first")]
    SpareEmpty,
    #[error("an update is being written. Wait for it to finish")]
    Busy,
    #[error("failed to write the boot choice")]
    Write(#[source] io::Error),
    #[error("invalid boot choice")]
    Choice(#[from] BootError),
}

/// The boot loader that selects the slot on this board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loader {
    Grub,
    Pi,
}

/// The state of the slots during the current boot.
pub struct Slots {
    disk: Disk,
    running: Slot,
    loader: Loader,
    release: Option<Release>,
    /// The rollback deadline, if the running slot is on trial.
    deadline: Option<Instant>,
}

impl Slots {
    pub fn open(disk: Disk, running: Slot) -> Slots {
        let loader = if fat::path(AUTOBOOT_FILE).exists() { Loader::Pi } else { Loader::Grub };
        let release = read_release(Path::new(SLOT_DIR));
        let mut slots = Slots { disk, running, loader, release, deadline: None };
        slots.clear_boot_once();
        if slots.default_slot() != running {
            if is_fallback() {
                slots.replace_unreadable()
            } else {
                slots.deadline = Some(Instant::now() + TRIAL_TIMEOUT)
            }
        }
        slots
    }

    /// Makes the running slot the default. The old default is unbootable, so a rollback would only
    /// return to this slot.
    fn replace_unreadable(&mut self) {
        log(&format!(
            "slot {} is unreadable, making the running slot the default",
            self.default_slot()
        ));
        if let Err(error) = self.confirm() {
            log(&chain(&error));
        }
    }

    pub fn running(&self) -> Slot {
        self.running
    }

    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    pub fn version(&self) -> &str {
        self.release.as_ref().map_or("unknown", |release| &release.version)
    }

    pub fn board(&self) -> &str {
        self.release.as_ref().map_or("unknown", |release| &release.board)
    }

    /// Returns the seconds until rollback, if the running slot is on trial.
    pub fn trial_seconds_left(&self) -> Option<u64> {
        let remaining = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
        self.deadline.map(|deadline| remaining(deadline).as_secs())
    }

    /// Returns whether the running slot's trial deadline has passed.
    pub fn trial_expired(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Returns the default boot slot, or slot A if the boot loader's file is missing.
    pub fn default_slot(&self) -> Slot {
        self.choice().map_or(Slot::A, |choice| choice.slot)
    }

    /// Clears a one-time boot choice. GRUB does this itself before booting the slot, but the Pi's
    /// firmware does not. Nothing is written if the file is already correct.
    fn clear_boot_once(&self) {
        if let (Loader::Pi, Ok(choice)) = (self.loader, self.choice())
            && let Err(error) = self.choose(BootChoice::permanent(choice.slot))
        {
            log(&chain(&error));
        }
    }

    fn choice(&self) -> Result<BootChoice, BootError> {
        match self.loader {
            Loader::Grub => {
                read_grub(&fs::read(fat::path(GRUB_ENVIRONMENT_FILE)).unwrap_or_default())
            }
            Loader::Pi => {
                let text = fs::read_to_string(fat::path(AUTOBOOT_FILE)).unwrap_or_default();
                read_autoboot(&text)
            }
        }
    }

    fn choose(&self, choice: BootChoice) -> Result<(), SlotError> {
        let write = |name, bytes: &[u8]| fat::write(name, bytes).map_err(SlotError::Write);
        match self.loader {
            Loader::Grub => {
                let old = fs::read(fat::path(GRUB_ENVIRONMENT_FILE)).ok();
                let old = old.filter(|old| old.len() == GRUB_ENVIRONMENT_BYTES);
                write(GRUB_ENVIRONMENT_FILE, &write_grub(old.as_deref(), choice)?)
            }
            Loader::Pi => write(AUTOBOOT_FILE, write_autoboot(choice).as_bytes()),
        }
    }

    /// Makes the running slot the default.
    ///
    /// # Errors
    /// The boot choice cannot be written; the trial continues.
    pub fn confirm(&mut self) -> Result<(), SlotError> {
        self.choose(BootChoice::permanent(self.running))?;
        if self.deadline.take().is_some() {
            log(&format!("slot {} confirmed", self.running));
        }
        Ok(())
    }

    /// Ensures that the spare slot will not boot, because it is about to be overwritten.
    ///
    /// # Errors
    /// The spare slot is needed for rollback, or the boot choice cannot be written.
    pub fn free_spare(&self) -> Result<(), SlotError> {
        if self.default_slot() != self.running {
            return Err(SlotError::OnTrial);
        }
        self.choose(BootChoice::permanent(self.running))
    }

    /// Selects the spare slot for the next boot and returns the reboot mode to use.
    ///
    /// # Errors
    /// The running slot is on trial, the spare slot is empty, or the boot choice cannot be written.
    pub fn try_spare(&self) -> Result<ShutdownMode, SlotError> {
        if self.default_slot() != self.running {
            return Err(SlotError::OnTrial);
        }
        let release = self.spare_release().ok_or(SlotError::SpareEmpty)?;
        log(&format!("next boot uses slot {}, version {}", self.running.other(), release.version));
        if self.loader == Loader::Pi && Path::new(TRYBOOT_KERNEL).exists() {
            let text = write_tryboot(self.running);
            fat::write(AUTOBOOT_FILE, text.as_bytes()).map_err(SlotError::Write)?;
            return Ok(ShutdownMode::TryBoot);
        }
        self.choose(BootChoice { slot: self.running, once: Some(self.running.other()) })?;
        Ok(ShutdownMode::Reboot)
    }

    /// Returns the device of the spare slot.
    pub fn spare_device(&self) -> PathBuf {
        self.disk.partition(self.running.other().partition())
    }

    /// Returns the release in the spare slot, if the slot is complete.
    pub fn spare_release(&self) -> Option<Release> {
        let _ = fs::create_dir_all(SPARE_DIR);
        let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOATIME;
        mount(Some(&self.spare_device()), SPARE_DIR, Some("vfat"), flags, None::<&str>).ok()?;
        let release = read_release(Path::new(SPARE_DIR));
        if let Err(error) = umount2(SPARE_DIR, MntFlags::MNT_DETACH) {
            log(&format!("failed to unmount {SPARE_DIR}: {error}"));
        }
        release
    }

    /// Returns the state of the slots. `busy` means that the spare slot is being written. It is not
    /// mounted in that case, because mounting would discard unflushed data.
    pub fn status(&self, busy: bool) -> control::Slots {
        let spare = if busy { None } else { self.spare_release() };
        control::Slots {
            board: self.board().into(),
            running: self.running,
            default: self.default_slot(),
            version: self.version().into(),
            spare_version: spare.map(|release| release.version),
            trial_seconds_left: self.trial_seconds_left(),
            writing: busy,
        }
    }
}

/// Copies the user's changes of a Pi's boot settings to the slot on `device`.
///
/// # Errors
/// The slot cannot be written.
pub fn carry_over_pi_settings(device: &Path) -> io::Result<()> {
    let read = |path: PathBuf| {
        let bytes = fs::read(path).ok()?;
        Some(bramble_image_format::boot_text::read(&bytes))
    };
    let running = Path::new(SLOT_DIR);
    for name in [pi_settings::CONFIG_FILE, pi_settings::CMDLINE_FILE] {
        let shipped = read(running.join(pi_settings::DEFAULTS_DIR).join(name));
        let Some((shipped, edited)) = shipped.zip(read(running.join(name))) else { continue };
        if shipped == edited {
            continue;
        }
        fs::create_dir_all(SPARE_DIR)?;
        mount(Some(device), SPARE_DIR, Some("vfat"), MsFlags::MS_NOATIME, None::<&str>)?;
        let path = Path::new(SPARE_DIR).join(name);
        let written = fs::read_to_string(&path).and_then(|next| {
            fat::put(&path, pi_settings::carry_over(name, &shipped, &edited, &next).as_bytes())
        });
        umount2(SPARE_DIR, MntFlags::empty())?;
        written?;
    }
    Ok(())
}

fn is_fallback() -> bool {
    let arguments = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    argument(&arguments, FALLBACK_ARGUMENT).is_some()
}

/// Reads a slot's release. Returns `None` if any of the slot's files is missing.
fn read_release(dir: &Path) -> Option<Release> {
    let text = fs::read_to_string(dir.join(RELEASE_FILE)).ok()?;
    match Release::parse(&text) {
        Ok(release) => release.files.keys().all(|name| dir.join(name).exists()).then_some(release),
        Err(error) => {
            log(&format!("{}: {}", dir.display(), chain(&error)));
            None
        }
    }
}
