//! Runs GNU tar and btrfs-progs, and connects them to streams.

use super::VolumeError;
use super::headroom::Headroom;
use super::read_locks::SendLock;
use bramble_net::{end_data, read_data, write_data};
use bramble_protocol::volume::CHUNK_BYTES_MAX;
use bramble_storage::Pacer;
use nix::fcntl::{FcntlArg, fcntl};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::process::{Child, ChildStdin, Command};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

/// Searched after PATH, which may lack them.
const SYSTEM_DIRS: [&str; 4] = ["/usr/sbin", "/usr/bin", "/sbin", "/bin"];
/// How much of a program's error output is retained, in bytes.
const ERROR_BYTES_MAX: u64 = 500;
/// A transfer fails if the other side neither sends nor accepts a chunk for this long.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// A tar archive ends with this many zero bytes.
const TAR_END_BYTES: usize = 1024;
/// Makes tar read and write 64 KiB at once instead of 10.
const TAR_RECORD: &str = "--blocking-factor=128";
/// The capacity of a program's input. With the default of one chunk, the program and its feeder take turns.
const INPUT_PIPE_BYTES: i32 = 512 * 1024;
/// The tar options that preserve owners and extended attributes, including ACLs and capabilities.
const TAR_METADATA: [&str; 3] = ["--numeric-owner", "--xattrs", "--xattrs-include=*"];

pub(super) fn find(program: &'static str) -> Result<PathBuf, VolumeError> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(SYSTEM_DIRS.map(PathBuf::from));
    let mut candidates = directories.map(|directory| directory.join(program));
    candidates.find(|path| path.is_file()).ok_or(VolumeError::ProgramMissing(program))
}

/// A program that is about to run.
pub(super) struct Program {
    name: &'static str,
    command: Command,
    /// An exit code that counts as success besides 0.
    tolerated: i32,
    /// The number of zero bytes with which the input must end.
    end_bytes: usize,
    lock: Option<SendLock>,
}

/// A running program. Dropping it kills the program.
struct Running {
    name: &'static str,
    tolerated: i32,
    child: Child,
    errors: JoinHandle<String>,
}

impl Program {
    pub fn new(name: &'static str, arguments: &[&str]) -> Result<Self, VolumeError> {
        let mut command = Command::new(find(name)?);
        command.args(arguments).env("LC_ALL", "C").env_remove("TAR_OPTIONS").kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        Ok(Self { name, command, tolerated: 0, end_bytes: 0, lock: None })
    }

    /// Returns the program that writes a directory as a tar archive.
    pub fn archive(directory: &Path) -> Result<Self, VolumeError> {
        let options = ["--create", "--file=-", "--format=posix", "--sparse", TAR_RECORD];
        let mut tar = Self::new("tar", &options)?;
        tar.command.args(TAR_METADATA).arg("--directory").arg(directory).arg(".");
        // Exit code 1 means that a file changed while it was read.
        Ok(Self { tolerated: 1, ..tar })
    }

    /// Returns the program that extracts a tar archive into an empty directory.
    pub fn extract(directory: &Path) -> Result<Self, VolumeError> {
        let options =
            ["--extract", "--file=-", "--same-permissions", "--warning=no-timestamp", TAR_RECORD];
        let mut tar = Self::new("tar", &options)?;
        tar.command.args(TAR_METADATA).arg("--directory").arg(directory);
        // tar itself accepts an archive that is cut off between two files.
        Ok(Self { end_bytes: TAR_END_BYTES, ..tar })
    }

    pub fn path(mut self, path: &Path) -> Self {
        self.command.arg(path);
        self
    }

    /// Holds a lock until the process has exited, even if it is killed.
    pub fn holding(self, lock: &SendLock) -> Self {
        Self { lock: Some(lock.clone()), ..self }
    }

    fn spawn(mut self) -> Result<Running, VolumeError> {
        let mut child = self.command.spawn().map_err(VolumeError::io("run", self.name.as_ref()))?;
        let (stderr, lock) = (child.stderr.take(), self.lock);
        let errors = tokio::spawn(async move {
            let _until_the_pipe_closes = lock;
            let mut text = Vec::new();
            if let Some(mut stderr) = stderr {
                // The exit code still reports the failure if its text cannot be read.
                let _ = (&mut stderr).take(ERROR_BYTES_MAX).read_to_end(&mut text).await;
                let _ = tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await;
            }
            let text = String::from_utf8_lossy(&text);
            let lines = text.lines().filter(|line| !line.starts_with("Chroot to"));
            lines.collect::<Vec<_>>().join("; ")
        });
        Ok(Running { name: self.name, tolerated: self.tolerated, child, errors })
    }

    pub async fn run(self) -> Result<(), VolumeError> {
        self.spawn()?.wait().await
    }

    /// Sends the program's output as chunks, and ends the data only if the program succeeds. Calls
    /// `progress` with the size of each chunk.
    pub async fn send_output(
        mut self,
        send: &mut (impl AsyncWrite + Unpin),
        progress: impl Fn(u64),
    ) -> Result<(), VolumeError> {
        self.command.stdout(Stdio::piped());
        let mut running = self.spawn()?;
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        while let Some(stdout) = &mut running.child.stdout {
            let length = stdout.read(&mut buffer).await.map_err(VolumeError::transfer)?;
            if length == 0 {
                break;
            }
            unless_stalled(write_data(send, &buffer[..length])).await?;
            progress(length as u64);
        }
        running.wait().await?;
        unless_stalled(end_data(send)).await
    }

    /// Feeds chunks to the program, which writes to `destination`. The program sees the end of its
    /// input only if the data is complete; otherwise it is killed.
    pub async fn receive_input(
        mut self,
        receive: &mut (impl AsyncRead + Unpin),
        destination: &Path,
        headroom: Option<Headroom<'_>>,
    ) -> Result<(), VolumeError> {
        self.command.stdin(Stdio::piped());
        let end_bytes = self.end_bytes;
        let mut running = self.spawn()?;
        let mut stdin = running.child.stdin.take();
        if let Some(pipe) = &stdin {
            let _works_without_it = fcntl(pipe, FcntlArg::F_SETPIPE_SZ(INPUT_PIPE_BYTES));
        }
        let fed = feed(receive, &mut stdin, &mut running, destination, headroom).await;
        match fed {
            Ok(trailing_zeros) => {
                drop(stdin);
                running.wait().await?;
                (trailing_zeros >= end_bytes).then_some(()).ok_or(VolumeError::ArchiveTruncated)
            }
            Err(error) => {
                // Fails only if the program has already exited.
                let _ = running.child.kill().await;
                Err(error)
            }
        }
    }
}

/// Returns the number of zero bytes at the end of the data.
async fn feed(
    receive: &mut (impl AsyncRead + Unpin),
    stdin: &mut Option<ChildStdin>,
    running: &mut Running,
    destination: &Path,
    mut headroom: Option<Headroom<'_>>,
) -> Result<usize, VolumeError> {
    let (mut buffer, mut trailing_zeros) = (Vec::new(), 0_usize);
    let mut pacer = Pacer::default();
    while unless_stalled(read_data(receive, &mut buffer)).await? {
        let zeros = buffer.iter().rev().take_while(|byte| **byte == 0).count();
        trailing_zeros =
            if zeros == buffer.len() { trailing_zeros.saturating_add(zeros) } else { zeros };
        if let Some(headroom) = &mut headroom {
            headroom.reserve(buffer.len()).await?;
        }
        if let Some(pipe) = stdin
            && pipe.write_all(&buffer).await.is_err()
        {
            // tar exits successfully at the end marker, without reading the padding after it.
            *stdin = None;
            running.wait().await?;
        }
        pacer.wrote(buffer.len(), sync(destination)).await?;
    }
    Ok(trailing_zeros)
}

impl Running {
    async fn wait(&mut self) -> Result<(), VolumeError> {
        let status = self.child.wait().await.map_err(VolumeError::io("run", self.name.as_ref()))?;
        if status.success() || status.code() == Some(self.tolerated) {
            return Ok(());
        }
        let errors = (&mut self.errors).await.ok().filter(|text| !text.is_empty());
        let output = errors.unwrap_or_else(|| status.to_string());
        Err(VolumeError::Program { program: self.name, output })
    }
}

pub(super) async fn unless_stalled<T, E: Into<Box<dyn std::error::Error + Send + Sync>>>(
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, VolumeError> {
    let finished = tokio::time::timeout(STALL_TIMEOUT, step).await;
    finished.map_err(VolumeError::transfer)?.map_err(VolumeError::transfer)
}

/// Runs file system calls that may take long on a blocking thread. The simulation has only one thread,
/// which keeps it deterministic.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, VolumeError> + Send + 'static,
) -> Result<T, VolumeError> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }
    tokio::task::spawn_blocking(work).await.map_err(VolumeError::transfer)?
}

/// Writes out all cached data of the file system that holds `path`.
pub(super) async fn sync(path: &Path) -> Result<(), VolumeError> {
    let path = path.to_path_buf();
    blocking(move || {
        let file = std::fs::File::open(&path).map_err(VolumeError::io("open", &path))?;
        rustix::fs::syncfs(&file).map_err(VolumeError::io("sync", &path))
    })
    .await
}
