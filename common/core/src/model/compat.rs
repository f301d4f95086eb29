//! Whether the nodes of a cluster have a [feature](crate::level).

use super::{Agent, AgentId, State};
use crate::level::Feature;

impl State {
    /// Returns whether all masters have a feature.
    pub fn supports(&self, feature: Feature) -> bool {
        feature.is_in(self.level)
    }

    /// Returns false for an unknown agent.
    pub fn agent_supports(&self, id: &AgentId, feature: Feature) -> bool {
        self.agents.get(id).is_some_and(|agent| agent.supports(feature))
    }

    pub fn all_nodes_support(&self, feature: Feature) -> bool {
        self.supports(feature) && self.agents.values().all(|agent| agent.supports(feature))
    }
}

impl Agent {
    /// Agents report their level from [`crate::level::DOCKER_LIFECYCLE`] on, so this is no test for earlier features.
    pub fn supports(&self, feature: Feature) -> bool {
        feature.is_in(self.level)
    }
}
