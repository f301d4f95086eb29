//! The final steps before a container's command runs, which libcontainer calls in the init (or
//! exec'd) process. Owns the seccomp filter, signal dispositions, the parent-death signal and
//! execve. Must keep allocations small, because it runs under the container's memory limit.

use super::reaper;
use bramble_io::copy;
use bramble_protocol::message::Builtin;
use bramble_protocol::secret::Secret;
use libcontainer::capabilities::drop_privileges;
use libcontainer::oci_spec::runtime::Spec;
use libcontainer::syscall::syscall::SyscallType;
use libcontainer::workload::default::DefaultExecutor;
use libcontainer::workload::{
    Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError,
};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use rustix::process::{PidfdFlags, getpid, pidfd_open};
use std::collections::HashMap;
use std::ffi::CString;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Exit codes that shells and Docker use for "cannot execute" and "command not found".
pub const EXIT_CANNOT_RUN: i32 = 126;
pub const EXIT_NOT_FOUND: i32 = 127;
/// Error text for a missing executable. libcontainer propagates errors only as strings.
pub const NO_SUCH_PROGRAM: &str = "no such program";
/// Highest signal number with a disposition.
const SIGNAL_MAX: i32 = 64;
/// Bytes of one `sock_filter`.
const INSTRUCTION_BYTES: usize = 8;

/// Runs the spec's command under a compiled seccomp filter.
#[derive(Clone)]
pub struct Workload {
    /// Raw `sock_filter` array; empty = unconfined.
    filter: Rc<Vec<u8>>,
    /// Secret environment variables, which are written to no file.
    secrets: Rc<Vec<(String, Secret)>>,
    /// Whether the command runs as a child of a PID 1 that reaps orphans and forwards signals.
    init: bool,
    /// Runs instead of the command.
    builtin: Option<Builtin>,
    /// A pidfd of the process that builds the container.
    parent: Option<Rc<OwnedFd>>,
}

impl Workload {
    pub fn new(filter: Vec<u8>, secrets: Vec<(String, Secret)>) -> Self {
        Self {
            filter: Rc::new(filter),
            secrets: Rc::new(secrets),
            init: false,
            builtin: None,
            parent: None,
        }
    }

    pub fn with_builtin(self, builtin: Option<Builtin>) -> Self {
        Self { builtin, ..self }
    }

    /// Makes the command fail to start if this process is killed before the parent-death signal is set.
    pub fn bound_to_this_process(self) -> Self {
        Self { parent: pidfd_open(getpid(), PidfdFlags::empty()).ok().map(Rc::new), ..self }
    }

    /// Sets whether the command runs under a PID 1 that reaps orphans and forwards signals.
    pub fn with_init(self, init: bool) -> Self {
        Self { init, ..self }
    }
}

impl Workload {
    /// Copies files with the container's own view and privileges, so that its symlinks cannot lead to
    /// the host.
    pub fn run_builtin(&self, builtin: &Builtin, spec: Option<&Spec>) -> std::io::Result<()> {
        // Without an execve, the host's descriptors would stay reachable through `/proc/self/fd`.
        // SAFETY: the call takes integers, and this process exits without using a closed descriptor.
        #[allow(unsafe_code)]
        if unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0) } != 0 {
            return Err(std::io::Error::last_os_error());
        }
        if !self.filter.is_empty() {
            install_seccomp_filter(&self.filter)?;
        }
        // An execve would drop the capability with which the filter was loaded.
        if let Some(mut sets) =
            spec.and_then(|spec| spec.process().as_ref()?.capabilities().clone())
        {
            let granted = sets.bounding().clone();
            sets.set_effective(granted.clone()).set_permitted(granted);
            drop_privileges(&sets, &*SyscallType::default().create_syscall())
                .map_err(std::io::Error::other)?;
        }
        match builtin {
            Builtin::Pack { path, name } => {
                copy::pack(Path::new(path), name, std::io::stdout().lock())
            }
            Builtin::Unpack { path, name } => {
                copy::unpack(std::io::stdin().lock(), Path::new(path), name.as_deref())
            }
            Builtin::Attach => Err(std::io::ErrorKind::Unsupported.into()),
        }
    }
}

impl Executor for Workload {
    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        // Set the parent-death signal here: the process already has the container's user and
        // capabilities (a later credential change would clear it), and the container is not yet
        // reported as created.
        die_with_parent();
        if let Some(parent) = &self.parent
            && poll(&mut [PollFd::new(parent.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO)
                == Ok(1)
        {
            fail(EXIT_CANNOT_RUN);
        }
        // Reset signals now instead of at execve. A stop in between would mistake the signals that
        // the executor blocks for signals that the command handles.
        reset_signals();
        if self.builtin.is_some() {
            return Ok(());
        }
        let (args, path) = program(spec).ok_or_else(|| invalid("no command".to_string()))?;
        match find(&args[0], path) {
            ProgramLookup::Program(_) => Ok(()),
            ProgramLookup::NotExecutable(path) => {
                Err(invalid(format!("{} is not an executable file", path.display())))
            }
            ProgramLookup::NotFound if args[0].contains('/') => {
                Err(invalid(format!("{NO_SUCH_PROGRAM}: {:?}", args[0])))
            }
            ProgramLookup::NotFound => {
                Err(invalid(format!("{NO_SUCH_PROGRAM}: {:?} in PATH ({path})", args[0])))
            }
        }
    }

    fn setup_envs(&self, mut envs: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        for (name, value) in self.secrets.iter() {
            let value = String::from_utf8_lossy(value.expose()).into_owned();
            envs.insert(name.clone(), value);
        }
        DefaultExecutor {}.setup_envs(envs)
    }

    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        if let Some(builtin) = &self.builtin {
            let result =
                self.run_builtin(builtin, Some(spec)).inspect_err(|error| eprintln!("{error}"));
            fail(result.is_err().into());
        }
        let (args, path) = program(spec).ok_or(ExecutorError::InvalidArg)?;
        let ProgramLookup::Program(file) = find(&args[0], path) else { fail(EXIT_NOT_FOUND) };
        let file = CString::new(file.into_os_string().into_encoded_bytes())
            .map_err(|_| ExecutorError::InvalidArg)?;
        let argv: Result<Vec<CString>, _> =
            args.iter().map(|a| CString::new(a.as_bytes())).collect();
        let argv = argv.map_err(|_| ExecutorError::InvalidArg)?;
        if !self.filter.is_empty() {
            install_seccomp_filter(&self.filter)
                .map_err(|e| ExecutorError::Other(e.to_string()))?;
        }
        if self.init {
            reaper::fork_reaper(fail).map_err(|error| ExecutorError::Other(error.to_string()))?;
        }
        // execvp runs a script without `#!` through /bin/sh, as shells and Docker do. The path
        // contains a slash, so PATH is not searched again.
        let Err(errno) = nix::unistd::execvp(&file, &argv);
        // Stderr goes to the task's log, which is the first place its owner checks.
        eprintln!("cannot run {}: {errno}", file.to_string_lossy());
        fail(EXIT_CANNOT_RUN)
    }
}

fn invalid(message: String) -> ExecutorValidationError {
    ExecutorValidationError::ArgValidationError(message)
}

fn program(spec: &Spec) -> Option<(&[String], &str)> {
    let process = spec.process().as_ref()?;
    let args = process.args().as_deref().filter(|a| !a.is_empty())?;
    let env = process.env().as_deref().unwrap_or_default();
    let path = env.iter().rev().find_map(|e| e.strip_prefix("PATH=")).unwrap_or_default();
    Some((args, path))
}

enum ProgramLookup {
    Program(PathBuf),
    NotExecutable(PathBuf),
    NotFound,
}

fn find(name: &str, path: &str) -> ProgramLookup {
    if name.contains('/') {
        let file = PathBuf::from(name);
        return match (is_program(&file), file.exists()) {
            (true, _) => ProgramLookup::Program(file),
            (false, true) => ProgramLookup::NotExecutable(file),
            (false, false) => ProgramLookup::NotFound,
        };
    }
    let mut lookup = ProgramLookup::NotFound;
    for dir in path.split(':').filter(|d| !name.is_empty() && !d.is_empty()) {
        let file = Path::new(dir).join(name);
        if is_program(&file) {
            return ProgramLookup::Program(file);
        }
        if file.is_file() {
            lookup = ProgramLookup::NotExecutable(file);
        }
    }
    lookup
}

fn is_program(path: &Path) -> bool {
    path.metadata().is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0)
}

pub fn die_with_parent() {
    // If a container clears this signal, the agent still finds its processes through the cgroup.
    let _unsupported = nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL);
}

/// Resets all signals to default and unblocks them: ignored signals survive execve.
pub fn reset_signals() {
    for signal in 1..=SIGNAL_MAX {
        // SAFETY: SIG_DFL installs no handler; signals that cannot be changed just return an error.
        #[allow(unsafe_code)]
        unsafe {
            libc::signal(signal, libc::SIG_DFL);
        }
    }
    let _never_fails = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None);
}

fn install_seccomp_filter(filter: &[u8]) -> std::io::Result<()> {
    // Copied, because raw bytes need not be aligned for sock_filter.
    let program: Vec<libc::sock_filter> = filter
        .as_chunks::<INSTRUCTION_BYTES>()
        .0
        .iter()
        .map(|b| libc::sock_filter {
            code: u16::from_ne_bytes([b[0], b[1]]),
            jt: b[2],
            jf: b[3],
            k: u32::from_ne_bytes([b[4], b[5], b[6], b[7]]),
        })
        .collect();
    let fprog = libc::sock_fprog {
        len: program.len() as libc::c_ushort,
        filter: program.as_ptr().cast_mut(),
    };
    // SAFETY: the kernel copies the program during the call; both structures outlive it.
    #[allow(unsafe_code)]
    let result = unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const fprog)
    };
    if result == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}

/// Exits without running destructors or flushing buffers, which are copies of the executor's.
pub fn fail(code: i32) -> ! {
    // SAFETY: _exit only terminates this process.
    #[allow(unsafe_code)]
    unsafe {
        libc::_exit(code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn programs_are_found_along_path() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let tool = dir.path().join("tool");
        fs::write(&tool, "").expect("writes");
        let path = format!("/nonexistent:{}", dir.path().display());
        assert!(matches!(find("tool", &path), ProgramLookup::NotExecutable(_)));
        fs::set_permissions(&tool, fs::Permissions::from_mode(0o755)).expect("chmod");
        assert!(matches!(find("tool", &path), ProgramLookup::Program(p) if p == tool));
        assert!(matches!(find("", &path), ProgramLookup::NotFound));
        assert!(matches!(find("other", &path), ProgramLookup::NotFound));
        assert!(matches!(
            find(&dir.path().display().to_string(), ""),
            ProgramLookup::NotExecutable(_)
        ));
    }
}
