//! Serves Mesos' executor API to a container that is the custom executor of a framework
//! (docs/internals/frameworks.md#executors).
//!
//! It runs in the container's own executor process, so that neither a restart of the node nor the loss of all
//! masters closes a connection. pymesos, for one, drops every update while its stream is closed.

mod journal;
mod leader;
mod request;
mod server;
mod session;

pub use journal::Journal;
pub use session::Session;

use super::ExecutorError;
use crate::runtime::cgroup::Hierarchies;
use bramble_protocol::executor::ExecutorSpec;
use leader::Leader;
use serde_json::Value;
use server::Server;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const ENDPOINT_VARIABLE: &str = "MESOS_AGENT_ENDPOINT=";
/// How long updates are still forwarded after the container has exited. The rest goes with its terminal status.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// A bound port that is not served yet.
pub(super) struct Listener {
    socket: TcpListener,
    leader: Leader,
    journal: Journal,
    cgroup: String,
}

pub(super) struct Running {
    exited: CancellationToken,
    thread: JoinHandle<()>,
}

impl Listener {
    /// Binds a port on the loopback interface if the container needs one, and puts it into its environment.
    pub fn bind(spec: &mut ExecutorSpec) -> Result<Option<Self>, ExecutorError> {
        let Some(settings) = &spec.mesos else { return Ok(None) };
        let socket =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(ExecutorError::Endpoint)?;
        let address = socket
            .set_nonblocking(true)
            .and(socket.local_addr())
            .map_err(ExecutorError::Endpoint)?;
        let mut config: Value =
            serde_json::from_str(&spec.oci_config).map_err(ExecutorError::OciConfig)?;
        let env =
            config["process"]["env"].as_array_mut().ok_or(ExecutorError::OciPart("process.env"))?;
        let variable = |name| {
            env.iter().find_map(|entry| entry.as_str()?.strip_prefix(name)).unwrap_or_default()
        };
        let (framework_id, executor_id) =
            (variable("MESOS_FRAMEWORK_ID="), variable("MESOS_EXECUTOR_ID="));
        let leader = Leader {
            socket: settings.api_socket.clone().into(),
            task_id: spec.task_id.clone(),
            framework_id: framework_id.into(),
            executor_id: executor_id.into(),
        };
        env.retain(|entry| {
            !entry.as_str().is_some_and(|entry| entry.starts_with(ENDPOINT_VARIABLE))
        });
        env.push(format!("{ENDPOINT_VARIABLE}{address}").into());
        spec.oci_config = config.to_string();
        let journal = Journal::of(Path::new(&settings.work_dir));
        Ok(Some(Self { socket, leader, journal, cgroup: spec.cgroup.clone() }))
    }

    pub fn serve(self, hierarchies: Hierarchies) -> Result<Running, ExecutorError> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_io().enable_time().build().map_err(ExecutorError::Endpoint)?;
        let socket = runtime.block_on(async { tokio::net::TcpListener::from_std(self.socket) });
        let (socket, exited) = (socket.map_err(ExecutorError::Endpoint)?, CancellationToken::new());
        let server = Arc::new(Server::new(self.leader, self.journal, (hierarchies, self.cgroup)));
        let has_exited = exited.clone().cancelled_owned();
        let thread = std::thread::Builder::new().name("mesos-endpoint".into()).spawn(move || {
            runtime.spawn(server.clone().run(socket));
            runtime.block_on(async {
                has_exited.await;
                let _journal_has_the_rest =
                    tokio::time::timeout(FLUSH_TIMEOUT, server.flushed()).await;
            });
        });
        Ok(Running { exited, thread: thread.map_err(ExecutorError::Endpoint)? })
    }
}

impl Running {
    /// Stops serving, so that the journal no longer changes.
    pub fn finish(self) {
        self.exited.cancel();
        let _panic_was_printed = self.thread.join();
    }
}
