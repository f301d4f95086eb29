//! Limits the kernel's unwritten data on hosts with little memory. The agent limits that of a slow disk.

use super::console::log;
use bramble_image_format::sysctl::{DIRTY_LIMITS, VM_DIR};
use std::fs;

/// A host with at most this much memory cannot spare it for unwritten data, whatever its disk.
const SMALL_MEMORY_KIB: u64 = 1 << 20;

pub fn limit() {
    if !needs_limit(&fs::read_to_string("/proc/meminfo").unwrap_or_default()) {
        return;
    }
    for (name, bytes) in DIRTY_LIMITS {
        if let Err(error) = fs::write(format!("{VM_DIR}/{name}"), bytes.to_string()) {
            log(&format!("failed to set vm.{name}: {error}"));
        }
    }
}

fn needs_limit(meminfo: &str) -> bool {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = total.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kib.is_some_and(|kib| kib <= SMALL_MEMORY_KIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_host_is_limited() {
        assert!(needs_limit("MemTotal:  480000 kB\n"));
        assert!(!needs_limit("MemTotal: 3900000 kB\n"));
    }
}
