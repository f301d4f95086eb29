//! Readings of voltage, temperature, wear and free disk space.

use super::sysfs::{Sysfs, name, number, text};
use bramble_core::model::{BYTES_PER_MIB, HostAlert, HostAlertKind, Occurrence, Vitals};
use std::path::Path;

/// The Raspberry Pi firmware's bitmask of undervoltage and throttling conditions.
const PI_THROTTLED: &str = "devices/platform/soc/soc:firmware/get_throttled";
/// The low bits report the current state. The same bits shifted left by 16 report whether the
/// condition has occurred since boot.
const PI_UNDERVOLTAGE: u32 = 1 << 0;
/// Frequency capped, throttled, soft temperature limit.
const PI_THROTTLING_MASK: u32 = 1 << 1 | 1 << 2 | 1 << 3;
const PI_SINCE_BOOT_SHIFT: u32 = 16;
/// Name of the Pi's hwmon voltage driver in newer kernels.
const PI_VOLTAGE_DRIVER: &str = "rpi_volt";
/// Plausible sensor readings, in millidegrees Celsius.
const TEMPERATURES: std::ops::RangeInclusive<i64> = -40_000..=150_000;
/// The unit of the `stat` file, regardless of the disk's sector size.
const SECTOR_BYTES: u64 = 512;
const GIB: u64 = 1 << 30;
/// A disk is nearly full if less than one twentieth of it is free. The threshold is clamped to this
/// range, so that a large disk with many gigabytes left raises no alert.
const DISK_LOW_DIVISOR: u64 = 20;
const DISK_LOW_BYTES_MIN: u64 = 512 * BYTES_PER_MIB;
const DISK_LOW_BYTES_MAX: u64 = 2 * GIB;
/// Free space is reported in steps of this size.
const DISK_STEP: u64 = 32 * BYTES_PER_MIB;
/// The same threshold for inodes is at most this many.
const INODES_LOW_MAX: u64 = 50_000;
/// Block devices that are not disks.
const NOT_DISKS: [&str; 6] = ["loop", "ram", "zram", "dm-", "md", "nbd"];

pub(super) fn read(sysfs: &Sysfs, data: &Path, memory_limits: bool) -> Vitals {
    let pi = sysfs
        .text(PI_THROTTLED)
        .and_then(|bits| u32::from_str_radix(bits.trim_start_matches("0x"), 16).ok());
    let pi_flag = |bits: u32| {
        pi.map(|all| match (all & bits != 0, all >> PI_SINCE_BOOT_SHIFT & bits != 0) {
            (true, _) => Occurrence::Now,
            (false, true) => Occurrence::Earlier,
            (false, false) => Occurrence::Never,
        })
    };
    Vitals {
        temperature_c: temperature(sysfs),
        undervoltage: pi_flag(PI_UNDERVOLTAGE).or_else(|| voltage_alarm(sysfs)),
        throttled: pi_flag(PI_THROTTLING_MASK).or_else(|| cpu_throttled(sysfs)),
        wear_percent: wear(sysfs),
        written_gib: written(sysfs).map(|bytes| bytes / GIB),
        page_bytes: bramble_storage::page_bytes(),
        memory_limits,
        disk_left_mib: disk_left(data),
        alerts: Vec::new(),
        pressure: None,
        trial: false,
        addresses: Vec::new(),
        version: Some(env!("CARGO_PKG_VERSION").into()),
    }
}

/// Returns the free space in MiB if the disk is nearly full.
#[allow(clippy::unnecessary_cast, reason = "the counters are 32 bits wide on 32-bit machines")]
pub(super) fn disk_left(data: &Path) -> Option<u64> {
    let (available, total) = disk_space(data)?;
    // Round down to a step, because every change is sent to the leader.
    is_nearly_full(available, total).then(|| available / DISK_STEP * (DISK_STEP / BYTES_PER_MIB))
}

/// Returns the available and the total bytes of a file system.
fn disk_space(path: &Path) -> Option<(u64, u64)> {
    let disk = nix::sys::statvfs::statvfs(path).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size() as u64);
    Some((bytes(disk.blocks_available() as u64), bytes(disk.blocks() as u64)))
}

/// Returns whether a file system can take more data without becoming nearly full.
pub fn has_room_for(path: &Path, bytes: u64) -> bool {
    disk_space(path)
        .is_some_and(|(available, total)| !is_nearly_full(available.saturating_sub(bytes), total))
        && !lacks_inodes(path)
}

pub(super) fn lacks_inodes(path: &Path) -> bool {
    bramble_storage::inodes(path)
        .is_some_and(|(free, total)| free < (total / DISK_LOW_DIVISOR).min(INODES_LOW_MAX))
}

/// Returns the shortages that [`disk_left`] does not cover.
pub fn space_alerts(data_dir: &Path, run_dir: &Path) -> Vec<HostAlert> {
    let alert = |kind, directory: &Path| HostAlert {
        kind,
        detail: directory.display().to_string(),
        command: String::new(),
    };
    let short = [data_dir, run_dir].into_iter().filter(|directory| lacks_inodes(directory));
    let mut alerts =
        Vec::from_iter(short.map(|directory| alert(HostAlertKind::InodesLow, directory)));
    if disk_space(run_dir)
        .is_some_and(|(free, total)| free < (total / DISK_LOW_DIVISOR).min(DISK_STEP))
    {
        alerts.push(alert(HostAlertKind::RunDirectoryFull, run_dir));
    }
    alerts
}

fn is_nearly_full(free_bytes: u64, total_bytes: u64) -> bool {
    free_bytes < (total_bytes / DISK_LOW_DIVISOR).clamp(DISK_LOW_BYTES_MIN, DISK_LOW_BYTES_MAX)
}

/// Returns the temperature of the hottest thermal zone, or the hottest sensor if there are no
/// zones.
fn temperature(sysfs: &Sysfs) -> Option<i32> {
    let hottest = |directory: &str, file: &str| {
        let readings = sysfs.list(directory).into_iter().filter_map(|dir| number(&dir.join(file)));
        readings.filter(|milli: &i64| TEMPERATURES.contains(milli)).max()
    };
    let zones = hottest("class/thermal", "temp");
    let milli = zones.or_else(|| hottest("class/hwmon", "temp1_input"))?;
    i32::try_from(milli.div_euclid(1000)).ok()
}

fn voltage_alarm(sysfs: &Sysfs) -> Option<Occurrence> {
    let sensors = sysfs.list("class/hwmon");
    let sensor =
        sensors.iter().find(|dir| text(&dir.join("name")).as_deref() == Some(PI_VOLTAGE_DRIVER))?;
    let alarm: u8 = number(&sensor.join("in0_lcrit_alarm"))?;
    Some(if alarm == 0 { Occurrence::Never } else { Occurrence::Now })
}

/// Reads the per-core thermal throttling counters on x86.
fn cpu_throttled(sysfs: &Sysfs) -> Option<Occurrence> {
    let count = |core: &Path| number::<u64>(&core.join("thermal_throttle/core_throttle_count"));
    let counts: Vec<u64> =
        sysfs.list("devices/system/cpu").iter().filter_map(|core| count(core)).collect();
    let throttled = counts.iter().any(|count| *count > 0);
    (!counts.is_empty()).then_some(if throttled { Occurrence::Earlier } else { Occurrence::Never })
}

/// Returns the wear of the most worn MMC device. Devices estimate wear in 10% steps, and the upper
/// bound is used. Ordinary SD cards do not report wear.
fn wear(sysfs: &Sysfs) -> Option<u8> {
    let mmc_disks = sysfs.list("block").into_iter().filter(|disk| name(disk).starts_with("mmcblk"));
    let estimates = mmc_disks.filter_map(|card| text(&card.join("device/life_time")));
    let tenths = |estimate: String| {
        let parts = estimate.split_whitespace();
        let parts =
            parts.filter_map(|part| u8::from_str_radix(part.trim_start_matches("0x"), 16).ok());
        // 0 = not defined, 11 = past its specified life.
        parts.filter(|tenths| (1..=11).contains(tenths)).max()
    };
    estimates.filter_map(tenths).max().map(|tenths| tenths.saturating_mul(10).min(100))
}

pub(super) fn written(sysfs: &Sysfs) -> Option<u64> {
    let disks = sysfs.list("block").into_iter();
    let disks = disks.filter(|disk| !NOT_DISKS.iter().any(|prefix| name(disk).starts_with(prefix)));
    // A disk with several names (mmcblk0boot0) has a counter for each.
    let sectors = |disk: &Path| text(&disk.join("stat"))?.split_whitespace().nth(6)?.parse().ok();
    let counts: Vec<u64> = disks.filter_map(|disk| sectors(&disk)).collect();
    let sum = counts.iter().fold(0u64, |sum, count| sum.saturating_add(*count));
    (!counts.is_empty()).then(|| sum.saturating_mul(SECTOR_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearly_full_threshold_scales_with_the_disk_up_to_a_limit() {
        for (total_gib, threshold_mib) in [(4, 512), (20, 1024), (252, 2048), (4000, 2048)] {
            let (total, threshold) = (total_gib * GIB, threshold_mib * BYTES_PER_MIB);
            assert!(is_nearly_full(threshold - 1, total) && !is_nearly_full(threshold, total));
        }
    }
}
