//! Unreachable agents, and how long an app tolerates them (Marathon's `unreachableStrategy`).
//!
//! An unreachable agent may still be running its tasks. The master only knows when it lost contact,
//! and everything here derives from that time. The time is replicated, so a new leader keeps the
//! same deadlines.

use super::lease::certainly_expired_at;
use crate::model::{
    AgentId, Goal, Instance, InstanceId, LABEL_ON_PARTITION, State, Task, Time, UnreachableStrategy,
};
use crate::replay;

/// Mesos' name for the state of a task on an unreachable agent.
pub const TASK_UNREACHABLE: &str = "TASK_UNREACHABLE";

/// The deadlines for an instance on an unreachable agent. `None` means never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Toleration {
    /// When the instance stops counting, so that a replacement is launched.
    pub inactive: Option<Time>,
    /// When the instance is removed. If the agent returns later, the task is killed.
    pub expunge: Option<Time>,
}

const FOREVER: Toleration = Toleration { inactive: None, expunge: None };

impl State {
    /// Returns whether a task's agent is unreachable.
    pub fn is_unreachable(&self, task: &Task) -> bool {
        self.unreachable_since.contains_key(&task.agent_id)
    }

    /// Returns whether an instance has been unreachable for so long that it no longer counts.
    pub fn is_inactive(&self, id: &InstanceId) -> bool {
        self.inactive.contains(id)
    }

    /// Returns the Mesos name of a task's state, to the best of the master's knowledge.
    pub fn state_name(&self, task: &Task) -> &'static str {
        let unknown = self.is_unreachable(task) && !task.state.is_terminal();
        if unknown { TASK_UNREACHABLE } else { task.state.as_str() }
    }

    /// Returns the deadlines of an unreachable instance; `None` while its agent is reachable.
    ///
    /// An instance that must not run twice (a singleton, or one with volumes) never gets a
    /// concurrent replacement. A singleton is expunged once its lease has certainly expired, or
    /// later if its app says so. An instance with volumes waits for the agent that has them.
    pub fn toleration(&self, instance: &Instance) -> Option<Toleration> {
        let task = instance.task.as_ref()?;
        let since = *self.unreachable_since.get(&task.agent_id)?;
        let immediate = Toleration { inactive: Some(since), expunge: Some(since) };
        let Some(app) = self.app_of(instance) else { return Some(immediate) };
        if instance.reservation.is_some() || app.has_local_data() {
            return Some(FOREVER);
        }
        let is_singleton = app.is_fenced();
        let expunge_at = if is_singleton { certainly_expired_at(since) } else { since };
        // A fenced run blocks the job's next run, even after it was killed.
        let fenced = self.follows(replay::FENCED_RUNS)
            && !instance.owner.is_app()
            && app.policy().has(LABEL_ON_PARTITION);
        if instance.goal != Goal::Running && !fenced {
            // The instance should stop, but its agent cannot be notified.
            return Some(Toleration {
                inactive: (!is_singleton).then_some(since),
                expunge: Some(expunge_at),
            });
        }
        Some(match app.unreachable {
            UnreachableStrategy::Disabled => FOREVER,
            UnreachableStrategy::After { inactive_ms, expunge_ms } => Toleration {
                inactive: (!is_singleton).then_some(since.plus_ms(inactive_ms)),
                expunge: Some(since.plus_ms(expunge_ms).max(expunge_at)),
            },
        })
    }

    /// Returns the instances on unreachable agents with their tolerations, in id order.
    pub fn unreachable_instances(&self) -> impl Iterator<Item = (&Instance, Toleration)> {
        let agents = self.unreachable_since.keys();
        let mut all: Vec<&Instance> = agents.flat_map(|id| self.instances.on(id)).collect();
        all.sort_by_key(|instance| &instance.id);
        all.into_iter().filter_map(|instance| Some((instance, self.toleration(instance)?)))
    }

    /// Instances with a task on an agent.
    pub(crate) fn ids_on(&self, agent_id: &AgentId) -> Vec<InstanceId> {
        self.tasks_on(agent_id).map(|(instance, _)| instance.id.clone()).collect()
    }
}
