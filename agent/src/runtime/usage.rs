//! Reads a task's resource usage from its cgroup.

use super::Runtime;
use super::cgroup::{TaskCgroup, flat_keyed};
use std::fs::read_to_string;

/// CPU time and memory used by a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CgroupUsage {
    pub busy_ms: u64,
    /// Excludes inactive page cache, which the kernel can reclaim immediately.
    pub memory_bytes: u64,
}

impl Runtime {
    /// Returns a task's resource usage, or `None` if it has no cgroup.
    pub fn usage(&self, task_id: &str) -> Option<CgroupUsage> {
        let cgroup = self.cgroup_of(task_id).ok()?;
        self.hierarchies().task(&cgroup).usage()
    }
}

impl TaskCgroup<'_> {
    fn usage(&self) -> Option<CgroupUsage> {
        let text =
            |controller, v1, v2| read_to_string(self.controller_file(controller, v1, v2)?).ok();
        let number = |text: String| text.trim().parse::<u64>().ok();
        let busy_ms = match self.is_unified() {
            true => flat_keyed(&text("cpu", "", "cpu.stat")?, "usage_usec") / 1000,
            false => number(text("cpuacct", "cpuacct.usage", "")?)? / 1_000_000,
        };
        let memory = text("memory", "memory.usage_in_bytes", "memory.current").and_then(number);
        let stat = text("memory", "memory.stat", "memory.stat").unwrap_or_default();
        let files = match self.is_unified() {
            true => flat_keyed(&stat, "inactive_file"),
            false => flat_keyed(&stat, "total_inactive_file"),
        };
        let memory_bytes = match memory {
            Some(bytes) => bytes.saturating_sub(files),
            // Raspberry Pi OS boots without the memory controller.
            None => self.processes().into_iter().filter_map(proportional_bytes).sum(),
        };
        Some(CgroupUsage { busy_ms, memory_bytes })
    }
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
        let used = hierarchies.task("task").usage().unwrap();
        assert!(used.busy_ms == 5 && used.memory_bytes > 100 << 10, "{used:?}");
    }
}
