//! Agents as the state stores them. Values that change every second are in offers instead.

use crate::model::{AgentId, PortRange, Resources, StorageSupport, TunnelEndpoint};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The role of resources that every app may use.
pub const ROLE_ANY: &str = "*";
/// Maximum number of user-defined attributes, and of roles, per agent.
pub const AGENT_SETTINGS_MAX: u32 = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agent {
    pub id: AgentId,
    /// The node's name, also the `hostname` of constraints.
    pub name: String,
    /// The total resources that the agent offers to tasks.
    pub total: Resources,
    pub ports: Vec<PortRange>,
    /// The attributes that the agent reported. [`super::State::attributes_of`] applies user
    /// overrides.
    pub attributes: BTreeMap<String, String>,
    pub reachable: bool,
    /// The address at which other nodes reach this agent.
    #[serde(default)]
    pub reach: AdvertisedAddress,
    /// `None` if the agent's version does not support networks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<TunnelEndpoint>,
    /// `None` if the agent's version supports only persistent volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageSupport>,
    /// The highest feature level that the agent supports; 0 if it is too old to report one.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub level: u32,
    /// The registries for which the node has credentials of its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub registry_logins: Vec<String>,
}

fn is_zero(level: &u32) -> bool {
    *level == 0
}

/// The address at which clients on other hosts reach an agent's tasks. Both fields are empty while
/// the agent has no network. Nodes never use it to reach each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvertisedAddress {
    /// Marathon's `host`: the IP address, or the configured host name.
    pub host: String,
    pub ip: String,
}

/// The attribute under which [`State::placement_attributes`](super::State::placement_attributes)
/// returns [`AdvertisedAddress::host`], so that `hostname` constraints match both of an agent's
/// names.
pub const ADVERTISED_HOST_ATTRIBUTE: &str = "@host";

/// User-defined agent settings. They override what the agent reports and survive its restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentSettings {
    /// A `None` value removes the attribute, even if the agent reports it.
    pub attributes: BTreeMap<String, Option<String>>,
    /// The roles to which the agent offers resources; empty = all.
    pub roles: BTreeSet<String>,
}

/// A partial update of [`AgentSettings`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentChange {
    pub attributes: BTreeMap<String, Option<String>>,
    pub roles: Option<BTreeSet<String>>,
}
