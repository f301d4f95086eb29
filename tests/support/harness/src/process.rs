//! Finds and checks processes through /proc, by pid.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Whether a process exists and is no zombie.
pub fn alive(pid: i32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists() && !is_zombie(pid)
}

/// Whether a process has ended, but its parent has not waited for it.
pub fn is_zombie(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('Z'))
}

/// The processes in all cgroups (v1 hierarchies and v2) below `parent`, sorted, each once.
pub fn cgroup_processes(parent: &str) -> Vec<i32> {
    let mut pids = Vec::new();
    for directory in cgroup_directories(parent) {
        let text = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
        pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
    }
    // cgroup v2 lists a process of another PID namespace as 0.
    pids.retain(|pid| *pid != 0);
    pids.sort_unstable();
    pids.dedup();
    pids
}

/// The mount points of all cgroup hierarchies.
fn cgroup_roots() -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let root = |line: &str| {
        let mut fields = line.split(' ').skip(1);
        let (point, kind) = (fields.next()?, fields.next()?);
        kind.starts_with("cgroup").then(|| point.into())
    };
    mounts.lines().filter_map(root).collect()
}

/// The names of the top-level cgroups, in any hierarchy, that start with `prefix`.
pub(crate) fn cgroup_names_with_prefix(prefix: &str) -> BTreeSet<String> {
    let entries = cgroup_roots().into_iter().flat_map(fs::read_dir).flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with(prefix)).collect()
}

/// Every directory below `parent` in every mounted cgroup hierarchy, deepest first.
pub(crate) fn cgroup_directories(parent: &str) -> Vec<PathBuf> {
    let mut directories = Vec::new();
    for root in cgroup_roots() {
        collect(&root.join(parent.trim_start_matches('/')), &mut directories);
    }
    directories
}

fn collect(directory: &Path, directories: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect(&entry.path(), directories);
        }
    }
    directories.push(directory.to_path_buf());
}

/// Pids of all other processes whose command line contains `text`.
pub(crate) fn pids_matching(text: &str) -> Vec<i32> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|e| e.file_name().to_str()?.parse::<i32>().ok());
    let others = pids.filter(|pid| *pid as u32 != std::process::id());
    others
        .filter(|pid| {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.windows(text.len()).any(|part| part == text.as_bytes())
        })
        .collect()
}

/// Pids of processes whose command line has `name` as one of its arguments.
pub fn processes_with_argument(name: &str) -> Vec<i32> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|e| e.file_name().to_str()?.parse::<i32>().ok());
    pids.filter(|pid| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split(|byte| *byte == 0).any(|argument| argument == name.as_bytes())
    })
    .collect()
}
