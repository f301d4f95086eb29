//! Temporary working directories for builds.

use super::error::{DiskError, ErrorContext, failed_to};
use std::fs;
use std::path::{Path, PathBuf};

/// A temporary directory that is removed recursively on drop.
pub struct WorkDir {
    top: PathBuf,
}

impl WorkDir {
    /// Creates a directory under `parent` that is private to this process.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn new(parent: &Path) -> Result<WorkDir, DiskError> {
        fs::create_dir_all(parent).with_context(failed_to("create", parent))?;
        remove_stale(parent);
        for number in 0.. {
            let top = parent.join(format!("work-{}-{number}", std::process::id()));
            match fs::create_dir(&top) {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                result => {
                    return result
                        .with_context(failed_to("create", &top))
                        .map(|()| WorkDir { top });
                }
            }
        }
        unreachable!("the range is unbounded")
    }

    pub fn top(&self) -> &Path {
        &self.top
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.top.join(name)
    }

    /// Creates a subdirectory.
    ///
    /// # Errors
    /// The subdirectory cannot be created.
    pub fn directory(&self, name: &str) -> Result<PathBuf, DiskError> {
        let path = self.path(name);
        fs::create_dir_all(&path).with_context(failed_to("create", &path)).map(|()| path)
    }
}

/// Removes directories left by processes that were killed.
fn remove_stale(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let pid = name.strip_prefix("work-").and_then(|rest| rest.split('-').next());
        let has_exited =
            |pid: &str| pid.parse::<u32>().is_ok() && !Path::new("/proc").join(pid).exists();
        if pid.is_some_and(has_exited) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.top);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stale_work_directories_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        // 4194305 exceeds the maximum PID.
        let (stale, used) = (dir.path().join("work-4194305-0"), dir.path().join("work-1-0"));
        let unrelated = dir.path().join("work-of-mine");
        for path in [&stale, &used, &unrelated] {
            fs::create_dir(path).unwrap();
        }
        let work_dir = WorkDir::new(dir.path()).unwrap();
        assert!(!stale.exists() && used.exists() && unrelated.exists() && work_dir.top().exists());
        let top = work_dir.top().to_path_buf();
        drop(work_dir);
        assert!(!top.exists());
    }
}
