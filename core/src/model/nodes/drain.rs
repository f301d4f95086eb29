//! Draining agents, rebalanced tasks, and the agents that are ineligible because of either.

use crate::model::{AgentId, AppId, Goal, State, Task, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// App label; the value `never` excludes the app's tasks from rebalancing.
pub const LABEL_REBALANCE: &str = "BRAMBLE_REBALANCE";

/// An agent takes no more tasks, and the tasks that it has move away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    pub since: Time,
}

/// Why an agent with free capacity is ineligible for an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ineligibility {
    /// It is drained.
    Draining,
    /// A task of the app moves away from it, and the new task must not be placed there again.
    Leaving,
}

impl State {
    /// Whether an agent is drained.
    pub fn is_draining(&self, agent_id: &AgentId) -> bool {
        self.draining.contains_key(agent_id)
    }

    /// Agents that take no task of an app even if they have room.
    pub fn ineligible_agents(&self, app_id: &AppId) -> BTreeMap<AgentId, Ineligibility> {
        // Almost always no task moves to balance the load; then the tasks are not searched.
        let some = self.rebalanced_at > Time(0);
        let own = self.instances_of(app_id).filter(|_| some).filter_map(|i| i.task.as_ref());
        let leaving = own.filter(|task| task.rebalanced.is_some());
        let leaving = leaving.map(|task| (task.agent_id.clone(), Ineligibility::Leaving));
        let draining = self.draining.keys().map(|id| (id.clone(), Ineligibility::Draining));
        leaving.chain(draining).collect()
    }

    /// Tasks that move to balance the load and have not ended, with their apps.
    pub(crate) fn rebalanced(&self) -> impl Iterator<Item = (&AppId, &Task)> {
        let some = self.rebalanced_at > Time(0);
        let all = self.instances.values().filter(move |_| some);
        all.filter_map(|i| Some((&i.app_id, i.task.as_ref().filter(|t| t.rebalanced.is_some())?)))
    }

    /// Tasks of goal Running that may not stay where they are, with their apps.
    pub(crate) fn misplaced(&self) -> impl Iterator<Item = (&AppId, &Task)> {
        let wanted = self.instances.values().filter(|i| i.goal == Goal::Running);
        wanted.filter_map(|i| Some((&i.app_id, i.task.as_ref().filter(|t| t.misplaced.is_some())?)))
    }
}
