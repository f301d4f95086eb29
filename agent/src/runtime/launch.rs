//! Plain data that describes the task to launch and the host it runs on.

use super::cgroup::Hierarchies;
use crate::hardware::DeviceNode;
use bramble_core::model::{Assignment, VolumeMode};
use bramble_oci::DirectoryOwner;
use bramble_protocol::executor::{ExecutorSecrets, ProcessKey};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// One task to create, with everything resolved except the user's name.
#[derive(Clone, Debug)]
pub struct Launch {
    pub assignment: Assignment,
    /// The unpacked image; `None` for a command task, which uses the host's programs.
    pub image: Option<LaunchImage>,
    /// The task's sandbox on the host; the directory exists.
    pub sandbox: PathBuf,
    /// A directory on the data disk for what the task writes outside its sandbox.
    pub work_dir: PathBuf,
    /// Host directory of each persistent volume, by the container path that the app sets.
    pub volumes: BTreeMap<String, PathBuf>,
    pub hostname: String,
    /// The task's secrets, which are written to no disk.
    pub secrets: ExecutorSecrets,
    /// The task's devices, in the order in which its app asks for them.
    pub devices: Vec<LaunchDevice>,
    /// Whether the node lets apps mount its directories.
    pub allow_host_volumes: bool,
    /// Whether the node lets apps be privileged.
    pub allow_privileged: bool,
    pub pod: PodContext,
}

/// Resources that a container shares with the rest of its pod. Empty for an app.
#[derive(Clone, Debug, Default)]
pub struct PodContext {
    /// First process of the container whose network this one joins; `None` = a network of its own,
    /// if the task has one.
    pub network_of: Option<ProcessKey>,
    pub shared: Vec<SharedDirectory>,
}

/// A directory of the pod, and its place in one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedDirectory {
    pub host_path: PathBuf,
    pub container_path: String,
    pub mode: VolumeMode,
}

/// A device of this node for one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaunchDevice {
    /// The device's nodes, the one that most programs need first.
    pub nodes: Vec<DeviceNode>,
    /// Path of the first node in the container; `None`: the same as on the host.
    pub path: Option<String>,
}

impl LaunchDevice {
    /// Each node with its path in the container.
    pub fn placed(&self) -> impl Iterator<Item = (String, &DeviceNode)> {
        self.nodes.iter().enumerate().map(|(at, node)| {
            let given = self.path.clone().filter(|_| at == 0);
            (given.unwrap_or_else(|| format!("/dev/{}", node.name)), node)
        })
    }
}

/// An unpacked image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaunchImage {
    /// Directories of the layers, topmost first.
    pub layers: Vec<PathBuf>,
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// `NAME=value`.
    pub env: Vec<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    /// Name (`SIGQUIT`) or number.
    pub stop_signal: Option<String>,
    /// Paths with data, which become volumes.
    pub volumes: Vec<String>,
    /// Owners and modes of directories, which the layers alone do not show.
    pub owners: Vec<DirectoryOwner>,
}

/// Host properties that affect a container's configuration.
#[derive(Clone, Debug, Default)]
pub struct Host {
    pub hierarchies: Hierarchies,
    /// Whether v1 counts swap (`memory.memsw.limit_in_bytes` exists).
    pub swap_accounting_v1: bool,
    /// Host paths that a command task sees read-only, in mount order.
    pub visible: Vec<PathBuf>,
    /// Capabilities that this agent may pass on, one per bit.
    pub capability_bound: u64,
    /// The AppArmor profile for unprivileged containers, if the host uses AppArmor.
    pub apparmor_profile: Option<&'static str>,
}

impl Host {
    /// Reads the properties of this node, and prepares its cgroups for tasks below `cgroup_parent`.
    ///
    /// # Errors
    /// No cgroup file system is mounted, or the parent cannot be created there.
    pub fn detect(cgroup_parent: &str) -> Result<Self, super::cgroup::CgroupError> {
        let mut hierarchies = Hierarchies::detect()?;
        hierarchies.delegate(cgroup_parent)?;
        let swap_accounting_v1 = hierarchies
            .v1_mount("memory")
            .is_some_and(|m| m.join("memory.memsw.limit_in_bytes").exists());
        Ok(Self {
            hierarchies,
            swap_accounting_v1,
            visible: super::mounts::visible_on_host(),
            capability_bound: capability_bound(),
            apparmor_profile: super::apparmor::load_profile(),
        })
    }
}

fn capability_bound() -> u64 {
    std::fs::read_to_string("/proc/self/status")
        .ok()
        .and_then(|status| {
            let line = status.lines().find_map(|l| l.strip_prefix("CapBnd:"))?;
            u64::from_str_radix(line.trim(), 16).ok()
        })
        .unwrap_or(0)
}
