//! Starts programs from PID 1, whose main loop blocks signals and reaps every child.

use bramble_image_format::layout::BUSYBOX;
use nix::sys::signal::SigSet;
use std::ffi::OsStr;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

/// The search path for executables.
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

static IS_SHUTTING_DOWN: AtomicBool = AtomicBool::new(false);

/// Records that programs now fail because they are killed.
pub fn begin_shutdown() {
    IS_SHUTTING_DOWN.store(true, Ordering::SeqCst);
}

pub fn are_being_stopped() -> bool {
    IS_SHUTTING_DOWN.load(Ordering::SeqCst)
}

pub fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).env("PATH", PATH);
    // Use a separate process group, so that console keystrokes cannot signal the program.
    command.process_group(0);
    // Unblock the signals that PID 1's main loop blocks, because all descendants would inherit the
    // mask.
    // SAFETY: the closure only calls sigprocmask, which is safe between fork and execve.
    #[allow(unsafe_code)]
    unsafe {
        command.pre_exec(|| Ok(SigSet::empty().thread_set_mask()?));
    }
    command
}

/// The exit code of a script, and its standard output and error.
pub struct Finished {
    pub code: Option<i32>,
    pub output: String,
}

#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    #[error("this image was built without {0}")]
    Missing(&'static str),
    #[error("the program was interrupted")]
    Interrupted,
    #[error("{output}")]
    Failed { output: String },
}

impl Finished {
    /// # Errors
    /// The script has failed. The error is the end of its output.
    pub fn check(self) -> Result<(), ProgramError> {
        let mut lines: Vec<&str> = self.output.lines().rev().take(3).collect();
        lines.reverse();
        match self.code {
            Some(0) => Ok(()),
            _ if lines.is_empty() => Err(ProgramError::Interrupted),
            _ => Err(ProgramError::Failed { output: lines.join("; ") }),
        }
    }
}

/// Runs a shell script with positional parameters, from any thread. The script prints its own exit
/// code, because the main loop may reap it first.
pub fn run(script: &str, parameters: &[&dyn AsRef<OsStr>]) -> Finished {
    const LAST_LINE: &str = "bramble-init-exit=";
    let script = format!("(set -o pipefail; {script}) 2>&1; echo {LAST_LINE}$?");
    let mut shell = command(BUSYBOX);
    shell.args(["sh", "-c", &script, "sh"]).args(parameters).stdout(Stdio::piped());
    let mut bytes = Vec::new();
    match shell.spawn() {
        Ok(mut child) => {
            let _ = child.stdout.take().map(|mut output| output.read_to_end(&mut bytes));
            let _ = child.wait();
        }
        Err(error) => bytes = format!("{BUSYBOX}: {error}").into(),
    }
    let text = String::from_utf8_lossy(&bytes);
    let (output, code) = text.rsplit_once(LAST_LINE).unwrap_or((&text, ""));
    Finished { code: code.trim().parse().ok(), output: output.into() }
}

/// Starts a thread with a small stack.
pub fn spawn_thread(run: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    std::thread::Builder::new().stack_size(128 << 10).spawn(run).map(drop)
}
