//! Creates and locks a node's directories.

use crate::config::NodeConfig;
use anyhow::{Context, Result, bail};
use nix::fcntl::{Flock, FlockArg};
use std::fs::{File, OpenOptions, Permissions};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Exclusive lock on the data directory.
pub struct DataDirLock {
    file: Flock<File>,
}

impl Drop for DataDirLock {
    fn drop(&mut self) {
        // The PID in the file is only used in messages. The lock itself is released when the
        // process exits.
        let _ = write_pid(&self.file, 0);
    }
}

/// Overwrites the PID in place. Truncating the file would free its block, which could not be
/// reallocated on a full disk.
fn write_pid(file: &File, pid: u32) -> std::io::Result<()> {
    file.write_all_at(format!("{pid:<10}").as_bytes(), 0)
}

/// Creates the run and data directories (mode 0700) and locks the data directory.
///
/// # Errors
/// Another bramble process holds the lock, or a directory cannot be created.
pub fn claim(config: &NodeConfig) -> Result<DataDirLock> {
    claim_both(config).map_err(suggest_root)
}

/// Adds the remedy to an error that a user gets for one of root's files.
fn suggest_root(error: anyhow::Error) -> anyhow::Error {
    let cause = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    if cause != Some(std::io::ErrorKind::PermissionDenied) || nix::unistd::geteuid().is_root() {
        return error;
    }
    let failure = bramble_agent::container_check::not_root();
    anyhow::anyhow!("{error:#}. {}: {}", failure.detail, failure.remedy())
}

fn claim_both(config: &NodeConfig) -> Result<DataDirLock> {
    create_directory(&config.run_dir)?;
    // A shared directory (`--run-dir /tmp`) keeps its mode, because bramble's own files in it are
    // private anyway.
    if is_empty(&config.run_dir)? {
        restrict_permissions(&config.run_dir)?;
    }
    claim_data(&config.data_dir)
}

/// Creates the data directory (mode 0700) and locks it.
///
/// # Errors
/// Same as [`claim`].
pub fn claim_data(data_dir: &Path) -> Result<DataDirLock> {
    create_directory(data_dir)?;
    restrict_permissions(data_dir)?;
    match try_claim(data_dir)? {
        Ok(claim) => Ok(claim),
        Err(pid) => bail!(
            "data directory {} is in use by another bramble process (pid {pid}). Stop it or \
             use another --data-dir",
            data_dir.display()
        ),
    }
}

fn create_directory(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))
}

/// Restricts access to a directory to its owner (root).
fn restrict_permissions(dir: &Path) -> Result<()> {
    std::fs::set_permissions(dir, Permissions::from_mode(0o700))
        .with_context(|| format!("failed to set permissions on {}", dir.display()))
}

fn is_empty(dir: &Path) -> Result<bool> {
    let mut entries =
        std::fs::read_dir(dir).with_context(|| format!("failed to list {}", dir.display()))?;
    Ok(entries.next().is_none())
}

fn lock_path(data_dir: &Path) -> PathBuf {
    data_dir.join("lock")
}

/// Locks the directory, or returns the pid of the lock holder.
pub fn try_claim(data_dir: &Path) -> Result<Result<DataDirLock, i32>> {
    let path = lock_path(data_dir);
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(&path)
        .with_context(|| format!("failed to open {}", path.display()))?;
    match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(file) => {
            write_pid(&file, std::process::id()).context("failed to write the lock file")?;
            Ok(Ok(DataDirLock { file }))
        }
        Err((mut file, nix::errno::Errno::EWOULDBLOCK)) => {
            let mut text = String::new();
            file.read_to_string(&mut text).context("failed to read the lock file")?;
            Ok(Err(text.trim().parse().unwrap_or(0)))
        }
        Err((_, error)) => Err(error).with_context(|| format!("failed to lock {}", path.display())),
    }
}

/// Returns whether `bramble down` asked the node to stop its apps. Read once, at shutdown.
pub fn take_down_marker(run_dir: &Path) -> bool {
    std::fs::remove_file(down_marker_path(run_dir)).is_ok()
}

/// Asks the running node to stop its apps when it shuts down.
pub fn write_down_marker(run_dir: &Path) -> Result<()> {
    let path = down_marker_path(run_dir);
    std::fs::write(&path, b"").with_context(|| format!("failed to write {}", path.display()))
}

fn down_marker_path(run_dir: &Path) -> PathBuf {
    run_dir.join("down")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_claimed_once() {
        let dir = std::env::temp_dir().join(format!("bramble-claim-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("creates the directory");
        let first = try_claim(&dir).expect("opens the lock file").expect("free");
        let second = try_claim(&dir).expect("opens the lock file");
        assert_eq!(second.err(), Some(std::process::id() as i32));
        drop(first);
        assert!(try_claim(&dir).expect("opens the lock file").is_ok());
        std::fs::remove_dir_all(&dir).expect("removed");
    }
}
