//! Allocates a container subnet to each agent, so that no two agents share an address.

use crate::model::{AgentId, State};
use serde::{Deserialize, Serialize};

/// An agent's share of the cluster's container address range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubnetAssignment {
    /// The zero-based subnet index, unique per agent.
    pub number: u16,
    /// The number of subnets allocated so far. Any lower index may belong to another agent.
    #[serde(rename = "given")]
    pub assigned: u16,
}

impl State {
    /// Returns an agent's subnet; `None` if the agent has not registered since subnets were
    /// introduced.
    pub fn subnet_share(&self, agent_id: &AgentId) -> Option<SubnetAssignment> {
        let number = *self.subnets.get(agent_id)?;
        let allocated = self.subnets.values().max().map_or(0, |last| last.saturating_add(1));
        Some(SubnetAssignment { number, assigned: allocated })
    }

    /// Allocates the lowest free subnet to an agent, unless it already has one.
    pub(crate) fn allocate_subnet(&mut self, agent_id: &AgentId) {
        if self.subnets.contains_key(agent_id) {
            return;
        }
        let mut is_used = vec![false; usize::from(u16::MAX) + 1];
        self.subnets.values().for_each(|number| is_used[usize::from(*number)] = true);
        if let Some(free) = (0..u16::MAX).find(|number| !is_used[usize::from(*number)]) {
            self.subnets.insert(agent_id.clone(), free);
        }
    }
}
