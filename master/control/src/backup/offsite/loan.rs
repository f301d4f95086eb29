//! A directory that a node lets restic's tasks mount.

use crate::backup::FullBackupError;
use crate::streams::{AgentStream, StreamError};
use bramble_core::model::Snapshot;
use bramble_net::{end_data, read_frame};

/// Dropping the loan makes the node discard what a task has written.
pub(super) struct Loan {
    stream: AgentStream,
    pub host_path: String,
}

impl Loan {
    /// Waits until the node has the directory ready.
    pub async fn accept(mut stream: AgentStream) -> Result<Self, FullBackupError> {
        let offer: Option<Result<String, String>> =
            read_frame(&mut stream.receive).await.ok().flatten();
        let host_path = offer.ok_or(StreamError::ConnectionLost)?.map_err(StreamError::Failed)?;
        Ok(Self { stream, host_path })
    }

    /// Returns the snapshot in which a volume's node has stored a writable directory.
    pub async fn end(mut self) -> Result<Option<Snapshot>, FullBackupError> {
        // If the node has stopped reading, its outcome has the reason.
        let _stopped = end_data(&mut self.stream.send).await;
        Ok(self.stream.outcome().await?)
    }
}
