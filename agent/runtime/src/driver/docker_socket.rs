//! Passes the Docker sockets of tasks to the node's API.

use crate::config::DockerListener;
use crate::runtime::TaskHandle;
use bramble_core::model::{Assignment, TaskId, Volume};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The sockets that are being served, by task.
pub struct DockerSockets {
    server: Option<UnboundedSender<DockerListener>>,
    open: Mutex<BTreeMap<TaskId, DropGuard>>,
}

impl DockerSockets {
    pub fn new(server: Option<UnboundedSender<DockerListener>>) -> Self {
        Self { server, open: Mutex::default() }
    }

    /// Has the socket of a task served, if it mounts one.
    pub(super) async fn open(&self, task: &Assignment, handle: &TaskHandle) -> io::Result<()> {
        let is_mounted = task.spec.volumes.iter().any(Volume::is_docker_socket);
        let Some(server) = self.server.as_ref().filter(|_| is_mounted) else { return Ok(()) };
        let (listener, closed) = (handle.docker_socket().await?, CancellationToken::new());
        self.open.lock().insert(task.task_id.clone(), closed.clone().drop_guard());
        // This fails only while the node shuts down.
        let _ = server.send((listener, closed));
        Ok(())
    }

    pub(super) fn close(&self, task_id: &TaskId) {
        self.open.lock().remove(task_id);
    }
}
