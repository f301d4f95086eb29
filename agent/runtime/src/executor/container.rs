//! Creates the container from the agent's spec using libcontainer. Owns the bundle, the log pipes
//! and the terminal. Must be called from a single-threaded process.

use super::error::ExecutorError;
use super::oom_score;
use super::pod_network::Network;
use super::rootfs;
use super::secrets;
use super::seed;
use super::users::{self, Identity};
use super::workload::Workload;
use bramble_protocol::executor::{CONSOLE_FILE, ExecutorSecrets, ExecutorSpec, ProcessKey};
use libcontainer::container::Container;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::oci_spec::runtime::Spec;
use libcontainer::syscall::syscall::SyscallType;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, UnixAddr, recvmsg, sendmsg};
use nix::unistd::pipe2;
use serde_json::Value;
use std::fs;
use std::io::IoSliceMut;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

/// ID of the only container under the task's state root.
pub const CONTAINER_ID: &str = "c";
/// libcontainer's state directory, under the task's directory (tmpfs).
pub const STATE_DIR: &str = "state";
/// Directory with `config.json`.
pub const BUNDLE_DIR: &str = "bundle";

/// Starts a task's first process.
pub enum Starter {
    Container(Box<Container>),
    /// A process without isolation, which waits for a byte on this pipe.
    Plain(OwnedFd),
}

impl Starter {
    /// # Errors
    /// The process has exited.
    pub fn start(&mut self) -> Result<(), ExecutorError> {
        match self {
            Self::Container(container) => {
                container.start().map_err(|e| ExecutorError::Start(Box::new(e)))
            }
            Self::Plain(pipe) => nix::unistd::write(pipe, &[0])
                .map(drop)
                .map_err(process_step("failed to start the process")),
        }
    }
}

/// A created container whose init process is waiting to be started.
pub struct Created {
    pub starter: Starter,
    pub init: ProcessKey,
    /// The write end of standard input, if it is a pipe.
    pub stdin: Option<OwnedFd>,
    /// Non-blocking read ends of stdout and stderr. With a terminal, `stdout` carries both.
    pub stdout: Option<OwnedFd>,
    pub stderr: Option<OwnedFd>,
}

/// Creates the container. Its init process blocks until the container is started.
///
/// # Errors
/// A step fails because of the kernel or the image. The error names the step.
pub fn create(
    spec: &ExecutorSpec,
    secrets: ExecutorSecrets,
    task_dir: &Path,
) -> Result<Created, ExecutorError> {
    let root = rootfs::mount_root(&spec.rootfs, task_dir)?;
    let identity = identity(spec, &root)?;
    let files = secrets::write_to_tmpfs(&secrets, &identity, task_dir)?;
    super::shares::mount_all(spec, &secrets, task_dir)?;
    super::rootfs::mount_files(&spec.layered_files, task_dir)?;
    // Held open until the container has joined the namespace.
    let network = spec.network_of.map(Network::open).transpose()?;
    let config = complete_config(spec, &identity, &root, &files, network.as_ref())?;
    let bundle = task_dir.join(BUNDLE_DIR);
    write_bundle(&bundle, &config)?;
    chown_sandbox(&spec.sandbox, &identity);
    rootfs::restore_directory_owners(&spec.rootfs, &root, &spec.owners);
    let mut seeded = Vec::new();
    for (directory, container_path) in &spec.seeds {
        let filled = seed::fill(&root, Path::new(container_path), Path::new(directory));
        if filled.map_err(|source| ExecutorError::Write { path: directory.into(), source })? {
            seeded.push(directory);
        }
    }
    // Root can write to every volume, and images often chown their data to their own users, so a
    // seeded volume keeps its ownership when the task runs as root.
    let keeps_ownership = |volume| identity.uid == 0 && seeded.contains(&volume);
    for volume in spec.volumes.iter().filter(|volume| !keeps_ownership(volume)) {
        chown_to_user(Path::new(volume), &identity);
    }
    rootfs::create_symlink_targets(&root, &config)?;
    if spec.docker_env {
        rootfs::create_docker_env(&root)?;
    }
    let workload = Workload::new(read_filter(spec.seccomp_bpf.as_deref())?, secrets.env);
    let workload = workload.with_init(spec.init).with_builtin(spec.builtin.clone());
    let state = task_dir.join(STATE_DIR);
    fs::create_dir_all(&state)
        .map_err(|source| ExecutorError::Write { path: state.clone(), source })?;
    let builder = ContainerBuilder::new(CONTAINER_ID.to_string(), SyscallType::default())
        .with_executor(workload)
        .with_root_path(state)
        .map_err(|e| ExecutorError::Create(Box::new(e)))?;
    let own_score = oom_score::Saved::read();
    let created = if spec.tty {
        create_with_terminal(builder, &bundle, task_dir)?
    } else {
        create_with_pipes(builder, &bundle, &identity, spec.input.is_some())?
    };
    own_score.restore();
    if network.is_some() {
        // `exec-in` reads this file later. It joins init's network namespace and cannot use the
        // descriptor, so rewrite the file without it.
        write_bundle(&bundle, &complete_config(spec, &identity, &root, &files, None)?)?;
    }
    Ok(created)
}

fn create_with_pipes(
    mut builder: ContainerBuilder,
    bundle: &Path,
    identity: &Identity,
    has_input: bool,
) -> Result<Created, ExecutorError> {
    let mut stdin = None;
    if has_input {
        let (read, write) = pipe(identity)?;
        (builder, stdin) = (builder.with_stdin(read), Some(write));
    }
    let (stdout, stdout_write) = log_pipe(identity)?;
    let (stderr, stderr_write) = log_pipe(identity)?;
    let built = builder
        .with_stdout(stdout_write)
        .with_stderr(stderr_write)
        .as_init(bundle)
        .with_systemd(false)
        .with_detach(true)
        .build();
    let (container, _) = built.map_err(|e| ExecutorError::Create(Box::new(e)))?;
    let init = init_key(&container)?;
    Ok(Created {
        starter: Starter::Container(Box::new(container)),
        init,
        stdin,
        stdout: Some(stdout),
        stderr: Some(stderr),
    })
}

fn create_with_terminal(
    builder: ContainerBuilder,
    bundle: &Path,
    task_dir: &Path,
) -> Result<Created, ExecutorError> {
    let console = task_dir.join(CONSOLE_FILE);
    let listener = listen(task_dir, CONSOLE_FILE)?;
    let built = builder
        .with_console_socket(Some(&console))
        .as_init(bundle)
        .with_systemd(false)
        .with_detach(true)
        .build();
    let (container, _) = built.map_err(|e| ExecutorError::Create(Box::new(e)))?;
    let init = init_key(&container)?;
    // The terminal's master was sent before init reported itself ready, so this never blocks.
    let (sender, _) = listener
        .accept()
        .map_err(|source| ExecutorError::Read { path: console.clone(), source })?;
    let master = receive_descriptor(sender.as_raw_fd())?.ok_or(ExecutorError::NoTerminal)?;
    set_nonblocking(&master)?;
    let _harmless = fs::remove_file(&console);
    Ok(Created {
        starter: Starter::Container(Box::new(container)),
        init,
        stdin: None,
        stdout: Some(master),
        stderr: None,
    })
}

/// Binds a socket through a descriptor of its directory, because the full path may be too long for a
/// socket address.
pub fn listen(directory: &Path, name: &str) -> Result<UnixListener, ExecutorError> {
    let bind = |handle: fs::File| {
        UnixListener::bind(format!("/proc/self/fd/{}/{name}", handle.as_raw_fd()))
    };
    let bound = fs::File::open(directory).and_then(bind);
    bound.map_err(|source| ExecutorError::Write { path: directory.join(name), source })
}

/// Sends file descriptors over a Unix socket.
///
/// # Errors
/// The peer has closed the connection.
pub fn send_descriptors(socket: &impl AsRawFd, descriptors: &[RawFd]) -> nix::Result<usize> {
    let (data, rights) = ([std::io::IoSlice::new(b"\0")], [ControlMessage::ScmRights(descriptors)]);
    sendmsg::<UnixAddr>(socket.as_raw_fd(), &data, &rights, MsgFlags::MSG_NOSIGNAL, None)
}

/// Receives one file descriptor over a Unix socket.
///
/// # Errors
/// The socket cannot be read.
pub fn receive_descriptor(socket: RawFd) -> Result<Option<OwnedFd>, ExecutorError> {
    let mut bytes = [0u8; 64];
    let mut parts = [IoSliceMut::new(&mut bytes)];
    let mut space = nix::cmsg_space!([RawFd; 1]);
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let message = recvmsg::<UnixAddr>(socket, &mut parts, Some(&mut space), flags)
        .map_err(process_step("failed to receive the terminal"))?;
    for control in message.cmsgs().map_err(process_step("failed to receive the terminal"))? {
        if let ControlMessageOwned::ScmRights(descriptors) = control
            && let Some(&fd) = descriptors.first()
        {
            // SAFETY: the kernel has just installed this descriptor for us.
            #[allow(unsafe_code)]
            return Ok(Some(unsafe { OwnedFd::from_raw_fd(fd) }));
        }
    }
    Ok(None)
}

pub fn process_step(step: &'static str) -> impl Fn(nix::Error) -> ExecutorError {
    move |source| ExecutorError::Process { step, source }
}

fn init_key(container: &Container) -> Result<ProcessKey, ExecutorError> {
    container
        .pid()
        .and_then(|pid| crate::runtime::process::key_of(pid.as_raw()))
        .ok_or(ExecutorError::OciPart("running init process"))
}

/// Creates a pipe with a non-blocking read end.
fn log_pipe(identity: &Identity) -> Result<(OwnedFd, OwnedFd), ExecutorError> {
    let (read, write) = pipe(identity)?;
    set_nonblocking(&read)?;
    Ok((read, write))
}

/// Creates a pipe that the container's user owns, because programs reopen it through `/dev/stdout`.
fn pipe(identity: &Identity) -> Result<(OwnedFd, OwnedFd), ExecutorError> {
    let (read, write) = pipe2(OFlag::O_CLOEXEC).map_err(process_step("failed to create a pipe"))?;
    nix::unistd::fchown(&write, Some(identity.uid.into()), Some(identity.gid.into()))
        .map_err(process_step("failed to change the owner of a pipe"))?;
    Ok((read, write))
}

pub fn set_nonblocking(fd: &OwnedFd) -> Result<(), ExecutorError> {
    fcntl(fd, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))
        .map(|_| ())
        .map_err(process_step("failed to make a descriptor non-blocking"))
}

fn identity(spec: &ExecutorSpec, root: &Path) -> Result<Identity, ExecutorError> {
    let passwd = rootfs::read_account_file(root, "/etc/passwd")?;
    let group = rootfs::read_account_file(root, "/etc/group")?;
    Ok(users::resolve(spec.user.as_deref(), &spec.groups, &passwd, &group)?)
}

/// Completes the OCI config with the values that need the mounted rootfs (root path, user, home,
/// working directory), the shared network namespace and the secret file mounts.
fn complete_config(
    spec: &ExecutorSpec,
    identity: &Identity,
    root: &Path,
    files: &[Value],
    network: Option<&Network>,
) -> Result<Spec, ExecutorError> {
    let mut config: Value =
        serde_json::from_str(&spec.oci_config).map_err(ExecutorError::OciConfig)?;
    if let Some(network) = network {
        network.apply_to(&mut config);
    }
    config["root"]["path"] = Value::from(root.to_string_lossy().as_ref());
    let mounts = config["mounts"].as_array_mut().ok_or(ExecutorError::OciPart("mounts"))?;
    mounts.extend(files.iter().cloned());
    let process = config.get_mut("process").ok_or(ExecutorError::OciPart("process"))?;
    process["user"]["uid"] = identity.uid.into();
    process["user"]["gid"] = identity.gid.into();
    process["user"]["additionalGids"] = identity.groups.clone().into();
    process["terminal"] = spec.tty.into();
    oom_score::set_for(process);
    let cwd = PathBuf::from(process["cwd"].as_str().unwrap_or("/"));
    let env = process["env"].as_array_mut().ok_or(ExecutorError::OciPart("process.env"))?;
    let has_home = env
        .iter()
        .filter_map(Value::as_str)
        .any(|e| e.strip_prefix("HOME=").is_some_and(|home| !home.is_empty()));
    if !has_home {
        // Without HOME, libcontainer would look it up through libc, which runs code from the image
        // in this process.
        env.retain(|e| e.as_str() != Some("HOME="));
        env.push(format!("HOME={}", identity.home).into());
    }
    if matches!(spec.rootfs, bramble_protocol::executor::RootFs::Overlay { .. }) {
        rootfs::create_dir_in_root(root, &cwd, identity.uid, identity.gid)
            .map_err(|source| ExecutorError::WorkDir { path: cwd.display().to_string(), source })?;
    }
    serde_json::from_value(config).map_err(ExecutorError::OciConfig)
}

fn write_bundle(bundle: &Path, config: &Spec) -> Result<(), ExecutorError> {
    fs::create_dir_all(bundle)
        .map_err(|source| ExecutorError::Write { path: bundle.to_path_buf(), source })?;
    let text = serde_json::to_vec(config).map_err(ExecutorError::OciConfig)?;
    super::session::write_atomically(&bundle.join("config.json"), &text)
}

/// Chowns the sandbox and its fetched files to the task's user (as in Mesos), so that the task can
/// write there. No task process is running yet, so the tree cannot change during the walk.
fn chown_sandbox(sandbox: &str, identity: &Identity) {
    if identity.uid == 0 && identity.gid == 0 {
        return;
    }
    let mut directories = vec![PathBuf::from(sandbox)];
    chown_to_user(Path::new(sandbox), identity);
    while let Some(directory) = directories.pop() {
        let Ok(entries) = fs::read_dir(&directory) else { continue };
        for entry in entries.flatten() {
            chown_to_user(&entry.path(), identity);
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                directories.push(entry.path());
            }
        }
    }
}

/// Changes the owner non-recursively (as in Mesos), so files in a volume keep the owners that
/// earlier tasks gave them.
fn chown_to_user(path: &Path, identity: &Identity) {
    // Ignore errors: a file system without ownership (FAT, some network file systems) still works
    // for tasks that run as root.
    let _unsupported = std::os::unix::fs::lchown(path, Some(identity.uid), Some(identity.gid));
}

/// Reads a compiled seccomp filter. Without a path, the container is unconfined.
///
/// # Errors
/// Fails if the file is missing, so that a container never silently runs without its filter.
pub fn read_filter(path: Option<&str>) -> Result<Vec<u8>, ExecutorError> {
    let Some(path) = path else { return Ok(Vec::new()) };
    fs::read(path).map_err(|source| ExecutorError::Read { path: path.into(), source })
}
