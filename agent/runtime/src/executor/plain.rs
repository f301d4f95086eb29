//! Runs a task's commands as plain processes of the node's user (`--isolation none`), like the
//! default containerizer of Mesos.

use super::container::{Created, Starter, process_step, send_descriptors, set_nonblocking};
use super::error::ExecutorError;
use super::workload::{self, EXIT_CANNOT_RUN, EXIT_NOT_FOUND, Workload};
use crate::runtime::cgroup::Hierarchies;
use crate::runtime::process_tree::{self, GROUP_VARIABLE};
use crate::runtime::{SANDBOX, process};
use bramble_protocol::executor::{CONSOLE_FILE, ExecSpec, ExecutorSecrets, ExecutorSpec};
use libcontainer::oci_spec::runtime::Spec;
use nix::fcntl::OFlag;
use nix::unistd::{ForkResult, fork, pipe2};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, IntoRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// Forks the task's process, which waits to be started. The caller must have only one thread.
///
/// # Errors
/// The spec has no command, or a system call fails.
pub fn create(spec: &ExecutorSpec, secrets: ExecutorSecrets) -> Result<Created, ExecutorError> {
    nix::sys::prctl::set_child_subreaper(true)
        .map_err(process_step("failed to become a subreaper"))?;
    let pipe = || pipe2(OFlag::O_CLOEXEC).map_err(process_step("failed to create a pipe"));
    let (start_read, start_write) = pipe()?;
    let (stdout, stdout_write) = pipe()?;
    let (stderr, stderr_write) = pipe()?;
    set_nonblocking(&stdout)?;
    set_nonblocking(&stderr)?;
    let mut command = command_in(spec, None)?;
    command.envs(secrets.env.iter().map(|(name, value)| (name, OsStr::from_bytes(value.expose()))));
    // With its own process group, `kill 0` in a script does not reach the executor.
    command.stdout(stdout_write).stderr(stderr_write).process_group(0);
    // SAFETY: this process has one thread.
    #[allow(unsafe_code)]
    let forked = unsafe { fork() }.map_err(process_step("failed to fork"))?;
    let ForkResult::Parent { child } = forked else {
        drop(start_write);
        workload::die_with_parent();
        workload::reset_signals();
        let is_started = File::from(start_read).read_exact(&mut [0]).is_ok();
        workload::fail(if is_started { replace_process(command) } else { EXIT_CANNOT_RUN });
    };
    Ok(Created {
        starter: Starter::Plain(start_write),
        init: process::key_of(child.as_raw())
            .ok_or(ExecutorError::OciPart("running init process"))?,
        stdin: None,
        stdout: Some(stdout),
        stderr: Some(stderr),
    })
}

/// Turns this process into an additional command of a task. Returns an exit code if it cannot, or once
/// a builtin has finished.
///
/// # Errors
/// The request needs a container, or its terminal cannot be set up.
pub fn exec(task: &ExecutorSpec, exec: &ExecSpec, exec_dir: &Path) -> Result<i32, ExecutorError> {
    if let Some(builtin) = &exec.options.builtin {
        std::env::set_current_dir(&task.sandbox).map_err(ExecutorError::Plain)?;
        Workload::new(Vec::new(), Vec::new())
            .run_builtin(builtin, None)
            .map_err(ExecutorError::Plain)?;
        return Ok(0);
    }
    if exec.options.user.is_some() {
        return Err(ExecutorError::UserWithoutIsolation);
    }
    let mut command = command_in(task, Some(&exec.command))?;
    // Secret variables are in no file, so they are read from the task's oldest process.
    let processes = if task.secrets {
        Hierarchies::default().task(&task.cgroup).processes()
    } else {
        Vec::new()
    };
    let oldest =
        processes.into_iter().filter_map(process::key_of).min_by_key(|key| key.start_ticks);
    let inherited = oldest.map(|key| process_tree::environment(key.pid)).unwrap_or_default();
    if exec.tty {
        open_terminal(exec_dir).map_err(ExecutorError::Plain)?;
        command.env("TERM", "xterm");
    }
    command
        .envs(inherited.iter().chain(&exec.options.env).filter_map(|entry| entry.split_once('=')));
    if let Some(directory) = &exec.options.workdir {
        command.current_dir(directory);
    }
    Ok(replace_process(command))
}

/// Returns the task's own command or another, with the task's variables and in its sandbox.
fn command_in(spec: &ExecutorSpec, arguments: Option<&[String]>) -> Result<Command, ExecutorError> {
    let config: Spec = serde_json::from_str(&spec.oci_config).map_err(ExecutorError::OciConfig)?;
    let process = config.process().as_ref().ok_or(ExecutorError::OciPart("process"))?;
    let arguments = arguments.or(process.args().as_deref()).and_then(<[String]>::split_first);
    let (program, arguments) = arguments.ok_or(ExecutorError::OciPart("command"))?;
    let mut command = Command::new(program);
    command.args(arguments).current_dir(&spec.sandbox).env_clear();
    for (name, value) in process.env().iter().flatten().filter_map(|entry| entry.split_once('=')) {
        command.env(name, if value == SANDBOX { &spec.sandbox } else { value });
    }
    command.env(GROUP_VARIABLE, spec.cgroup.trim_matches('/'));
    Ok(command)
}

/// Returns only if the program cannot be run, with the exit code that a shell would have.
fn replace_process(mut command: Command) -> i32 {
    let error = command.exec();
    eprintln!("cannot run {}: {error}", command.get_program().display());
    if error.kind() == io::ErrorKind::NotFound { EXIT_NOT_FOUND } else { EXIT_CANNOT_RUN }
}

/// Gives this process a new terminal, and sends its other end to the agent.
fn open_terminal(exec_dir: &Path) -> io::Result<()> {
    let terminal = nix::pty::openpty(None, None)?;
    // The full path may be too long for a socket address.
    std::env::set_current_dir(exec_dir)?;
    send_descriptors(&UnixStream::connect(CONSOLE_FILE)?, &[terminal.master.as_raw_fd()])?;
    // SAFETY: the call takes over the descriptor, which nothing else owns.
    #[allow(unsafe_code)]
    nix::errno::Errno::result(unsafe { libc::login_tty(terminal.slave.into_raw_fd()) })?;
    Ok(())
}
