//! Task directories on the data disk. Sandboxes are retained for a while after the task exits so
//! that its logs can be read; work directories are not.
//!
//! Owns their names and garbage collection. Never touches the directories of a running task.

mod log;
pub mod work_root;

pub use log::{LogError, LogReader};

use bramble_core::model::TaskId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use thiserror::Error;

/// Maximum number of retained sandboxes of exited tasks.
pub const RETAINED_MAX: usize = 50;
/// Number of apps and jobs whose latest sandbox is retained beyond that limit, so that a job that
/// runs every minute does not evict the output of a nightly job.
const OWNERS_MAX: usize = 200;
/// Maximum total size of retained sandboxes of exited tasks, in bytes.
pub const RETAINED_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Maximum time a sandbox is retained after its last modification.
pub const RETAINED_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// A greater age is treated as a wall clock jump, and only the count and size limits apply.
const PLAUSIBLE_AGE_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
/// Sandboxes newer than this are never collected, because their task may not be in the keep list
/// yet.
const GC_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// Only root has access on the host. A task reaches its own sandbox through a mount.
const MODE_PRIVATE: u32 = 0o700;
/// The task's user must be able to open its sandbox.
const MODE_SANDBOX: u32 = 0o755;
/// World-writable because a pod's containers may run as different users. Nobody else can reach the
/// directory.
const MODE_SHARED: u32 = 0o777;

#[derive(Debug, Error)]
pub enum SandboxError {
    #[error("task ID '{0}' is not a valid directory name")]
    Name(TaskId),
    #[error("volume name '{0}' is not a valid directory name")]
    Volume(String),
    #[error("the relative host path '{0}' must not contain '..' or a symbolic link")]
    Outside(String),
    #[error("failed to create {}", path.display())]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to remove {}", path.display())]
    Remove {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to list {}", path.display())]
    List {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

#[derive(Clone, Debug)]
pub struct Sandboxes {
    sandboxes: PathBuf,
    work: PathBuf,
    /// When this process created each sandbox, on a monotonic clock. Entries expire after
    /// `GC_GRACE_PERIOD`.
    created_at: Arc<Mutex<BTreeMap<TaskId, Instant>>>,
}

impl Sandboxes {
    /// Creates the parent directories of sandboxes under `data_dir`, and of work directories under
    /// `work_root`.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn open(data_dir: &Path, work_root: &Path) -> Result<Self, SandboxError> {
        let sandboxes = data_dir.join("sandboxes");
        let work_dir = work_root.join(work_root::WORK_DIR);
        create(&sandboxes, MODE_PRIVATE)?;
        create(&work_dir, MODE_PRIVATE)?;
        Ok(Self { sandboxes, work: work_dir, created_at: Arc::default() })
    }

    /// Returns the path of a task's sandbox, whether or not it exists.
    ///
    /// # Errors
    /// The ID is not a valid file name. IDs arrive over the network, so they must be validated.
    pub fn sandbox(&self, id: &TaskId) -> Result<PathBuf, SandboxError> {
        Ok(self.sandboxes.join(file_name(id)?))
    }

    /// Returns the path of a task's work directory, whether or not it exists.
    ///
    /// # Errors
    /// The ID is not a valid file name.
    pub fn work_dir(&self, id: &TaskId) -> Result<PathBuf, SandboxError> {
        Ok(self.work.join(file_name(id)?))
    }

    /// Creates a task's sandbox and work directory, and returns both paths.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn create(&self, id: &TaskId) -> Result<(PathBuf, PathBuf), SandboxError> {
        let name = file_name(id)?;
        let (sandbox, work_dir) = (self.sandboxes.join(name), self.work.join(name));
        self.created_at.lock().insert(id.clone(), Instant::now());
        create(&sandbox, MODE_SANDBOX)?;
        create(&work_dir, MODE_PRIVATE)?;
        Ok((sandbox, work_dir))
    }

    /// Creates an empty directory in the pod's sandbox for its containers to share.
    ///
    /// # Errors
    /// The name is invalid, or an I/O error occurs.
    pub fn create_shared(&self, pod: &TaskId, volume: &str) -> Result<PathBuf, SandboxError> {
        if !is_file_name(volume) {
            return Err(SandboxError::Volume(volume.to_string()));
        }
        let path = self.sandbox(pod)?.join(volume);
        remove(&path)?;
        create(&path, MODE_SANDBOX)?;
        // Set separately, because the umask limits the mode at creation.
        let mode = std::fs::Permissions::from_mode(MODE_SHARED);
        std::fs::set_permissions(&path, mode)
            .map_err(|source| SandboxError::Create { path: path.clone(), source })?;
        Ok(path)
    }

    /// Returns a path in the sandbox of a task that has not started, and creates it as a directory if it is missing.
    ///
    /// # Errors
    /// The path may lead out of the sandbox, as through a link in a fetched archive, or an I/O error occurs.
    pub fn volume_source(&self, id: &TaskId, relative: &str) -> Result<PathBuf, SandboxError> {
        let mut path = self.sandbox(id)?;
        for name in relative.split('/').filter(|name| !matches!(*name, "" | ".")) {
            path.push(name);
            if name == ".." || path.is_symlink() {
                return Err(SandboxError::Outside(relative.into()));
            }
            if !path.exists() {
                create(&path, MODE_SANDBOX)?;
            }
        }
        Ok(path)
    }

    /// Removes a task's work directory, if it exists.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn remove_work(&self, id: &TaskId) -> Result<(), SandboxError> {
        remove(&self.work_dir(id)?)
    }

    /// Removes the sandboxes of exited tasks that exceed the count, size or age limits, oldest
    /// first.
    ///
    /// # Errors
    /// The parent directory cannot be listed. A failed removal is not an error and is retried next
    /// time.
    pub fn sweep(&self, keep: &BTreeSet<TaskId>) -> Result<(), SandboxError> {
        self.sweep_at(keep, SystemTime::now(), Instant::now())
    }

    fn sweep_at(
        &self,
        keep: &BTreeSet<TaskId>,
        now: SystemTime,
        at: Instant,
    ) -> Result<(), SandboxError> {
        let mut exited = self.exited_sandboxes(keep, at)?;
        exited.sort_by_key(|(_, changed)| std::cmp::Reverse(*changed));
        let (mut bytes, mut owners) = (0u64, BTreeSet::new());
        for (count, (path, changed)) in exited.into_iter().enumerate() {
            // If the clock was set back, ages are negative; they count as zero.
            let age = now.duration_since(changed).unwrap_or_default();
            let expired = age > RETAINED_AGE_MAX && age < PLAUSIBLE_AGE_MAX;
            let is_latest = owners.len() < OWNERS_MAX
                && owner(&path).is_some_and(|owner_id| owners.insert(owner_id));
            if (count < RETAINED_MAX || is_latest) && !expired {
                bytes = bytes.saturating_add(bytes_in(&path));
                if bytes <= RETAINED_BYTES_MAX {
                    continue;
                }
            }
            tracing::debug!(path = %path.display(), "removing an old sandbox");
            if let Err(error) = remove(&path) {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "failed to remove sandbox"
                );
            }
        }
        Ok(())
    }

    /// Returns the sandboxes that are neither in `keep` nor new, with their last modification
    /// times.
    fn exited_sandboxes(
        &self,
        keep: &BTreeSet<TaskId>,
        at: Instant,
    ) -> Result<Vec<(PathBuf, SystemTime)>, SandboxError> {
        let recent = {
            let mut created_at = self.created_at.lock();
            created_at.retain(|_, created_at| {
                at.saturating_duration_since(*created_at) < GC_GRACE_PERIOD
            });
            created_at.clone()
        };
        let is_retained = |name: TaskId| keep.contains(&name) || recent.contains_key(&name);
        let list_error = |source| SandboxError::List { path: self.sandboxes.clone(), source };
        let mut exited = Vec::new();
        for entry in std::fs::read_dir(&self.sandboxes).map_err(list_error)? {
            let entry = entry.map_err(list_error)?;
            if !entry.file_name().to_str().is_some_and(|name| is_retained(TaskId::new(name))) {
                let path = entry.path();
                let changed = last_change(&path);
                exited.push((path, changed));
            }
        }
        Ok(exited)
    }
}

/// Returns the app or job that a sandbox belongs to, taken from the task ID.
fn owner(sandbox: &Path) -> Option<String> {
    Some(sandbox.file_name()?.to_str()?.rsplit_once(".instance-")?.0.to_string())
}

fn file_name(id: &TaskId) -> Result<&str, SandboxError> {
    let name = id.as_str();
    if is_file_name(name) { Ok(name) } else { Err(SandboxError::Name(id.clone())) }
}

fn is_file_name(name: &str) -> bool {
    !name.is_empty() && name != "." && name != ".." && !name.contains(['/', '\0'])
}

fn create(path: &Path, mode: u32) -> Result<(), SandboxError> {
    DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path)
        .map_err(|source| SandboxError::Create { path: path.to_path_buf(), source })
}

/// Removes a directory tree without following links in it.
fn remove(path: &Path) -> Result<(), SandboxError> {
    match std::fs::remove_dir_all(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(SandboxError::Remove { path: path.to_path_buf(), source })
        }
        _ => Ok(()),
    }
}

/// Returns when a sandbox was last modified. Also checks the log files, because a directory's mtime
/// does not change when a log grows.
fn last_change(path: &Path) -> SystemTime {
    ["", "stdout", "stderr"]
        .into_iter()
        .filter_map(|name| std::fs::symlink_metadata(path.join(name)).ok()?.modified().ok())
        .max()
        .unwrap_or(SystemTime::UNIX_EPOCH)
}

/// Returns the disk usage of a directory tree in bytes. Files removed during the walk count as
/// zero.
pub(crate) fn bytes_in(path: &Path) -> u64 {
    let mut bytes = 0u64;
    let mut directories = vec![path.to_path_buf()];
    while let Some(directory) = directories.pop() {
        let Ok(entries) = std::fs::read_dir(&directory) else { continue };
        for entry in entries.flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => directories.push(entry.path()),
                Ok(metadata) => bytes = bytes.saturating_add(blocks(&metadata)),
                Err(_) => {}
            }
        }
    }
    bytes
}

/// Returns the allocated bytes, since a sparse file's apparent size can be terabytes.
fn blocks(metadata: &Metadata) -> u64 {
    use std::os::unix::fs::MetadataExt;
    metadata.blocks().saturating_mul(512)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn id(text: &str) -> TaskId {
        TaskId::new(text)
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<String> =
            entries.map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn hostile_ids_are_refused() {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        for bad in ["", ".", "..", "../x", "a/b", "a\0b"] {
            assert!(matches!(sandboxes.sandbox(&id(bad)), Err(SandboxError::Name(_))), "{bad:?}");
            assert!(sandboxes.create(&id(bad)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn removing_the_work_directory_keeps_the_sandbox() {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        let (sandbox, work_dir) = sandboxes.create(&id("a")).unwrap();
        fs::write(work_dir.join("upper"), "x").unwrap();
        sandboxes.remove_work(&id("a")).unwrap();
        sandboxes.remove_work(&id("a")).unwrap();
        assert!(sandbox.exists() && !work_dir.exists());
        assert_eq!(sandboxes.sandbox(&id("a")).unwrap(), sandbox);
    }

    #[test]
    fn shared_directories_are_empty_world_writable_and_in_the_pod_sandbox() {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        let shared = sandboxes.create_shared(&id("pod"), "html").unwrap();
        assert_eq!(shared, data.path().join("sandboxes/pod/html"));
        assert_eq!(fs::metadata(&shared).unwrap().permissions().mode() & 0o7777, MODE_SHARED);
        fs::write(shared.join("index"), "x").unwrap();
        sandboxes.create_shared(&id("pod"), "html").unwrap();
        assert_eq!(names(&shared), [""; 0], "the directory is recreated empty");
        for bad in ["", ".", "..", "../x", "a/b"] {
            let result = sandboxes.create_shared(&id("pod"), bad);
            assert!(matches!(result, Err(SandboxError::Volume(_))), "{bad:?}");
        }
    }

    #[test]
    fn sweep_removes_old_and_excess_sandboxes_but_not_active_or_new_ones() {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        for n in 0..RETAINED_MAX + 10 {
            sandboxes.create(&id(&format!("t{n:03}"))).unwrap();
        }
        let keep = BTreeSet::from([id("t000")]);
        let all = names(&data.path().join("sandboxes"));
        let (now, at) = (SystemTime::now(), Instant::now());
        let year = Duration::from_secs(365 * 24 * 3600);
        for jump in [now, now + year * 73, now - year * 30] {
            sandboxes.sweep_at(&keep, jump, at).unwrap();
            assert_eq!(names(&data.path().join("sandboxes")), all, "all are in the grace period");
        }

        let later = at + GC_GRACE_PERIOD * 2;
        sandboxes.sweep_at(&keep, now - year * 30, later).unwrap();
        let remaining = names(&data.path().join("sandboxes"));
        assert_eq!(remaining.len(), RETAINED_MAX + 1);
        assert!(remaining.contains(&"t000".to_string()));

        sandboxes.sweep_at(&keep, now + year * 73, later).unwrap();
        assert_eq!(names(&data.path().join("sandboxes")), remaining, "clock jumps are ignored");
        sandboxes.sweep_at(&keep, now + RETAINED_AGE_MAX * 2, later).unwrap();
        assert_eq!(names(&data.path().join("sandboxes")), ["t000"]);
    }

    #[test]
    fn a_frequent_job_does_not_displace_the_last_output_of_another() {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        let now = SystemTime::now();
        let run = |job: &str, minutes_ago: u64| {
            let task = id(&format!("@jobs_{job}.instance-{minutes_ago}._app.1"));
            let (sandbox, _) = sandboxes.create(&task).unwrap();
            let exited_at = now - Duration::from_secs(60 * minutes_ago);
            fs::File::open(&sandbox).unwrap().set_modified(exited_at).unwrap();
            sandbox
        };
        let (last, earlier) = (run("nightly", 600), run("nightly", 2040));
        (0..100).for_each(|minutes| drop(run("often", minutes)));
        sandboxes.sweep_at(&BTreeSet::new(), now, Instant::now() + GC_GRACE_PERIOD * 2).unwrap();
        assert!(last.exists() && !earlier.exists());
        assert_eq!(names(&data.path().join("sandboxes")).len(), RETAINED_MAX + 1);
    }
}
