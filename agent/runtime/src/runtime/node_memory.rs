//! Keeps tasks from using the memory that the node reserves for itself, and tells the kernel which
//! task to kill when they run out.
//!
//! Without a limit on the tasks' parent cgroup, a leak first evicts bramble's own code from the page
//! cache, and the node is silent for up to a minute before the kernel kills anything.

use super::cgroup::{CgroupError, TaskCgroup, flat_keyed};
use bramble_core::model::{BYTES_PER_MIB, TaskSpec};
use std::fs;
use std::io;
use std::path::Path;

/// Holds the limit that bramble has last set, to tell it from an administrator's.
const LIMIT_FILE: &str = "memory-limit";
/// Left to the system even if `--resources` offers all memory.
const RESERVED_BYTES_MIN: u64 = 64 * BYTES_PER_MIB;
/// A lower limit is set only if the tasks use at most this share of it.
const USED_PERCENT_MAX: u64 = 90;
/// cgroup v1 reports the absence of a limit as a number above this.
const UNLIMITED_V1: u64 = 1 << 42;
/// The kernel adds a thousandth of the available memory to a process's usage for each point.
const OOM_SCORE_MAX: u64 = 1000;

/// Returns the memory that all tasks together may use.
pub fn tasks_limit(offered_bytes: u64) -> u64 {
    let total_bytes = bramble_storage::total_memory().unwrap_or(u64::MAX);
    offered_bytes.min(total_bytes.saturating_sub(RESERVED_BYTES_MIN))
}

/// Returns a task's `oom_score_adj`, with which the kernel kills the process that is furthest above
/// its reservation, as in Kubernetes. A task that cannot exceed its reservation is killed last.
pub(super) fn oom_score_adj(task: &TaskSpec, tasks_limit: u64) -> i32 {
    let reserved = task.resources.mem_bytes;
    let reserved_points = reserved.saturating_mul(OOM_SCORE_MAX) / tasks_limit.max(1);
    match task.mem_limit_bytes {
        Some(limit) if limit <= reserved => 0,
        _ => OOM_SCORE_MAX.saturating_sub(reserved_points) as i32,
    }
}

impl TaskCgroup<'_> {
    /// Limits this parent cgroup to `limit_bytes`. Leaves it unchanged if an administrator has set a
    /// lower limit, or if it contains bramble itself.
    ///
    /// # Errors
    /// The tasks use so much memory that the limit could kill one, or the kernel rejects it.
    pub(super) fn limit_all_tasks(
        &self,
        limit_bytes: u64,
        run_dir: &Path,
    ) -> Result<(), CgroupError> {
        let Some(path) = self.controller_file("memory", "memory.limit_in_bytes", "memory.max")
        else {
            return Ok(());
        };
        // The kernel rounds down to whole pages.
        let limit_bytes = limit_bytes / BYTES_PER_MIB * BYTES_PER_MIB;
        let current = self.memory_limit().filter(|bytes| *bytes < UNLIMITED_V1);
        if current == Some(limit_bytes) || limit_bytes == 0 {
            return Ok(());
        }
        let record = run_dir.join(LIMIT_FILE);
        let own = fs::read_to_string(&record).ok().and_then(|text| text.parse().ok());
        let is_administrators = current.is_some_and(|bytes| bytes < limit_bytes) && current != own;
        if is_administrators || self.processes().contains(&std::process::id().cast_signed()) {
            return Ok(());
        }
        let directory = path.parent().unwrap_or(&path);
        let used_bytes = self.unreclaimable_bytes(directory);
        if current.is_none_or(|bytes| bytes > limit_bytes)
            && used_bytes > limit_bytes / 100 * USED_PERCENT_MAX
        {
            return Err(CgroupError::MemoryInUse { used_bytes, limit_bytes });
        }
        let value = limit_bytes.to_string();
        let write = || -> io::Result<()> {
            fs::create_dir_all(directory)?;
            fs::write(&record, &value)?;
            fs::write(&path, &value)
        };
        write().map_err(|source| CgroupError::Write {
            path: path.clone(),
            value: value.clone(),
            source,
        })
    }

    fn unreclaimable_bytes(&self, directory: &Path) -> u64 {
        let (usage, prefix) = if self.is_unified() {
            ("memory.current", "")
        } else {
            ("memory.usage_in_bytes", "total_")
        };
        let used = fs::read_to_string(directory.join(usage)).unwrap_or_default();
        let cached =
            |list| flat_keyed(&directory.join("memory.stat"), &format!("{prefix}{list}_file"));
        let cached: u64 = ["active", "inactive"].into_iter().filter_map(cached).sum();
        used.trim().parse::<u64>().unwrap_or_default().saturating_sub(cached)
    }
}

#[cfg(test)]
mod tests {
    use super::super::cgroup::Hierarchies;
    use super::*;

    const MIB: u64 = BYTES_PER_MIB;

    #[test]
    fn the_limit_is_set_unless_it_could_kill_a_task_or_override_an_administrator() {
        for (case, current, own, used, cached, expected) in [
            ("no limit", None, None, 10, 0, Some(100)),
            ("mostly page cache", None, None, 300, 250, Some(100)),
            ("tasks above the limit", None, None, 150, 10, None),
            ("tasks close to the limit", Some(200), Some(200), 95, 0, Some(200)),
            ("a larger offer", Some(98), Some(98), 97, 0, Some(100)),
            ("a lower limit of an administrator", Some(50), None, 10, 0, Some(50)),
        ] {
            let root = tempfile::tempdir().expect("temporary directory");
            let write =
                |name: &str, text: String| fs::write(root.path().join(name), text).expect(name);
            fs::create_dir(root.path().join("tasks")).expect("a cgroup");
            write(
                "tasks/memory.max",
                current.map_or("max".into(), |mib: u64| (mib * MIB).to_string()),
            );
            write("tasks/memory.current", (used * MIB).to_string());
            write("tasks/memory.stat", format!("active_file 0\ninactive_file {}\n", cached * MIB));
            own.inspect(|own: &u64| write(LIMIT_FILE, (own * MIB).to_string()));
            let hierarchies = Hierarchies { unified: Some(root.path().into()), ..<_>::default() };
            let parent = hierarchies.task("/tasks");
            let _in_use = parent.limit_all_tasks(100 * MIB + 5, root.path());
            assert_eq!(parent.memory_limit(), expected.map(|mib: u64| mib * MIB), "{case}");
        }
    }

    #[test]
    fn a_task_is_protected_up_to_its_reservation() {
        let mut task = crate::samples::assignment("a", true).spec;
        for (reserved, limit, expected) in [
            (100, Some(100), 0),
            (100, Some(200), 750),
            (100, None, 750),
            (0, None, 1000),
            (500, None, 0),
        ] {
            task.resources.mem_bytes = reserved * MIB;
            task.mem_limit_bytes = limit.map(|mib: u64| mib * MIB);
            assert_eq!(oom_score_adj(&task, 400 * MIB), expected, "{reserved} {limit:?}");
        }
    }
}
