//! The node's logs. They are kept in memory, and saved only at a failure and at shutdown.

use super::console::{self, log};
use super::identity::{state_dir, write_durably};
use super::process::{run, spawn_thread};
use super::service::LOG_DIR;
use nix::mount::{MsFlags, mount};
use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const FAILURE_FILE: &str = "failure.log";
const SHUTDOWN_FILE: &str = "shutdown.log";
/// How much of the end of bramble's log, and of the kernel's, is included.
const BRAMBLE_BYTES: usize = 64 << 10;
const KERNEL_BYTES: usize = 16 << 10;
/// A crash loop must not wear out the card.
const SAVE_INTERVAL_MIN: Duration = Duration::from_secs(10 * 60);
/// Where the kernel offers what it saved in the firmware during a panic.
const PSTORE_DIR: &str = "/sys/fs/pstore";

/// Returns the end of the logs of PID 1, bramble and the kernel.
pub fn current() -> String {
    let read = |name: &str| fs::read(format!("{LOG_DIR}/{name}")).unwrap_or_default();
    let bramble = [read("bramble.log.1"), read("bramble.log")].concat();
    format!(
        "--- kernel ---\n{}--- init ---\n{}--- bramble ---\n{}",
        last_lines(&run("dmesg", &[]).output, KERNEL_BYTES),
        console::history(),
        last_lines(&String::from_utf8_lossy(&bramble), BRAMBLE_BYTES),
    )
}

/// Returns the logs that were saved at the last shutdown and the last failure.
pub fn saved() -> String {
    let files = [SHUTDOWN_FILE, FAILURE_FILE].map(|name| fs::read(state_dir().join(name)));
    String::from_utf8_lossy(&files.into_iter().flatten().flatten().collect::<Vec<_>>()).into_owned()
}

/// Saves the logs in the background, unless a failure was saved recently.
pub fn save_failure(reason: String) {
    static SAVED_AT: Mutex<Option<Instant>> = Mutex::new(None);
    let mut saved_at = SAVED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    if saved_at.is_none_or(|at| at.elapsed() > SAVE_INTERVAL_MIN) {
        *saved_at = Some(Instant::now());
        let _ = spawn_thread(move || {
            save(FAILURE_FILE, &reason, &current());
        });
    }
}

/// Saves the logs of a boot that is ending. `failure` is the reason, unless a user has asked for it.
pub fn save_shutdown(failure: Option<&str>) {
    let file = if failure.is_some() { FAILURE_FILE } else { SHUTDOWN_FILE };
    save(file, failure.unwrap_or("shutdown"), &current());
}

/// Moves the kernel's log of a panic from the firmware to the disk.
pub fn collect_panic() {
    let _ = mount(Some("pstore"), PSTORE_DIR, Some("pstore"), MsFlags::empty(), None::<&str>);
    let entries = fs::read_dir(PSTORE_DIR).into_iter().flatten().flatten();
    let mut parts: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    // The first part has the last lines.
    parts.sort_by(|a, b| b.cmp(a));
    let bytes: Vec<u8> = parts.iter().flat_map(fs::read).flatten().collect();
    let text = String::from_utf8_lossy(&bytes);
    let reason = "kernel panic before this boot";
    if !parts.is_empty() && save(FAILURE_FILE, reason, last_lines(&text, BRAMBLE_BYTES)) {
        for part in parts {
            let _ = fs::remove_file(part);
        }
    }
}

fn save(name: &str, reason: &str, logs: &str) -> bool {
    let date = run("date -u '+%F %T UTC'", &[]).output;
    let text = format!("=== {}: {reason} ===\n{logs}", date.trim());
    let saved = write_durably(&state_dir().join(name), text.as_bytes());
    saved.map_err(|error| log(&format!("failed to save {name}: {error}"))).is_ok()
}

fn last_lines(text: &str, bytes_max: usize) -> &str {
    let Some(excess) = text.len().checked_sub(bytes_max + 1) else { return text };
    let line_end = text.as_bytes()[excess..].iter().position(|byte| *byte == b'\n');
    line_end.map_or("", |at| &text[excess + at + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_cut_between_lines() {
        for (bytes_max, expected) in [(9, "äö\nend\n"), (8, "end\n"), (4, "end\n"), (3, "")] {
            assert_eq!(last_lines("äö\nend\n", bytes_max), expected);
        }
    }
}
