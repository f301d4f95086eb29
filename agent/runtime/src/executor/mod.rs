//! The executor: one small process per container, re-executed from the agent's binary before any
//! thread exists. It is the sole owner of its container's libcontainer state, log pipes and exit
//! status. It starts no thread until the container exists, because libcontainer's clone is safe only in
//! a single-threaded process.

mod attach;
mod container;
mod docker_socket;
mod error;
mod exec;
mod lease;
mod logs;
pub mod mesos;
mod oom_score;
mod output;
mod peers;
mod plain;
mod pod_network;
mod reaper;
mod rootfs;
mod secrets;
mod seed;
mod serve;
mod session;
mod shares;
mod signal_handlers;
mod signals;
mod stop;
mod users;
mod workload;

pub use container::{BUNDLE_DIR, CONTAINER_ID, STATE_DIR};
pub use error::ExecutorError;
pub use exec::exec_main;

use crate::runtime::cgroup::{Hierarchies, TaskCgroup};
use bramble_core::model::TaskId;
use bramble_protocol::codec;
use bramble_protocol::executor::{
    EXECUTOR_PROTOCOL, EXIT_FILE, ExecutorSecrets, ExecutorSpec, ExitRecord, FromExecutor,
    Isolation, SPEC_FILE,
};
use nix::mount::{MsFlags, mount};
use nix::sys::signalfd::SignalFd;
use peers::Peers;
use serve::{LoopExit, Service};
use std::fs;
use std::path::Path;

/// Exit code of an executor whose container could not be created.
const EXIT_FAILED: i32 = 1;
/// Exit code recorded for a container that never ran.
const CODE_NEVER_RAN: i32 = 128;

/// Runs one container to completion and returns the executor's exit code. `task_dir` holds the
/// spec, and the socket and exit record are created there (see `bramble_protocol::executor`).
pub fn main(task_dir: &Path) -> i32 {
    match prepare(task_dir) {
        Ok((session, spec)) => run(task_dir, session, spec),
        Err(e) => {
            // There may be no socket yet, so report the error through the exit record.
            let _unwritable = write_exit(task_dir, &never_ran(error::chain(&e)));
            EXIT_FAILED
        }
    }
}

/// State that the executor sets up before it creates its container.
struct Session {
    signals: SignalFd,
    peers: Peers,
    secrets: ExecutorSecrets,
    /// The nice value to restore, set while the process runs at a lower priority.
    original_nice: Option<i32>,
}

/// Bind-mounts the host's `/dev` onto a directory in a container. libcontainer runs this hook after
/// setting up the container's mounts and before switching its root. Returns the exit code.
pub fn devices_main(target: &Path) -> i32 {
    let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
    match mount(Some("/dev"), target, None::<&str>, flags, None::<&str>) {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("failed to bind-mount /dev on {}: {error}", target.display());
            EXIT_FAILED
        }
    }
}

fn prepare(task_dir: &Path) -> Result<(Session, ExecutorSpec), ExecutorError> {
    let signals = session::begin()?;
    session::write_pid(task_dir)?;
    let spec = read_spec(task_dir)?;
    // Hundreds of jobs may start at once; lower their priority so that they do not delay apps.
    let name = task_dir.file_name().unwrap_or_default();
    let is_job = !TaskId::is_of_app(&name.to_string_lossy());
    // An ordinary user could not restore the priority.
    let original_nice =
        (is_job && spec.isolation.has_containers()).then(session::lower_priority).flatten();
    let secrets = secrets::receive(&spec)?;
    let peers = Peers::bind(task_dir)?;
    session::redirect_stdio(task_dir)?;
    if spec.isolation.has_containers() {
        session::drop_groups()?;
        session::unshare_mounts()?;
    }
    Ok((Session { signals, peers, secrets, original_nice }, spec))
}

fn run(task_dir: &Path, session: Session, mut spec: ExecutorSpec) -> i32 {
    let Session { signals, mut peers, secrets, original_nice } = session;
    let listener = match mesos::Listener::bind(&mut spec) {
        Ok(listener) => listener,
        Err(e) => return fail(task_dir, &mut peers, &e),
    };
    let spec = &spec;
    let hierarchies = match spec.isolation.has_containers().then(Hierarchies::detect).transpose() {
        Ok(found) => found.unwrap_or_default(),
        Err(e) => return fail(task_dir, &mut peers, &e.into()),
    };
    let cgroup = hierarchies.task(&spec.cgroup);
    let lease = match spec.leased.then(lease::Lease::open).transpose() {
        Ok(lease) => lease,
        Err(e) => return fail(task_dir, &mut peers, &e),
    };
    let docker_socket =
        match spec.docker_socket.then(|| docker_socket::DockerSocket::listen(task_dir)).transpose()
        {
            Ok(socket) => socket,
            Err(e) => return fail(task_dir, &mut peers, &e),
        };
    let created = match spec.isolation {
        Isolation::Containers => container::create(spec, secrets, task_dir),
        Isolation::None => plain::create(spec, secrets),
    };
    let created = match created {
        Ok(created) => created,
        Err(e) => {
            clean(task_dir, &cgroup, spec);
            return fail(task_dir, &mut peers, &e);
        }
    };
    if let Some(nice) = original_nice {
        session::restore_priority(nice, created.init.pid);
    }
    if !spec.swaps {
        cgroup.forbid_swap();
    }
    let endpoint = match listener.map(|listener| listener.serve(hierarchies.clone())).transpose() {
        Ok(endpoint) => endpoint,
        Err(e) => {
            clean(task_dir, &cgroup, spec);
            return fail(task_dir, &mut peers, &e);
        }
    };
    bramble_storage::trim_memory();
    match Service::new(spec, &cgroup, signals, peers, created, lease, docker_socket).run(task_dir) {
        Ok(LoopExit { record, mut peers }) => {
            endpoint.into_iter().for_each(mesos::Running::finish);
            clean(task_dir, &cgroup, spec);
            finish(task_dir, &mut peers, record)
        }
        Err(e) => {
            // The agent sees the connection close and reads the reason from the exit record.
            clean(task_dir, &cgroup, spec);
            let _unwritable = write_exit(task_dir, &never_ran(error::chain(&e)));
            EXIT_FAILED
        }
    }
}

fn read_spec(task_dir: &Path) -> Result<ExecutorSpec, ExecutorError> {
    let path = task_dir.join(SPEC_FILE);
    let bytes =
        fs::read(&path).map_err(|source| ExecutorError::Read { path: path.clone(), source })?;
    let spec: ExecutorSpec =
        codec::from_bytes(&bytes).map_err(|source| ExecutorError::Decode { path, source })?;
    if spec.protocol != EXECUTOR_PROTOCOL {
        return Err(ExecutorError::Protocol(spec.protocol, EXECUTOR_PROTOCOL));
    }
    Ok(spec)
}

/// Removes all of the container's resources except its sandbox. Avoids libcontainer's delete, which
/// scans mountinfo a dozen times to find directories that are already known here.
fn clean(task_dir: &Path, cgroup: &TaskCgroup<'_>, spec: &ExecutorSpec) {
    // If cleanup fails (a process in uninterruptible sleep), the agent retries it.
    let killed = cgroup.kill_all();
    session::reap_children();
    let _retried = killed.and_then(|()| cgroup.remove());
    rootfs::unmount_root(&spec.rootfs);
    secrets::remove(task_dir);
    let _removed_with_the_task = fs::remove_dir_all(task_dir.join(STATE_DIR));
}

fn never_ran(reason: String) -> ExitRecord {
    ExitRecord {
        code: CODE_NEVER_RAN,
        oom: false,
        stopped: false,
        failure: Some(reason),
        lease_over: false,
    }
}

fn fail(task_dir: &Path, peers: &mut Peers, error: &ExecutorError) -> i32 {
    let message = error::chain(error);
    let _unwritable = write_exit(task_dir, &never_ran(message.clone()));
    let state = FromExecutor::Failed { message };
    peers.broadcast(&state);
    peers.accept(&state);
    EXIT_FAILED
}

fn finish(task_dir: &Path, peers: &mut Peers, record: ExitRecord) -> i32 {
    // Write the record first, because the agent may read it as soon as the connection closes.
    if write_exit(task_dir, &record).is_err() {
        return EXIT_FAILED;
    }
    let state = FromExecutor::Exited(record);
    peers.broadcast(&state);
    peers.accept(&state);
    0
}

fn write_exit(task_dir: &Path, record: &ExitRecord) -> Result<(), ExecutorError> {
    let path = task_dir.join(EXIT_FILE);
    let bytes = codec::to_bytes(record)
        .map_err(|source| ExecutorError::Decode { path: path.clone(), source })?;
    session::write_atomically(&path, &bytes)
}
