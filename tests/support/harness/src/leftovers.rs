//! Finds and removes the resources that a node left on the host.

use crate::process::{cgroup_directories, cgroup_processes};
use nix::sys::signal::Signal;
use std::fs;
use std::path::{Path, PathBuf};

/// Everything that must be removed when a node has no running tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leftovers {
    pub processes: Vec<i32>,
    pub cgroups: Vec<PathBuf>,
    pub mounts: Vec<String>,
    pub task_directories: Vec<String>,
}

impl Leftovers {
    /// Finds the resources that a node's tasks left behind: processes, cgroups (other than the
    /// parent cgroup), mounts below the node's directories, and task directories.
    pub fn of(cgroup_parent: &str, root: &Path, run_dir: &Path) -> Self {
        let parent = Path::new(cgroup_parent);
        let mut cgroups = cgroup_directories(cgroup_parent);
        cgroups.retain(|dir| !dir.ends_with(parent.strip_prefix("/").unwrap_or(parent)));
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let root_path = root.display().to_string();
        let tasks = fs::read_dir(run_dir.join("tasks"));
        Self {
            processes: cgroup_processes(cgroup_parent),
            cgroups,
            mounts: mounts.lines().filter(|l| l.contains(&root_path)).map(str::to_string).collect(),
            task_directories: tasks
                .map(|all| all.flatten().map(|e| e.path().display().to_string()).collect())
                .unwrap_or_default(),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Kills every process whose command line contains a path below the test directory `root`,
/// including executors that have not joined their cgroup yet.
pub(crate) fn kill_processes_under(root: &Path) {
    signal_all(crate::process::pids_matching(&root.display().to_string()), Signal::SIGKILL);
}

/// Stops a node's own processes and those of its tasks.
pub(crate) fn suspend(root: &Path, cgroup_parent: &str) {
    signal_all(crate::process::pids_matching(&root.display().to_string()), Signal::SIGSTOP);
    signal_all(cgroup_processes(cgroup_parent), Signal::SIGSTOP);
}

/// Kills the processes that share a mount namespace with `anchor`, which would keep its mounts alive.
pub(crate) fn kill_namespace_of(anchor: u32) {
    let namespace = |pid: i64| fs::read_link(format!("/proc/{pid}/ns/mnt")).ok();
    let Some(own) = namespace(anchor.into()) else { return };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let members = pids.filter(|pid| namespace((*pid).into()).as_ref() == Some(&own));
    signal_all(members.collect(), Signal::SIGKILL);
}

fn signal_all(pids: Vec<i32>, signal: Signal) {
    for pid in pids {
        let _has_exited = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), signal);
    }
}

/// Kills all processes and removes all cgroups below `parent`, whether the test passed or failed.
pub(crate) fn sweep(parent: &str) {
    for _ in 0..50 {
        let pids = cgroup_processes(parent);
        if pids.is_empty() {
            break;
        }
        signal_all(pids, Signal::SIGKILL);
        // A killed process may be slow to exit on a busy host, so retry for up to one second.
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    for directory in cgroup_directories(parent) {
        let _ = fs::remove_dir(directory);
    }
}
