//! The harness: real `bramble` processes, each in a network namespace and directories of its own.
//!
//! Nodes leave nothing on the host: a dropped node stops, removes its resources, and prints any
//! leftovers. Tests always wait for an observable condition, with a timeout.

mod agent_login;
mod binary;
mod disk;
mod doctor;
pub mod history;
mod image;
mod installed;
mod joined;
pub mod lab;
mod leftovers;
mod namespace;
mod node;
mod process;
mod registry;
mod response;
mod restic;
pub mod runner;
mod scheduler;
mod stalling_registry;
mod volumes;
mod wire;

pub use binary::{bramble, previous_release, repository_path};
pub use bramble_skip::{require_programs, require_root, skip};
pub use bramble_test_macros::e2e;
pub use disk::Disk;
pub use image::{BusyboxImage, host_architecture, sha256};
pub use installed::Client;
pub use joined::{JoinedAgent, is_connected};
pub use leftovers::Leftovers;
pub use node::{Node, NodeBuilder};
pub use process::{alive, cgroup_processes, is_zombie, processes_with_argument};
pub use registry::{Protection, RunningRegistry, Server, require_registry, skopeo_copy, succeed};
pub use response::Response;
pub use restic::{ResticServer, default_restic_image, restic, restic_image};
pub use scheduler::{Scheduler, shell_task};
pub use stalling_registry::start_stalling_registry;
pub use volumes::{require_btrfs, volume_app};
pub use wire::{RequestError, request};

use std::time::{Duration, Instant};

/// Timeout for anything that tests expect. It is generous because the host may be slow, shared or
/// emulated.
pub const EVENTUALLY_TIMEOUT: Duration = Duration::from_secs(180);
/// How long tests check that something does not happen.
pub const OBSERVATION_PERIOD: Duration = Duration::from_secs(3);
/// The interval between such checks.
const OBSERVATION_INTERVAL: Duration = Duration::from_millis(50);
/// Bounds of the poll interval.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The poll interval of a wait grows with its duration, by this fraction of it.
const POLL_BACKOFF_DIVISOR: u32 = 10;

/// Sleeps twice as long as the check that began at `poll_start` took, and at least for `minimum`, so
/// that polling does not starve the nodes. The maximum covers checks that were slow only because
/// they got no response.
fn pause(poll_start: Instant, minimum: Duration) {
    let interval = minimum.max(poll_start.elapsed() * 2);
    std::thread::sleep(interval.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
}

/// Repeat a check until `poll` returns a value; panics with `description` if there is none within
/// [`EVENTUALLY_TIMEOUT`].
pub fn eventually<T>(description: &str, poll: impl FnMut() -> Option<T>) -> T {
    within(EVENTUALLY_TIMEOUT, description, poll)
}

/// Like [`eventually`], with its own time limit.
pub fn within<T>(timeout: Duration, description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        let poll_start = Instant::now();
        if let Some(value) = poll() {
            return value;
        }
        assert!(start.elapsed() < timeout, "not seen within {timeout:?}: {description}");
        pause(poll_start, start.elapsed() / POLL_BACKOFF_DIVISOR);
    }
}

/// Asserts that `condition` holds for the whole of `time`. Use it to check that something does not
/// happen, for which there is no event to wait on.
pub fn throughout(time: Duration, description: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while start.elapsed() < time {
        let poll_start = Instant::now();
        assert!(condition(), "violated after {:?}: {description}", start.elapsed());
        pause(poll_start, OBSERVATION_INTERVAL);
    }
}
