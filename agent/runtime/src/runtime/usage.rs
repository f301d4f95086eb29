//! Reads a task's resource usage from its cgroup.

use super::cgroup::{TaskCgroup, flat_keyed};
use bramble_protocol::usage::NetworkUsage;
use cgroups_rs::fs::cpuacct::CpuAcctController;
use cgroups_rs::fs::memory::MemController;
use std::fs::read_to_string;
use std::path::PathBuf;

/// CPU time and memory used by a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CgroupUsage {
    pub busy_ms: u64,
    /// Excludes inactive page cache, which the kernel can reclaim immediately.
    pub memory_bytes: u64,
    /// Processes and threads.
    pub pids: Option<u64>,
    /// The counters of `eth0` in the network namespace of the task, which may be that of the host.
    pub network: Option<NetworkUsage>,
}

/// Returns a task's usage, or `None` if its cgroup does not exist.
pub(super) fn read(cgroup: &TaskCgroup<'_>) -> Option<CgroupUsage> {
    let processes = cgroup.processes();
    let (busy_ms, memory_bytes) = if cgroup.is_emulated() {
        let times = processes.iter().copied().map(super::process_tree::busy_ms);
        (times.reduce(u64::saturating_add)?, None)
    } else if cgroup.is_unified() {
        read_v2(cgroup)?
    } else {
        read_v1(cgroup)?
    };
    // Raspberry Pi OS boots without the memory controller.
    let process_total = || processes.iter().copied().filter_map(proportional_bytes).sum();
    let pids =
        cgroup.controller_dir("pids").and_then(|dir| read_to_string(dir.join("pids.current")).ok());
    let devices =
        processes.first().and_then(|pid| read_to_string(format!("/proc/{pid}/net/dev")).ok());
    Some(CgroupUsage {
        busy_ms,
        memory_bytes: memory_bytes.unwrap_or_else(process_total),
        pids: pids.and_then(|text| text.trim().parse().ok()),
        network: devices.and_then(|text| network_usage(&text)),
    })
}

/// Parses `/proc/net/dev`, which has eight counters for each direction.
fn network_usage(devices: &str) -> Option<NetworkUsage> {
    let line = devices.lines().find_map(|line| line.trim_start().strip_prefix("eth0:"))?;
    let mut bytes = line.split_whitespace().step_by(8).map(|count| count.parse().ok());
    Some(NetworkUsage { received_bytes: bytes.next()??, sent_bytes: bytes.next()?? })
}

fn read_v1(cgroup: &TaskCgroup<'_>) -> Option<(u64, Option<u64>)> {
    let dir = |controller| cgroup.controller_dir(controller).filter(|dir| dir.is_dir());
    let cpu = CpuAcctController::new(dir("cpuacct")?, PathBuf::new()).cpuacct();
    let memory =
        dir("memory").map(|dir| MemController::new(dir, PathBuf::new(), false).memory_stat());
    let bytes =
        memory.map(|memory| memory.usage_in_bytes.saturating_sub(memory.stat.total_inactive_file));
    // A cgroup that was removed in the meantime has an empty `stat`.
    (!cpu.stat.is_empty()).then_some((cpu.usage / 1_000_000, bytes))
}

/// Avoids `MemController`, whose v2 reader panics if the cgroup is removed during the read.
fn read_v2(cgroup: &TaskCgroup<'_>) -> Option<(u64, Option<u64>)> {
    let dir = cgroup.controller_dir("cpu")?;
    let busy_us = flat_keyed(&dir.join("cpu.stat"), "usage_usec")?;
    let current = read_to_string(dir.join("memory.current")).ok();
    let current = current.and_then(|text| text.trim().parse::<u64>().ok());
    let inactive = flat_keyed(&dir.join("memory.stat"), "inactive_file").unwrap_or(0);
    Some((busy_us / 1000, current.map(|bytes| bytes.saturating_sub(inactive))))
}

/// Returns a process's PSS: its resident memory, with shared pages divided among their users.
fn proportional_bytes(pid: i32) -> Option<u64> {
    let rollup = read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let line = rollup.lines().find_map(|line| line.strip_prefix("Pss:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use crate::runtime::cgroup::Hierarchies;
    use std::fs;

    #[test]
    fn memory_is_measured_without_the_memory_controller() {
        let root = tempfile::tempdir().unwrap();
        let task = root.path().join("task");
        fs::create_dir(&task).unwrap();
        fs::write(task.join("cpu.stat"), "usage_usec 5000\n").unwrap();
        fs::write(task.join("cgroup.procs"), format!("{}\n", std::process::id())).unwrap();
        let hierarchies = Hierarchies { unified: Some(root.path().into()), ..Default::default() };
        let used = super::read(&hierarchies.task("task")).unwrap();
        assert!(used.busy_ms == 5 && used.memory_bytes > 100 << 10, "{used:?}");
    }
}
