//! Draining agents, rebalanced tasks, and the agents that are ineligible because of either.

use crate::model::{AgentId, App, AppId, Goal, State, Task, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Marks an agent as draining: it accepts no new tasks, and its tasks are migrated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    pub since: Time,
    /// Whether plain volumes move too. Replicated volumes always do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moves_volumes: bool,
}

/// Why an agent with free capacity is ineligible for an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ineligibility {
    /// The agent is draining.
    Draining,
    /// A task of the app is being rebalanced off the agent, so its replacement must go elsewhere.
    Leaving,
    /// The agent is restricted to other apps.
    Restricted,
    /// The app joins a network, and the agent's subnet is full, or no subnet was left for it.
    AddressesExhausted { subnet: Option<crate::model::Ipv4Cidr> },
    /// The app's volumes rule the agent out.
    Volume(VolumeConflict),
    /// A placement rule that names another app rules the agent out.
    Affinity(crate::model::AffinityConflict),
    /// The app's role has used up its quota.
    Quota { role: String },
    /// The app's role has its fair share, and a framework is waiting for the rest.
    FairShare { role: String },
}

/// Why a task cannot use its volumes on an agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeConflict {
    /// The agent has not connected since a release that had no volumes.
    Unregistered,
    /// The volume is on the node `host`, or has to join other volumes there.
    Elsewhere {
        volume: String,
        host: String,
    },
    /// The task needs two volumes that are on different nodes.
    Split {
        volume: String,
        other: String,
        other_host: String,
    },
    /// An operation needs the volume's tasks to be stopped.
    Busy {
        volume: String,
        operation: &'static str,
    },
    /// A task of `app` is stopping, and may still write to the volume.
    Writer {
        volume: String,
        app: AppId,
    },
    /// The owner has older data than a replica.
    Reverted {
        volume: String,
    },
    AwaitsRestore(crate::model::DataItem),
    /// The app has written to this path of another node.
    PathElsewhere(crate::model::HostDirectory),
    NoBtrfs {
        reason: String,
    },
    NoSpace {
        need_bytes: u64,
        free_bytes: u64,
    },
    /// The app `sharer` also mounts a volume that has no node yet, and cannot run on the agent.
    Sharer {
        sharer: AppId,
    },
}

impl State {
    /// Returns the name of a drained node that an app's task cannot leave. If that task stops, nothing replaces it.
    pub fn stranded_on(&self, app: &App) -> Option<String> {
        let mut tasks = self.instances_of(&app.id).flat_map(|instance| &instance.task);
        let task = tasks.find(|task| self.is_stranded(app, task))?;
        Some(self.agent_name(&task.agent_id))
    }

    /// Returns whether a task is on a drained node, and its app cannot start on another one.
    pub fn is_stranded(&self, app: &App, task: &Task) -> bool {
        let is_tied = app.has_local_data() || app.wants_devices() || app.pinned_node().is_some();
        self.is_draining(&task.agent_id) && (is_tied || self.is_anchored(app))
    }

    /// Returns whether an agent is draining.
    pub fn is_draining(&self, agent_id: &AgentId) -> bool {
        self.draining.contains_key(agent_id)
    }

    /// Returns the agents that are ineligible for an app even if they have free capacity.
    pub fn ineligible_agents(&self, app_id: &AppId) -> BTreeMap<AgentId, Ineligibility> {
        // Skip the task scan in the common case that nothing is being rebalanced.
        let any_rebalanced = self.rebalanced_at > Time(0);
        let tasks =
            self.instances_of(app_id).filter(|_| any_rebalanced).filter_map(|i| i.task.as_ref());
        let leaving = tasks.filter(|task| task.rebalanced.is_some());
        let leaving = leaving.map(|task| (task.agent_id.clone(), Ineligibility::Leaving));
        let draining = self.draining.keys().map(|id| (id.clone(), Ineligibility::Draining));
        let restricted =
            self.restricted.iter().filter(|(_, restriction)| !restriction.may_run(app_id));
        leaving
            .chain(draining)
            .chain(restricted.map(|(id, _)| (id.clone(), Ineligibility::Restricted)))
            .collect()
    }

    /// Returns the tasks that are being rebalanced and have not exited, with their apps.
    pub(crate) fn rebalanced(&self) -> impl Iterator<Item = (&AppId, &Task)> {
        let all = self.instances.unsettled();
        all.filter_map(|i| Some((&i.app_id, i.task.as_ref().filter(|t| t.rebalanced.is_some())?)))
    }

    /// Returns the misplaced tasks with goal `Running`, with their apps.
    pub(crate) fn misplaced(&self) -> impl Iterator<Item = (&AppId, &Task)> {
        let desired = self.instances.unsettled().filter(|i| i.goal == Goal::Running);
        desired
            .filter_map(|i| Some((&i.app_id, i.task.as_ref().filter(|t| t.misplaced.is_some())?)))
    }
}
