//! Plain data that describes the task to launch and the host it runs on.

use super::cgroup::Hierarchies;
use crate::hardware::DeviceNode;
use bramble_core::model::{Assignment, VolumeMode};
use bramble_oci::DirectoryOwner;
use bramble_protocol::executor::{ExecutorSecrets, ProcessKey, ShareMount};
use bramble_protocol::message::Builtin;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// One task to create, fully resolved except for the lookup of the user that it runs as.
#[derive(Clone, Debug)]
pub struct Launch {
    pub assignment: Assignment,
    /// The unpacked image, or `None` for a command task, which uses the host's binaries.
    pub image: Option<LaunchImage>,
    /// The task's sandbox on the host; the directory exists.
    pub sandbox: PathBuf,
    /// A directory on the data disk for files that the task writes outside its sandbox.
    pub work_dir: PathBuf,
    /// The directory of the writable layer, if that outlasts the task.
    pub layer: Option<PathBuf>,
    /// Host directory of each persistent volume, by the container path that the app sets.
    pub volumes: BTreeMap<String, PathBuf>,
    /// The external volumes, by container path.
    pub external: BTreeMap<String, ExternalMount>,
    pub hostname: String,
    /// The task's secrets, which are never written to disk.
    pub secrets: ExecutorSecrets,
    /// The task's devices, in the order that its app requests them.
    pub devices: Vec<LaunchDevice>,
    /// Whether the node allows apps to mount host directories.
    pub allow_host_volumes: bool,
    /// Whether the node allows privileged containers.
    pub allow_privileged: bool,
    pub pod: PodContext,
    /// Runs instead of the command.
    pub builtin: Option<Builtin>,
}

impl Launch {
    /// Returns the directory for the files that the container writes over its image.
    pub fn layer_dir(&self) -> &Path {
        self.layer.as_ref().unwrap_or(&self.work_dir)
    }
}

/// The source of an external volume on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExternalMount {
    /// A named volume. With `populate`, it gets the image's files while it is empty.
    Volume {
        directory: PathBuf,
        populate: bool,
    },
    /// A files image, or the task's own copy of it. Several `layers` are mounted at `root`.
    Files {
        root: PathBuf,
        layers: Vec<PathBuf>,
    },
    Share(ShareMount),
    DockerSocket,
}

/// Resources that a container shares with the rest of its pod, or with another app's task.
#[derive(Clone, Debug, Default)]
pub struct PodContext {
    /// Init process of the container whose network namespace to join. If `None`, a bridge task gets
    /// a new namespace.
    pub network_of: Option<ProcessKey>,
    pub shared: Vec<SharedDirectory>,
    /// The run directory of another app's task that owns that namespace. The container uses its
    /// `/etc/hosts` and related files, and stops with it.
    pub owner_dir: Option<PathBuf>,
}

/// A shared pod directory and its mount point in one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedDirectory {
    pub host_path: PathBuf,
    pub container_path: String,
    pub mode: VolumeMode,
}

/// A host device assigned to a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaunchDevice {
    /// The device nodes, with the most commonly needed first.
    pub nodes: Vec<DeviceNode>,
    /// Container path of the first device node. Defaults to its host path.
    pub path: Option<String>,
}

impl LaunchDevice {
    /// Returns each device node with its path in the container.
    pub fn container_paths(&self) -> impl Iterator<Item = (String, &DeviceNode)> {
        self.nodes.iter().enumerate().map(|(at, node)| {
            let custom_path = self.path.clone().filter(|_| at == 0);
            (custom_path.unwrap_or_else(|| format!("/dev/{}", node.name)), node)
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
    /// Paths that the image declares as volumes.
    pub volumes: Vec<String>,
    /// Directory owners and modes, which the overlaid layers do not preserve by themselves.
    pub owners: Vec<DirectoryOwner>,
}

/// Host properties that affect a container's configuration.
#[derive(Clone, Debug, Default)]
pub struct Host {
    pub hierarchies: Hierarchies,
    /// Whether cgroup v1 swap accounting is enabled (`memory.memsw.limit_in_bytes` exists).
    pub swap_accounting_v1: bool,
    /// Host paths that a command task sees read-only, in mount order.
    pub visible: Vec<PathBuf>,
    /// The agent's capability bounding set, as a bitmask.
    pub capability_bound: u64,
    /// The AppArmor profile for containers, if the host uses AppArmor.
    pub apparmor_profile: Option<&'static str>,
    /// The memory that all tasks together may use.
    pub memory_bytes: u64,
}

impl Host {
    /// Reads the properties of this node, and prepares its cgroups for tasks below `cgroup_parent`.
    ///
    /// # Errors
    /// No cgroup file system is mounted.
    pub fn detect(
        cgroup_parent: &str,
        memory_bytes: u64,
        visible: Vec<PathBuf>,
    ) -> Result<Self, super::cgroup::CgroupError> {
        let mut hierarchies = Hierarchies::detect()?;
        // The next container repeats this, and the container check reports the error.
        let _retried = hierarchies.delegate(cgroup_parent);
        let swap_accounting_v1 = hierarchies
            .v1_mount("memory")
            .is_some_and(|m| m.join("memory.memsw.limit_in_bytes").exists());
        Ok(Self {
            hierarchies,
            swap_accounting_v1,
            visible,
            memory_bytes,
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
