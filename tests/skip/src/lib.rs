//! Skips a test that cannot run on this host.
//!
//! Rust's test harness cannot skip a test once it has started, and a test that returns early counts
//! as passed. These functions panic instead, with a message that the runner of `make test` reports
//! as a skip. A unit test that calls them also needs an `ignore` attribute with the reason, so that
//! plain `cargo test` passes on any host.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// The start of the output line that gives the reason for a skip.
pub const MARKER: &str = "SKIPPED: ";

/// Ends the current test as skipped.
#[track_caller]
pub fn skip(reason: impl Display) -> ! {
    panic!("{MARKER}{reason}")
}

/// Whether the effective user is root.
pub fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// Skips the test unless it runs as root.
#[track_caller]
pub fn require_root() {
    if !is_root() {
        skip("needs root");
    }
}

/// Skips the test unless all of these programs are in `PATH`.
#[track_caller]
pub fn require_programs(programs: &[&str]) {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories: Vec<PathBuf> = std::env::split_paths(&path).collect();
    let is_missing = |name: &&str| !directories.iter().any(|dir| dir.join(name).exists());
    let missing: Vec<&str> = programs.iter().copied().filter(is_missing).collect();
    if !missing.is_empty() {
        skip(format_args!("needs {}", missing.join(", ")));
    }
}
