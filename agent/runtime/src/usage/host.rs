//! Reads host-wide resource usage from the kernel.

use crate::hardware::written_bytes;
use bramble_protocol::usage::HostUsage;
use std::fs::read_to_string;
use std::path::Path;

/// Milliseconds per tick in `/proc/stat`, which is the same on all hosts.
const TICK_MS: u64 = 10;

/// Measures the host's usage. Unreadable values are 0. `data` is a directory on the disk to
/// measure.
pub fn measure(data: &Path, sysfs: &Path) -> HostUsage {
    let (cpus, busy_ms) = parse_cpu_stat(&read_to_string("/proc/stat").unwrap_or_default());
    let memory = read_to_string("/proc/meminfo").unwrap_or_default();
    let (disk_bytes, disk_free_bytes) = disk(data).unwrap_or_default();
    HostUsage {
        cpus,
        busy_ms,
        memory_bytes: kib(&memory, "MemTotal:") << 10,
        memory_available_bytes: kib(&memory, "MemAvailable:") << 10,
        disk_bytes,
        disk_free_bytes,
        written_bytes: written_bytes(sysfs),
    }
}

/// Returns the number of CPUs and their total busy time in milliseconds.
fn parse_cpu_stat(stat: &str) -> (u64, u64) {
    let all = stat.lines().next().unwrap_or_default().split_whitespace().skip(1);
    // Columns: user, nice, system, idle, iowait, irq, softirq, steal. Guest time is included in
    // user.
    let times: Vec<u64> = all.take(8).filter_map(|time| time.parse().ok()).collect();
    let idle: u64 = times.iter().skip(3).take(2).sum();
    let busy = times.iter().sum::<u64>().saturating_sub(idle);
    let is_per_cpu_line = |line: &&str| line.starts_with("cpu") && !line.starts_with("cpu ");
    (stat.lines().filter(is_per_cpu_line).count() as u64, busy * TICK_MS)
}

fn kib(meminfo: &str, name: &str) -> u64 {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or_default()
}

#[allow(clippy::unnecessary_cast, reason = "the counters are 32 bits wide on 32-bit machines")]
fn disk(data: &Path) -> Option<(u64, u64)> {
    let disk = nix::sys::statvfs::statvfs(data).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size() as u64);
    Some((bytes(disk.blocks() as u64), bytes(disk.blocks_available() as u64)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_numbers_are_read() {
        let stat = "cpu  100 1 50 1000 30 2 3 4 0 0\ncpu0 1 2\ncpu1 1 2\nintr 5\n";
        assert_eq!(parse_cpu_stat(stat), (2, 1600));
        assert_eq!(parse_cpu_stat(""), (0, 0));
        assert_eq!(kib("MemTotal:   1000 kB\nMemAvailable: 7 kB\n", "MemAvailable:"), 7);
        let usage = measure(Path::new("/"), Path::new("/sys"));
        assert!(usage.cpus > 0 && usage.busy_ms > 0 && usage.memory_bytes > 0, "{usage:?}");
        assert!(usage.disk_bytes >= usage.disk_free_bytes && usage.disk_bytes > 0, "{usage:?}");
    }
}
