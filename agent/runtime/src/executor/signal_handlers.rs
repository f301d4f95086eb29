//! Finds the processes that would handle a signal, from their files in `/proc`.
//!
//! A process handles a signal if it catches it, blocks it to read it from a signalfd, or waits for it
//! with `sigwait`, as tini does. One look at the signal mask can mislead in both directions: a shell
//! blocks all signals while it forks, and `sigwait` unblocks its signals until the process runs again.

use crate::runtime::process;
use bramble_protocol::executor::ProcessKey;
use std::fs;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The executor serves nothing else meanwhile, so this must be well within a lease's margin.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// A process that has used this many clock ticks of CPU time has left any brief state.
const BUSY_TICKS: u64 = 2;
/// Index of `utime`, which `stime` follows, among the fields of `stat` after the command.
const USER_TICKS_AFTER_NAME: usize = 11;
/// The field of `status` that counts how often the process has gone to sleep.
const SLEEP_COUNT: &str = "voluntary_ctxt_switches:";

/// One observation of a process.
#[derive(Clone, Debug)]
struct Sample {
    /// The state's letter in proc(5).
    state: char,
    is_caught: bool,
    is_blocked: bool,
    /// The kernel function in which the process sleeps, if that is known.
    wait_channel: Option<String>,
    cpu_ticks: u64,
}

impl Sample {
    /// Returns `None` if the process has exited.
    fn read(pid: i32, signal: i32) -> Option<Self> {
        let read = |name: &str| {
            let bytes = fs::read(format!("/proc/{pid}/{name}")).ok()?;
            Some(String::from_utf8_lossy(&bytes).into_owned())
        };
        let (status, stat) = (read("status")?, read("stat")?);
        let (wait_channel, later_status) = (read("wchan"), read("status")?);
        let is_same_sleep = field(&status, SLEEP_COUNT) == field(&later_status, SLEEP_COUNT);
        let bit = 1u64 << (signal - 1);
        let in_mask = |name| Some(u64::from_str_radix(field(&status, name)?, 16).ok()? & bit != 0);
        let ticks = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(USER_TICKS_AFTER_NAME);
        Some(Self {
            state: field(&status, "State:")?.chars().next()?,
            is_caught: in_mask("SigCgt:")?,
            is_blocked: in_mask("SigBlk:")?,
            wait_channel: wait_channel.filter(|name| is_same_sleep && name != "0"),
            cpu_ticks: ticks.take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum(),
        })
    }

    /// Returns whether the process handles the signal, or `None` if it must be observed again.
    fn handles(&self, first_cpu_ticks: u64) -> Option<bool> {
        match self.state {
            _ if self.is_caught => Some(true),
            'S' if self.is_blocked => Some(true),
            'S' => self.wait_channel.as_ref().map(|name| name.contains("sigtimedwait")),
            'R' => (self.cpu_ticks >= first_cpu_ticks + BUSY_TICKS).then_some(self.is_blocked),
            // The parent of a `vfork` sleeps uninterruptibly.
            'D' if self.is_blocked => None,
            _ => Some(self.is_blocked),
        }
    }
}

fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// Returns the processes in `pids` that handle `signal`, and those for which that is still unknown
/// after `patience`.
pub fn find(pids: &[i32], signal: i32, patience: Duration) -> Vec<ProcessKey> {
    let deadline = Instant::now() + patience.min(WAIT_MAX);
    let handles = |pid: &i32| {
        let mut first_cpu_ticks = None;
        while let Some(sample) = Sample::read(*pid, signal) {
            match sample.handles(*first_cpu_ticks.get_or_insert(sample.cpu_ticks)) {
                Some(handles) => return handles,
                None if Instant::now() >= deadline => return true,
                None => std::thread::sleep(POLL_INTERVAL),
            }
        }
        false
    };
    pids.iter().copied().filter(handles).filter_map(process::key_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brief_state_decides_nothing() {
        for (case, state, is_blocked, wait_channel, cpu_ticks, expected) in [
            ("a shell that waits for its child", 'S', false, Some("do_wait"), 0, Some(false)),
            ("a shell in vfork", 'D', true, Some("kernel_clone"), 0, None),
            ("its child, waiting for a CPU", 'R', true, None, 1, None),
            ("tini", 'S', false, Some("do_sigtimedwait.isra.0"), 0, Some(true)),
            ("tini, while it is woken", 'S', false, None, 0, None),
            ("tini, waiting for a CPU", 'R', false, None, 0, None),
            ("a reader of a signalfd", 'S', true, Some("ep_poll"), 0, Some(true)),
            ("a busy reader of a signalfd", 'R', true, None, BUSY_TICKS, Some(true)),
            ("a busy loop", 'R', false, None, BUSY_TICKS, Some(false)),
            ("a reader of a slow disk", 'D', false, Some("folio_wait_bit"), 0, Some(false)),
        ] {
            let wait_channel = wait_channel.map(String::from);
            let sample = Sample { state, is_caught: false, is_blocked, wait_channel, cpu_ticks };
            assert_eq!(sample.handles(0), expected, "{case}");
            assert_eq!(Sample { is_caught: true, ..sample }.handles(0), Some(true), "{case}");
        }
    }
}
