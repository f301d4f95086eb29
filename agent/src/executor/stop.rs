//! Stops a container: sends the stop signal, waits for the grace period, then sends SIGKILL. Skips
//! the rest of the grace period once no process that handles the signal is left.

use crate::runtime::cgroup::TaskCgroup;
use crate::runtime::process::{self, SignalHandling};
use bramble_protocol::executor::ProcessKey;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Interval of checking the processes that handle the signal.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often a process that only blocks the signal is checked before it counts as handling it.
const BLOCKED_CHECKS: u32 = 4;
/// Interval between of these checks.
const BLOCKED_CHECK_INTERVAL: Duration = Duration::from_millis(3);

/// A stop in progress.
pub struct Stop {
    deadline: Instant,
    /// Processes that handle the signal; once all are gone, the rest is killed.
    awaited: Vec<ProcessKey>,
    killed: bool,
}

/// The container to stop and the signal to send.
pub struct Target<'a> {
    pub cgroup: &'a TaskCgroup<'a>,
    pub init: ProcessKey,
    /// Signal every process (command tasks), not only init (image tasks).
    pub all: bool,
    pub signal: i32,
}

impl Stop {
    /// Sends the stop signal and gives the container `grace` to exit.
    pub fn begin(target: &Target<'_>, grace: Duration) -> Self {
        let asked = match target.all {
            true => target.cgroup.processes(),
            false => vec![target.init.pid],
        };
        let awaited = handlers(&asked, target.signal);
        // If no process handles the signal, SIGKILL follows at once; a shell that outlived its
        // child for a moment would run its next command.
        if let (Ok(signal), false) = (Signal::try_from(target.signal), awaited.is_empty()) {
            for pid in asked {
                let _gone = kill(Pid::from_raw(pid), signal);
            }
        }
        let mut stop = Self { deadline: after(grace), awaited, killed: false };
        stop.poll(target);
        stop
    }

    /// Shortens the grace period; never lengthens it.
    pub fn shorten(&mut self, target: &Target<'_>, grace: Duration) {
        self.deadline = self.deadline.min(after(grace));
        self.poll(target);
    }

    /// Kills the container if the grace period has expired or no process that handles the signal is
    /// left.
    pub fn poll(&mut self, target: &Target<'_>) {
        if self.killed {
            return;
        }
        let over = Instant::now() >= self.deadline;
        if over || !self.awaited.iter().any(|key| process::is_alive(*key)) {
            // This does not wait: the loop notices that init ended, and reads the remaining output.
            let _gone = process::kill(target.init);
            target.cgroup.kill_once();
            self.killed = true;
        }
    }

    /// Time until [`Stop::poll`] is due; `None` once everything was killed.
    pub fn next_poll(&self) -> Option<Duration> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        (!self.killed).then(|| left.min(POLL_INTERVAL))
    }
}

/// Those of `pids` that handle `signal`. A process that only blocks it must do so at every check: a
/// shell blocks all signals for a moment while it forks, and cannot use a grace period.
fn handlers(pids: &[i32], signal: i32) -> Vec<ProcessKey> {
    let handled = |pid: &i32| process::handling(*pid, signal);
    let mut found: Vec<i32> =
        pids.iter().copied().filter(|p| handled(p) != SignalHandling::Unhandled).collect();
    for _ in 1..BLOCKED_CHECKS {
        if found.iter().all(|pid| handled(pid) == SignalHandling::Caught) {
            break;
        }
        sleep(BLOCKED_CHECK_INTERVAL);
        found.retain(|pid| handled(pid) != SignalHandling::Unhandled);
    }
    found.into_iter().filter_map(process::key_of).collect()
}

fn after(grace: Duration) -> Instant {
    // A grace longer than the clock can represent means "a very long time".
    const FAR: Duration = Duration::from_secs(365 * 24 * 3600);
    Instant::now() + grace.min(FAR)
}
