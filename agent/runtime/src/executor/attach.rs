//! Hands the standard streams of an interactive run to the agent, which connects them to the client.

use super::container::{Created, listen, send_descriptors};
use super::error::ExecutorError;
use bramble_protocol::executor::ATTACH_FILE;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

/// After this time, the container's input is closed and its output goes to its logs.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The wait for the client.
pub struct Attachment {
    listener: UnixListener,
    deadline: Instant,
}

impl Attachment {
    /// # Errors
    /// The socket cannot be created.
    pub fn listen(task_dir: &Path) -> Result<Self, ExecutorError> {
        let listener = listen(task_dir, ATTACH_FILE)?;
        let failed = |source| ExecutorError::Write { path: task_dir.join(ATTACH_FILE), source };
        listener.set_nonblocking(true).map_err(failed)?;
        Ok(Self { listener, deadline: Instant::now() + CLIENT_TIMEOUT })
    }

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }

    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Sends the container's streams to a client, if one is waiting, and returns its connection.
    pub fn hand_over(&self, created: &mut Created) -> Option<UnixStream> {
        let (client, _) = self.listener.accept().ok()?;
        let mut streams = [&mut created.stdin, &mut created.stdout, &mut created.stderr];
        let descriptors: Vec<RawFd> =
            streams.iter().filter_map(|fd| Some(fd.as_ref()?.as_raw_fd())).collect();
        send_descriptors(&client, &descriptors).ok()?;
        streams.iter_mut().for_each(|fd| **fd = None);
        Some(client)
    }
}
