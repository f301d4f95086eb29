//! Creates and locks a node's directories.

use crate::config::NodeConfig;
use anyhow::{Context, Result, bail};
use bramble_master::membership::bootstrap::identity_dir;
use bramble_protocol::executor::Isolation;
use bramble_storage::Ballast;
use nix::fcntl::{Flock, FlockArg};
use std::fs::{File, Metadata, OpenOptions, Permissions};
use std::io::Read;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// This file marks the data directory of a node in trial mode.
const TRIAL_MARKER: &str = "trial";
/// This file in the data directory has the path of the run directory with which the node last started.
const RUN_DIR_FILE: &str = "run-dir";
/// Space in the run directory, and therefore memory, that is reserved for a restart or `down`.
const RUN_BALLAST_BYTES: u64 = 512 << 10;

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
    let claimed = claim_both(config);
    if config.isolation.has_containers() { claimed.map_err(suggest_root) } else { claimed }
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
    let lock = claim_data(&config.data_dir)?;
    make_room(&config.run_dir);
    let run_dir = config.run_dir.canonicalize()?;
    if last_run_dir(&config.data_dir).as_ref() != Some(&run_dir) {
        let _starts_on_a_full_disk_too = bramble_storage::write_private(
            &config.data_dir.join(RUN_DIR_FILE),
            run_dir.as_os_str().as_encoded_bytes(),
        );
    }
    if config.isolation == Isolation::None {
        bramble_storage::write_private(&config.data_dir.join(TRIAL_MARKER), b"")?;
    }
    Ok(lock)
}

/// Draws on the run directory's reserve if its file system is full, and refills the reserve otherwise.
pub fn make_room(run_dir: &Path) {
    let reserve = run_dir.join("reserve");
    let _may_exist = std::fs::DirBuilder::new().mode(0o700).create(&reserve);
    // In a shared directory, another user could have prepared links.
    let is_own = |found: Metadata| found.is_dir() && found.uid() == nix::unistd::geteuid().as_raw();
    if reserve.symlink_metadata().is_ok_and(is_own) {
        Ballast::new(reserve.join("ballast"), RUN_BALLAST_BYTES).prepare_start();
    }
}

pub fn last_run_dir(data_dir: &Path) -> Option<PathBuf> {
    std::fs::read_to_string(data_dir.join(RUN_DIR_FILE)).ok().map(PathBuf::from)
}

/// Keeps a real node's apps from running without isolation, and a trial's apps from running as root.
///
/// # Errors
/// The data directory belongs to a node with the other kind of isolation.
pub fn check_isolation(config: &NodeConfig) -> Result<()> {
    let path = config.data_dir.display();
    let is_of_trial = config.data_dir.join(TRIAL_MARKER).exists();
    match config.isolation {
        Isolation::Containers if is_of_trial => {
            bail!("{path} belongs to a trial node. Add --isolation none, or use another --data-dir")
        }
        Isolation::None if !is_of_trial && identity_dir(&config.data_dir).exists() => {
            bail!(
                "{path} belongs to a node with containers. With --isolation none, use another --data-dir"
            )
        }
        _ => Ok(()),
    }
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

pub fn is_empty(dir: &Path) -> Result<bool> {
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
