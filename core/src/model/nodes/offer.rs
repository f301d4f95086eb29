//! Offers and demands: the free resources of an agent, and the instances that are to run. Never
//! stored in Raft.

use crate::model::{
    AgentId, App, HeldDevice, Ineligibility, InstanceId, OfferedDevice, Permission, PortRange,
    Reservation, Resources, Vitals,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What one agent has free at this moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub id: String,
    pub agent_id: AgentId,
    pub hostname: String,
    /// The agent's total resources, minus those of its assignments up to `generation`. Other
    /// reservations are in the state.
    pub free: Resources,
    /// Free host ports: the ports of the range without an assignment and without a listener.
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
    /// Ports on which the agent's node itself listens: no task gets them.
    #[serde(default)]
    pub own_ports: Vec<u16>,
    /// Service ports that the node does not serve, because other host processes use them.
    #[serde(default)]
    pub occupied_ports: Vec<u16>,
    /// Permissions that the node denies; empty if an older agent does not report them.
    #[serde(default)]
    pub forbids: BTreeSet<Permission>,
    /// The agent does not restart finished job runs. Older agents do.
    #[serde(default)]
    pub knows_jobs: bool,
}

impl Offer {
    /// Mark devices as taken by a task, or as free again.
    pub fn mark_devices(&mut self, held: &[HeldDevice], taken: bool) {
        for device in self.devices.iter_mut().filter(|device| !device.shared) {
            if held.iter().any(|held| held.key == device.key) {
                device.taken = taken;
            }
        }
    }
}

/// The place of a task, as constraints see it: the agent's name and attributes.
pub type TaskPlace = (String, BTreeMap<String, String>);

/// An instance that waits to be placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demand<'a> {
    pub instance_id: InstanceId,
    pub app: &'a App,
    /// The agent with its volumes; `None` before its first task, and for apps without volumes.
    pub reservation: Option<&'a Reservation>,
    /// The agents of the app's well placed tasks of the same or a later configuration, in the order
    /// in which the tasks were placed.
    pub placed: Vec<TaskPlace>,
    /// Secrets that the app needs and the cluster does not have, by name.
    pub missing_secrets: Vec<String>,
    /// Agents that take no task of this app even if they have room.
    pub closed: BTreeMap<AgentId, Ineligibility>,
    /// Agents where the app failed before, with the number of failures: others are preferred.
    pub avoided: BTreeMap<AgentId, u32>,
}

impl Demand<'_> {
    /// The resources that it takes from an offer. Volumes that are already reserved take nothing
    /// more.
    pub fn need(&self) -> Resources {
        match self.reservation {
            Some(_) => self.app.resources,
            None => self.app.resources.plus(&self.app.volume_resources()),
        }
    }
}
