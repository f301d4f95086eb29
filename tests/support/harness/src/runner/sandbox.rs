//! Runs one test in its own process, and removes what it leaves behind.
//!
//! As root, an end-to-end test also has its own PID and mount namespaces. It then sees no other
//! test's processes and holds none of their mounts, and its own end with it, however it ends.

use super::job::{Job, Kind};
use crate::leftovers::sweep;
use crate::process::cgroup_names_with_prefix;
use crate::repository_path;
use anyhow::{Context, Result};
use nix::sys::signal::{SigHandler, Signal, killpg, signal};
use nix::unistd::Pid;
use std::fs::File;
use std::io::{Read, Seek};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub const POLL_INTERVAL: Duration = Duration::from_millis(5);
const ID_VARIABLE: &str = "BRAMBLE_TEST_ID";
/// The shell is PID 1 and reaps orphans, as a host's init does.
const IN_NAMESPACES: [&str; 8] =
    ["--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", INIT_SCRIPT, "test"];
/// Killed programs leave shared memory behind. Its names contain PIDs, which repeat in each test.
const INIT_SCRIPT: &str =
    r#"case $TMPDIR in /dev/shm*) ;; *) mount -t tmpfs shm /dev/shm ;; esac && "$@"; exit"#;
/// In this user namespace, a process is `nobody` without capabilities, and owns root's files.
const AS_NOBODY: [&str; 2] = ["--map-user=65534", "--map-group=65534"];

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    Skipped(String),
    Failed(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    Normal,
    /// The test gets only the CPU time that nothing else on the host needs, so it cannot time out.
    Idle,
}

pub struct Outcome {
    pub verdict: Verdict,
    pub output: String,
    pub elapsed: Duration,
    /// The CPU time of the test and of all processes that it started.
    pub cpu: Duration,
}

/// A running test.
pub struct Sandbox {
    pid: Pid,
    pub priority: Priority,
    started: Instant,
    output: File,
    /// The `TMPDIR` of an end-to-end test. Its name is the test's id.
    scratch: Option<TempDir>,
    /// The reason why the runner killed the test.
    killed: Option<String>,
}

/// A name that no other running test has. It is the prefix of the test's cgroups.
pub fn test_id() -> String {
    std::env::var(ID_VARIABLE).unwrap_or_else(|_| format!("bramble-test-{}", std::process::id()))
}

/// Defers Ctrl-C and termination, so that the runner can clean up first.
#[allow(unsafe_code)]
pub fn catch_interrupts() -> Result<()> {
    extern "C" fn handle(_signal: libc::c_int) {
        INTERRUPTED.store(true, Ordering::Relaxed);
    }
    for caught in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        // SAFETY: the handler only stores to an atomic, which is async-signal-safe.
        unsafe { signal(caught, SigHandler::Handler(handle)) }.context("cannot catch signals")?;
    }
    Ok(())
}

pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Whether root can run a program as `nobody`. That needs user namespaces, and a checkout that root owns.
pub fn can_drop_root(program: &Path) -> bool {
    let mut probe = Command::new("unshare");
    probe.args(AS_NOBODY).args(["test", "-O"]).arg(program);
    bramble_skip::is_root() && probe.output().is_ok_and(|output| output.status.success())
}

fn command(job: &Job, priority: Priority) -> Command {
    // The kernel shares CPU time by session, so no test can starve another. The test must exit even
    // if the runner is killed.
    let mut command = Command::new("setsid");
    command.args(["setpriv", "--pdeathsig", "KILL"]);
    if priority == Priority::Idle {
        command.arg(repository_path("tests/idle.sh"));
    }
    match job.kind {
        Kind::EndToEnd | Kind::Simulation if bramble_skip::is_root() => {
            command.arg("unshare").args(IN_NAMESPACES)
        }
        Kind::Unit if job.unprivileged => command.arg("unshare").args(AS_NOBODY),
        Kind::EndToEnd | Kind::Unit | Kind::Simulation => &mut command,
    };
    command.arg(&job.program).args(&job.arguments);
    if let Some(directory) = &job.directory {
        command.current_dir(directory);
    }
    command
}

impl Sandbox {
    pub fn start(job: &Job, priority: Priority) -> Result<Self> {
        let mut command = command(job, priority);
        let output = tempfile::tempfile().context("cannot create a file for the output")?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
        let mut scratch = None;
        if job.kind == Kind::EndToEnd {
            let directory = tempfile::Builder::new().prefix("bramble-test-").tempdir();
            let path = scratch.insert(directory.context("cannot create a directory")?).path();
            command.env("TMPDIR", path).env(ID_VARIABLE, path.file_name().unwrap_or_default());
        }
        let child = command.spawn();
        let pid = child.with_context(|| format!("cannot start {command:?}"))?.id();
        let pid = Pid::from_raw(i32::try_from(pid)?);
        Ok(Self { pid, priority, started: Instant::now(), output, scratch, killed: None })
    }

    /// Returns the outcome once the test has exited. Kills it after `timeout` or an interrupt.
    pub fn poll(&mut self, timeout: Duration) -> Result<Option<Outcome>> {
        let elapsed = self.started.elapsed();
        let Some((status, cpu)) = try_wait(self.pid)? else {
            if is_interrupted() {
                self.kill("interrupted".into());
            } else if elapsed > timeout && self.priority == Priority::Normal {
                self.kill(format!("timed out after {timeout:?}"));
            }
            return Ok(None);
        };
        if let Some(scratch) = self.scratch.take() {
            let id = scratch.path().file_name().unwrap_or_default().to_string_lossy();
            cgroup_names_with_prefix(&id).iter().for_each(|name| sweep(name));
        }
        let mut bytes = Vec::new();
        self.output.rewind()?;
        self.output.read_to_end(&mut bytes)?;
        let output = String::from_utf8_lossy(&bytes).into_owned();
        let verdict = self.killed.take().map_or_else(|| verdict(status, &output), Verdict::Failed);
        Ok(Some(Outcome { verdict, output, elapsed, cpu }))
    }

    /// Kills the test and discards its outcome.
    pub fn cancel(mut self) -> Result<()> {
        while self.poll(Duration::MAX)?.is_none() {
            self.kill("cancelled".into());
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn kill(&mut self, reason: String) {
        // The test may have exited, or have no session yet. The next poll notices either.
        let _ = killpg(self.pid, Signal::SIGKILL);
        self.killed.get_or_insert(reason);
    }
}

/// Only the first panic can skip a test: a skip does not excuse an earlier failure.
fn verdict(status: ExitStatus, output: &str) -> Verdict {
    if status.success() {
        return Verdict::Passed;
    }
    let is_panic = |line: &&str| line.starts_with("thread '") && line.contains(" panicked at ");
    let message = output.lines().skip_while(|line| !is_panic(line)).nth(1);
    match message.map(|message| (message.strip_prefix(bramble_skip::MARKER), message)) {
        Some((Some(reason), _)) => Verdict::Skipped(reason.into()),
        Some((None, message)) => Verdict::Failed(message.into()),
        None => Verdict::Failed(status.to_string()),
    }
}

/// Reaps a process if it has exited, and returns its status and CPU time.
#[allow(unsafe_code)]
fn try_wait(pid: Pid) -> Result<Option<(ExitStatus, Duration)>> {
    // SAFETY: `rusage` contains only integers, so zero is a valid value.
    let (mut status, mut usage) = (0, unsafe { std::mem::zeroed::<libc::rusage>() });
    // SAFETY: both pointers refer to live, writable values.
    let reaped = unsafe { libc::wait4(pid.as_raw(), &mut status, libc::WNOHANG, &mut usage) };
    if nix::errno::Errno::result(reaped).context("cannot wait for a test")? == 0 {
        return Ok(None);
    }
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    let cpu = Duration::from_secs_f64(seconds(usage.ru_utime) + seconds(usage.ru_stime));
    Ok(Some((ExitStatus::from_raw(status), cpu)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(script: &str, timeout: Duration) -> Verdict {
        let mut sandbox = Sandbox::start(&Job::shell("test", script), Priority::Normal).unwrap();
        crate::eventually("the script exits", || sandbox.poll(timeout).unwrap()).verdict
    }

    #[test]
    fn only_a_successful_exit_passes_and_only_the_first_panic_skips() {
        let panic = |text: &str| format!("echo \"thread 'a' panicked at a.rs:1:1:\"; echo {text}");
        let (skip, failure) = (panic("SKIPPED: needs root"), panic("wrong"));
        for (script, expected) in [
            ("true".into(), Verdict::Passed),
            (format!("{skip}; exit 101"), Verdict::Skipped("needs root".into())),
            (format!("{failure}; {skip}; exit 101"), Verdict::Failed("wrong".into())),
            ("echo SKIPPED: a log line; exit 3".into(), Verdict::Failed("exit status: 3".into())),
        ] {
            assert_eq!(run(&script, Duration::MAX), expected, "{script}");
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn an_unprivileged_test_cannot_act_as_root() {
        if !can_drop_root(Path::new("/bin/sh")) {
            bramble_skip::skip("needs root and user namespaces");
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        let job = Job::shell("test", &format!("chown 1 {}", file.path().display()));
        for (unprivileged, passes) in [(true, false), (false, true)] {
            let job = Job { unprivileged, ..job.clone() };
            let mut sandbox = Sandbox::start(&job, Priority::Normal).unwrap();
            let outcome = crate::eventually("an exit", || sandbox.poll(Duration::MAX).unwrap());
            assert_eq!(outcome.verdict == Verdict::Passed, passes, "{}", outcome.output);
        }
    }

    #[test]
    fn a_hung_test_is_killed_and_fails() {
        let verdict = run("sleep 1000", Duration::ZERO);
        assert_eq!(verdict, Verdict::Failed("timed out after 0ns".into()));
    }
}
