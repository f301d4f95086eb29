//! Finds the processes of a task on a node without cgroups (`--isolation none`).
//!
//! Every command of a task gets a variable that names the task. Unlike a PID or a session, it cannot
//! come to mean another process, and it also identifies the orphans of a killed executor.

use super::process::stat_fields;
use std::collections::BTreeSet;
use std::fs;

/// Its value is the path that the task's cgroup would have, without the leading slash.
pub const GROUP_VARIABLE: &str = "BRAMBLE_PROCESS_GROUP";

/// Returns the processes that have the task's variable, and their descendants.
pub(super) fn members(group: &str) -> Vec<i32> {
    let marker = format!("{GROUP_VARIABLE}={group}");
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut others: Vec<(i32, i32)> =
        pids.filter_map(|pid| Some((pid, stat_fields(pid)?.get(1)?.parse().ok()?))).collect();
    // The task's executor is a subreaper, so it also finds processes that have cleared their environment.
    let is_executor = nix::sys::prctl::get_child_subreaper() == Ok(true);
    let executor = is_executor.then(|| std::process::id().cast_signed());
    let is_root = |(pid, parent): &mut (i32, i32)| {
        Some(*parent) == executor || environment(*pid).contains(&marker)
    };
    let mut members: BTreeSet<i32> = others.extract_if(.., is_root).map(|(pid, _)| pid).collect();
    while let Some(child) = others.iter().position(|(_, parent)| members.contains(parent)) {
        members.insert(others.swap_remove(child).0);
    }
    members.into_iter().collect()
}

/// Returns the `NAME=value` entries with which a process was started.
pub fn environment(pid: i32) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_string).collect()
}

/// Returns the CPU time of a process and of the children that it has reaped.
pub(super) fn busy_ms(pid: i32) -> u64 {
    /// `utime`, `stime`, `cutime` and `cstime`.
    const TIMES: std::ops::Range<usize> = 11..15;
    const TICK_MS: u64 = 10;
    let fields = stat_fields(pid).unwrap_or_default();
    let times = fields.get(TIMES).unwrap_or_default().iter();
    times.filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>() * TICK_MS
}
