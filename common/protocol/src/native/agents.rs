//! Agents: their resources, hardware, usage and draining.

use crate::usage::UsageReport;
use bramble_core::model::{HostAlert, Pressure};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One item of `GET /v1/bramble/agents`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AgentView {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restriction: Option<RestrictionView>,
    pub id: String,
    pub name: String,
    /// As recorded in the cluster's state.
    pub reachable: bool,
    /// Whether the responding master has a session with the agent.
    pub connected: bool,
    pub total: Amounts,
    /// Resources allocated to non-terminal tasks.
    pub used: Amounts,
    /// Number of non-terminal tasks.
    pub tasks: u64,
    /// Host ports that the agent offers, as inclusive ranges.
    pub ports: Vec<(u16, u16)>,
    /// The attributes that the agent reports, with user overrides applied.
    pub attributes: BTreeMap<String, String>,
    /// The roles that the agent offers resources to. `*` means all roles.
    #[serde(default)]
    pub roles: Vec<String>,
    /// `draining` while tasks remain to be migrated, then `drained`. Absent if no drain was
    /// requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<String>,
    /// Hardware readings; absent until the responding master has a report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<HardwareView>,
    /// Devices that tasks can request with the `BRAMBLE_DEVICES` label.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceView>,
    /// Service ports that the node cannot serve because other processes or tasks use them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub occupied_ports: Vec<u16>,
    /// Whether named and external volumes can be used on the agent.
    #[serde(default, rename = "namedVolumes")]
    pub named_volumes: bool,
    /// Whether the agent is connected and has the setting `allow-host-volumes`.
    #[serde(default, rename = "hostVolumes")]
    pub host_volumes: bool,
    /// Whether the agent is connected and has the setting `allow-privileged`.
    #[serde(default)]
    pub privileged: bool,
    /// The highest feature level that the agent and all masters support; 0 for levels below 11.
    #[serde(default)]
    pub feature_level: u32,
    /// The version of bramble; absent while the agent is disconnected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// Resource amounts: `cpus` in cores, `mem` and `disk` in MiB, and whole `gpus`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Amounts {
    pub cpus: f64,
    pub mem: f64,
    pub disk: f64,
    pub gpus: u32,
}

/// Hardware readings of a node. Values without a sensor are absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HardwareView {
    /// Whole degrees Celsius.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub temperature: Option<i32>,
    /// `never`, `earlier` (since the host booted) or `now`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undervoltage: Option<String>,
    /// Whether the CPU is throttled because of heat or low voltage. Same values as `undervoltage`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttled: Option<String>,
    /// Percentage of the SD card's lifetime used, as estimated by the card.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_wear: Option<u8>,
    /// GiB written to the node's disks since boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written_gib: Option<u64>,
    /// Memory page size in bytes.
    pub page_size: u64,
    /// Whether task memory limits are enforced. False if the kernel's memory cgroup controller is
    /// disabled.
    pub memory_limits: bool,
    /// Free MiB on the node's data disk; present only when space is low.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_left: Option<u64>,
    /// Problems in the host's configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<HostAlert>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pressure: Option<Pressure>,
}

/// A device of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeviceView {
    /// The IDs by which apps can request the device.
    pub ids: Vec<String>,
    /// Whether several tasks may use the device at the same time.
    pub shared: bool,
    /// Tasks that the device is assigned to.
    #[serde(default)]
    pub tasks: Vec<String>,
}

/// Body of `PATCH /v1/bramble/agents/{agent}`. Omitted values are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentPatch {
    /// `null` removes an attribute.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Option<String>>,
    /// An empty list offers resources to all roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
    /// Only for a restricted agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restriction: Option<RestrictionView>,
}

/// One item of `GET /v1/bramble/usage`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeUsageView {
    pub id: String,
    pub name: String,
    #[serde(flatten)]
    pub measured: UsageReport,
}

/// Response to `GET`, `POST` and `DELETE /v1/bramble/agents/{agent}/drain`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainView {
    pub agent_id: String,
    pub host: String,
    /// `open`, `draining` or `drained`.
    pub state: String,
    /// When draining began.
    #[serde(default)]
    pub since: Option<String>,
    /// Tasks still on the agent.
    pub tasks: Vec<DrainTask>,
    /// The volumes that are moving off the agent or are about to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The volumes that the drain includes, but cannot move now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_volumes: Vec<BlockedVolume>,
    /// The images of which the agent has the last copy, and which are being copied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
}

/// A volume that is still on a draining agent, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlockedVolume {
    pub name: String,
    pub message: String,
}

/// A task that is still on a draining agent, with the reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainTask {
    pub id: String,
    pub app: String,
    /// Whether the task will leave the agent without user action. If not, `message` explains why.
    pub goes: bool,
    /// Whether no node could start a replacement if the task stopped now.
    #[serde(default)]
    pub stranded: bool,
    pub message: String,
}

/// The apps, routes and ports that a restricted agent gets. In a change, each field that is present replaces the current value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestrictionView {
    /// The apps and groups that it may run.
    pub run: Option<Vec<String>>,
    /// The hostnames and service ports that it serves.
    pub publish: Option<Vec<String>>,
    /// `HOST:PORT`, at which a leader behind NAT contacts it.
    pub address: Option<String>,
}

/// Body of `POST /v1/bramble/token/agents`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AgentTokenRequest {
    /// A duration; the default is `24h`.
    pub ttl: Option<String>,
    /// `HOST` or `HOST:PORT` of the new node, if the masters are behind NAT.
    pub address: Option<String>,
}
