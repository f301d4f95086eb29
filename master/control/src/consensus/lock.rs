//! Ensures that only one process uses the Raft directory at a time. This module owns only the file
//! `lock`.

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use thiserror::Error;

const LOCK_FILE: &str = "lock";

#[derive(Debug, Error)]
pub enum LockError {
    #[error("{dir} is in use by {}", holder(.pid))]
    Held { dir: PathBuf, pid: Option<u32> },
    #[error("failed to open lock file {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to lock {path}")]
    Take {
        path: PathBuf,
        #[source]
        source: Errno,
    },
    #[error("failed to write the pid to {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

fn holder(pid: &Option<u32>) -> String {
    match pid {
        Some(pid) => format!("process {pid}"),
        None => "another process".to_string(),
    }
}

/// An exclusive lock on the directory. The kernel releases it when the process exits.
///
/// The lock file is never removed, because two processes could then lock two different files.
#[derive(Debug)]
pub(super) struct DirLock {
    _file: Flock<File>,
}

impl DirLock {
    /// Acquires the lock on `dir` without blocking.
    ///
    /// # Errors
    /// [`LockError::Held`] with the holder's pid if another process, or another voter in this
    /// process, holds the lock.
    pub fn acquire(dir: &Path) -> Result<Self, LockError> {
        let path = dir.join(LOCK_FILE);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(|source| LockError::Open { path: path.clone(), source })?;
        let mut file = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(file) => file,
            Err((_, Errno::EWOULDBLOCK)) => {
                let text = std::fs::read_to_string(&path).unwrap_or_default();
                return Err(LockError::Held {
                    dir: dir.to_path_buf(),
                    pid: text.trim().parse().ok(),
                });
            }
            Err((_, source)) => return Err(LockError::Take { path, source }),
        };
        // Overwrite in place. Truncating would free the file's block, which could not be
        // reallocated on a full disk.
        file.write_all(format!("{:<10}\n", std::process::id()).as_bytes())
            .map_err(|source| LockError::Write { path, source })?;
        Ok(Self { _file: file })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_lock_reports_the_holders_pid() {
        let dir = tempfile::tempdir().expect("a directory");
        let first = DirLock::acquire(dir.path()).expect("free");
        let error = DirLock::acquire(dir.path()).expect_err("held");
        let pid = std::process::id();
        assert!(matches!(error, LockError::Held { pid: Some(p), .. } if p == pid), "{error}");
        assert!(error.to_string().ends_with(&format!("in use by process {pid}")), "{error}");
        drop(first);
        DirLock::acquire(dir.path()).expect("free again");
    }
}
