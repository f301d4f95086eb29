//! Identifies processes by pid and start time, reads `/proc/<pid>` and sends signals through
//! pidfds. Must never signal a bare pid, which may have been reused.

use bramble_protocol::executor::ProcessKey;
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::time::{Duration, Instant};

/// Index of the start time (field 22 in proc(5)) among the fields of `/proc/<pid>/stat` that follow
/// the command's closing parenthesis. The state is at index 0.
const START_TICKS_AFTER_NAME: usize = 19;

/// Reads a process's key; `None` when it does not exist or is a zombie.
pub fn key_of(pid: i32) -> Option<ProcessKey> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    parse_stat(&stat).map(|start_ticks| ProcessKey { pid, start_ticks })
}

/// Returns whether this exact process is still running. A zombie counts as exited.
pub fn is_alive(key: ProcessKey) -> bool {
    key_of(key.pid) == Some(key)
}

/// Returns the fields of a running process's `stat` file, from its state on.
pub(super) fn stat_fields(pid: i32) -> Option<Vec<String>> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    Some(fields_if_running(&stat)?.map(str::to_string).collect())
}

fn parse_stat(stat: &str) -> Option<u64> {
    fields_if_running(stat)?.nth(START_TICKS_AFTER_NAME)?.parse().ok()
}

fn fields_if_running(stat: &str) -> Option<impl Iterator<Item = &str>> {
    // The name may contain spaces and parentheses, so split at the last parenthesis.
    let (_, rest) = stat.rsplit_once(')')?;
    let fields = rest.split_ascii_whitespace();
    let state = fields.clone().next()?;
    (!matches!(state, "Z" | "X" | "x")).then_some(fields)
}

/// Opens a pidfd for this exact process. Returns `None` if it has exited.
pub fn open_pidfd(key: ProcessKey) -> Option<OwnedFd> {
    // SAFETY: pidfd_open takes two integers and returns a new descriptor or -1.
    #[allow(unsafe_code)]
    let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, key.pid, 0) };
    if fd < 0 {
        return None;
    }
    // SAFETY: the kernel just gave us this descriptor (close-on-exec), nobody else owns it.
    #[allow(unsafe_code)]
    let fd = unsafe { OwnedFd::from_raw_fd(fd as i32) };
    // Check after opening, since from then on the descriptor cannot refer to another process.
    is_alive(key).then_some(fd)
}

/// Sends SIGKILL to this exact process. Succeeds if it has already exited.
///
/// # Errors
/// The system call fails with an error other than ESRCH.
pub fn kill(key: ProcessKey) -> io::Result<()> {
    let Some(fd) = open_pidfd(key) else { return Ok(()) };
    // SAFETY: pidfd_send_signal reads no memory when its third argument is null.
    #[allow(unsafe_code)]
    let sent = unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            fd.as_raw_fd(),
            libc::SIGKILL,
            std::ptr::null::<libc::siginfo_t>(),
            0,
        )
    };
    match (sent, io::Error::last_os_error()) {
        (0, _) => Ok(()),
        (_, error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
        (_, failure) => Err(failure),
    }
}

/// Blocks until the process exits. Returns false if `limit` elapses first.
pub fn wait_for_exit(key: ProcessKey, limit: Duration) -> bool {
    let Some(fd) = open_pidfd(key) else { return true };
    let mut poll = [nix::poll::PollFd::new(fd.as_fd(), nix::poll::PollFlags::POLLIN)];
    let deadline = Instant::now() + limit;
    loop {
        let remaining_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
        match nix::poll::poll(&mut poll, u16::try_from(remaining_ms).unwrap_or(u16::MAX)) {
            // Interrupted by a signal, possibly SIGCHLD from the awaited process.
            Err(nix::Error::EINTR) => {}
            result => return matches!(result, Ok(n) if n > 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_survives_hostile_names() {
        let tail = "S 1 1 1 0 -1 4 0 0 0 0 0 0 0 0 20 0 1 0 4242 1 2 3";
        assert_eq!(parse_stat(&format!("7 (a) b) {tail}")), Some(4242));
        assert_eq!(parse_stat(&format!("7 (x) {}", tail.replacen('S', "Z", 1))), None);
        assert_eq!(parse_stat("nonsense"), None);
    }

    #[test]
    fn keys_tell_processes_apart() {
        let self_key = key_of(std::process::id() as i32).expect("this process runs");
        assert!(is_alive(self_key));
        let imposter = ProcessKey { start_ticks: self_key.start_ticks + 1, ..self_key };
        assert!(!is_alive(imposter));
        assert!(open_pidfd(imposter).is_none());
        kill(imposter).expect("an imposter is not signalled");
    }
}
