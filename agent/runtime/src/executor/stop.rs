//! Stops a container: sends the stop signal, waits for the grace period, then sends SIGKILL. Skips
//! the rest of the grace period once no process that handles the signal is left.

use super::{signal_handlers, signals};
use crate::runtime::cgroup::TaskCgroup;
use crate::runtime::process;
use bramble_protocol::executor::ProcessKey;
use std::time::{Duration, Instant};

/// Poll interval for the processes that handle the signal.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A stop in progress.
pub struct Stop {
    deadline: Instant,
    /// Processes that handle the signal. Once they have all exited, the rest are killed.
    awaited: Vec<ProcessKey>,
    killed: bool,
}

/// The container to stop and the signal to send.
pub struct Target<'a> {
    pub cgroup: &'a TaskCgroup<'a>,
    pub init: ProcessKey,
    /// Signal every process (command tasks), not only init (image tasks).
    pub all: bool,
    /// With 0, no signal is sent and the container has the whole grace period.
    pub signal: i32,
}

impl Stop {
    /// Sends the stop signal and gives the container `grace` to exit.
    pub fn begin(target: &Target<'_>, grace: Duration) -> Self {
        if target.signal == 0 {
            let awaited = vec![target.init];
            return Self { deadline: deadline_after(grace), awaited, killed: false };
        }
        let recipients = if target.all { target.cgroup.processes() } else { vec![target.init.pid] };
        let awaited = signal_handlers::find(&recipients, target.signal, grace / 2);
        // If no process handles the signal, skip it and send only SIGKILL. Otherwise a shell that
        // briefly outlived its child would run its next command.
        if !awaited.is_empty() {
            recipients.into_iter().for_each(|pid| signals::send(pid, target.signal));
        }
        let mut stop = Self { deadline: deadline_after(grace), awaited, killed: false };
        stop.poll(target);
        stop
    }

    /// Shortens the grace period; never lengthens it.
    pub fn shorten(&mut self, target: &Target<'_>, grace: Duration) {
        self.deadline = self.deadline.min(deadline_after(grace));
        self.poll(target);
    }

    /// Kills the container if the grace period has expired or no process that handles the signal is
    /// left.
    pub fn poll(&mut self, target: &Target<'_>) {
        if self.killed {
            return;
        }
        let expired = Instant::now() >= self.deadline;
        if expired || !self.awaited.iter().any(|key| process::is_alive(*key)) {
            // No need to wait here: the event loop detects init's exit and drains the output.
            let _gone = process::kill(target.init);
            target.cgroup.kill_once();
            self.killed = true;
        }
    }

    /// Returns the time until the next [`Stop::poll`], or `None` once the container has been
    /// killed.
    pub fn next_poll(&self) -> Option<Duration> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        (!self.killed).then(|| remaining.min(POLL_INTERVAL))
    }
}

fn deadline_after(grace: Duration) -> Instant {
    // Cap the grace period so that the deadline cannot overflow the clock.
    const GRACE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
    Instant::now() + grace.min(GRACE_MAX)
}
