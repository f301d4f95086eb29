//! The [level](crate::level) of a cluster and of its agents.

use super::{AgentId, State};
use crate::level::{Gate, PREVIOUS_LEVEL};
use crate::replay::Rule;

impl State {
    /// Returns whether all masters have a feature.
    pub fn supports(&self, gate: Gate) -> bool {
        gate.is_open_at(self.level)
    }

    /// Returns false for an unknown agent.
    pub fn agent_supports(&self, id: &AgentId, gate: Gate) -> bool {
        self.agents.get(id).is_some_and(|agent| gate.is_open_at(agent.level))
    }

    /// Returns whether the cluster was last run by a release before the previous one.
    pub fn needs_migration(&self) -> bool {
        self.cluster.is_some() && self.level < PREVIOUS_LEVEL
    }

    pub(crate) fn follows(&self, rule: Rule) -> bool {
        rule.applies_at(self.level)
    }
}
