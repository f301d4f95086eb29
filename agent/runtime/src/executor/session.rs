//! Process setup for the executor: session, signals, standard streams and mount namespace. Changes
//! process-wide state, and runs once before anything else.

use super::error::ExecutorError;
use crate::runtime::process;
use bramble_protocol::codec;
use bramble_protocol::executor::{LOG_FILE, PID_FILE};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigHandler, SigSet, Signal, signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use rustix::process::{getpriority_process, setpriority_process};
use std::fs;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

/// Maximum number of polls for exited children, about one second in total.
const REAP_TRIES_MAX: u32 = 500;
/// Interval between checks.
const REAP_POLL_INTERVAL: Duration = Duration::from_millis(2);

fn step(step: &'static str) -> impl Fn(nix::Error) -> ExecutorError {
    move |source| ExecutorError::Process { step, source }
}

/// Detaches from the terminal and sets up signal handling. Returns a signalfd for SIGCHLD and
/// SIGTERM.
///
/// # Errors
/// A signal system call fails, which does not happen on a healthy host.
pub fn begin() -> Result<SignalFd, ExecutorError> {
    // Fails only for a group leader, which has no terminal here.
    let _leader = nix::unistd::setsid();
    // The process is started through /proc/self/exe and would otherwise be listed as `exe`.
    let _cosmetic = nix::sys::prctl::set_name(c"bramble-exec");
    const IGNORED: [Signal; 7] = [
        Signal::SIGINT,
        Signal::SIGHUP,
        Signal::SIGQUIT,
        Signal::SIGTSTP,
        Signal::SIGTTIN,
        Signal::SIGTTOU,
        Signal::SIGPIPE,
    ];
    for ignored in IGNORED {
        // SAFETY: ignoring installs no handler; this process has one thread.
        #[allow(unsafe_code)]
        unsafe { signal(ignored, SigHandler::SigIgn) }
            .map_err(step("failed to ignore a signal"))?;
    }
    let mut mask = SigSet::empty();
    mask.add(Signal::SIGCHLD);
    mask.add(Signal::SIGTERM);
    mask.thread_block().map_err(step("failed to block signals"))?;
    SignalFd::with_flags(&mask, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)
        .map_err(step("failed to create a signalfd"))
}

/// Lowers the priority of this process while it creates a container, and returns the previous nice
/// value. The autogroup covers hosts that schedule by session, and the nice value covers a service
/// with its own CPU cgroup.
pub fn lower_priority() -> Option<i32> {
    const BACKGROUND_NICE: i32 = 10;
    let _absent = fs::write("/proc/self/autogroup", BACKGROUND_NICE.to_string());
    let previous = getpriority_process(None).ok()?;
    setpriority_process(None, previous.max(BACKGROUND_NICE)).ok().map(|()| previous)
}

/// Restores the nice value of this process and of the container's init, which inherited it. From
/// here on, the container's cgroup determines its share of the CPU.
pub fn restore_priority(nice: i32, init_pid: i32) {
    for process in [None, rustix::process::Pid::from_raw(init_pid)] {
        let _exited = setpriority_process(process, nice);
    }
}

/// Drops supplementary groups. libcontainer keeps the caller's groups when a container specifies
/// none, and root in a shell is often a member of `docker` or `sudo`.
///
/// # Errors
/// The process is not root.
pub fn drop_groups() -> Result<(), ExecutorError> {
    nix::unistd::setgroups(&[]).map_err(step("failed to drop supplementary groups"))
}

/// Writes this process's key to the PID file. Must run before any other file is written.
///
/// # Errors
/// The run directory cannot be written.
pub fn write_pid(task_dir: &Path) -> Result<(), ExecutorError> {
    let path = task_dir.join(PID_FILE);
    if let Some(key) = process::key_of(std::process::id() as i32)
        && let Ok(bytes) = codec::to_bytes(&key)
    {
        write_atomically(&path, &bytes)?;
    }
    Ok(())
}

/// Writes a file atomically.
///
/// # Errors
/// The file cannot be written or renamed.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), ExecutorError> {
    let temporary = path.with_extension("new");
    let write = || -> std::io::Result<()> {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(bytes)?;
        fs::rename(&temporary, path)
    };
    write().map_err(|source| ExecutorError::Write { path: path.to_path_buf(), source })
}

/// Redirects stdin and stdout to `/dev/null` and stderr to the task's executor log. Closing stdout
/// also signals to the agent that the socket is ready.
///
/// # Errors
/// `/dev/null` or the run directory cannot be opened.
pub fn redirect_stdio(task_dir: &Path) -> Result<(), ExecutorError> {
    let null_path = Path::new("/dev/null");
    let null = OpenOptions::new().read(true).write(true).open(null_path);
    let null =
        null.map_err(|source| ExecutorError::Read { path: null_path.to_path_buf(), source })?;
    let log_path = task_dir.join(LOG_FILE);
    let log = OpenOptions::new().append(true).create(true).mode(0o600).open(&log_path);
    let log = log.map_err(|source| ExecutorError::Write { path: log_path, source })?;
    let redirect = step("failed to redirect standard streams");
    nix::unistd::dup2_stdin(&null).map_err(&redirect)?;
    nix::unistd::dup2_stderr(&log).map_err(&redirect)?;
    nix::unistd::dup2_stdout(&null).map_err(&redirect)?;
    Ok(())
}

/// Creates a private mount namespace. Its mounts never propagate to the host, but host unmounts
/// propagate into it, so an executor does not keep an unmounted USB disk busy.
///
/// # Errors
/// Fails if the process is not root.
pub fn unshare_mounts() -> Result<(), ExecutorError> {
    unshare(CloneFlags::CLONE_NEWNS).map_err(step("failed to create a mount namespace"))?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)
        .map_err(step("failed to disable mount propagation to the host"))
}

/// Reaps child processes left by a failed container creation. Otherwise they would keep their pid
/// namespace, and so the container, alive until the host's init reaps them.
pub fn reap_children() {
    for _ in 0..REAP_TRIES_MAX {
        match waitpid(None::<Pid>, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => sleep(REAP_POLL_INTERVAL),
            Ok(_) | Err(nix::Error::EINTR) => {}
            Err(_none_left) => return,
        }
    }
}
