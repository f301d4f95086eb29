//! Holds a task's Docker socket, which the node's API serves.
//!
//! The container's mount refers to the socket's inode, so a socket that the agent had created would be dead
//! after a restart of the node. This one only queues connections until the next agent takes it.

use super::container::{listen, send_descriptors};
use super::error::ExecutorError;
use bramble_protocol::executor::{DOCKER_HANDOVER_FILE, DOCKER_SOCKET_FILE};
use std::fs::{Permissions, set_permissions};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;

/// Every user of the container may connect. On the host, only root can enter the task's directory.
const MODE: u32 = 0o666;

pub struct DockerSocket {
    listener: UnixListener,
    handover: UnixListener,
}

impl DockerSocket {
    /// # Errors
    /// A socket cannot be created.
    pub fn listen(task_dir: &Path) -> Result<Self, ExecutorError> {
        let (listener, handover) =
            (listen(task_dir, DOCKER_SOCKET_FILE)?, listen(task_dir, DOCKER_HANDOVER_FILE)?);
        let path = task_dir.join(DOCKER_SOCKET_FILE);
        let prepared = set_permissions(&path, Permissions::from_mode(MODE))
            .and(handover.set_nonblocking(true));
        prepared.map_err(|source| ExecutorError::Write { path, source })?;
        Ok(Self { listener, handover })
    }

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.handover.as_fd()
    }

    /// Sends the socket to each agent that is waiting for it.
    pub fn hand_over(&self) {
        while let Ok((agent, _)) = self.handover.accept() {
            let _agent_has_exited = send_descriptors(&agent, &[self.listener.as_raw_fd()]);
        }
    }
}
