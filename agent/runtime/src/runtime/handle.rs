//! The agent's connection to one executor, which is read until the task exits. Detects a dead
//! executor, and must never report an exit that differs from the exit record.

use super::error::RuntimeError;
use super::process;
use super::sockets::{connect_in, receive_descriptors};
use bramble_protocol::codec::{self, FRAME_HEADER_BYTES};
use bramble_protocol::executor::{
    DOCKER_HANDOVER_FILE, EXIT_FILE, ExecutorSpec, ExitRecord, FromExecutor, PID_FILE, ProcessKey,
    SOCKET_FILE, SPEC_FILE, ToExecutor,
};
use serde::de::DeserializeOwned;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Mutex, watch};

/// Time to wait for an executor to exit after its connection closes, before reconnecting.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between liveness checks of an executor that has not responded yet.
const LIVENESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time after the grace period for an executor to acknowledge a stop. A suspended executor
/// (SIGSTOP, a debugger) never would.
const STOP_ACK_TIMEOUT: Duration = Duration::from_secs(30);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest frame an executor sends, in bytes.
const STATE_BYTES_MAX: usize = 64 * 1024;

/// The state of a task that has not exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Created,
    Running,
    Stopping,
}

#[derive(Clone, Debug)]
enum ExecutorState {
    Alive(Phase),
    /// `None` if the executor died.
    Exited(Option<ExitRecord>),
}

/// A task with a running executor. Dropping the handle does not affect the task.
#[derive(Debug)]
pub struct TaskHandle {
    init: ProcessKey,
    executor: Option<ProcessKey>,
    writer: Arc<Mutex<OwnedWriteHalf>>,
    state: watch::Receiver<ExecutorState>,
    dir: PathBuf,
    /// Whether the task needs a lease, read from its spec on first use.
    leased: OnceLock<bool>,
}

impl TaskHandle {
    /// Returns the container's init process, which holds the container's namespaces.
    pub fn init(&self) -> ProcessKey {
        self.init
    }

    /// Returns the task's Docker socket, which its executor holds.
    ///
    /// # Errors
    /// The task has no such socket, or has exited.
    pub async fn docker_socket(&self) -> io::Result<std::os::unix::net::UnixListener> {
        let executor = connect_in(&self.dir, DOCKER_HANDOVER_FILE).await?;
        let received = tokio::time::timeout(HANDOVER_TIMEOUT, receive_descriptors(&executor)).await;
        Ok(received??.pop().ok_or(io::ErrorKind::UnexpectedEof)?.into())
    }

    /// Returns the last state reported by the executor, or `None` once the task has exited.
    pub fn phase(&self) -> Option<Phase> {
        match &*self.state.borrow() {
            ExecutorState::Alive(phase) => Some(*phase),
            ExecutorState::Exited(_) => None,
        }
    }

    /// Starts the container's command and returns once it is running. Idempotent.
    ///
    /// # Errors
    /// The task exited without starting. [`TaskHandle::wait`] returns the reason.
    pub async fn start(&self) -> Result<(), RuntimeError> {
        self.send(&ToExecutor::Start).await?;
        let mut state = self.state.clone();
        let next_state =
            state.wait_for(|s| !matches!(s, ExecutorState::Alive(Phase::Created))).await;
        match next_state.as_deref() {
            Ok(ExecutorState::Alive(_)) => Ok(()),
            Ok(ExecutorState::Exited(Some(record))) => match &record.failure {
                // The command did start, but has already exited.
                None => Ok(()),
                Some(reason) => Err(RuntimeError::NotStarted(reason.clone())),
            },
            _ => Err(RuntimeError::ExecutorDied),
        }
    }

    /// Extends the task's lease to `until_ms` (CLOCK_BOOTTIME). Does nothing if the task needs no
    /// lease.
    ///
    /// # Errors
    /// Writing to the executor fails.
    pub async fn renew(&self, until_ms: u64) -> Result<(), RuntimeError> {
        let leased = self.leased.get_or_init(|| {
            read_file(&self.dir.join(SPEC_FILE)).is_some_and(|spec: ExecutorSpec| spec.leased)
        });
        if *leased { self.send(&ToExecutor::Lease { until_ms }).await } else { Ok(()) }
    }

    /// Requests that the task stop within `grace_ms`. A shorter grace period replaces a longer one.
    /// Does nothing if the task has exited.
    ///
    /// # Errors
    /// Writing to the executor fails while it is still alive.
    pub async fn stop(&self, grace_ms: u64) -> Result<(), RuntimeError> {
        self.kill_unless_acknowledged(
            Duration::from_millis(grace_ms).saturating_add(STOP_ACK_TIMEOUT),
        );
        let sent = self.send(&ToExecutor::Stop { grace_ms }).await;
        if sent.is_err() && self.state.has_changed().is_err() { Ok(()) } else { sent }
    }

    /// Kills the executor, and with it the container, unless it acknowledges the stop within
    /// `limit`.
    fn kill_unless_acknowledged(&self, limit: Duration) {
        let (mut state, executor) = (self.state.clone(), self.executor);
        let acknowledged = async move {
            let is_stopping = |state: &ExecutorState| {
                !matches!(state, ExecutorState::Alive(Phase::Created | Phase::Running))
            };
            state.wait_for(is_stopping).await.is_ok()
        };
        tokio::spawn(async move {
            if let (Err(_elapsed), Some(key)) =
                (tokio::time::timeout(limit, acknowledged).await, executor)
            {
                tracing::warn!(pid = key.pid, "killing unresponsive executor");
                let _refused = process::kill(key);
            }
        });
    }

    /// Waits until the task has exited. Returns `None` if the executor died, taking the container
    /// with it; the caller must then clean up the task.
    pub async fn wait(&self) -> Option<ExitRecord> {
        let mut state = self.state.clone();
        match state.wait_for(|s| matches!(s, ExecutorState::Exited(_))).await.as_deref() {
            Ok(ExecutorState::Exited(exit)) => exit.clone(),
            // The connection's reader task was dropped with its runtime, so no more updates can
            // arrive.
            _ => None,
        }
    }

    async fn send(&self, request: &ToExecutor) -> Result<(), RuntimeError> {
        let frame = codec::to_frame(request).map_err(RuntimeError::Frame)?;
        self.writer.lock().await.write_all(&frame).await.map_err(RuntimeError::Send)
    }
}

/// The first message from an executor.
pub(super) enum InitialState {
    Alive(TaskHandle),
    Exited(ExitRecord),
    Failed(String),
}

/// Connects to the executor of the task in `dir` and starts reading its messages.
///
/// # Errors
/// The executor has exited or sent an invalid message. Its exit record may have details.
pub(super) async fn connect(dir: &Path) -> Result<InitialState, RuntimeError> {
    let key: Option<ProcessKey> = read_file(&dir.join(PID_FILE));
    let (mut reader, writer) = open(dir).await.map_err(RuntimeError::Connect)?;
    // A successful connection does not prove that the executor is alive. If it was killed while
    // creating a container, its children keep the listening socket open, which accepts connections
    // but never responds.
    let first = tokio::select! {
        biased;
        first = receive(&mut reader) => first?,
        () = wait_for_exit(key) => return Err(RuntimeError::ExecutorDied),
    };
    let (init, phase) = match first {
        FromExecutor::Created { init } => (init, Phase::Created),
        FromExecutor::Running { init } => (init, Phase::Running),
        FromExecutor::Stopping { init } => (init, Phase::Stopping),
        FromExecutor::Exited(record) => return Ok(InitialState::Exited(record)),
        FromExecutor::Failed { message } => return Ok(InitialState::Failed(message)),
    };
    let writer = Arc::new(Mutex::new(writer));
    let (sender, receiver) = watch::channel(ExecutorState::Alive(phase));
    tokio::spawn(follow(dir.to_path_buf(), reader, writer.clone(), sender));
    let (dir, leased) = (dir.to_path_buf(), OnceLock::new());
    Ok(InitialState::Alive(TaskHandle {
        init,
        executor: key,
        writer,
        state: receiver,
        dir,
        leased,
    }))
}

/// Resolves when the process has exited. Never resolves if `key` is `None`.
async fn wait_for_exit(key: Option<ProcessKey>) {
    let Some(key) = key else { return std::future::pending().await };
    while process::is_alive(key) {
        tokio::time::sleep(LIVENESS_POLL_INTERVAL).await;
    }
}

async fn open(dir: &Path) -> io::Result<(OwnedReadHalf, OwnedWriteHalf)> {
    Ok(connect_in(dir, SOCKET_FILE).await?.into_split())
}

async fn receive(reader: &mut OwnedReadHalf) -> Result<FromExecutor, RuntimeError> {
    let mut head = [0; FRAME_HEADER_BYTES];
    reader.read_exact(&mut head).await.map_err(RuntimeError::Receive)?;
    let length = codec::body_length(&head).map_err(RuntimeError::Frame)?;
    if length > STATE_BYTES_MAX {
        return Err(RuntimeError::Frame(codec::CodecError::TooLarge { bytes: length }));
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).await.map_err(RuntimeError::Receive)?;
    codec::from_bytes(&body).map_err(RuntimeError::Frame)
}

async fn follow(
    dir: PathBuf,
    mut reader: OwnedReadHalf,
    writer: Arc<Mutex<OwnedWriteHalf>>,
    sender: watch::Sender<ExecutorState>,
) {
    let exit = loop {
        match receive(&mut reader).await {
            Ok(FromExecutor::Created { .. }) => continue,
            Ok(FromExecutor::Running { .. }) => {
                sender.send_replace(ExecutorState::Alive(Phase::Running))
            }
            Ok(FromExecutor::Stopping { .. }) => {
                sender.send_replace(ExecutorState::Alive(Phase::Stopping))
            }
            Ok(FromExecutor::Exited(record)) => break Some(record),
            Ok(FromExecutor::Failed { message }) => break Some(failed(message)),
            Err(_closed) => match after_close(&dir).await {
                Closed::Exited(exit) => break exit,
                Closed::Reconnected(new_reader, new_writer) => {
                    reader = new_reader;
                    *writer.lock().await = new_writer;
                    continue;
                }
            },
        };
    };
    sender.send_replace(ExecutorState::Exited(exit));
}

fn failed(message: String) -> ExitRecord {
    ExitRecord { code: 128, oom: false, stopped: false, failure: Some(message), lease_over: false }
}

enum Closed {
    /// `None` if the executor died.
    Exited(Option<ExitRecord>),
    Reconnected(OwnedReadHalf, OwnedWriteHalf),
}

/// Determines why a connection closed: the task exited, the executor died, or the executor dropped
/// a slow peer.
async fn after_close(dir: &Path) -> Closed {
    let key: Option<ProcessKey> = read_file(&dir.join(PID_FILE));
    // An exiting process closes its sockets shortly before it disappears.
    let exited = match key {
        Some(key) => tokio::task::spawn_blocking(move || process::wait_for_exit(key, EXIT_TIMEOUT))
            .await
            .unwrap_or(false),
        None => true,
    };
    if let Some(record) = read_file::<ExitRecord>(&dir.join(EXIT_FILE)) {
        return Closed::Exited(Some(record));
    }
    if !exited {
        if let Ok((reader, writer)) = open(dir).await {
            return Closed::Reconnected(reader, writer);
        }
        // The executor is alive but unresponsive. Its container must not run unsupervised.
        if let Some(key) = key {
            let _refused = process::kill(key);
        }
    }
    Closed::Exited(None)
}

/// Reads a CBOR file; `None` if it is missing or incomplete.
pub(super) fn read_file<T: DeserializeOwned>(path: &Path) -> Option<T> {
    codec::from_bytes(&std::fs::read(path).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixListener;

    /// Timeout after which the test fails.
    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn a_dead_executors_socket_held_open_is_not_waited_for() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut executor = std::process::Command::new("sleep").arg("600").spawn().expect("spawns");
        let key = process::key_of(executor.id() as i32).expect("runs");
        let bytes = codec::to_bytes(&key).expect("encodes");
        std::fs::write(dir.path().join(PID_FILE), bytes).expect("writes");
        // Keep the socket open, as an orphaned child of the executor would.
        let _held = UnixListener::bind(dir.path().join(SOCKET_FILE)).expect("binds");
        let waiting = tokio::spawn({
            let dir = dir.path().to_path_buf();
            async move { connect(&dir).await.map(drop) }
        });
        executor.kill().expect("kills");
        executor.wait().expect("reaps");
        let result = tokio::time::timeout(LIMIT, waiting).await.expect("in time").expect("returns");
        assert!(matches!(result, Err(RuntimeError::ExecutorDied)), "{result:?}");
    }

    #[tokio::test]
    async fn an_executor_that_does_not_acknowledge_a_stop_is_killed() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut executor = std::process::Command::new("sleep").arg("600").spawn().expect("spawns");
        let key = process::key_of(executor.id() as i32).expect("runs");
        let bytes = codec::to_bytes(&key).expect("encodes");
        std::fs::write(dir.path().join(PID_FILE), bytes).expect("writes");
        let listener = UnixListener::bind(dir.path().join(SOCKET_FILE)).expect("binds");
        let unresponsive = std::thread::spawn(move || {
            let (mut agent, _) = listener.accept().expect("accepts");
            let state = codec::to_frame(&FromExecutor::Running { init: key }).expect("encodes");
            std::io::Write::write_all(&mut agent, &state).expect("sends its state");
            agent
        });
        let Ok(InitialState::Alive(handle)) = connect(dir.path()).await else {
            panic!("it is alive");
        };
        let _held = unresponsive.join().expect("the state was sent");
        handle.kill_unless_acknowledged(Duration::ZERO);
        let exit = tokio::task::spawn_blocking(move || executor.wait());
        let exit = tokio::time::timeout(LIMIT, exit).await.expect("killed").expect("waited");
        let status = exit.expect("reaps");
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(libc::SIGKILL));
    }
}
