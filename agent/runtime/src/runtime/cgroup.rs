//! The node's cgroup hierarchies and a task's directories in them. Reads counters, kills processes
//! and removes cgroups; `limits` and libcontainer set the limits. Must never touch a directory
//! outside the task's own path.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;
use thiserror::Error;

/// The standard mount point of the v1 hierarchies or the unified hierarchy.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// Period of CPU quotas in microseconds.
pub const CPU_PERIOD_US: u64 = 100_000;
/// Maximum poll interval while waiting for killed processes to exit.
const KILL_POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// Maximum checks (about ten seconds) before emptying a cgroup fails.
const KILL_ROUNDS_MAX: u32 = 200;
/// Maximum rmdir attempts. The kernel returns EBUSY while it removes the last process.
const REMOVE_TRIES_MAX: u32 = 200;
/// Delay between rmdir attempts.
const REMOVE_RETRY_DELAY: Duration = Duration::from_millis(5);

#[derive(Debug, Error)]
pub enum CgroupError {
    #[error("failed to read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to write {value} to {path}")]
    Write {
        path: PathBuf,
        value: String,
        #[source]
        source: io::Error,
    },
    #[error("failed to create cgroup {path}")]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to remove cgroup {path}")]
    Remove {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("processes {pids:?} in cgroup {cgroup} survived SIGKILL")]
    Unkillable { cgroup: String, pids: Vec<i32> },
    #[error(
        "{} KiB of memory are in use, which is more than the new limit of {} KiB",
        used_bytes / 1024,
        limit_bytes / 1024
    )]
    MemoryInUse { used_bytes: u64, limit_bytes: u64 },
    #[error("cannot enforce the access mode of a device: the kernel needs CONFIG_CGROUP_BPF")]
    DeviceFilter(#[source] io::Error),
    #[error("no cgroup file system is mounted")]
    NoCgroups,
}

/// One mounted v1 hierarchy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct V1Mount {
    pub controllers: Vec<String>,
    pub mount: PathBuf,
}

/// The mounted cgroup file systems of this node. The default has none, and is used without isolation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hierarchies {
    pub v1: Vec<V1Mount>,
    pub unified: Option<PathBuf>,
    /// Controllers of the unified hierarchy that tasks can use; empty on a hybrid system.
    pub unified_controllers: Vec<String>,
}

/// v1 controllers that libcontainer uses; named hierarchies (systemd) are not touched.
const V1_CONTROLLERS: [&str; 12] = [
    "cpu",
    "cpuacct",
    "cpuset",
    "devices",
    "freezer",
    "memory",
    "pids",
    "blkio",
    "hugetlb",
    "perf_event",
    "net_cls",
    "net_prio",
];

impl Hierarchies {
    /// Finds the hierarchies by reading mountinfo once.
    ///
    /// # Errors
    /// mountinfo cannot be read, or no cgroup file system is mounted.
    pub fn detect() -> Result<Self, CgroupError> {
        let path = PathBuf::from("/proc/self/mountinfo");
        let text = fs::read_to_string(&path)
            .map_err(|source| CgroupError::Read { path: path.clone(), source })?;
        let mut hierarchies = Self::parse(&text);
        if hierarchies.v1.is_empty() && hierarchies.unified.is_none() {
            return Err(CgroupError::NoCgroups);
        }
        if let Some(unified) = &hierarchies.unified {
            let controllers =
                fs::read_to_string(unified.join("cgroup.controllers")).unwrap_or_default();
            hierarchies.unified_controllers =
                controllers.split_whitespace().map(str::to_string).collect();
        }
        Ok(hierarchies)
    }

    fn parse(mountinfo: &str) -> Self {
        let mut hierarchies = Self::default();
        for line in mountinfo.lines() {
            let Some((mount_fields, fs_fields)) = line.split_once(" - ") else { continue };
            let mut fs_fields = fs_fields.split(' ');
            let kind = fs_fields.next().unwrap_or_default();
            let Some(mount) = mount_fields.split(' ').nth(4).map(PathBuf::from) else { continue };
            match kind {
                "cgroup2" if hierarchies.unified.is_none() => hierarchies.unified = Some(mount),
                "cgroup" => {
                    let options = fs_fields.nth(1).unwrap_or_default();
                    let controllers: Vec<String> = options
                        .split(',')
                        .filter(|o| V1_CONTROLLERS.contains(o))
                        .map(str::to_string)
                        .collect();
                    let is_duplicate = hierarchies.v1.iter().any(|m| m.controllers == controllers);
                    if !controllers.is_empty() && !is_duplicate {
                        hierarchies.v1.push(V1Mount { controllers, mount });
                    }
                }
                _ => {}
            }
        }
        hierarchies
    }

    /// Returns whether limits are set in the unified hierarchy. As in libcontainer, this depends on
    /// what is mounted at [`CGROUP_ROOT`]. A v1 hierarchy mounted elsewhere (VPN clients mount
    /// `net_cls`) does not make a v2 host hybrid.
    pub fn is_unified(&self) -> bool {
        self.v1.is_empty() || self.unified.as_deref() == Some(Path::new(CGROUP_ROOT))
    }

    /// Returns whether the host has a controller (Raspberry Pi OS boots without `memory`).
    pub fn has(&self, controller: &str) -> bool {
        if self.is_unified() {
            self.unified_controllers.iter().any(|c| c == controller)
        } else {
            self.v1_mount(controller).is_some()
        }
    }

    /// Returns whether the kernel offers the memory controller at the root of the unified
    /// hierarchy.
    pub fn root_has_memory(&self) -> bool {
        let list = self.unified.as_ref().map(|root| root.join("cgroup.controllers"));
        let list = list.and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default();
        list.split_whitespace().any(|controller| controller == "memory")
    }

    /// Returns the mount point of a v1 controller.
    pub fn v1_mount(&self, controller: &str) -> Option<&Path> {
        self.v1
            .iter()
            .find(|m| m.controllers.iter().any(|c| c == controller))
            .map(|m| m.mount.as_path())
    }

    /// Returns a task's cgroup, given its absolute path within each hierarchy.
    pub fn task(&self, path: &str) -> TaskCgroup<'_> {
        TaskCgroup { hierarchies: self, path: path.trim_matches('/').to_string() }
    }
}

/// A task's cgroup directories across all hierarchies.
pub struct TaskCgroup<'a> {
    hierarchies: &'a Hierarchies,
    path: String,
}

impl TaskCgroup<'_> {
    fn dirs(&self) -> Vec<PathBuf> {
        let v1 = self.hierarchies.v1.iter().map(|m| m.mount.join(&self.path));
        let unified = self.hierarchies.unified.iter().map(|m| m.join(&self.path));
        v1.chain(unified).filter(|dir| dir.is_dir()).collect()
    }

    /// Returns whether the node uses no cgroups, so that the task is only a tree of processes.
    pub(super) fn is_emulated(&self) -> bool {
        self.hierarchies.v1.is_empty() && self.hierarchies.unified.is_none()
    }

    pub(super) fn is_unified(&self) -> bool {
        self.hierarchies.is_unified()
    }

    /// Returns the path of a controller's v1 or v2 file, whether or not the file exists.
    pub(super) fn controller_file(&self, controller: &str, v1: &str, v2: &str) -> Option<PathBuf> {
        Some(self.controller_dir(controller)?.join(if self.is_unified() { v2 } else { v1 }))
    }

    /// Returns the task's directory in a controller's hierarchy, whether or not it exists.
    pub(super) fn controller_dir(&self, controller: &str) -> Option<PathBuf> {
        let mount = if self.is_unified() {
            self.hierarchies.unified.as_deref()
        } else {
            self.hierarchies.v1_mount(controller)
        };
        Some(mount?.join(&self.path))
    }

    /// Creates the task's cgroup on a cgroup v2 host. libcontainer would also create it, but would
    /// first enable every controller on each ancestor, which is the job of
    /// [`Hierarchies::delegate`]. It leaves the ancestors unchanged if the directory already
    /// exists.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn make(&self) -> Result<(), CgroupError> {
        let (true, Some(unified)) = (self.hierarchies.is_unified(), &self.hierarchies.unified)
        else {
            return Ok(());
        };
        let path = unified.join(&self.path);
        if let Some(parent) = Path::new(&self.path).parent()
            && !unified.join(parent).is_dir()
        {
            // Another process may have removed the empty parent, and a new cgroup has no
            // controllers enabled.
            self.hierarchies.clone().delegate(&parent.to_string_lossy())?;
        }
        fs::create_dir_all(&path).map_err(|source| CgroupError::Create { path, source })
    }

    /// Returns every process in the task's cgroups and their descendants. Checks all hierarchies,
    /// because an interrupted creation can leave a process in only some of them.
    pub fn processes(&self) -> Vec<i32> {
        if self.is_emulated() {
            return super::process_tree::members(&self.path);
        }
        let mut pids = Vec::new();
        for dir in self.dirs() {
            collect_processes(&dir, &mut pids);
        }
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// Kills all processes in the cgroup and waits until they have exited.
    ///
    /// # Errors
    /// Some processes do not exit (uninterruptible sleep).
    pub fn kill_all(&self) -> Result<(), CgroupError> {
        let mut pause = Duration::from_micros(500);
        for _ in 0..KILL_ROUNDS_MAX {
            let pids = self.processes();
            if pids.is_empty() {
                return Ok(());
            }
            self.kill_now(&pids);
            sleep(pause);
            pause = (pause * 2).min(KILL_POLL_INTERVAL_MAX);
        }
        Err(CgroupError::Unkillable { cgroup: self.path.clone(), pids: self.processes() })
    }

    /// Sends SIGKILL to all processes in the cgroup without waiting.
    pub fn kill_once(&self) {
        self.kill_now(&self.processes());
    }

    fn kill_now(&self, pids: &[i32]) {
        if let Some(unified) = &self.hierarchies.unified {
            // This also kills processes that are being forked, unlike a loop over pids. New in
            // Linux 5.14.
            let _absent = fs::write(unified.join(&self.path).join("cgroup.kill"), "1");
        }
        for &pid in pids {
            let _gone = nix::sys::signal::kill(
                nix::unistd::Pid::from_raw(pid),
                nix::sys::signal::Signal::SIGKILL,
            );
        }
    }

    /// Returns the number of OOM kills, or 0 if the kernel does not count them.
    pub fn oom_kills(&self) -> u64 {
        self.controller_file("memory", "memory.oom_control", "memory.events")
            .and_then(|file| flat_keyed(&file, "oom_kill"))
            .unwrap_or(0)
    }

    /// Sets the CPU limit in microseconds per [`CPU_PERIOD_US`]; `None` removes it.
    ///
    /// # Errors
    /// The kernel rejects the value. A missing controller is not an error.
    pub fn set_cpu_quota(&self, quota_us: Option<u64>) -> Result<(), CgroupError> {
        if !self.hierarchies.has("cpu") {
            return Ok(());
        }
        let unified = self.hierarchies.is_unified();
        let unlimited = if unified { "max" } else { "-1" };
        let quota = quota_us.map_or(unlimited.to_string(), |quota| quota.to_string());
        let writes: &[(&str, String)] = if unified {
            &[("cpu.max", format!("{quota} {CPU_PERIOD_US}"))]
        } else {
            &[("cpu.cfs_period_us", CPU_PERIOD_US.to_string()), ("cpu.cfs_quota_us", quota)]
        };
        for (name, value) in writes {
            let file = self.controller_file("cpu", name, name);
            // The file does not exist unless the parent cgroup has enabled the controller.
            if let Some(path) = file.filter(|file| !unified || file.exists()) {
                fs::write(&path, value).map_err(|source| CgroupError::Write {
                    path,
                    value: value.clone(),
                    source,
                })?;
            }
        }
        Ok(())
    }

    /// Disables swap on cgroup v2, where libcontainer allows it. Does nothing on kernels without
    /// swap accounting, which lack the file.
    pub fn forbid_swap(&self) {
        self.set_swap_max("0");
    }

    pub(super) fn set_swap_max(&self, bytes: &str) {
        if let (true, Some(unified)) = (self.hierarchies.is_unified(), &self.hierarchies.unified) {
            let _absent = fs::write(unified.join(&self.path).join("memory.swap.max"), bytes);
        }
    }

    /// Returns the current memory limit in bytes, as reported by the kernel.
    pub fn memory_limit(&self) -> Option<u64> {
        let file = self.controller_file("memory", "memory.limit_in_bytes", "memory.max")?;
        fs::read_to_string(file).ok()?.trim().parse().ok()
    }

    /// Removes the task's cgroup directories, deepest first. Ignores missing directories.
    ///
    /// # Errors
    /// A directory stays busy.
    pub fn remove(&self) -> Result<(), CgroupError> {
        // An empty path would name the root of every hierarchy.
        if self.path.is_empty() {
            return Ok(());
        }
        self.dirs().iter().try_for_each(|dir| remove_tree(dir))
    }

    /// Removes the directories non-recursively, and only if they are empty. Used for the agent's
    /// parent cgroup, which may contain cgroups that belong to others.
    pub fn remove_where_empty(&self) {
        if self.path.is_empty() {
            return;
        }
        for dir in self.dirs() {
            // rmdir fails while the cgroup contains a process or a child cgroup.
            let _in_use = fs::remove_dir(dir);
        }
    }
}

/// Reads one counter from a file of `key value` lines.
pub(super) fn flat_keyed(path: &Path, key: &str) -> Option<u64> {
    let counters = cgroups_rs::fs::flat_keyed_to_hashmap(fs::File::open(path).ok()?).ok()?;
    u64::try_from(*counters.get(key)?).ok()
}

fn collect_processes(dir: &Path, pids: &mut Vec<i32>) {
    let procs = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    // 0 stands for a process outside our pid namespace, which cannot be signalled.
    pids.extend(procs.lines().filter_map(|l| l.parse::<i32>().ok()).filter(|pid| *pid > 0));
    for child in child_dirs(dir) {
        collect_processes(&child, pids);
    }
}

fn child_dirs(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    entries
        .flatten()
        .filter(|e| e.file_type().is_ok_and(|t| t.is_dir()))
        .map(|e| e.path())
        .collect()
}

fn remove_tree(dir: &Path) -> Result<(), CgroupError> {
    for child in child_dirs(dir) {
        remove_tree(&child)?;
    }
    let mut attempts = 0;
    loop {
        match fs::remove_dir(dir) {
            Ok(()) => return Ok(()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(e) if e.raw_os_error() == Some(libc::EBUSY) && attempts < REMOVE_TRIES_MAX => {
                attempts += 1;
                sleep(REMOVE_RETRY_DELAY);
            }
            Err(source) => return Err(CgroupError::Remove { path: dir.to_path_buf(), source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HYBRID: &str = "\
25 1 0:20 / /sys/fs/cgroup rw shared:1 - tmpfs tmpfs rw
26 25 0:21 / /sys/fs/cgroup/cpu,cpuacct rw shared:2 - cgroup cgroup rw,cpu,cpuacct
27 25 0:22 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
28 25 0:23 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd
29 25 0:24 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw,nsdelegate
30 25 0:22 / /srv/copy rw - cgroup cgroup rw,memory
";

    #[test]
    fn hybrid_limits_go_through_v1() {
        let hierarchies = Hierarchies::parse(HYBRID);
        assert!(!hierarchies.is_unified());
        assert_eq!(
            hierarchies.v1.len(),
            2,
            "named hierarchies and copies are left out: {hierarchies:?}"
        );
        assert!(
            hierarchies.has("cpuacct") && hierarchies.has("memory") && !hierarchies.has("pids")
        );
        assert_eq!(hierarchies.unified.as_deref(), Some(Path::new("/sys/fs/cgroup/unified")));
    }

    #[test]
    fn v2_uses_the_unified_controller_list() {
        let line = "30 1 0:20 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw";
        let mut hierarchies = Hierarchies::parse(line);
        assert!(hierarchies.is_unified() && !hierarchies.has("memory"));
        hierarchies.unified_controllers = vec!["memory".into()];
        assert!(hierarchies.has("memory"));
    }

    #[test]
    fn a_stray_v1_mount_does_not_make_a_v2_host_hybrid() {
        let lines = "30 1 0:20 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n\
                     31 1 0:21 / /run/vpn/net_cls rw - cgroup net_cls rw,net_cls\n";
        let mut hierarchies = Hierarchies::parse(lines);
        hierarchies.unified_controllers = vec!["memory".into()];
        assert!(
            hierarchies.is_unified() && hierarchies.has("memory") && !hierarchies.has("net_cls")
        );
    }

    #[test]
    fn counters_are_found_by_whole_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "low 0\noom 7\noom_kill 2\noom_group_kill 9\n").unwrap();
        assert_eq!(flat_keyed(file.path(), "oom_kill"), Some(2));
        fs::write(&file, "oom_kill_disable 1").unwrap();
        assert_eq!(flat_keyed(file.path(), "oom_kill"), None);
    }
}
