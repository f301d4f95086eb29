//! Task directories on the data disk. Sandboxes are retained for a while after the task exits so
//! that its logs can be read; work directories are not.
//!
//! Owns their names and garbage collection. Never touches the directories of a running task.

mod layers;
mod log;
mod merged_log;
mod retention;
pub mod work_root;

pub use layers::Layers;
pub use log::{LogError, LogReader};
pub use merged_log::MergedLog;

use bramble_core::model::TaskId;
use parking_lot::Mutex;
use retention::Exited;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Instant, SystemTime};
use thiserror::Error;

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
    pub layers: Layers,
    /// When this process created each sandbox, on a monotonic clock, until the next sweep.
    created_at: Arc<Mutex<BTreeMap<TaskId, Instant>>>,
    /// The sandboxes that no task uses. They do not change, so each is measured once.
    exited: Arc<Mutex<BTreeMap<TaskId, Exited>>>,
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
        let layers = Layers::new(&work_dir);
        Ok(Self {
            sandboxes,
            work: work_dir,
            layers,
            created_at: Arc::default(),
            exited: Arc::default(),
        })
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
        self.exited.lock().remove(id);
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

    /// Records that all tasks but those in `keep` had exited `at` that time, and applies the
    /// retention limits.
    ///
    /// # Errors
    /// The parent directory cannot be listed.
    pub fn sweep(&self, keep: &BTreeSet<TaskId>, at: Instant) -> Result<(), SandboxError> {
        self.find_exited(keep, at)?;
        self.remove_excess();
        Ok(())
    }

    fn find_exited(&self, keep: &BTreeSet<TaskId>, at: Instant) -> Result<(), SandboxError> {
        self.created_at.lock().retain(|_, created_at| *created_at >= at);
        self.exited.lock().retain(|id, _| !keep.contains(id));
        let is_in_use = |id: &TaskId| keep.contains(id) || self.created_at.lock().contains_key(id);
        for id in self
            .list()?
            .into_iter()
            .filter(|id| !is_in_use(id) && !self.exited.lock().contains_key(id))
        {
            let path = self.sandbox(&id)?;
            let changed = last_change(&path);
            let created = path
                .metadata()
                .and_then(|metadata| metadata.created().or_else(|_| metadata.modified()));
            let lifetime = changed.duration_since(created.unwrap_or(changed)).unwrap_or_default();
            let measured = Exited { changed, lifetime, bytes: bytes_in(&path) };
            let mut exited = self.exited.lock();
            // The task may have been restarted during the measurement.
            if !is_in_use(&id) {
                exited.insert(id, measured);
            }
        }
        Ok(())
    }

    /// Applies the retention limits to the tasks that had exited at the last sweep, which also retries a failure.
    pub fn remove_excess(&self) {
        let is_disk_full = crate::hardware::is_disk_nearly_full(&self.sandboxes);
        let exited = self.exited.lock().clone();
        let excess = retention::excess(&exited, is_disk_full, SystemTime::now());
        for id in excess.into_iter().filter(|id| self.exited.lock().remove(id).is_some()) {
            if let Err(error) = self.sandbox(id).and_then(|path| remove(&path)) {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "failed to remove sandbox"
                );
            }
        }
    }

    fn list(&self) -> Result<Vec<TaskId>, SandboxError> {
        let entries = std::fs::read_dir(&self.sandboxes)
            .map_err(|source| SandboxError::List { path: self.sandboxes.clone(), source })?;
        Ok(entries
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .map(TaskId::new)
            .collect())
    }

    fn changed_at(&self, id: &TaskId) -> SystemTime {
        let measured = self.exited.lock().get(id).map(|exited| exited.changed);
        measured.unwrap_or_else(|| last_change(&self.sandboxes.join(id.as_str())))
    }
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
    bytes_up_to(path, u64::MAX)
}

/// Like [`bytes_in`], but stops once the result exceeds `bytes_max`.
pub(crate) fn bytes_up_to(path: &Path, bytes_max: u64) -> u64 {
    let mut bytes = 0u64;
    let mut directories = vec![path.to_path_buf()];
    while let Some(directory) = directories.pop()
        && bytes <= bytes_max
    {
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
    fn a_sweep_spares_active_new_and_restarted_tasks() {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        let before = Instant::now();
        let long_ago = SystemTime::now() - retention::AGE_MAX * 2;
        for name in ["active", "exited", "restarted"] {
            fs::File::open(sandboxes.create(&id(name)).unwrap().0)
                .unwrap()
                .set_modified(long_ago)
                .unwrap();
        }
        let keep = BTreeSet::from([id("active")]);
        sandboxes.sweep(&keep, before).unwrap();
        assert_eq!(names(&data.path().join("sandboxes")).len(), 3, "all are newer than the list");
        sandboxes.find_exited(&keep, Instant::now()).unwrap();
        sandboxes.create(&id("restarted")).unwrap();
        sandboxes.remove_excess();
        assert_eq!(names(&data.path().join("sandboxes")), ["active", "restarted"]);
    }
}
