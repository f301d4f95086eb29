//! Finds nodes by name. Several can have the same name, and a name can look like an ID.

use crate::model::{Agent, AgentId, NodeId, State};

impl State {
    /// Returns the agent with a name. A reinstalled node leaves its old entry behind, so a reachable one comes first.
    pub fn agent_named(&self, name: &str) -> Option<&Agent> {
        self.agents.values().filter(|agent| agent.name == name).max_by_key(|agent| agent.reachable)
    }

    /// Returns the node that has joined last under the name of this earlier one.
    pub fn successor_of(&self, agent_id: &AgentId) -> Option<AgentId> {
        let earlier = self.nodes.get(&NodeId::new(agent_id.as_str()))?;
        let name = &self.agents.get(agent_id)?.name;
        let namesakes = self.nodes.values().filter(|node| {
            let agent = self.agents.get(&node.id.agent());
            node.admitted_at > earlier.admitted_at
                && agent.map_or(&node.name, |agent| &agent.name) == name
        });
        namesakes.max_by_key(|node| node.admitted_at).map(|node| node.id.agent())
    }

    /// Whether `text` abbreviates a node's ID. The name of a present or removed node never does, so
    /// that repeating `node rm db` cannot remove a node whose ID starts with `db`.
    pub fn abbreviates(&self, text: &str, id: &str) -> bool {
        let removed = self.removed.values().map(|node| &node.name);
        let mut names = self.nodes.values().map(|node| &node.name).chain(removed);
        id.starts_with(text) && names.all(|name| name != text)
    }
}
