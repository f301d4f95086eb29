//! Removes images from the nodes and their names from the state.

use super::{Leader, LeaderError};
use bramble_core::command::Command;
use bramble_core::model::{AgentId, qualified_name};
use bramble_protocol::message::StreamRequest;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

impl Leader {
    /// Removes images, with those that they have replaced, from every connected agent. Returns the agents that had
    /// each image.
    pub async fn remove_images(
        &self,
        mut references: Vec<String>,
    ) -> Result<BTreeMap<String, Vec<String>>, LeaderError> {
        let mut images: BTreeMap<String, Vec<String>> = BTreeMap::new();
        if references.is_empty() {
            return Ok(images);
        }
        let names = BTreeSet::from_iter(references.iter().map(|name| qualified_name(name)));
        self.store.read(|state| {
            references.extend(names.iter().flat_map(|name| state.replaced_images_of(name)))
        });
        let request = StreamRequest::RemoveImages { references };
        let agents = self.streams.trusted();
        let responses =
            join_all(agents.iter().map(|agent| self.remove_on(agent, request.clone()))).await;
        let mut last_error = None;
        for (agent, response) in agents.iter().zip(responses) {
            match response {
                Ok(removed) => removed
                    .into_iter()
                    .for_each(|name| images.entry(name).or_default().push(agent.to_string())),
                Err(error) => last_error = Some(error),
            }
        }
        if images.is_empty() {
            return last_error.map_or(Ok(images), Err);
        }
        let removed = images.keys().map(|name| (name.clone(), BTreeSet::new())).collect();
        self.commit(Command::NameImages {
            images: removed,
            by_operator: false,
            keeps_history: false,
        })
        .await?;
        Ok(images)
    }

    async fn remove_on(
        &self,
        agent: &AgentId,
        request: StreamRequest,
    ) -> Result<Vec<String>, LeaderError> {
        let response = self.open(agent, request).await?.read_response();
        let response = tokio::time::timeout(REMOVAL_TIMEOUT, response).await;
        Ok(response.map_err(|_| LeaderError::NoResponse { node: self.agent_name(agent) })??)
    }
}
