//! The agent's side of running a command in a container: a child process with pipes or a terminal.
//! Owns the exec directory and the terminal's master end.

use super::error::RuntimeError;

use super::sockets::{connect_in, receive_descriptors};
use bramble_protocol::codec;
use bramble_protocol::executor::{
    ATTACH_FILE, CONSOLE_FILE, EXEC_FILE, EXECUTOR_PROTOCOL, ExecSpec, LOG_FILE,
};
use bramble_protocol::message::{Builtin, ExecOptions};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};

/// Maximum bytes read from a failed command's error message.
const MESSAGE_BYTES_MAX: u64 = 4096;
/// The capacity of a command's input pipe. The default holds one frame, so each would wake both ends.
const STDIN_BYTES: i32 = 1 << 20;

/// The directory in a task's directory that has one directory for each exec session.
const SESSIONS_DIR: &str = "exec";
/// Versions before 0.4.0 left a socket with this prefix in this directory for each command.
const LEAKED_PREFIX: &str = "tenant-";
const LEAKED_DIR: &str = "state/c";

static NEXT: AtomicU64 = AtomicU64::new(0);

/// A command to run in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecRequest {
    pub command: Vec<String>,
    pub tty: bool,
    /// Terminal size in characters. Ignored unless `tty` is set.
    pub rows: u16,
    pub columns: u16,
    pub options: ExecOptions,
}

/// The command's input and output.
#[derive(Debug)]
pub enum ExecStreams {
    Pipes { stdin: ChildStdin, stdout: ChildStdout, stderr: ChildStderr },
    Terminal(Terminal),
}

/// A running command. Dropping this kills the command.
#[derive(Debug)]
pub struct ExecSession {
    streams: Option<ExecStreams>,
    terminal: Option<Terminal>,
    process: Process,
}

#[derive(Debug)]
enum Process {
    Command {
        child: Child,
        dir: ExecDir,
    },
    /// The container's own process. Its executor closes this connection when it exits.
    Attached(UnixStream),
}

impl ExecSession {
    /// Takes the streams. Returns `None` on later calls.
    pub fn take_streams(&mut self) -> Option<ExecStreams> {
        self.streams.take()
    }

    /// Resizes the terminal. Does nothing if the command has no terminal.
    ///
    /// # Errors
    /// The terminal is closed.
    pub fn resize(&self, rows: u16, columns: u16) -> Result<(), RuntimeError> {
        match &self.terminal {
            Some(terminal) => terminal.resize(rows, columns).map_err(RuntimeError::Terminal),
            None => Ok(()),
        }
    }

    /// Returns the error message if a command with a terminal could not be run. Without a terminal,
    /// the message goes to the command's stderr instead.
    pub fn error_output(&self) -> Option<String> {
        self.terminal.as_ref()?;
        let Process::Command { dir, .. } = &self.process else { return None };
        Some(read_error_output(&dir.path.join(LOG_FILE))).filter(|output| !output.is_empty())
    }

    /// Waits for the command to exit. Returns its exit code, or 128 + the signal number. The exit code
    /// of an attached container is in its task's status, so it is 0 here.
    ///
    /// # Errors
    /// Waiting for the child process fails.
    pub async fn wait(&mut self) -> Result<i32, RuntimeError> {
        let status = match &mut self.process {
            Process::Command { child, .. } => child.wait().await.map_err(RuntimeError::Receive)?,
            Process::Attached(executor) => {
                return read_all(executor).await.map(|_| 0).map_err(RuntimeError::Receive);
            }
        };
        use std::os::unix::process::ExitStatusExt;
        Ok(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default()))
    }
}

/// Starts commands in containers through the `exec-in` subcommand.
pub(super) struct ExecLauncher<'a> {
    pub executable: &'a Path,
}

impl ExecLauncher<'_> {
    pub(super) async fn start(
        &self,
        task_dir: &Path,
        request: ExecRequest,
    ) -> Result<ExecSession, RuntimeError> {
        if request.options.builtin == Some(Builtin::Attach) {
            return attach(task_dir, &request).await.map_err(RuntimeError::NotAttachable);
        }
        let dir = ExecDir::make(task_dir, &request)?;
        if request.tty { self.exec_terminal(dir, &request).await } else { self.exec_pipes(dir) }
    }

    fn command(&self, dir: &Path) -> Command {
        let mut command = Command::new(self.executable);
        // As for an executor, `current_dir` would make a static binary fork instead of using posix_spawn.
        command.arg("exec-in").arg(dir).env_clear().kill_on_drop(true);
        command
    }

    fn spawn(&self, mut command: Command) -> Result<Child, RuntimeError> {
        let executable = self.executable.to_path_buf();
        command.spawn().map_err(|source| RuntimeError::Spawn { executable, source })
    }

    fn exec_pipes(&self, dir: ExecDir) -> Result<ExecSession, RuntimeError> {
        let mut command = self.command(&dir.path);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = self.spawn(command)?;
        let streams = match (child.stdin.take(), child.stdout.take(), child.stderr.take()) {
            (Some(stdin), Some(stdout), Some(stderr)) => {
                let _only_faster = fcntl(&stdin, FcntlArg::F_SETPIPE_SZ(STDIN_BYTES));
                Some(ExecStreams::Pipes { stdin, stdout, stderr })
            }
            _ => None,
        };
        Ok(ExecSession { streams, terminal: None, process: Process::Command { child, dir } })
    }

    async fn exec_terminal(
        &self,
        dir: ExecDir,
        request: &ExecRequest,
    ) -> Result<ExecSession, RuntimeError> {
        // Bind through a directory descriptor, because the full path may be too long for a socket
        // address.
        let handle = File::open(&dir.path).map_err(RuntimeError::Terminal)?;
        let short_path = format!("/proc/self/fd/{}/{CONSOLE_FILE}", handle.as_raw_fd());
        let listener = UnixListener::bind(short_path).map_err(RuntimeError::Terminal)?;
        let log = dir.path.join(LOG_FILE);
        let log_file = File::create(&log).map_err(RuntimeError::Terminal)?;
        let mut command = self.command(&dir.path);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log_file);
        let mut child = self.spawn(command)?;
        let terminal = tokio::select! {
            biased;
            received = receive_terminal(&listener) => received.map_err(RuntimeError::Terminal)?,
            _ended = child.wait() => return Err(RuntimeError::NotExecuted(read_error_output(&log))),
        };
        terminal.resize(request.rows, request.columns).map_err(RuntimeError::Terminal)?;
        let streams = Some(ExecStreams::Terminal(terminal.clone()));
        Ok(ExecSession {
            streams,
            terminal: Some(terminal),
            process: Process::Command { child, dir },
        })
    }
}

/// Takes over the standard streams of an interactive run from its executor.
async fn attach(task_dir: &Path, request: &ExecRequest) -> io::Result<ExecSession> {
    let executor = connect_in(task_dir, ATTACH_FILE).await?;
    let (streams, terminal) = match <[OwnedFd; 3]>::try_from(receive_descriptors(&executor).await?)
    {
        Ok([stdin, stdout, stderr]) => {
            let stdin = ChildStdin::from_std(stdin.into())?;
            let (stdout, stderr) =
                (ChildStdout::from_std(stdout.into())?, ChildStderr::from_std(stderr.into())?);
            (ExecStreams::Pipes { stdin, stdout, stderr }, None)
        }
        Err(mut descriptors) => {
            let terminal = Terminal::new(descriptors.pop().ok_or(io::ErrorKind::UnexpectedEof)?)?;
            terminal.resize(request.rows, request.columns)?;
            (ExecStreams::Terminal(terminal.clone()), Some(terminal))
        }
    };
    Ok(ExecSession { streams: Some(streams), terminal, process: Process::Attached(executor) })
}

fn read_error_output(log: &Path) -> String {
    let mut text = String::new();
    if let Ok(file) = File::open(log) {
        let _unreadable = file.take(MESSAGE_BYTES_MAX).read_to_string(&mut text);
    }
    text.trim().to_string()
}

async fn receive_terminal(listener: &UnixListener) -> io::Result<Terminal> {
    loop {
        let (sender, _) = listener.accept().await?;
        if let Some(fd) = receive_descriptors(&sender).await?.pop() {
            return Terminal::new(fd);
        }
    }
}

/// Removes the files of the commands that earlier agent processes ran in a task. This process must
/// not have started one yet.
pub(super) fn remove_stale_files(task_dir: &Path) {
    let _removed_with_the_task = fs::remove_dir_all(task_dir.join(SESSIONS_DIR));
    for entry in fs::read_dir(task_dir.join(LEAKED_DIR)).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(LEAKED_PREFIX) {
            let _removed_with_the_task = fs::remove_file(entry.path());
        }
    }
}

/// The directory of one exec session, removed on drop.
#[derive(Debug)]
struct ExecDir {
    path: PathBuf,
}

impl ExecDir {
    fn make(task_dir: &Path, request: &ExecRequest) -> Result<Self, RuntimeError> {
        // Include the pid, because the counter restarts at zero when the agent restarts.
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("{}-{number}", std::process::id());
        let dir = Self { path: task_dir.join(SESSIONS_DIR).join(name) };
        // The task may be removed at any time, and its directory must not be created again.
        for path in [&task_dir.join(SESSIONS_DIR), &dir.path] {
            match fs::DirBuilder::new().mode(0o700).create(path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => created.map_err(|source| RuntimeError::file(path, source))?,
            }
        }
        let spec = ExecSpec {
            protocol: EXECUTOR_PROTOCOL,
            task_dir: task_dir.to_string_lossy().into_owned(),
            command: request.command.clone(),
            tty: request.tty,
            options: request.options.clone(),
        };
        let bytes = codec::to_bytes(&spec).map_err(RuntimeError::Frame)?;
        let path = dir.path.join(EXEC_FILE);
        fs::write(&path, bytes).map_err(|source| RuntimeError::File { path, source })?;
        Ok(dir)
    }
}

impl Drop for ExecDir {
    fn drop(&mut self) {
        // If this fails, it is removed with the task's directory.
        let _removed_later = fs::remove_dir_all(&self.path);
    }
}

/// Master end of a command's terminal.
#[derive(Clone, Debug)]
pub struct Terminal {
    master: Arc<AsyncFd<File>>,
}

impl Terminal {
    fn new(fd: OwnedFd) -> io::Result<Self> {
        fcntl(&fd, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        // SAFETY: the File owns its descriptor, never replaces it, and closes it only when dropped.
        #[allow(unsafe_code)]
        let master = unsafe { AsyncFd::register(File::from(fd)) }?;
        Ok(Self { master: Arc::new(master) })
    }

    fn resize(&self, rows: u16, columns: u16) -> io::Result<()> {
        let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: TIOCSWINSZ reads one winsize, which outlives the call.
        #[allow(unsafe_code)]
        let set = unsafe {
            libc::ioctl(self.master.get_ref().as_raw_fd(), libc::TIOCSWINSZ, &raw const size)
        };
        if set == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

impl AsyncRead for Terminal {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let mut guard = ready!(self.master.poll_read_ready(cx))?;
            let result = guard.try_io(|fd| fd.get_ref().read(buf.initialize_unfilled()));
            match result {
                Ok(Ok(count)) => {
                    buf.advance(count);
                    return Poll::Ready(Ok(()));
                }
                // EIO means that the last process closed the other end, so treat it as EOF.
                Ok(Err(e)) if e.raw_os_error() == Some(libc::EIO) => return Poll::Ready(Ok(())),
                Ok(Err(e)) => return Poll::Ready(Err(e)),
                Err(_would_block) => {}
            }
        }
    }
}

impl AsyncWrite for Terminal {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut guard = ready!(self.master.poll_write_ready(cx))?;
            if let Ok(result) = guard.try_io(|fd| fd.get_ref().write(bytes)) {
                return Poll::Ready(result);
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Reads a stream to EOF, for callers that need only the complete output.
///
/// # Errors
/// Reading fails.
pub async fn read_all(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await?;
    Ok(bytes)
}
