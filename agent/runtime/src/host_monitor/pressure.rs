//! Measures how slow the disk is and how short memory is, and raises alerts for both.

use bramble_core::model::{HostAlert, HostAlertKind, Pressure};
use bramble_image_format::sysctl::{DIRTY_LIMITS, VM_DIR};
use bramble_storage::{Statistics, Timer};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// A longer sync raises an alert. A healthy SD card pauses for up to this long.
const SLOW_SYNC: Timer = Timer::new("slow-sync", Duration::from_secs(3));
const MEMORY_STALL_PERCENT_ALERT: u8 = 10;
const SYSCTL_FILE: &str = "/etc/sysctl.d/60-bramble.conf";

pub(super) fn read() -> Pressure {
    let statistics = Statistics::current();
    let stalls = std::fs::read_to_string("/proc/pressure/memory").unwrap_or_default();
    Pressure {
        slowest_sync_ms: statistics.slowest_recent_sync.map(|duration| duration.as_millis() as u64),
        memory_stall_percent: full_stall_percent(&stalls),
        leader_changes: statistics.recent_leader_changes,
    }
}

/// Parses the one-minute average of the `full` line.
fn full_stall_percent(stalls: &str) -> Option<u8> {
    let full = stalls.lines().find_map(|line| line.strip_prefix("full "))?;
    let average = full.split(' ').find_map(|field| field.strip_prefix("avg60="))?;
    average.split('.').next()?.parse().ok()
}

/// `disk` is the result of [`describe_disk`].
pub(super) fn alerts(
    pressure: Pressure,
    disk: &str,
    is_limited: bool,
) -> impl Iterator<Item = HostAlert> + use<> {
    let slowest = pressure.slowest_sync_ms.map(Duration::from_millis);
    let slow_disk =
        slowest.filter(|duration| *duration > SLOW_SYNC.duration()).map(|slowest| HostAlert {
            kind: HostAlertKind::SlowDisk,
            detail: format!(
                "a sync of {disk} took {:.1} s in the last 15 minutes",
                slowest.as_secs_f64()
            ),
            command: if is_limited || has_dirty_limit() {
                String::new()
            } else {
                dirty_limit_command()
            },
        });
    let stalled =
        pressure.memory_stall_percent.filter(|percent| *percent >= MEMORY_STALL_PERCENT_ALERT);
    let memory = stalled.map(|percent| HostAlert {
        kind: HostAlertKind::MemoryPressure,
        // Rounded, because each change of an alert is logged.
        detail: format!(
            "processes waited for it for over {}% of the last minute",
            percent / 10 * 10
        ),
        command: String::new(),
    });
    slow_disk.into_iter().chain(memory)
}

fn has_dirty_limit() -> bool {
    let [(name, recommended), _] = DIRTY_LIMITS;
    let bytes = std::fs::read_to_string(Path::new(VM_DIR).join(name)).unwrap_or_default();
    bytes.trim().parse().is_ok_and(|bytes: u64| (1..=recommended).contains(&bytes))
}

fn dirty_limit_command() -> String {
    let lines = DIRTY_LIMITS.map(|(name, bytes)| format!("vm.{name}={bytes}")).join(" ");
    format!("sysctl -w {lines} > {SYSCTL_FILE}")
}

/// Returns the data directory, with its block device if it has one.
pub(super) fn describe_disk(sysfs: &Path, data_dir: &Path) -> String {
    let device = data_dir.metadata().ok().and_then(|metadata| {
        let (major, minor) = (rustix::fs::major(metadata.dev()), rustix::fs::minor(metadata.dev()));
        let link = sysfs.join(format!("dev/block/{major}:{minor}")).read_link().ok()?;
        Some(format!(" on {}", link.file_name()?.display()))
    });
    format!("{}{}", data_dir.display(), device.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_begin_at_their_thresholds() {
        let stalls = "some avg10=90.00 avg60=55.10 avg300=1.00 total=9\n\
                      full avg10=40.00 avg60=12.93 avg300=0.50 total=5\n";
        assert_eq!((full_stall_percent(stalls), full_stall_percent("")), (Some(12), None));
        let details = |ms, percent| {
            let pressure = Pressure {
                slowest_sync_ms: Some(ms),
                memory_stall_percent: Some(percent),
                leader_changes: 0,
            };
            alerts(pressure, "/data on mmcblk0p4", true)
                .map(|alert| alert.detail)
                .collect::<Vec<_>>()
        };
        assert!(details(3_000, 9).is_empty());
        assert_eq!(
            details(12_340, 27),
            [
                "a sync of /data on mmcblk0p4 took 12.3 s in the last 15 minutes",
                "processes waited for it for over 20% of the last minute"
            ]
        );
    }
}
