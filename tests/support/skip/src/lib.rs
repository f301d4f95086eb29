//! Skips a test that cannot run on this host.
//!
//! Rust's test harness cannot skip a test once it has started, and a test that returns early counts
//! as passed. These functions panic instead, with a message that the runner of `make test` reports
//! as a skip. A unit test that calls them also needs an `ignore` attribute with the reason, so that
//! plain `cargo test` passes on any host.

use std::fmt::Display;
use std::path::PathBuf;

/// The start of the output line that gives the reason for a skip.
pub const MARKER: &str = "SKIPPED: ";

/// Ends the current test as skipped.
#[track_caller]
pub fn skip(reason: impl Display) -> ! {
    panic!("{MARKER}{reason}")
}

/// Whether this process is root with the privileges that containers need. Root in an ordinary
/// container lacks them.
pub fn is_root() -> bool {
    const NET_ADMIN_AND_SYS_ADMIN: u64 = 1 << 12 | 1 << 21;
    let read =
        |name: &str| std::fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default();
    let status = read("status");
    let capabilities = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let capabilities = capabilities.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    let mounts = read("mounts");
    capabilities.is_some_and(|mask| mask & NET_ADMIN_AND_SYS_ADMIN == NET_ADMIN_AND_SYS_ADMIN)
        && read("uid_map").contains(&u32::MAX.to_string())
        && (mounts.contains(" cgroup rw") || mounts.contains(" cgroup2 rw"))
}

/// Skips the test unless it runs as [root](is_root).
#[track_caller]
pub fn require_root() {
    if !is_root() {
        skip("needs root on a host or in a privileged container");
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
