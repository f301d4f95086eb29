//! Tells systemd or `bramble-init` that the node is alive, so that they can restart a hung one.
//!
//! The protocol is that of sd_notify(3). A node that waits for a slow disk is alive: a restart would
//! only add to the disk's load.

use anyhow::{Context, Result};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

/// The number of checks in each period of the supervisor's watchdog.
const CHECKS_PER_TIMEOUT: u32 = 12;

/// Starts reporting if the supervisor has asked for it.
pub fn start(runtime: &Handle) -> Result<()> {
    let timeout = std::env::var("WATCHDOG_USEC").ok().and_then(|micros| micros.parse().ok());
    let (Some(path), Some(timeout)) = (std::env::var_os("NOTIFY_SOCKET"), timeout) else {
        return Ok(());
    };
    let socket = UnixDatagram::unbound().context("failed to create the watchdog's socket")?;
    let (runtime, interval) =
        (runtime.clone(), Duration::from_micros(timeout) / CHECKS_PER_TIMEOUT);
    let report = move || {
        let mut probe = Probe::default();
        loop {
            if probe.has_run(&runtime) || is_waiting_for_disk() {
                // The supervisor may be restarting, and gets the next message.
                let _ = socket.send_to(b"WATCHDOG=1", &path);
            }
            std::thread::sleep(interval);
        }
    };
    let thread = std::thread::Builder::new().name("watchdog".into()).stack_size(128 << 10);
    thread.spawn(report).map(drop).context("failed to start the watchdog's thread")
}

/// Whether a task that was given to the runtime is still waiting for a worker.
#[derive(Default)]
struct Probe(Arc<AtomicBool>);

impl Probe {
    /// Returns whether the previous task has run, and then starts another.
    fn has_run(&mut self, runtime: &Handle) -> bool {
        if self.0.swap(true, Ordering::Relaxed) {
            return false;
        }
        let is_pending = self.0.clone();
        runtime.spawn(async move { is_pending.store(false, Ordering::Relaxed) });
        true
    }
}

/// Returns whether any thread is in uninterruptible sleep.
fn is_waiting_for_disk() -> bool {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let mut stats =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
    stats.any(|stat| stat.rsplit_once(") ").is_some_and(|(_, state)| state.starts_with('D')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_runtime_that_runs_no_tasks_is_not_alive() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut probe = Probe::default();
        assert!(probe.has_run(runtime.handle()));
        assert!(!probe.has_run(runtime.handle()));
        runtime.block_on(async { tokio::spawn(async {}).await.unwrap() });
        assert!(probe.has_run(runtime.handle()));
    }
}
