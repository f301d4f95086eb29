//! The protocol between an agent and its executors: files in the task's directory and frames on a
//! Unix socket.
//!
//! The agent writes `<run-dir>/tasks/<task id>/spec` ([`ExecutorSpec`], CBOR), then starts `bramble
//! executor <that directory>`. The executor binds `socket` there and creates the container, whose
//! init process waits before exec. On every new connection, the executor first sends its current
//! [`FromExecutor`] state. It starts the container on [`ToExecutor::Start`].
//!
//! After the container has exited and been cleaned up, the executor atomically writes `exit`
//! ([`ExitRecord`], CBOR) and exits. If the socket closes and there is no `exit` file, the executor
//! has died.

use crate::message::ExecOptions;
use crate::secret::Secret;
use serde::{Deserialize, Serialize};

/// Protocol version. Executors keep running across agent upgrades, so the two sides may differ.
pub const EXECUTOR_PROTOCOL: u32 = 1;
/// Time between a container's stop signal and SIGKILL when the host shuts down.
pub const SHUTDOWN_GRACE: std::time::Duration = std::time::Duration::from_secs(10);

/// File names in a task's run directory.
pub const SPEC_FILE: &str = "spec";
pub const SOCKET_FILE: &str = "socket";
pub const EXIT_FILE: &str = "exit";
pub const ATTACH_FILE: &str = "attach";
/// The task's Docker socket, and the socket whose clients receive its descriptor.
pub const DOCKER_SOCKET_FILE: &str = "docker";
pub const DOCKER_HANDOVER_FILE: &str = "docker-handover";
/// The local socket of the node's API, in the node's run directory.
pub const API_SOCKET_FILE: &str = "bramble.sock";
/// Pid and start time of the executor itself ([`ProcessKey`], CBOR), written first.
pub const PID_FILE: &str = "pid";
/// An empty file. A command holds a shared lock on it while it joins the task's cgroups, which creates missing ones.
pub const JOIN_LOCK_FILE: &str = "joining";

/// Identifies a process uniquely, even if its pid is later reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessKey {
    pub pid: i32,
    /// Field 22 of `/proc/<pid>/stat`, clock ticks since boot.
    pub start_ticks: u64,
}

/// An executor's configuration. Immutable while the container runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorSpec {
    pub protocol: u32,
    pub task_id: String,
    /// OCI runtime configuration (`config.json` text) without seccomp, whose root is `rootfs`.
    pub oci_config: String,
    /// How the root file system is built, in the executor's own mount namespace.
    pub rootfs: RootFs,
    /// Directory of the sandbox on the host: holds `stdout`, `stderr` and their rotations.
    pub sandbox: String,
    /// Compiled seccomp filter (raw `sock_filter` array); `None` = unconfined.
    pub seccomp_bpf: Option<String>,
    /// Size in bytes at which each log file is rotated. One rotated file is retained.
    /// With 0, the output is discarded.
    pub log_bytes_max: u64,
    /// CPU quota in microseconds per 100 ms, applied once the container is running. `None` means
    /// unlimited.
    pub cpu_quota_us: Option<u64>,
    /// Memory limit in bytes, used in the out-of-memory message.
    pub mem_limit_bytes: Option<u64>,
    /// Whether SIGTERM goes to every process (command tasks) or only to init (image tasks).
    pub term_all: bool,
    /// Absolute cgroup path, below each v1 hierarchy or the unified one.
    pub cgroup: String,
    /// Allocate a terminal for the container's init.
    pub tty: bool,
    /// `name`, `uid`, `name:group` or `uid:gid`, resolved with the container's `/etc/passwd` and
    /// `/etc/group` after its root is mounted. Defaults to root.
    #[serde(default)]
    pub user: Option<String>,
    /// Additional groups, by name or number.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Signal for stopping the container gracefully. Defaults to SIGTERM; 0 sends none.
    #[serde(default)]
    pub stop_signal: Option<i32>,
    /// Init process of another container in the same pod. This container joins its network
    /// namespace instead of creating one.
    #[serde(default)]
    pub network_of: Option<ProcessKey>,
    /// If set, the container is stopped with this grace period when `network_of` exits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stops_with_network_ms: Option<u64>,
    /// The agent sends [`ExecutorSecrets`] (CBOR) on standard input and closes it.
    #[serde(default)]
    pub secrets: bool,
    /// Volume directories on the host. Their owner is set to the task's user.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// Host directories that, if empty, are populated from a path in the image.
    #[serde(default)]
    pub seeds: Vec<(String, String)>,
    /// Path, mode, uid and gid of image directories whose metadata is wrong in the unpacked layers.
    #[serde(default)]
    pub owners: Vec<(String, u32, u32, u32)>,
    /// Run an init process that reaps orphans and forwards signals to the command.
    #[serde(default)]
    pub init: bool,
    /// The container may use swap.
    #[serde(default)]
    pub swaps: bool,
    /// The container needs a [`ToExecutor::Lease`] to start, and runs only until the latest lease
    /// expires. The executor enforces this itself, because the agent may be dead or stopped.
    #[serde(default)]
    pub leased: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input: Option<Input>,
    /// Create `/.dockerenv`, by which programs recognise a container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub docker_env: bool,
    /// Listen on [`DOCKER_SOCKET_FILE`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub docker_socket: bool,
    /// Network shares to mount in the executor's mount namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shares: Vec<ShareMount>,
    /// The layers of each files image that has several, topmost first, by its mount point.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub layered_files: std::collections::BTreeMap<String, Vec<String>>,
    /// The layers of files images that the container mounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounted_layers: Vec<String>,
    /// Set if the container is the custom executor of a framework.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesos: Option<MesosEndpoint>,
    /// Runs instead of the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub builtin: Option<crate::message::Builtin>,
    #[serde(default, skip_serializing_if = "Isolation::has_containers")]
    pub isolation: Isolation,
}

/// How a node runs its tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Isolation {
    #[default]
    Containers,
    /// As plain processes of the node's user, without namespaces or limits (trial mode).
    None,
}

impl Isolation {
    pub fn has_containers(&self) -> bool {
        *self == Self::Containers
    }
}

/// Settings of the endpoint that serves Mesos' executor API to the container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MesosEndpoint {
    /// The local socket of the node's API.
    pub api_socket: String,
    /// The task's private directory on the data disk.
    pub work_dir: String,
}

/// Returns where the executor mounts the share at `index` of [`ExecutorSpec::shares`].
pub fn share_mount_point(task_dir: &std::path::Path, index: usize) -> std::path::PathBuf {
    task_dir.join(format!("share-{index}"))
}

/// A container's standard input, if it is not `/dev/null`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// A pipe that is never written to or closed.
    Open,
    /// The first client of [`ATTACH_FILE`] gets the descriptors of the container's terminal, or of its
    /// three pipes. That connection stays open until the executor exits.
    Attached,
}

/// The arguments of `mount(2)` for an NFS or SMB share, without its password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareMount {
    /// The path from the app definition, which identifies the share.
    pub container_path: String,
    pub file_system: String,
    pub source: String,
    pub options: Vec<String>,
}

/// Secrets for a container. They must never be written to the task's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorSecrets {
    /// Environment variables, without NUL bytes. They override the variables in the spec.
    pub env: Vec<(String, Secret)>,
    /// File contents, by absolute path in the container.
    pub files: Vec<(String, Secret)>,
    /// Passwords, by [`ShareMount::container_path`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub share_passwords: Vec<(String, Secret)>,
    /// The files that do not belong to the task's user alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access: Vec<bramble_core::model::FileAccess>,
}

impl ExecutorSecrets {
    pub fn is_empty(&self) -> bool {
        self.env.is_empty() && self.files.is_empty() && self.share_passwords.is_empty()
    }
}

/// Name of the file in an exec session's directory that holds the [`ExecSpec`], as CBOR.
pub const EXEC_FILE: &str = "exec";
/// File in the task's directory that holds the executor's own most recent log messages.
pub const LOG_FILE: &str = "log";
/// Unix socket in an exec session's directory that receives the pty master.
pub const CONSOLE_FILE: &str = "console";

/// The command that `bramble exec-in <directory>` runs in a running container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecSpec {
    pub protocol: u32,
    /// Run directory of the task.
    pub task_dir: String,
    pub command: Vec<String>,
    pub tty: bool,
    #[serde(default, skip_serializing_if = "ExecOptions::is_default")]
    pub options: ExecOptions,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootFs {
    /// Overlay of read-only layers (topmost first) with a private upper directory.
    Overlay {
        layers: Vec<String>,
        upper: String,
        work: String,
        mountpoint: String,
        /// The upper directory outlasts the task.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_retained: bool,
    },
    /// A directory prepared by the agent and used as is, for command tasks.
    Directory { path: String },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToExecutor {
    Start,
    /// Sends SIGTERM, then SIGKILL after the grace period. A later request can shorten the grace
    /// period.
    Stop {
        grace_ms: u64,
    },
    /// Requests the container's state, for example before the agent uses its network namespace.
    Query,
    /// Lets a `leased` container run until this deadline (`CLOCK_BOOTTIME`, in milliseconds). A
    /// deadline earlier than the current one is ignored. Never sent unless the spec is `leased`,
    /// because an older executor may not support this message.
    Lease {
        until_ms: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromExecutor {
    /// The container is waiting for `Start`. `init` is its first process.
    Created {
        init: ProcessKey,
    },
    Running {
        init: ProcessKey,
    },
    Stopping {
        init: ProcessKey,
    },
    /// The `exit` file has been written. The connection closes after this message.
    Exited(ExitRecord),
    /// The container could not be created or started, and has been cleaned up.
    Failed {
        message: String,
    },
}

/// How a container exited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitRecord {
    /// Exit code, or 128 + signal.
    pub code: i32,
    /// The kernel OOM-killed at least one of the container's processes.
    pub oom: bool,
    /// The container exited after a stop request.
    pub stopped: bool,
    /// The reason, if the container never ran.
    pub failure: Option<String>,
    /// The container was stopped because its lease expired.
    #[serde(default)]
    pub lease_over: bool,
}
