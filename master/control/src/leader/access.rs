//! The leader's access to the state and the agents, for work that spans several of them.

use crate::leader::LeaderState;
use crate::propose::{Committed, Propose, ProposeError};
use crate::store::Store;
use crate::streams::{AgentStream, OpenStream, StreamError};
use crate::vault::Vault;
use bramble_core::command::Command;
use bramble_core::model::{AgentId, PathGrant, VolumeId};
use bramble_protocol::backup::PathStep;
use bramble_protocol::message::StreamRequest;
use bramble_protocol::volume::VolumeRequest;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// How long an agent may take to accept a request. It may first have to mount a volume.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

/// A failure to change the state or to use an agent.
#[derive(Debug, Error)]
pub enum LeaderError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("{node} is not connected")]
    NotConnected { node: String },
    #[error("{node} did not respond")]
    NoResponse { node: String },
    #[error(transparent)]
    Stream(#[from] StreamError),
}

impl LeaderError {
    /// Whether the same request can succeed later, without a change by the user.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Propose(error) => {
                matches!(error, ProposeError::NotLeader | ProposeError::Unavailable(_))
            }
            Self::NotConnected { .. } | Self::NoResponse { .. } => true,
            Self::Stream(error) => {
                !matches!(error, StreamError::NotFound(_) | StreamError::Failed(_))
            }
        }
    }
}

#[derive(Clone)]
pub struct Leader {
    pub store: Arc<Store>,
    pub propose: Arc<dyn Propose>,
    pub streams: Arc<dyn OpenStream>,
    pub leader_state: Arc<LeaderState>,
    pub vault: Arc<Vault>,
}

/// Files on an agent.
#[derive(Clone, Debug)]
pub struct Directory {
    pub agent_id: AgentId,
    pub source: DirectorySource,
}

#[derive(Clone, Debug)]
pub enum DirectorySource {
    Volume(VolumeId),
    Host(String),
    /// The next data of a host path.
    Staged {
        path: String,
        grants: Option<Vec<PathGrant>>,
    },
}

impl Leader {
    pub async fn commit(&self, command: Command) -> Result<Committed, LeaderError> {
        Ok(self.propose.propose(command).await?)
    }

    pub fn agent_name(&self, agent_id: &AgentId) -> String {
        self.store.read(|state| state.agent_name(agent_id))
    }

    pub async fn open(
        &self,
        agent_id: &AgentId,
        request: StreamRequest,
    ) -> Result<AgentStream, LeaderError> {
        let node = self.agent_name(agent_id);
        match tokio::time::timeout(OPEN_TIMEOUT, self.streams.open(agent_id, request)).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(StreamError::AgentNotConnected(_))) => Err(LeaderError::NotConnected { node }),
            Ok(Err(StreamError::NoResponse { .. })) | Err(_) => {
                Err(LeaderError::NoResponse { node })
            }
            Ok(Err(error)) => Err(error.into()),
        }
    }

    pub async fn open_directory(
        &self,
        directory: &Directory,
        request: VolumeRequest,
    ) -> Result<AgentStream, LeaderError> {
        let request = match directory.source.clone() {
            DirectorySource::Volume(id) => StreamRequest::Volume { id, request },
            DirectorySource::Staged { path, grants } => {
                StreamRequest::RestorePath { path, grants, step: PathStep::Stage(request) }
            }
            DirectorySource::Host(path) => StreamRequest::HostDirectory { path, request },
        };
        self.open(&directory.agent_id, request).await
    }
}
