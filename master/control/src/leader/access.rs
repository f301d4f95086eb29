//! The leader's access to the state and the agents, for work that spans several of them.

use crate::leader::LeaderState;
use crate::propose::{Committed, Propose};
use crate::store::Store;
use crate::streams::{AgentStream, OpenStream, StreamError};
use crate::vault::Vault;
use bramble_core::command::Command;
use bramble_core::model::{AgentId, VolumeId};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::volume::VolumeRequest;
use std::sync::Arc;
use std::time::Duration;

/// How long an agent may take to accept a request. It may first have to mount a volume.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

/// The error is a message for the user.
pub type Outcome<T> = Result<T, String>;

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
}

impl Leader {
    pub async fn commit(&self, command: Command) -> Outcome<Committed> {
        self.propose.propose(command).await.map_err(|error| error.to_string())
    }

    pub fn agent_name(&self, agent_id: &AgentId) -> String {
        self.store.read(|state| state.agent_name(agent_id))
    }

    pub async fn open(&self, agent_id: &AgentId, request: StreamRequest) -> Outcome<AgentStream> {
        let name = self.agent_name(agent_id);
        match tokio::time::timeout(OPEN_TIMEOUT, self.streams.open(agent_id, request)).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(StreamError::AgentNotConnected(_))) => Err(format!("{name} is not connected")),
            Ok(Err(error)) => Err(error.to_string().replace(agent_id.as_str(), &name)),
            Err(_) => Err(format!("{name} did not respond")),
        }
    }

    pub async fn open_directory(
        &self,
        directory: &Directory,
        request: VolumeRequest,
    ) -> Outcome<AgentStream> {
        let request = match directory.source.clone() {
            DirectorySource::Volume(id) => StreamRequest::Volume { id, request },
            DirectorySource::Host(path) => {
                StreamRequest::HostDirectory { path, request: Some(request) }
            }
        };
        self.open(&directory.agent_id, request).await
    }
}
