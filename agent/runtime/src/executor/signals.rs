//! Sends and reports signals by number. nix's `Signal` cannot represent the real-time signals, with
//! which systemd images are stopped.

use rustix::process::WaitStatus;

/// Added to a signal's number to make an exit code, as shells do.
const SIGNAL_CODE_BASE: i32 = 128;

/// Sends a signal to a process, which may have exited.
pub fn send(pid: i32, signal: i32) {
    // SAFETY: kill(2) takes two integers.
    #[allow(unsafe_code)]
    unsafe {
        libc::kill(pid, signal);
    }
}

/// Returns the exit code of a process, or `None` if it has only stopped or continued.
pub fn exit_code(status: WaitStatus) -> Option<i32> {
    status.exit_status().or(status.terminating_signal().map(|signal| SIGNAL_CODE_BASE + signal))
}

/// Reaps the children that have exited, and returns the exit code of `child` if it is one of them.
pub fn reap(child: i32) -> Option<i32> {
    let mut code = None;
    while let Ok(Some((pid, status))) = rustix::process::wait(rustix::process::WaitOptions::NOHANG)
    {
        code = exit_code(status).filter(|_| pid.as_raw_nonzero().get() == child).or(code);
    }
    code
}
