//! Provides entropy early in boot. On CPUs without a random number instruction (older PCs, QEMU's
//! default), the kernel has none for minutes, and every key and session blocks: a static binary
//! polls `/dev/random`, which does not make the kernel collect entropy.
//!
//! Each boot saves a seed for the next one, for CPUs whose cycle counter is too coarse for jitter
//! entropy. The seed is deleted before use so that it is never reused, and mixed with hardware
//! identifiers so that a cloned card produces different numbers.

use super::console::log;
use super::identity::{hardware_digest, state_dir, write_durably};
use super::sys::{self, Seed};
use nix::sys::signal::SigSet;
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

const FILE: &str = "seed";
/// The kernel needs less than a second to collect jitter entropy.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// Feeds the saved seed to the kernel, triggers entropy collection and saves a seed for the next
/// boot. Runs in the background and does not block the boot.
pub fn gather() {
    let run = || {
        // Signals must go to PID 1's main loop.
        let _ = SigSet::all().thread_block();
        if let Some(seed) = take(&state_dir().join(FILE)) {
            let mixed = Sha256::new().chain_update(seed).chain_update(hardware_digest()).finalize();
            if let Err(error) = sys::add_entropy(&mixed.into()) {
                log(&format!("failed to use the saved random seed: {error}"));
            }
        }
        let (ready, receiver) = channel();
        let warning_thread = thread::Builder::new().stack_size(64 << 10).spawn(move || {
            if receiver.recv_timeout(WARN_AFTER) == Err(RecvTimeoutError::Timeout) {
                log("waiting for entropy: this CPU has no random number generator");
            }
        });
        save_seed(true);
        let _ = ready.send(());
        if let Ok(warning_thread) = warning_thread {
            let _ = warning_thread.join();
        }
    };
    if let Err(error) = thread::Builder::new().stack_size(64 << 10).spawn(run) {
        log(&format!("failed to start entropy collection: {error}"));
    }
}

/// Saves a seed for the next boot. With `wait`, blocks until the kernel has entropy. Otherwise,
/// saves a seed only if entropy is available now.
pub fn save_seed(wait: bool) {
    let path = state_dir().join(FILE);
    let result = sys::random(wait).and_then(|seed| {
        fs::create_dir_all(state_dir())?;
        write_durably(&path, &seed)
    });
    if let Err(error) = result {
        log(&format!("{}: {error}", path.display()));
    }
}

/// Reads and deletes the saved seed. A seed that cannot be deleted is discarded, because it could
/// be reused.
fn take(path: &Path) -> Option<Seed> {
    let seed = fs::read(path).ok()?;
    let removed = fs::remove_file(path)
        .and_then(|()| File::open(path.parent().ok_or(io::ErrorKind::NotFound)?)?.sync_all());
    removed.ok()?;
    seed.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_used_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        assert_eq!(take(&path), None);
        let seed = sys::random(true).unwrap();
        assert_ne!(seed, sys::random(false).unwrap());
        fs::write(&path, seed).unwrap();
        assert_eq!(take(&path), Some(seed));
        assert_eq!(take(&path), None);
        fs::write(&path, b"half").unwrap();
        assert_eq!(take(&path), None);
        assert!(!path.exists());
    }
}
