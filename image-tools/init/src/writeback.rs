//! Limits the kernel's unwritten data on hosts where it would delay syncs for many seconds.

use super::console::log;
use super::disk::Disk;
use bramble_image_format::sysctl::{DIRTY_LIMITS, VM_DIR};
use std::fs;

/// A host with at most this much memory cannot spare it for unwritten data, whatever its disk.
const SMALL_MEMORY_KIB: u64 = 1 << 20;

pub fn limit(disk: &Disk) {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let removable = read(&format!("/sys/class/block/{}/removable", disk.name()));
    if !needs_limit(disk.name(), &removable, &read("/proc/meminfo")) {
        return;
    }
    for (name, bytes) in DIRTY_LIMITS {
        if let Err(error) = fs::write(format!("{VM_DIR}/{name}"), bytes.to_string()) {
            log(&format!("failed to set vm.{name}: {error}"));
        }
    }
}

fn needs_limit(disk: &str, removable: &str, meminfo: &str) -> bool {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = total.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    disk.starts_with("mmcblk")
        || removable.trim() == "1"
        || kib.is_some_and(|kib| kib <= SMALL_MEMORY_KIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fixed_disk_on_a_large_host_keeps_the_default() {
        let (small, large) = ("MemTotal:  480000 kB\n", "MemTotal: 3900000 kB\n");
        assert!(needs_limit("mmcblk0", "0\n", large));
        assert!(needs_limit("sda", "1\n", large));
        assert!(needs_limit("vda", "0\n", small));
        assert!(!needs_limit("nvme0n1", "0\n", large));
    }
}
