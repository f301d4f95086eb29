//! The contract between an agent and its executors: files in the task's directory and frames on
//! a unix socket.
//!
//! The agent writes `<run-dir>/tasks/<task id>/spec` ([`ExecutorSpec`], CBOR), then starts `bramble
//! executor <that directory>`. The executor binds `socket` there, creates the container (init
//! waiting before exec), and answers every connection with its current [`FromExecutor`] state
//! first. On [`ToExecutor::Start`] it lets the container run. When the container has ended and all
//! its remains are removed, the executor writes `exit` ([`ExitRecord`], CBOR, by rename) and ends.
//! A socket that closes without an `exit` file means the executor died.

use crate::secret::Secret;
use serde::{Deserialize, Serialize};

/// Version of this contract; an executor keeps running while its agent is upgraded.
pub const EXECUTOR_PROTOCOL: u32 = 1;
/// Time between a container's stop signal and SIGKILL when the host shuts down.
pub const SHUTDOWN_GRACE: std::time::Duration = std::time::Duration::from_secs(10);

/// File names in a task's run directory.
pub const SPEC_FILE: &str = "spec";
pub const SOCKET_FILE: &str = "socket";
pub const EXIT_FILE: &str = "exit";
/// Pid and start time of the executor itself ([`ProcessKey`], CBOR), written first.
pub const PID_FILE: &str = "pid";

/// Identifies a process, so that it cannot be mistaken for a later one with the same pid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessKey {
    pub pid: i32,
    /// Field 22 of `/proc/<pid>/stat`, clock ticks since boot.
    pub start_ticks: u64,
}

/// Everything an executor needs; nothing in it changes while the container runs.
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
    /// Each log file is rotated at this size in bytes; one rotation is kept.
    pub log_bytes_max: u64,
    /// CPU quota in microseconds per 100 ms, set once the container runs; `None` = no limit.
    pub cpu_quota_us: Option<u64>,
    /// Memory limit in bytes, for the message when it was exceeded.
    pub mem_limit_bytes: Option<u64>,
    /// Whether SIGTERM goes to every process (command tasks) or only to init (image tasks).
    pub term_all: bool,
    /// Absolute cgroup path, below each v1 hierarchy or the unified one.
    pub cgroup: String,
    /// Allocate a terminal for the container's init.
    pub tty: bool,
    /// `name`, `uid`, `name:group` or `uid:gid`, from the container's own `/etc/passwd` and
    /// `/etc/group` once its root is mounted; `None` = root.
    #[serde(default)]
    pub user: Option<String>,
    /// Additional groups, by name or number.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Signal that asks the container to stop; `None` = SIGTERM.
    #[serde(default)]
    pub stop_signal: Option<i32>,
    /// First process of another container, whose network namespace this one joins instead of
    /// getting its own (containers of one pod).
    #[serde(default)]
    pub network_of: Option<ProcessKey>,
    /// The agent sends [`ExecutorSecrets`] (CBOR) on standard input and closes it.
    #[serde(default)]
    pub secrets: bool,
    /// Directories of volumes on the host: each gets the task's user as its owner.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// Directories on the host that are filled from a path of the image if they are empty.
    #[serde(default)]
    pub seeds: Vec<(String, String)>,
    /// Directories of the image with their modes, users and groups, if the unpacked layers show
    /// different ones.
    #[serde(default)]
    pub owners: Vec<(String, u32, u32, u32)>,
    /// Run an init process that reaps orphans and forwards signals to the command.
    #[serde(default)]
    pub init: bool,
    /// The container may use swap.
    #[serde(default)]
    pub swaps: bool,
    /// The container runs only until the deadline of the last [`ToExecutor::Lease`], and does not
    /// start without one. The executor enforces this by itself: its agent may be dead, or stopped.
    #[serde(default)]
    pub leased: bool,
}

/// Values for a container that must not be written to its directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorSecrets {
    /// Variables of its environment, without NUL bytes; they override the specification's.
    pub env: Vec<(String, Secret)>,
    /// Content of files by their absolute path in the container.
    pub files: Vec<(String, Secret)>,
}

impl ExecutorSecrets {
    pub fn is_empty(&self) -> bool {
        self.env.is_empty() && self.files.is_empty()
    }
}

/// File name in a directory of one exec: [`ExecSpec`], CBOR.
pub const EXEC_FILE: &str = "exec";
/// File in the task's directory for the executor's own last messages.
pub const LOG_FILE: &str = "log";
/// Unix socket in a directory of one exec that receives the terminal's master end.
pub const CONSOLE_FILE: &str = "console";

/// The command that `bramble exec-in <directory>` runs in a running container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecSpec {
    pub protocol: u32,
    /// Run directory of the task.
    pub task_dir: String,
    pub command: Vec<String>,
    pub tty: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootFs {
    /// Overlay of read-only layers (topmost first) with a private upper directory.
    Overlay { layers: Vec<String>, upper: String, work: String, mountpoint: String },
    /// A directory prepared by the agent, used as it is (command tasks).
    Directory { path: String },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToExecutor {
    Start,
    /// SIGTERM, then SIGKILL after the grace. A shorter grace replaces a longer one.
    Stop {
        grace_ms: u64,
    },
    /// Ask for the container's state: the agent is going to use its network namespace, for example.
    Query,
    /// Lets a `leased` container run until this moment (CLOCK_BOOTTIME, milliseconds); a time
    /// before the last one changes nothing. Never sent to an executor whose specification has no
    /// lease, because it may be of an earlier version.
    Lease {
        until_ms: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromExecutor {
    /// The container waits for `Start`; `init` is its first process.
    Created {
        init: ProcessKey,
    },
    Running {
        init: ProcessKey,
    },
    Stopping {
        init: ProcessKey,
    },
    /// Followed by the end of the connection; the `exit` file is in place.
    Exited(ExitRecord),
    /// The container could not be created or started; nothing of it is left.
    Failed {
        message: String,
    },
}

/// How a container exited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitRecord {
    /// Exit code, or 128 + signal.
    pub code: i32,
    /// The kernel killed at least one of its processes for memory.
    pub oom: bool,
    /// The container exited because it was asked to stop.
    pub stopped: bool,
    /// The reason, if the container never ran.
    pub failure: Option<String>,
    /// The container was stopped because its lease expired.
    #[serde(default)]
    pub lease_over: bool,
}
