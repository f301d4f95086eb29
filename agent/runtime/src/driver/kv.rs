//! Opens the listening sockets of the key-value endpoint in a task's network namespace. The socket
//! identifies the client, so the endpoint needs no credentials.

use crate::config::KvListeners;
use crate::network::{NamespaceError, listen_on_loopback};
use bramble_core::kv::PORTS;
use bramble_core::model::{Assignment, TaskId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The open endpoints by task.
pub struct KvSockets {
    server: Option<UnboundedSender<KvListeners>>,
    open: Mutex<BTreeMap<TaskId, DropGuard>>,
}

impl KvSockets {
    pub fn new(server: Option<UnboundedSender<KvListeners>>) -> Self {
        Self { server, open: Mutex::default() }
    }

    /// Opens the endpoint of `owner`, if it has one, in the namespace of process `pid`.
    pub(super) async fn open(&self, owner: &Assignment, pid: i32) -> Result<(), NamespaceError> {
        let (Some(space), Some(server)) = (&owner.spec.key_space, &self.server) else {
            return Ok(());
        };
        let (listeners, closed) =
            (listen_on_loopback(pid, &PORTS).await?, CancellationToken::new());
        self.open.lock().insert(owner.task_id.clone(), closed.clone().drop_guard());
        // This fails only while the node shuts down.
        let _ = server.send(KvListeners { space: space.clone(), listeners, closed });
        Ok(())
    }

    /// Closes a task's sockets, which would keep its namespace alive.
    pub(super) fn close(&self, task_id: &TaskId) {
        self.open.lock().remove(task_id);
    }
}
