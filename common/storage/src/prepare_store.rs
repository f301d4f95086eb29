//! File operations on a closed sled store. Each master and each agent has its own store.

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Suffix of a snapshot that sled 0.34 is writing and has not renamed yet.
const PARTIAL_SNAPSHOT_SUFFIX: &str = ".generating";
/// The file that sled locks while a store is open.
const LOCK_FILE: &str = "db";
/// How long to wait for the previous user of the store to close it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between attempts to take the lock.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Prepares a sled store for opening, even if it was closed a moment ago or not closed cleanly.
///
/// # Errors
/// When another process keeps the store open ([`io::ErrorKind::WouldBlock`]), or files cannot be
/// read or changed. A missing store is not an error.
pub fn prepare_store(store: &Path) -> io::Result<()> {
    wait_until_closed(&store.join(LOCK_FILE))?;
    crate::store_panic::check(store)?;
    remove_partial_snapshots(store)
}

/// Returns whether a read error indicates corrupt data, rather than a full disk or a missing
/// permission.
pub fn is_read_failure(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
        || matches!(error.raw_os_error(), Some(libc::EIO | libc::EBADMSG | libc::EUCLEAN))
}

/// Removes the files that sled rebuilds from its log: its settings and its snapshots.
///
/// # Errors
/// The directory cannot be read or changed.
pub fn remove_derived_files(store: &Path) -> io::Result<()> {
    for entry in fs::read_dir(store)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == "conf" || name.to_string_lossy().starts_with("snap.") {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Moves a damaged directory to `destination`, or deletes it if `destination` already exists.
///
/// # Errors
/// When the directory cannot be moved or deleted.
pub fn set_aside(damaged: &Path, destination: &Path) -> io::Result<()> {
    if !damaged.exists() {
        return Ok(());
    }
    if destination.exists() {
        fs::remove_dir_all(damaged)?;
    } else {
        destination.parent().map(fs::create_dir_all).transpose()?;
        fs::rename(damaged, destination)?;
    }
    damaged.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

/// Waits for the store's lock to be released, because sled does not wait for it. sled's threads may
/// still be running after a store is closed, and a child process holds copies of all locks until it
/// calls execve.
fn wait_until_closed(path: &Path) -> io::Result<()> {
    let mut file = match File::open(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    loop {
        file = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            // Release the lock immediately, so that sled can acquire it.
            Ok(_free) => return Ok(()),
            Err((file, Errno::EWOULDBLOCK)) if Instant::now() < deadline => file,
            Err((_, Errno::EWOULDBLOCK)) => {
                return Err(io::Error::new(
                    io::ErrorKind::WouldBlock,
                    "another process has it open",
                ));
            }
            Err((_, error)) => return Err(error.into()),
        };
        sleep(POLL_INTERVAL);
    }
}

/// Removes the incomplete snapshots that a killed process left behind. sled would treat the newest
/// snapshot as complete and report the store as corrupt. No data is lost, because it is still in
/// sled's log.
fn remove_partial_snapshots(store: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(store) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(PARTIAL_SNAPSHOT_SUFFIX) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_is_closing_is_waited_for() {
        let store = tempfile::tempdir().unwrap();
        let lock = || {
            let file = File::create(store.path().join(LOCK_FILE)).unwrap();
            Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, error)| error)
        };
        let guard = lock().unwrap();
        let closing = std::thread::spawn(move || {
            // Simulate a slow close that stays well below the timeout.
            sleep(10 * POLL_INTERVAL);
            drop(guard);
        });
        prepare_store(store.path()).unwrap();
        assert!(lock().is_ok(), "the lock is still held");
        closing.join().unwrap();
    }
}
