//! Runs containers for the agent: one run directory and one executor process per task. Owns
//! `<run-dir>/tasks` and the cgroups below the agent's parent; must never touch a process, cgroup
//! or directory that does not belong to a task.

mod apparmor;
pub mod cgroup;
pub mod config;
mod delegation;
pub mod device_filter;
mod devices;
mod error;
pub mod exec;
mod files;
mod handle;
pub mod launch;
mod limits;
mod mounts;
mod node_memory;
pub mod process;
pub mod process_tree;
mod resolv_conf;
mod run_dir;
pub mod seccomp;
mod sockets;
mod start;
mod systemd;
mod task_setup;
mod usage;

pub use error::{ConfigError, RuntimeError};
pub use exec::{ExecRequest, ExecSession, ExecStreams};
pub use handle::{Phase, TaskHandle};
pub use launch::{
    ExternalMount, Host, Launch, LaunchDevice, LaunchImage, PodContext, SharedDirectory,
};
pub use mounts::SANDBOX;
pub use node_memory::tasks_limit;
pub use run_dir::tasks_in;
pub use systemd::{executors_cgroup, stop_for_shutdown};
pub use usage::CgroupUsage;

use bramble_core::model::TaskSpec;
use bramble_protocol::executor::{
    EXIT_FILE, ExecutorSpec, ExitRecord, Isolation, PID_FILE, ProcessKey, RootFs, SPEC_FILE,
};
use handle::{InitialState, read_file};
use run_dir::{TASKS_DIR, dir_name, make_private};
use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Maximum concurrent container creations. Dozens at once on a small node would all be slow and
/// exceed [`start::CREATE_TIMEOUT_S`]. Time spent queued does not count towards that timeout.
const CREATIONS_MAX: usize = 8;
/// Timeout in seconds for an executor to respond to a restarted agent.
const ADOPT_TIMEOUT_S: u64 = 10;

/// Node settings for the runtime.
#[derive(Clone, Debug)]
pub struct RuntimeConfig {
    /// Must be on tmpfs, because state that contains pids must not survive a reboot.
    pub run_dir: PathBuf,
    /// The binary that provides the `executor DIR` and `exec-in DIR` subcommands of
    /// [`crate::executor`].
    pub executable: PathBuf,
    /// Absolute path of the parent cgroup, under which each task gets its own cgroup.
    pub cgroup_parent: String,
    pub allow_host_volumes: bool,
    pub allow_privileged: bool,
    /// Each log file is rotated at this size in bytes.
    pub log_bytes_max: u64,
    /// The memory that all tasks together may use.
    pub memory_bytes: u64,
    pub isolation: Isolation,
}

/// The state in which a restarted agent finds a task.
#[derive(Debug)]
pub enum Adopted {
    /// The container exists. [`TaskHandle::phase`] says whether it has started.
    Live(TaskHandle),
    Exited(ExitRecord),
    /// There is no executor and no exit record: the executor was killed or never started.
    Dead,
}

/// The runtime of one agent. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Runtime {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    config: RuntimeConfig,
    host: Host,
    /// The kernel release, if it is too old to support container mounts.
    old_kernel: Option<String>,
    tasks: PathBuf,
    creations: Semaphore,
}

impl Runtime {
    /// Prepares the run directory, reads the host's properties and compiles the seccomp profile.
    ///
    /// # Errors
    /// The run directory cannot be written, no cgroups are mounted, libseccomp fails.
    pub fn open(config: RuntimeConfig) -> Result<Self, RuntimeError> {
        let tasks = config.run_dir.join(TASKS_DIR);
        make_private(&tasks)?;
        for task in fs::read_dir(&tasks).into_iter().flatten().flatten() {
            exec::remove_stale_files(&task.path());
        }
        let creations = Semaphore::new(CREATIONS_MAX);
        if config.isolation == Isolation::None {
            let shared =
                Shared { config, host: Host::default(), old_kernel: None, tasks, creations };
            return Ok(Self { shared: Arc::new(shared) });
        }
        let host =
            Host::detect(&config.cgroup_parent, config.memory_bytes, mounts::visible_on_host())?;
        // Precompile the default profile, so that typical container starts do not have to.
        seccomp::compiled(&config.run_dir, &[])?;
        if !host.hierarchies.has("memory") {
            let fix = if host.hierarchies.root_has_memory() {
                "enable memory in cgroup.subtree_control of every parent cgroup"
            } else {
                "add cgroup_enable=memory cgroup_memory=1 to the kernel command line"
            };
            tracing::warn!(fix, "no memory cgroup: tasks run without a hard memory limit");
        }
        let old_kernel = old_kernel();
        if let Some(release) = &old_kernel {
            tracing::error!(
                release,
                "cannot run containers on this kernel: Linux 5.12 or newer is required"
            );
        }
        Ok(Self { shared: Arc::new(Shared { config, host, old_kernel, tasks, creations }) })
    }

    pub fn isolation(&self) -> Isolation {
        self.shared.config.isolation
    }

    /// Returns whether memory limits are enforced on this node.
    pub fn limits_memory(&self) -> bool {
        self.shared.host.hierarchies.has("memory")
    }

    /// Limits the memory of all tasks together, if that is not done yet.
    ///
    /// # Errors
    /// The tasks are above the limit, or the kernel rejects it.
    pub async fn limit_memory(&self) -> Result<(), RuntimeError> {
        let shared = self.shared.clone();
        run_blocking(move || {
            if tasks_in(&shared.config.run_dir)?.is_empty() {
                Ok(())
            } else {
                Ok(shared.limit_memory()?)
            }
        })
        .await
    }

    /// Creates a container without starting it. Leaves nothing behind on failure.
    ///
    /// # Errors
    /// The configuration is not allowed, or the container cannot be created.
    pub async fn create(&self, launch: Launch) -> Result<TaskHandle, RuntimeError> {
        if let Some(release) = &self.shared.old_kernel {
            return Err(RuntimeError::OldKernel { release: release.clone() });
        }
        let task_id = launch.assignment.task_id.as_str().to_string();
        let dir = self.task_dir(&task_id)?;
        if dir.exists() {
            return Err(RuntimeError::Exists(task_id));
        }
        let shared = self.shared.clone();
        let secrets = mounts::secrets(&launch)?;
        let prepare_dir = dir.clone();
        let prepared = run_blocking(move || shared.prepare(&launch, &prepare_dir)).await;
        let created = match prepared {
            Ok(()) => {
                let permit = self.shared.creations.acquire().await;
                let _permit = permit.expect("this semaphore is never closed");
                start::executor(&self.shared.config.executable, &dir, &secrets).await
            }
            Err(e) => Err(e),
        };
        if let Some(executor) = read_file::<ProcessKey>(&dir.join(PID_FILE))
            && created.is_ok()
        {
            self.detach_from_service(executor.pid);
        }
        if let Err(error) = &created {
            tracing::debug!(task_id, %error, "container creation failed, cleaning up");
            if let Err(error) = self.clean(&task_id).await {
                tracing::error!(task_id, %error, "failed to clean up after failed container creation");
            }
        }
        created
    }

    /// Determines what happened to a task while the agent was not running.
    ///
    /// # Errors
    /// The ID is not a valid directory name.
    pub async fn adopt(&self, task_id: &str) -> Result<Adopted, RuntimeError> {
        let dir = self.task_dir(task_id)?;
        let key: Option<ProcessKey> = read_file(&dir.join(PID_FILE));
        let alive = || key.is_some_and(process::is_alive);
        let response = timeout(Duration::from_secs(ADOPT_TIMEOUT_S), async {
            // An executor that has just started may not have a socket yet, so retry.
            loop {
                match handle::connect(&dir).await {
                    Ok(initial_state) => break Some(initial_state),
                    Err(_) if alive() && !dir.join(EXIT_FILE).exists() => {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                    Err(_) => break None,
                }
            }
        });
        match response.await {
            Ok(Some(InitialState::Alive(handle))) => {
                key.inspect(|executor| self.detach_from_service(executor.pid));
                return Ok(Adopted::Live(handle));
            }
            Ok(Some(InitialState::Exited(record))) => return Ok(Adopted::Exited(record)),
            Ok(Some(InitialState::Failed(_)) | None) | Err(_) => {}
        }
        match read_file(&dir.join(EXIT_FILE)) {
            Some(record) => Ok(Adopted::Exited(record)),
            // An unresponsive executor counts as dead; `clean` kills it.
            None => Ok(Adopted::Dead),
        }
    }

    /// Returns the init process of a task's container, if it has been started and is not stopping.
    pub async fn running_init(&self, task_id: &str) -> Option<ProcessKey> {
        let Ok(Adopted::Live(handle)) = self.adopt(task_id).await else { return None };
        (handle.phase() == Some(Phase::Running)).then(|| handle.init())
    }

    /// Applies the limits from `spec` to a running container without disturbing its processes.
    /// Unchanged limits are a no-op.
    ///
    /// # Errors
    /// The task uses more memory than the new limit, or the kernel rejects a value.
    pub async fn resize(&self, task_id: &str, spec: &TaskSpec) -> Result<(), RuntimeError> {
        let cgroup = self.cgroup_of(task_id)?;
        let (shared, spec) = (self.shared.clone(), spec.clone());
        // The kernel may spend a while reclaiming memory before the write returns.
        run_blocking(move || Ok(shared.host.hierarchies.task(&cgroup).resize(&spec)?)).await
    }

    /// Runs a command in a running container, with the container's user, limits and seccomp filter.
    ///
    /// # Errors
    /// The task is not running, or the command cannot be started.
    pub async fn exec(
        &self,
        task_id: &str,
        request: ExecRequest,
    ) -> Result<ExecSession, RuntimeError> {
        if request.options.builtin.is_none()
            && request.command.first().is_none_or(|program| program.is_empty())
        {
            return Err(RuntimeError::NoCommand);
        }
        let task_dir = self.task_dir(task_id)?;
        if !task_dir.join(SPEC_FILE).exists() {
            return Err(RuntimeError::NoTask(task_id.to_string()));
        }
        let launcher = exec::ExecLauncher { executable: &self.shared.config.executable };
        launcher.start(&task_dir, request).await
    }

    /// Returns a task's resource usage, or `None` if it has no cgroup.
    pub fn usage(&self, task_id: &str) -> Option<CgroupUsage> {
        usage::read(&self.hierarchies().task(&self.cgroup_of(task_id).ok()?))
    }

    /// Points a bridge task at the node's DNS server, unless its app specifies its own.
    ///
    /// # Errors
    /// The task's file cannot be written.
    pub fn set_dns_server(&self, task_id: &str, server: Ipv4Addr) -> Result<(), RuntimeError> {
        let dir = self.task_dir(task_id)?;
        let server = resolv_conf::NodeServer { address: server, on_networks: false };
        resolv_conf::set_dns_server(&dir, server).map_err(|source| RuntimeError::file(&dir, source))
    }

    /// Like [`Runtime::set_dns_server`] for a task on networks, which uses the node's DNS server even
    /// if its app names others.
    ///
    /// # Errors
    /// The task's `resolv.conf` cannot be written.
    pub fn set_network_dns_server(
        &self,
        task_id: &str,
        server: Ipv4Addr,
    ) -> Result<(), RuntimeError> {
        let dir = self.task_dir(task_id)?;
        let server = resolv_conf::NodeServer { address: server, on_networks: true };
        resolv_conf::set_dns_server(&dir, server).map_err(|source| RuntimeError::file(&dir, source))
    }

    /// Keeps every task's `resolv.conf` in step with the host's. Runs until dropped.
    pub async fn follow_resolv_conf(&self) {
        resolv_conf::watch_host_resolv_conf(&self.shared.config.run_dir).await;
    }

    /// Moves a process that outlives the agent out of the systemd service's cgroup, if there is
    /// one.
    pub fn detach_from_service(&self, pid: i32) {
        if self.isolation().has_containers() {
            systemd::detach_from_service(
                self.hierarchies(),
                &self.shared.config.cgroup_parent,
                pid,
            );
        }
    }

    /// Removes a task's executor, processes, cgroups, overlay and run directory, but not its
    /// sandbox. Skips anything that does not exist.
    ///
    /// # Errors
    /// A process survives SIGKILL, or a directory cannot be removed.
    pub async fn clean(&self, task_id: &str) -> Result<(), RuntimeError> {
        let dir = self.task_dir(task_id)?;
        let shared = self.shared.clone();
        run_blocking(move || shared.clean(&dir)).await
    }

    /// Returns the IDs of all tasks that have a run directory.
    ///
    /// # Errors
    /// The run directory cannot be read.
    pub fn list(&self) -> Result<Vec<String>, RuntimeError> {
        tasks_in(&self.shared.config.run_dir)
    }

    /// Returns the directories of the layers in use, including by exited containers not yet removed.
    pub fn layers_in_use(&self) -> BTreeSet<PathBuf> {
        let tasks = self.list().unwrap_or_default();
        let dirs = tasks.iter().filter_map(|task_id| self.task_dir(task_id).ok());
        let specs = dirs.filter_map(|dir| read_file::<ExecutorSpec>(&dir.join(SPEC_FILE)));
        let layers = specs.flat_map(|spec| match spec.rootfs {
            RootFs::Overlay { layers, upper, .. } => {
                [layers, vec![upper], spec.mounted_layers].concat()
            }
            RootFs::Directory { .. } => spec.mounted_layers,
        });
        layers.map(PathBuf::from).collect()
    }

    /// Returns the file mounted as the container's `/etc/hosts`, so that its address can be added
    /// once its network exists. The file must be overwritten in place, because the mount refers to
    /// its inode.
    ///
    /// # Errors
    /// The ID is not a valid directory name.
    pub fn hosts_file(&self, task_id: &str) -> Result<PathBuf, RuntimeError> {
        Ok(self.task_dir(task_id)?.join("hosts"))
    }

    /// Returns a task's cgroup path within each hierarchy, for reading its usage.
    ///
    /// # Errors
    /// The ID is not a valid directory name.
    pub fn cgroup_of(&self, task_id: &str) -> Result<String, RuntimeError> {
        Ok(self.shared.cgroup_of(&self.task_dir(task_id)?))
    }

    /// Returns the host's cgroup hierarchies, as detected when the runtime was opened.
    pub fn hierarchies(&self) -> &cgroup::Hierarchies {
        &self.shared.host.hierarchies
    }

    /// Removes the tasks' parent cgroup if it is empty. The next task recreates it.
    pub fn remove_parent(&self) {
        let Shared { host, config, .. } = &*self.shared;
        host.hierarchies.task(&config.cgroup_parent).remove_where_empty();
        host.hierarchies.task(&executors_cgroup(&config.cgroup_parent)).remove_where_empty();
    }

    /// Returns the directory that holds the files of a task's executor.
    ///
    /// # Errors
    /// The ID is not a valid directory name.
    pub fn task_dir(&self, task_id: &str) -> Result<PathBuf, RuntimeError> {
        Ok(self.shared.tasks.join(dir_name(task_id)?))
    }
}

/// Returns the kernel release if it lacks mount_setattr(2), which libcontainer needs.
fn old_kernel() -> Option<String> {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").ok()?;
    let release = release.trim().to_string();
    is_older(&release, (5, 12)).then_some(release)
}

/// Returns whether a release such as `5.10.0-21-arm64` is older than a version.
fn is_older(release: &str, version: (u32, u32)) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|n| n.parse().ok());
    match (numbers.next(), numbers.next()) {
        (Some(major), Some(minor)) => (major, minor) < version,
        _ => false,
    }
}

async fn run_blocking<T, F>(work: F) -> Result<T, RuntimeError>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, RuntimeError> + Send + 'static,
{
    tokio::task::spawn_blocking(work).await.map_err(|_| RuntimeError::Cancelled)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_number() {
        for (release, older) in [
            ("5.10.0-21-arm64", true),
            ("5.4.0", true),
            ("5.12.0", false),
            ("6.1.0-37-amd64", false),
            ("unknown", false),
        ] {
            assert_eq!(is_older(release, (5, 12)), older, "{release}");
        }
    }
}
