//! Offers and demands: the free resources of an agent, and the instances that are to run. Never
//! stored in Raft.

use crate::model::{
    AgentId, App, HeldDevice, Ineligibility, InstanceId, OfferedDevice, Permission, PortRange,
    ReservedNode, Resources, State, TunnelReport, Vitals,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The resources that an agent currently has free.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub id: String,
    pub agent_id: AgentId,
    pub hostname: String,
    /// The agent's total resources, minus those of its assignments up to `generation`. Other
    /// reservations are in the state.
    pub free: Resources,
    /// Free host ports: those in the agent's range that are neither assigned nor bound by a
    /// listener.
    pub ports: Vec<PortRange>,
    /// As reported by the agent. The scheduler applies user overrides.
    pub attributes: BTreeMap<String, String>,
    /// The roles to which the agent offers resources; empty = all. The agent itself does not know
    /// them.
    #[serde(default)]
    pub roles: BTreeSet<String>,
    /// The assignment set this offer already accounts for.
    pub generation: u64,
    /// The devices that are plugged in, including those that tasks hold.
    #[serde(default)]
    pub devices: Vec<OfferedDevice>,
    #[serde(default)]
    pub vitals: Vitals,
    /// Ports that the node itself listens on. They are never assigned to tasks.
    #[serde(default)]
    pub own_ports: Vec<u16>,
    /// Service ports that the node does not serve, because other host processes use them.
    #[serde(default)]
    pub occupied_ports: Vec<u16>,
    /// Permissions that the node denies.
    #[serde(default)]
    #[serde(rename = "forbids")]
    pub denied: BTreeSet<Permission>,
    /// Always true. A leader of the previous release gives jobs and frameworks no agent without it.
    #[serde(default)]
    pub knows_jobs: bool,
    #[serde(default)]
    pub tunnels: TunnelReport,
    /// The port at which tasks on the host network reach the node's API over loopback. `None` if
    /// they cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_port: Option<u16>,
    #[serde(default)]
    pub kv: crate::model::KvSupport,
}

impl Offer {
    /// Returns the service ports that the agent cannot serve. Its gateway also reports the port of an app's own task
    /// until that task runs.
    pub fn conflicting_ports<'a>(&'a self, state: &'a State) -> impl Iterator<Item = u16> + 'a {
        self.occupied_ports.iter().copied().filter(|port| {
            !state.tasks_on(&self.agent_id).any(|(instance, task)| {
                task.started_at.is_none()
                    && task.ports.contains(port)
                    && state.app_of(instance).is_some_and(|app| app.service_ports().contains(port))
            })
        })
    }
    /// Marks devices as held by a task, or as free.
    pub fn mark_devices(&mut self, allocated: &[HeldDevice], in_use: bool) {
        for device in self.devices.iter_mut().filter(|device| !device.shared) {
            if allocated.iter().any(|allocated| allocated.key == device.key) {
                device.in_use = in_use;
            }
        }
    }
}

/// A task's placement as constraints see it: the agent's name and attributes.
pub type TaskPlacement = (String, BTreeMap<String, String>);

/// An instance that is waiting to be scheduled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demand<'a> {
    pub instance_id: InstanceId,
    pub app: &'a App,
    /// The node that holds the instance's volumes; `None` before its first task and for apps
    /// without volumes.
    pub reservation: Option<ReservedNode>,
    /// The agents of the app's well-placed tasks with the same configuration, in placement order.
    pub placed: Vec<TaskPlacement>,
    /// The agents of the app's tasks of all configurations. If set, `UNIQUE` and `MAX_PER` count
    /// these instead of `placed`.
    pub placed_across_versions: Option<Vec<TaskPlacement>>,
    /// The names of secrets that the app needs but that do not exist.
    pub missing_secrets: Vec<String>,
    /// Agents that are ineligible for this app even if they have free capacity.
    pub ineligible: BTreeMap<AgentId, Ineligibility>,
    /// Agents on which the app has failed, with the failure counts. The scheduler prefers other
    /// agents.
    pub avoided: BTreeMap<AgentId, u32>,
    /// The agent to choose if it fits and is not avoided.
    pub preferred: Option<AgentId>,
}

impl Demand<'_> {
    /// Returns the resources that the instance takes from an offer, excluding volumes that are
    /// already reserved.
    pub fn need(&self) -> Resources {
        match self.reservation {
            Some(_) => self.app.resources,
            None => self.app.resources.plus(&self.app.volume_resources()),
        }
    }
}
