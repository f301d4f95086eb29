//! Builds a container's mount list. Reads the host but never changes it, except to create missing
//! volume directories. Must never expose more of the host to a command task than
//! docs/reference/images.md lists.

use super::error::ConfigError;
use super::launch::{ExternalMount, Host, Launch};
use bramble_core::docker::Parameters;
use bramble_core::model::{
    FILES_IMAGE_ENTRY, FileAccess, TaskNetwork, Volume, VolumeMode, is_time_zone_path,
};
pub use bramble_core::taskenv::SANDBOX;
use bramble_image_format::layout;
use bramble_protocol::executor::{
    DOCKER_SOCKET_FILE, ExecutorSecrets, ShareMount, share_mount_point,
};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::sys::statvfs::FsFlags;
use serde_json::{Value, json};
use std::path::{Component, Path, PathBuf};

/// The name resolution files in the container's `/etc`.
pub const NAME_RESOLUTION_FILES: [&str; 3] = ["hosts", "hostname", "resolv.conf"];
/// Host directories whose programs a command task may run.
const PROGRAM_DIRS: [&str; 2] = ["/bin", "/sbin"];
/// Host paths under `/etc` that programs need and that contain no secrets. Small files are copied
/// for each task instead (see `files.rs`).
const ETC_VISIBLE: [&str; 8] = [
    "/etc/ld.so.cache",
    "/etc/ssl/certs",
    "/etc/ssl/openssl.cnf",
    "/etc/ca-certificates",
    "/etc/pki/tls/certs",
    "/etc/pki/ca-trust",
    "/etc/alternatives",
    "/etc/localtime",
];
/// Default size of `/dev/shm` in bytes, the same as in Docker.
const SHM_BYTES: u64 = 64 * 1024 * 1024;
/// Size of a command task's `/run`, in bytes.
const RUN_BYTES: u64 = 16 * 1024 * 1024;
/// v1 controllers that a container may read, for language runtimes that size themselves from cgroup
/// limits.
const CGROUP_VIEW_V1: [&str; 5] = ["memory", "cpu", "cpuacct", "cpuset", "pids"];

/// Returns the host paths visible to a command task, in mount order. Symlinks (`/bin` on a
/// merged-usr system) are skipped, because the task's root replicates them.
pub fn visible_on_host() -> Vec<PathBuf> {
    let mut visible: Vec<PathBuf> = host_roots()
        .into_iter()
        .filter(|p| p.symlink_metadata().is_ok_and(|m| m.is_dir()))
        .collect();
    visible.extend(ETC_VISIBLE.iter().map(PathBuf::from).filter(|p| p.exists()));
    visible
}

/// Returns the host's `/usr`, `/bin`, `/sbin` and every `/lib*`, including those that are symlinks.
pub fn host_roots() -> Vec<PathBuf> {
    let mut roots = vec![PathBuf::from("/usr")];
    roots.extend(PROGRAM_DIRS.iter().map(PathBuf::from));
    if let Ok(entries) = std::fs::read_dir("/") {
        let libraries = entries
            .flatten()
            .filter(|e| e.file_name().to_string_lossy().starts_with("lib"))
            .map(|e| e.path());
        roots.extend(libraries);
    }
    roots.sort();
    roots
}

fn mount(destination: &str, kind: &str, source: &str, options: &[&str]) -> Value {
    json!({ "destination": destination, "type": kind, "source": source, "options": options })
}

fn bind(source: &Path, destination: &str, options: &[&str]) -> Value {
    mount(destination, "bind", &source.to_string_lossy(), options)
}

fn kernel_mounts(shm_bytes: u64) -> Vec<Value> {
    let shm = format!("size={shm_bytes}");
    vec![
        mount("/proc", "proc", "proc", &["nosuid", "noexec", "nodev"]),
        mount("/dev", "tmpfs", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        mount(
            "/dev/pts",
            "devpts",
            "devpts",
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"],
        ),
        mount("/dev/shm", "tmpfs", "shm", &["nosuid", "noexec", "nodev", "mode=1777", &shm]),
        mount("/dev/mqueue", "mqueue", "mqueue", &["nosuid", "noexec", "nodev"]),
    ]
}

fn sandbox(launch: &Launch) -> Value {
    bind(&launch.sandbox, SANDBOX, &["rbind", "rw", "nosuid", "nodev"])
}

/// A container's mounts, plus the other setup that its file systems need.
#[derive(Default)]
pub struct MountPlan {
    pub mounts: Vec<Value>,
    /// Host directories to populate from the image, each with its path in the image.
    pub seeds: Vec<(PathBuf, String)>,
    /// Whether the host's `/dev` replaces the container's own.
    pub host_devices: bool,
}

/// Returns the mounts for an image task.
///
/// # Errors
/// This node does not allow or support one of the volumes.
pub fn of_image(
    launch: &Launch,
    host: &Host,
    parameters: &Parameters,
    task_dir: &Path,
    cgroup: &str,
    privileged: bool,
) -> Result<MountPlan, ConfigError> {
    let access = if privileged { "rw" } else { "ro" };
    let mut mounts = kernel_mounts(parameters.shm_bytes.unwrap_or(SHM_BYTES));
    mounts.push(mount("/sys", "sysfs", "sysfs", &["nosuid", "noexec", "nodev", access]));
    mounts.extend(cgroup_view(host, cgroup, access));
    let name_files_access =
        if may_write_name_resolution_files(launch, parameters) { "rw" } else { "ro" };
    let name_files_options = ["bind", name_files_access, "nosuid", "nodev", "noexec"];
    for name in NAME_RESOLUTION_FILES {
        let directory = launch.pod.owner_dir.as_deref().unwrap_or(task_dir);
        mounts.push(bind(&directory.join(name), &format!("/etc/{name}"), &name_files_options));
    }
    mounts.push(sandbox(launch));
    let mut task_mounts = volumes(launch, parameters, task_dir)?;
    for (path, options) in &parameters.tmpfs {
        let mut all = vec!["nosuid", "nodev", "noexec"];
        all.extend(options.iter().map(String::as_str));
        task_mounts.push(mount(path, "tmpfs", "tmpfs", &all));
    }
    let mut seeds = seeds(launch)?;
    let (implicit, implicit_seeds) = image_volumes(launch, parameters, &task_mounts);
    task_mounts.extend(implicit);
    seeds.extend(implicit_seeds);
    let host_devices = task_mounts.iter().any(|mount| mount["destination"] == "/dev");
    task_mounts.retain(|mount| mount["destination"] != "/dev");
    // A nested mount must come after its parent.
    task_mounts.sort_by_key(|mount| depth(mount["destination"].as_str().unwrap_or_default()));
    mounts.extend(task_mounts);
    Ok(MountPlan { mounts, seeds, host_devices })
}

fn depth(path: &str) -> usize {
    Path::new(path).components().filter(|part| matches!(part, Component::Normal(_))).count()
}

/// As in Docker, an image task's persistent volumes are populated with the image's files at that
/// path.
fn seeds(launch: &Launch) -> Result<Vec<(PathBuf, String)>, ConfigError> {
    let named = launch.external.iter().filter_map(|(container_path, mount)| match mount {
        ExternalMount::Volume { directory, populate: true } => Some((container_path, directory)),
        _ => None,
    });
    let volumes = launch.volumes.iter().chain(named);
    volumes
        .map(|(container_path, directory)| Ok((directory.clone(), destination(container_path)?)))
        .collect()
}

/// Returns the volume directories that are given to the task's user: persistent volumes, and named
/// volumes while they are empty. Other tasks may depend on the owner of a named volume. Docker never
/// changes an owner.
pub fn owned_by_user(launch: &Launch) -> impl Iterator<Item = &PathBuf> {
    let is_empty =
        |path: &Path| std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
    let named = launch.external.values().filter_map(move |mount| match mount {
        ExternalMount::Volume { directory, .. } if is_empty(directory) => Some(directory),
        _ => None,
    });
    launch.volumes.values().chain(named).filter(|_| !launch.assignment.spec.docker_lifecycle)
}

pub fn shares(launch: &Launch) -> impl Iterator<Item = &ShareMount> {
    launch.external.values().filter_map(|mount| match mount {
        ExternalMount::Share(share) => Some(share),
        _ => None,
    })
}

pub fn files_roots(launch: &Launch) -> impl Iterator<Item = &PathBuf> {
    launch.external.values().flat_map(|mount| match mount {
        ExternalMount::Files { layers, .. } => &layers[..],
        _ => &[],
    })
}

/// Returns the files images that the executor must mount, and their mount points.
pub fn layered_files(launch: &Launch) -> impl Iterator<Item = (&PathBuf, &Vec<PathBuf>)> {
    launch.external.values().filter_map(|mount| match mount {
        ExternalMount::Files { root, layers } if layers.len() > 1 => Some((root, layers)),
        _ => None,
    })
}

/// Handles the volumes that the image declares. With a writable root they are simply part of the
/// root; otherwise each gets a directory that is removed with the writable layer.
fn image_volumes(
    launch: &Launch,
    parameters: &Parameters,
    existing: &[Value],
) -> (Vec<Value>, Vec<(PathBuf, String)>) {
    let declared = launch.image.iter().flat_map(|image| &image.volumes);
    let is_mounted = |path: &str| existing.iter().any(|mount| mount["destination"] == path);
    let missing = declared.map(|path| path.trim_end_matches('/')).filter(|path| {
        parameters.read_only && path.starts_with('/') && depth(path) > 0 && !is_mounted(path)
    });
    let (mut mounts, mut seeds) = (Vec::new(), Vec::new());
    for (at, path) in missing.enumerate() {
        let directory = launch.layer_dir().join(format!("volume-{at}"));
        mounts.push(bind(&directory, path, &["rbind", "rw", "nodev"]));
        seeds.push((directory, path.to_string()));
    }
    (mounts, seeds)
}

/// Returns the mounts for a command task: the host's binaries read-only, and everything else empty.
///
/// # Errors
/// This node does not allow or support one of the volumes, or the data directory is under a path
/// that command tasks can read.
pub fn of_command(launch: &Launch, host: &Host, task_dir: &Path) -> Result<MountPlan, ConfigError> {
    for private in [&launch.sandbox, &launch.work_dir] {
        if let Some(root) = host_roots().iter().find(|root| private.starts_with(root)) {
            let (path, root) = (private.display().to_string(), root.display().to_string());
            return Err(ConfigError::DataDirVisible { path, root });
        }
    }
    let mut mounts = kernel_mounts(SHM_BYTES);
    for path in &host.visible {
        // Apply the options recursively, so that a writable disk mounted under /usr becomes
        // read-only too.
        let options = ["rbind", "rro", "rnosuid", "rnodev"];
        mounts.push(bind(path, &path.to_string_lossy(), &options));
    }
    let run = format!("size={RUN_BYTES}");
    mounts.push(mount("/run", "tmpfs", "tmpfs", &["nosuid", "nodev", "mode=755", &run]));
    // Keep /tmp on disk, so that temporary files do not count against the task's memory limit.
    mounts.push(bind(&launch.work_dir.join("tmp"), "/tmp", &["rbind", "rw", "nosuid", "nodev"]));
    mounts.push(sandbox(launch));
    let mut task_mounts = volumes(launch, &Parameters::default(), task_dir)?;
    task_mounts.sort_by_key(|mount| depth(mount["destination"].as_str().unwrap_or_default()));
    mounts.extend(task_mounts);
    Ok(MountPlan { mounts, ..MountPlan::default() })
}

/// Mounts the container's own cgroup. libcontainer's `cgroup` mount type is used only on v2,
/// because on v1 it scans mountinfo once per controller.
fn cgroup_view(host: &Host, cgroup: &str, access: &str) -> Vec<Value> {
    let root = "/sys/fs/cgroup";
    let flags = ["nosuid", "noexec", "nodev", access];
    if host.hierarchies.is_unified() {
        return vec![mount(root, "cgroup", "cgroup", &flags)];
    }
    let options = ["nosuid", "noexec", "nodev", "mode=755", "size=64k"];
    let mut mounts = vec![mount(root, "tmpfs", "tmpfs", &options)];
    for controller in CGROUP_VIEW_V1 {
        if let Some(mounted) = host.hierarchies.v1_mount(controller) {
            let task_cgroup = mounted.join(cgroup.trim_start_matches('/'));
            let flags = ["rbind", access, "nosuid", "noexec", "nodev"];
            mounts.push(bind(&task_cgroup, &format!("{root}/{controller}"), &flags));
        }
    }
    mounts
}

fn volumes(
    launch: &Launch,
    parameters: &Parameters,
    task_dir: &Path,
) -> Result<Vec<Value>, ConfigError> {
    let mut mounts = Vec::new();
    for volume in &launch.assignment.spec.volumes {
        mounts.push(match volume {
            Volume::Host { container_path, host_path, mode: VolumeMode::ReadOnly }
                if is_time_zone_path(host_path) =>
            {
                // Docker leaves an empty directory in place of a missing /etc/timezone.
                if !Path::new(host_path).is_file() && !Path::new(host_path).join("UTC").exists() {
                    continue;
                }
                bind_volume(Path::new(host_path), container_path, false)?
            }
            Volume::Host { container_path, host_path, mode } => {
                let writable = *mode == VolumeMode::ReadWrite;
                match persistent_volume(launch, host_path) {
                    Some(directory) => bind_volume(directory, container_path, writable)?,
                    None => host_volume(launch, host_path, container_path, writable)?,
                }
            }
            Volume::Persistent { container_path, mode, .. } => {
                let directory = launch.volumes.get(container_path);
                let directory = directory.ok_or(ConfigError::VolumeKind("persistent"))?;
                bind_volume(directory, container_path, *mode == VolumeMode::ReadWrite)?
            }
            Volume::External { container_path, mode, .. } => {
                let source = match launch.external.get(container_path) {
                    Some(ExternalMount::Volume { directory, .. }) => directory.clone(),
                    Some(ExternalMount::Files { root, .. }) => root.join(FILES_IMAGE_ENTRY),
                    Some(ExternalMount::Share(share)) => share_mount_point(
                        task_dir,
                        shares(launch).take_while(|other| *other != share).count(),
                    ),
                    Some(ExternalMount::DockerSocket) => task_dir.join(DOCKER_SOCKET_FILE),
                    None => return Err(ConfigError::VolumeKind("external")),
                };
                bind_volume(&source, container_path, *mode == VolumeMode::ReadWrite)?
            }
            // The executor mounts secrets ([`secrets`]) when it knows the task's user.
            Volume::Secret { .. } => continue,
        });
    }
    for (host_path, container_path, writable) in &parameters.volumes {
        mounts.push(host_volume(launch, host_path, container_path, *writable)?);
    }
    for shared in &launch.pod.shared {
        let writable = shared.mode == VolumeMode::ReadWrite;
        mounts.push(bind_volume(&shared.host_path, &shared.container_path, writable)?);
    }
    Ok(mounts)
}

/// Returns whether a container may change its `/etc/hosts` and `/etc/resolv.conf`: as in Docker, if
/// it has an image with a writable root.
pub fn may_write_name_resolution_files(launch: &Launch, parameters: &Parameters) -> bool {
    launch.image.is_some() && !parameters.read_only
}

/// Resolves a relative host path to one of the task's own volumes, to mount it at a second path (as
/// in Mesos). Subpaths are not allowed, because the task could plant a symlink there that points
/// anywhere.
fn persistent_volume<'a>(launch: &'a Launch, host_path: &str) -> Option<&'a PathBuf> {
    launch.volumes.get(host_path).filter(|_| !host_path.starts_with('/'))
}

/// Creates missing host directories that an image task mounts, as Docker does.
///
/// # Errors
/// On a node image, a directory would not survive a reboot.
pub fn make_volumes(launch: &Launch, parameters: &Parameters) -> Result<(), ConfigError> {
    while let Some(path) = find_missing_volume(launch, parameters) {
        if launch.assignment.spec.required_paths.contains(&path) {
            return Err(ConfigError::VolumeAbsent { path });
        }
        if Path::new(layout::SOCKET).exists() && !may_create_on_image(Path::new(&path)) {
            return Err(ConfigError::VolumeNotPersistent { path });
        }
        if let Err(error) = std::fs::create_dir_all(&path) {
            // `find_missing_volume` reports the missing directory by name later.
            tracing::warn!(path, %error, "failed to create volume directory");
            break;
        }
    }
    Ok(())
}

/// A node image has a read-only root with some directories in memory. Of those, users expect only the
/// usual temporary ones to be emptied.
fn may_create_on_image(path: &Path) -> bool {
    let Some(parent) = path.ancestors().find_map(|parent| parent.canonicalize().ok()) else {
        return false;
    };
    let is_on_disk = statfs(&parent).is_ok_and(|found| {
        found.filesystem_type() != TMPFS_MAGIC && !found.flags().contains(FsFlags::ST_RDONLY)
    });
    is_on_disk || ["/dev", "/run", "/tmp"].iter().any(|temporary| parent.starts_with(temporary))
}

/// Finds a volume whose host path is missing. Without this, creating the container would fail
/// without naming the volume.
pub fn find_missing_volume(launch: &Launch, parameters: &Parameters) -> Option<String> {
    let app_paths = launch.assignment.spec.volumes.iter().filter_map(|volume| match volume {
        Volume::Host { host_path, mode: VolumeMode::ReadOnly, .. }
            if is_time_zone_path(host_path) =>
        {
            None
        }
        Volume::Host { host_path, .. } => {
            persistent_volume(launch, host_path).is_none().then_some(host_path)
        }
        _ => None,
    });
    let all = app_paths.chain(parameters.volumes.iter().map(|(host_path, ..)| host_path));
    all.into_iter().find(|path| !Path::new(path).exists()).cloned()
}

fn host_volume(
    launch: &Launch,
    host_path: &str,
    container_path: &str,
    writable: bool,
) -> Result<Value, ConfigError> {
    if !launch.allow_host_volumes {
        return Err(ConfigError::HostVolume { path: host_path.to_string() });
    }
    if !host_path.starts_with('/') {
        return Err(ConfigError::VolumePath { path: host_path.to_string() });
    }
    let destination = destination(container_path)?;
    // If the operator allows host volumes, they are mounted without `nosuid` and `nodev`.
    let access = if writable { "rw" } else { "rro" };
    Ok(bind(Path::new(host_path), &destination, &["rbind", access]))
}

/// Returns a bind mount for a volume that bramble manages.
fn bind_volume(
    directory: &Path,
    container_path: &str,
    writable: bool,
) -> Result<Value, ConfigError> {
    let destination = destination(container_path)?;
    let mut options = vec!["rbind", "nosuid", "nodev"];
    options.push(if writable { "rw" } else { "rro" });
    Ok(bind(directory, &destination, &options))
}

/// Returns the absolute container path. As in Mesos, a relative path is relative to the sandbox.
fn destination(container_path: &str) -> Result<String, ConfigError> {
    let destination = if container_path.starts_with('/') {
        container_path.to_string()
    } else {
        format!("{SANDBOX}/{container_path}")
    };
    if !Path::new(&destination).components().any(|c| matches!(c, Component::Normal(_))) {
        return Err(ConfigError::VolumeTarget { path: container_path.to_string() });
    }
    Ok(destination)
}

/// Returns the task's secrets, with each file's container path resolved.
///
/// # Errors
/// A file would be mounted over the root.
pub fn secrets(launch: &Launch) -> Result<ExecutorSecrets, ConfigError> {
    let files = launch.secrets.files.iter();
    let files = files.map(|(path, content)| Ok((destination(path)?, content.clone())));
    let files = files.collect::<Result<_, ConfigError>>()?;
    let access = launch.assignment.spec.secret_files.iter();
    let access =
        access.map(|file| Ok(FileAccess { path: destination(&file.path)?, ..file.clone() }));
    let access = access.collect::<Result<_, ConfigError>>()?;
    Ok(ExecutorSecrets { files, access, ..launch.secrets.clone() })
}

/// Returns the paths under `/proc` and `/sys` to mask because they expose the host (Docker's list).
pub fn masked(privileged: bool) -> Vec<&'static str> {
    if privileged {
        return Vec::new();
    }
    vec![
        "/proc/asound",
        "/proc/acpi",
        "/proc/interrupts",
        "/proc/kcore",
        "/proc/keys",
        "/proc/latency_stats",
        "/proc/timer_list",
        "/proc/timer_stats",
        "/proc/sched_debug",
        "/proc/scsi",
        "/sys/firmware",
        "/sys/devices/virtual/powercap",
    ]
}

/// Returns the paths under `/proc` to make read-only because they can modify the host (Docker's
/// list).
pub fn read_only(privileged: bool) -> Vec<&'static str> {
    if privileged {
        return Vec::new();
    }
    vec!["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"]
}

/// Returns whether the task has a network namespace of its own.
pub fn own_network(launch: &Launch) -> bool {
    matches!(launch.assignment.spec.network, TaskNetwork::Bridge(_))
}
