//! The initramfs stage of the boot, which mounts the running slot's root file system and switches
//! to it.

use super::console::{self, log};
use super::disk::{self, Disk};
use super::modules::Modules;
use super::sys;
use crate::disk_error::{DiskError, failed_to};
use bramble_image_format::Slot;
use bramble_image_format::boot::{argument, read_autoboot, read_boot_mark, running_slot};
use bramble_image_format::layout::{
    AUTOBOOT_FILE, BOOT_DIR, BOOT_MARK_ARGUMENT, CONFIG_PARTITION, GRUB_ENVIRONMENT_FILE,
    MODULES_FILE, ROOT_FILE, ROOT_INIT, SLOT_DIR,
};
use nix::mount::{MsFlags, mount, umount};
use nix::unistd::{chdir, chroot, execv};
use std::convert::Infallible;
use std::ffi::CString;
use std::fs::{self, File};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Mount point of the new root before the switch.
const NEW_ROOT: &str = "/new";
/// USB disks take seconds to appear, and some card readers take longer to load their firmware.
const DISK_TIMEOUT: Duration = Duration::from_secs(60);
/// After this time, any disk with an image will do: the boot loader's hint may be wrong.
const BOOTED_DISK_TIMEOUT: Duration = Duration::from_secs(20);
const DISK_POLL_INTERVAL: Duration = Duration::from_millis(20);
const DISK_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Finds and mounts the slot, then executes [`super::node`] in it. Returns only on error. PID 1
/// then exits, the kernel panics and reboots, and the boot loader rolls back if the slot was on
/// trial.
pub fn run() -> String {
    match boot() {
        Ok(never) => match never {},
        Err(error) => error.to_string(),
    }
}

fn boot() -> Result<Infallible, DiskError> {
    for (kind, mount_point) in [("devtmpfs", "/dev"), ("proc", "/proc"), ("sysfs", "/sys")] {
        let _ = fs::create_dir(mount_point);
        let mounted = mount(Some(kind), mount_point, Some(kind), MsFlags::empty(), None::<&str>);
        mounted.map_err(failed_to("mount", mount_point))?;
    }
    console::open();
    let mut modules = Modules::open();
    modules.load_names(MODULES_FILE);
    let disk = wait_for_disk(&mut modules)?;
    let slot = slot();
    log(&format!("booting slot {slot} from {}", disk.name()));
    let _ = fs::create_dir_all("/run");
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("tmpfs"), "/run", Some("tmpfs"), flags, Some("mode=755,size=25%"))
        .map_err(failed_to("mount", "/run"))?;
    mount_root(&disk, slot)?;
    switch_root(&disk, slot).map_err(failed_to("switch to", NEW_ROOT))
}

/// Loads drivers until the disk that was booted appears, and mounts its configuration partition.
fn wait_for_disk(modules: &mut Modules) -> Result<Disk, DiskError> {
    let start = Instant::now();
    let (mut last_log, mut seen_events) = (start, None);
    let mut others: Vec<Disk> = Vec::new();
    loop {
        let events = fs::read_to_string("/sys/kernel/uevent_seqnum").ok();
        if events.is_none() || events != seen_events {
            seen_events = events;
            modules.coldplug();
        }
        for disk in disk::with_image() {
            if others.contains(&disk) {
                continue;
            }
            mount_config(&disk);
            if was_booted(&disk) {
                return Ok(disk);
            }
            let _ = umount(BOOT_DIR);
            others.push(disk);
        }
        if let Some(disk) = others.first().filter(|_| start.elapsed() > BOOTED_DISK_TIMEOUT) {
            log(&format!("the disk that was booted has not appeared, using {}", disk.name()));
            mount_config(disk);
            return Ok(disk.clone());
        }
        if start.elapsed() > DISK_TIMEOUT {
            return Err(DiskError::NoBootDisk { disks: disk::disks() });
        }
        if last_log.elapsed() > DISK_LOG_INTERVAL {
            last_log = Instant::now();
            log(&format!("waiting for the boot disk; disks found: {}", disk::disks().join(" ")));
        }
        sleep(DISK_POLL_INTERVAL);
    }
}

/// Returns whether the boot loader may have used a disk, whose configuration partition is mounted.
fn was_booted(disk: &Disk) -> bool {
    let arguments = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    if let Some(mark) = argument(&arguments, BOOT_MARK_ARGUMENT) {
        let block = fs::read(Path::new(BOOT_DIR).join(GRUB_ENVIRONMENT_FILE)).unwrap_or_default();
        return read_boot_mark(&block).as_deref() == Some(mark);
    }
    // The values of BOOT_ORDER in the Pi's boot loader.
    disk.name().starts_with(match firmware_number("boot-mode") {
        Some(1) => "mmcblk",
        Some(4 | 5) => "sd",
        Some(6) => "nvme",
        _ => "",
    })
}

/// Returns a value that the Pi's firmware reports about this boot.
fn firmware_number(name: &str) -> Option<u32> {
    let bytes = fs::read(Path::new("/proc/device-tree/chosen/bootloader").join(name)).ok()?;
    Some(u32::from_be_bytes(bytes.try_into().ok()?))
}

fn mount_root(disk: &Disk, slot: Slot) -> Result<(), DiskError> {
    let device = disk.partition(slot.partition());
    fs::create_dir_all(SLOT_DIR).map_err(failed_to("create", SLOT_DIR))?;
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOATIME;
    mount(Some(&device), SLOT_DIR, Some("vfat"), flags, Some("umask=077"))
        .map_err(failed_to("mount slot", format!("{slot} ({})", device.display())))?;
    let path = Path::new(SLOT_DIR).join(ROOT_FILE);
    let file = File::open(&path).map_err(failed_to("open", path.display()))?;
    // Hold the loop device open until the mount references it.
    let (device, _held) = sys::attach_loop(&file).map_err(failed_to("attach", path.display()))?;
    let _ = fs::create_dir(NEW_ROOT);
    mount(Some(device.as_str()), NEW_ROOT, Some("squashfs"), MsFlags::MS_RDONLY, None::<&str>)
        .map_err(failed_to("mount the root of slot", slot))
}

/// Mounts the configuration partition read-only, so that a power failure can only corrupt it during
/// a write. If mounting fails, the node runs with default settings.
fn mount_config(disk: &Disk) {
    let device = disk.partition(CONFIG_PARTITION);
    let _ = fs::create_dir(BOOT_DIR);
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOATIME | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let options = Some("umask=077,shortname=mixed");
    if let Err(error) = mount(Some(&device), BOOT_DIR, Some("vfat"), flags, options) {
        log(&format!("failed to mount the configuration partition {}: {error}", device.display()));
    }
}

/// Returns the running slot from the kernel command line. A Pi has the same command line in both
/// slots, so its firmware's report is used instead. Falls back to the slot that should have booted.
fn slot() -> Slot {
    let arguments = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    let booted = || {
        let partition = firmware_number("partition")?;
        [Slot::A, Slot::B].into_iter().find(|slot| slot.partition() == partition)
    };
    let configured = || {
        let text = fs::read_to_string(Path::new(BOOT_DIR).join(AUTOBOOT_FILE)).ok()?;
        let (next, _) = read_autoboot(&text).ok()?.next();
        Some(if firmware_number("tryboot") == Some(1) { next.other() } else { next })
    };
    running_slot(&arguments).or_else(booted).or_else(configured).unwrap_or(Slot::A)
}

fn is_mounted(mount_point: &str) -> bool {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    mounts.lines().any(|line| line.split(' ').nth(1) == Some(mount_point))
}

/// Switches to the new root and deletes the initramfs to free its memory.
fn switch_root(disk: &Disk, slot: Slot) -> Result<Infallible, Box<dyn std::error::Error>> {
    for mount_point in [BOOT_DIR, "/dev", "/proc", "/sys", "/run"] {
        let to = format!("{NEW_ROOT}{mount_point}");
        // The configuration partition is optional; the kernel's file systems are not.
        if mount_point == BOOT_DIR && !is_mounted(mount_point) {
            continue;
        }
        mount(Some(mount_point), to.as_str(), None::<&str>, MsFlags::MS_MOVE, None::<&str>)?;
    }
    chdir(NEW_ROOT)?;
    free_initramfs();
    mount(Some("."), "/", None::<&str>, MsFlags::MS_MOVE, None::<&str>)?;
    chroot(".")?;
    chdir("/")?;
    let (slot, name) = (slot.to_string(), disk.name());
    let arguments: Result<Vec<CString>, _> =
        [ROOT_INIT, "node", name, &slot].into_iter().map(CString::new).collect();
    let arguments = arguments?;
    let Err(error) = execv(&arguments[0], &arguments);
    Err(error.into())
}

/// Deletes the files in the initramfs. At this point the new root is the only mount left in it.
fn free_initramfs() {
    let Ok(entries) = fs::read_dir("/") else { return };
    for entry in entries.flatten() {
        let path = entry.path();
        if path == Path::new(NEW_ROOT) {
            continue;
        }
        let _ = match entry.file_type() {
            Ok(kind) if kind.is_dir() => fs::remove_dir_all(&path),
            _ => fs::remove_file(&path),
        };
    }
}
