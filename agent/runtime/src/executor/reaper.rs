//! PID 1 for a container whose command does not reap orphans (`docker run --init`). It reaps
//! orphans, forwards signals and exits with the command's exit code.

use super::signals;
use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use nix::unistd::{ForkResult, Pid, fork};

/// Forks. The child returns and runs the command; the parent becomes the reaper and never returns.
///
/// # Errors
/// The container is not allowed to create another process.
pub fn fork_reaper(exit: fn(i32) -> !) -> nix::Result<()> {
    let all = SigSet::all();
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&all), None)?;
    // SAFETY: this process has one thread, and the child goes on to execve.
    #[allow(unsafe_code)]
    match unsafe { fork() }? {
        ForkResult::Child => sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None),
        ForkResult::Parent { child } => {
            drop_capabilities();
            exit(reap(child, &all))
        }
    }
}

/// Drops all capabilities except `CAP_KILL`, which the reaper needs to signal any user's processes.
fn drop_capabilities() {
    const VERSION_3: u32 = 0x2008_0522;
    const KILL: u32 = 1 << 5;
    let header: [u32; 2] = [VERSION_3, 0];
    let sets: [u32; 6] = [KILL, KILL, 0, 0, 0, 0];
    // SAFETY: the kernel reads both arrays, which have the layout of capset(2), during the call. If
    // the call fails, the process has no capabilities to drop.
    #[allow(unsafe_code)]
    unsafe {
        libc::syscall(libc::SYS_capset, header.as_ptr(), sets.as_ptr());
    }
}

fn reap(child: Pid, all: &SigSet) -> i32 {
    loop {
        // SAFETY: the set outlives the call, and the kernel accepts a null pointer for the details.
        #[allow(unsafe_code)]
        let signal = unsafe { libc::sigwaitinfo(all.as_ref(), std::ptr::null_mut()) };
        if signal > 0 && signal != libc::SIGCHLD {
            signals::send(child.as_raw(), signal);
        }
        if let Some(code) = signals::reap(child.as_raw()) {
            return code;
        }
    }
}
