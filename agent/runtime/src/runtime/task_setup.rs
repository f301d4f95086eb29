//! Prepares a task's run directory and cgroup for its executor, and removes them afterwards.

use super::error::{ConfigError, RuntimeError};
use super::handle::read_file;
use super::launch::{ExternalMount, Launch};
use super::run_dir::make_private;
use super::{RuntimeConfig, Shared, cgroup, config, files, limits, mounts, process, seccomp};
use bramble_oci::DirectoryOwner;
use bramble_protocol::codec;
use bramble_protocol::executor::{
    API_SOCKET_FILE, EXECUTOR_PROTOCOL, ExecutorSpec, Input, JOIN_LOCK_FILE, MesosEndpoint,
    PID_FILE, ProcessKey, RootFs, SPEC_FILE,
};
use bramble_protocol::mesos::OWN_ENDPOINT_VARIABLE;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

/// Maximum wait for a killed executor to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

const REMOVE_ATTEMPTS_MAX: u32 = 10;
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Shared {
    pub(super) fn cgroup_of(&self, dir: &Path) -> String {
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        format!("{}/{name}", self.config.cgroup_parent.trim_end_matches('/'))
    }

    pub(super) fn limit_memory(&self) -> Result<(), cgroup::CgroupError> {
        let RuntimeConfig { cgroup_parent, memory_bytes, run_dir, .. } = &self.config;
        if self.host.hierarchies.has("memory") {
            self.host.hierarchies.task(cgroup_parent).limit_all_tasks(*memory_bytes, run_dir)
        } else {
            Ok(())
        }
    }

    pub(super) fn prepare(&self, launch: &Launch, dir: &Path) -> Result<(), RuntimeError> {
        let cgroup = self.cgroup_of(dir);
        // An image's command must never run on the host's files.
        if launch.image.is_some() && !self.config.isolation.has_containers() {
            return Err(ConfigError::ImageWithoutIsolation.into());
        }
        let mut launch = launch.clone();
        // A launch cannot enable anything that the node forbids.
        launch.allow_host_volumes &= self.config.allow_host_volumes;
        launch.allow_privileged &= self.config.allow_privileged;
        let configured = config::oci_config(&launch, &self.host, dir, &cgroup)?;
        if launch.image.is_some() {
            mounts::make_volumes(&launch, &configured.parameters)?;
        }
        limits::check_files(&configured.parameters.ulimits)?;
        if let Some(path) = mounts::find_missing_volume(&launch, &configured.parameters) {
            return Err(ConfigError::VolumeAbsent { path }.into());
        }
        // A leftover cgroup (from a crash, or frozen) would block container creation.
        let task = self.host.hierarchies.task(&cgroup);
        task.kill_all()?;
        task.remove()?;
        make_private(dir)?;
        // Create the cgroup after the run directory, which is how a restarted agent finds it.
        task.make()?;
        // The parent may be new. The host monitor retries, and raises an alert.
        let _retried = self.limit_memory();
        task.restrict_devices(&configured)?;
        files::write_name_resolution_files(&launch, &configured.parameters, dir)
            .map_err(|source| RuntimeError::file(dir, source))?;
        let rootfs = self.rootfs(&launch, dir)?;
        let filter = match &configured.confined_with {
            None => None,
            Some(granted) => Some(text(&seccomp::compiled(&self.config.run_dir, granted)?)),
        };
        let task = &launch.assignment.spec;
        let input =
            if launch.assignment.app_id.owner().is_job() { Input::Attached } else { Input::Open };
        let has_own_endpoint = task.is_mesos_executor()
            && task.env.iter().any(|(name, _)| name == OWN_ENDPOINT_VARIABLE);
        // The client of a one-off run reads the output from its log.
        let is_one_off = input == Input::Attached && task.docker_lifecycle;
        let stores_output = !configured.parameters.discards_output || is_one_off;
        let spec = ExecutorSpec {
            protocol: EXECUTOR_PROTOCOL,
            task_id: launch.assignment.task_id.as_str().to_string(),
            oci_config: serde_json::to_string(&configured.spec).map_err(ConfigError::Malformed)?,
            rootfs,
            sandbox: text(&launch.sandbox),
            seccomp_bpf: filter,
            log_bytes_max: if stores_output { self.config.log_bytes_max } else { 0 },
            cpu_quota_us: task.cpu_limit_milli.map(limits::quota_us),
            mem_limit_bytes: task.mem_limit_bytes,
            term_all: launch.image.is_none(),
            cgroup,
            tty: task.tty,
            user: configured.user,
            groups: configured.groups,
            stop_signal: configured.stop_signal,
            network_of: launch.pod.network_of,
            stops_with_network_ms: launch.pod.owner_dir.as_ref().map(|_| task.kill_grace_ms),
            secrets: !launch.secrets.is_empty(),
            seeds: configured.seeds.iter().map(|(dir, path)| (text(dir), path.clone())).collect(),
            owners: launch.image.iter().flat_map(|image| &image.owners).map(owner).collect(),
            init: configured.parameters.init,
            swaps: limits::may_swap(task.mem_limit_bytes, &configured.parameters),
            volumes: mounts::owned_by_user(&launch).map(|directory| text(directory)).collect(),
            input: (task.docker_lifecycle && configured.parameters.interactive).then_some(input),
            docker_env: task.docker_lifecycle && launch.image.is_some(),
            docker_socket: launch
                .external
                .values()
                .any(|mount| *mount == ExternalMount::DockerSocket),
            shares: mounts::shares(&launch).cloned().collect(),
            mounted_layers: mounts::files_roots(&launch).map(|root| text(root)).collect(),
            layered_files: mounts::layered_files(&launch)
                .map(|(root, layers)| (text(root), layers.iter().map(|it| text(it)).collect()))
                .collect(),
            builtin: launch.builtin.clone(),
            isolation: self.config.isolation,
            leased: task.disconnect.needs_lease(),
            mesos: has_own_endpoint.then(|| MesosEndpoint {
                api_socket: text(&self.config.run_dir.join(API_SOCKET_FILE)),
                work_dir: text(&launch.work_dir),
            }),
        };
        let bytes = codec::to_bytes(&spec).map_err(RuntimeError::Frame)?;
        let path = dir.join(SPEC_FILE);
        fs::write(&path, bytes).map_err(|source| RuntimeError::file(&path, source))
    }

    fn rootfs(&self, launch: &Launch, dir: &Path) -> Result<RootFs, RuntimeError> {
        let Some(image) = &launch.image else {
            let root = files::make_command_root(dir, &launch.work_dir)
                .map_err(|source| RuntimeError::file(dir, source))?;
            return Ok(RootFs::Directory { path: text(&root) });
        };
        Ok(RootFs::Overlay {
            layers: image.layers.iter().map(|l| text(l)).collect(),
            upper: text(&launch.layer_dir().join("upper")),
            work: text(&launch.layer_dir().join("work")),
            is_retained: launch.layer.is_some(),
            mountpoint: text(&dir.join(files::OVERLAY_ROOT)),
        })
    }

    pub(super) fn clean(&self, dir: &Path) -> Result<(), RuntimeError> {
        // Kill the executor first, or it could recreate what is being removed.
        if let Some(key) = read_file::<ProcessKey>(&dir.join(PID_FILE)) {
            process::kill(key).map_err(|source| RuntimeError::file(&dir.join(PID_FILE), source))?;
            if !process::wait_for_exit(key, KILL_TIMEOUT) {
                return Err(RuntimeError::ExecutorStuck { pid: key.pid });
            }
        }
        let cgroup = self.cgroup_of(dir);
        let task = self.host.hierarchies.task(&cgroup);
        task.kill_all()?;
        let _exclusive = exclude_commands(dir, || task.kill_all())?;
        task.remove()?;
        if let Some(spec) = read_file::<ExecutorSpec>(&dir.join(SPEC_FILE)) {
            remove_writable_dirs(&spec)?;
        }
        remove_dir(dir)
    }
}

/// Waits until no command is joining a task, and keeps further ones out while the returned file is open. A command
/// whose parent was killed can wait forever inside the task's cgroup, so `kill_all` runs meanwhile.
fn exclude_commands(
    dir: &Path,
    kill_all: impl Fn() -> Result<(), cgroup::CgroupError>,
) -> Result<Option<fs::File>, RuntimeError> {
    let Ok(lock) = fs::File::create(dir.join(JOIN_LOCK_FILE)) else { return Ok(None) };
    let deadline = Instant::now() + KILL_TIMEOUT;
    while lock.try_lock().is_err() && Instant::now() < deadline {
        std::thread::sleep(JOIN_POLL_INTERVAL);
        kill_all()?;
    }
    Ok(Some(lock))
}

/// Removes the files that a container wrote outside its sandbox.
fn remove_writable_dirs(spec: &ExecutorSpec) -> Result<(), RuntimeError> {
    let (dirs, parent) = match &spec.rootfs {
        RootFs::Overlay { is_retained: true, .. } => return Ok(()),
        RootFs::Overlay { upper, work, .. } => {
            (vec![PathBuf::from(upper), PathBuf::from(work)], Path::new(upper).parent())
        }
        RootFs::Directory { .. } => return remove_command_tmp(spec),
    };
    for dir in dirs {
        remove_dir(&dir)?;
    }
    if let Some(parent) = parent {
        for name in mounts::NAME_RESOLUTION_FILES {
            let _not_there = fs::remove_file(parent.join(name));
        }
        // Remove the parent only if it is empty, since another process may keep files there.
        let _not_empty = fs::remove_dir(parent);
    }
    Ok(())
}

/// The `/tmp` of a command task is recorded only as a mount in its configuration.
fn remove_command_tmp(spec: &ExecutorSpec) -> Result<(), RuntimeError> {
    let config: serde_json::Value = serde_json::from_str(&spec.oci_config).unwrap_or_default();
    let mounts = config["mounts"].as_array().map(Vec::as_slice).unwrap_or_default();
    let tmp = mounts.iter().find(|m| m["destination"] == "/tmp");
    if let Some(source) = tmp.and_then(|m| m["source"].as_str()) {
        remove_dir(Path::new(source))?;
        if let Some(parent) = Path::new(source).parent() {
            let _not_empty = fs::remove_dir(parent);
        }
    }
    Ok(())
}

fn remove_dir(dir: &Path) -> Result<(), RuntimeError> {
    let mut attempts = 1..REMOVE_ATTEMPTS_MAX;
    loop {
        match fs::remove_dir_all(dir) {
            // A command that is about to start has added its files.
            Err(e) if e.kind() == io::ErrorKind::DirectoryNotEmpty && attempts.next().is_some() => {
            }
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                return Err(RuntimeError::file(dir, e));
            }
            _ => return Ok(()),
        }
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn owner(directory: &DirectoryOwner) -> (String, u32, u32, u32) {
    (text(&directory.path), directory.mode, directory.uid, directory.gid)
}
