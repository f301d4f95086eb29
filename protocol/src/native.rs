//! JSON types of bramble's own endpoints under `/v1/bramble/`, served by the master and read by the
//! CLI. Amounts use Marathon's units (cores, MiB), so one table can show both.
//!
//! Types of the Marathon-compatible API do not belong here.

mod jobs;
mod users;
mod why;

pub use jobs::*;
pub use users::*;
pub use why::*;

use crate::message::OsSlots;
use crate::usage::UsageReport;
use bramble_core::alerts::Alert;
use bramble_core::model::HostAlert;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Value of the `Upgrade` header of an exec request. After the 101 response, the client sends
/// [`crate::message::ExecInput`] and the server sends [`crate::message::ExecOutput`], as
/// [`crate::codec`] frames. Closing either direction terminates the session.
pub const EXEC_UPGRADE: &str = "bramble-exec/1";

/// `GET /v1/bramble/status`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// `None` until the cluster is bootstrapped.
    pub cluster: Option<String>,
    /// Name of the responding node.
    pub node: String,
    /// Version of bramble.
    pub version: String,
    /// `host:port` of the leader's API; `None` while there is none.
    pub leader: Option<String>,
    /// Whether the responding node is the leader.
    pub elected: bool,
    pub uptime_seconds: u64,
    pub agents: Vec<AgentView>,
    pub apps: u64,
    #[serde(default)]
    pub pods: u64,
    /// Number of non-terminal tasks.
    pub tasks: u64,
    pub deployments: u64,
    /// Set if this node may no longer take part in the cluster, with instructions for the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<String>,
    /// Nodes whose key is also used by a second host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clones: Vec<CloneView>,
    /// Active alerts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attention: Vec<AlertView>,
}

/// An alert: a condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertView {
    /// For example `machine-away` or `app-fails`.
    pub kind: String,
    /// The affected node, app or job.
    pub subject: String,
    pub what: String,
    /// The suggested fix.
    pub remedy: String,
}

impl AlertView {
    /// The kind of [`AlertView::no_quorum`].
    pub const NO_QUORUM: &str = "no-quorum";

    /// Builds the alert for a cluster without a leader. `absence` describes which masters are
    /// reachable.
    pub fn no_quorum(absence: &str) -> Self {
        Self {
            kind: Self::NO_QUORUM.into(),
            subject: "cluster".into(),
            what: format!(
                "no quorum ({absence}). Nothing can be deployed or rescheduled. Tasks keep running, \
                 except those labelled MARATHON_SINGLE_INSTANCE_APP, which stop when their lease \
                 expires"
            ),
            remedy: "bring a majority of the voting masters back; `bramble doctor` on a master \
                     reports a damaged log. If they are lost for good, run `bramble recover` on a \
                     remaining master, or `bramble restore` with a backup"
                .into(),
        }
    }
}

impl From<&Alert> for AlertView {
    fn from(one: &Alert) -> Self {
        Self {
            kind: one.kind.kind().into(),
            subject: one.subject.name().into(),
            what: one.describe(),
            remedy: one.remedy(),
        }
    }
}

/// A second host with the same key as a node. It is rejected while the first host is running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CloneView {
    pub id: String,
    pub name: String,
    /// The addresses of the first and the second host.
    pub address: String,
    pub refused: String,
    pub seconds_ago: u64,
}

/// One item of `GET /v1/bramble/agents`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentView {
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
}

/// Response to `GET /v1/bramble/history/{app}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppHistory {
    /// Newest first.
    pub changes: Vec<AppChange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppChange {
    pub at: String,
    /// Absent for a local user on the node, and with `open-api`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client's address.
    pub from: String,
    /// `created`, `changed`, `restarted`, `taken back`, `promoted` or `tasks stopped`.
    pub what: String,
    /// Differences from the previous version, for example `instances: 1 -> 3`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differs: Vec<String>,
}

/// Response to `POST /v1/bramble/translate`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TranslatedDefinition {
    /// An app, a group or an array of apps, to be sent to Marathon's endpoints.
    pub definition: serde_json::Value,
    /// One sentence for each setting that was changed or dropped.
    pub notes: Vec<String>,
}

/// One item of `GET /v1/bramble/usage`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeUsageView {
    pub id: String,
    pub name: String,
    #[serde(flatten)]
    pub measured: UsageReport,
}

/// Response to `POST /v1/bramble/first-user`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstUser {
    /// The setup code that creates the first user in the web UI.
    pub code: String,
}

/// Response to `GET /v1/bramble/https-authority`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpsAuthority {
    /// PEM.
    pub certificate: String,
}

/// Response to `GET /v1/bramble/certificates`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCertificates {
    pub certificates: Vec<HostCertificate>,
}

/// The certificate that gateways present for a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostCertificate {
    pub host: String,
    /// `secret`, `acme` or `cluster`.
    pub origin: String,
    /// Name of the secret, if `origin` is `secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Absent if the certificate cannot be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<String>,
    /// Why the ACME server has not issued a certificate yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Hardware readings of a node. Values without a sensor are absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// A device of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

/// Response to `GET`, `POST` and `DELETE /v1/bramble/agents/{agent}/drain`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// A task that is still on a draining agent, with the reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainTask {
    pub id: String,
    pub app: String,
    /// Whether the task will leave the agent without user action. If not, `message` explains why.
    pub goes: bool,
    pub message: String,
}

/// Body of `PATCH /v1/bramble/agents/{agent}`. Omitted values are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentPatch {
    /// `null` removes an attribute.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Option<String>>,
    /// An empty list offers resources to all roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
}

/// Resource amounts: `cpus` in cores, `mem` and `disk` in MiB, and whole `gpus`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Amounts {
    pub cpus: f64,
    pub mem: f64,
    pub disk: f64,
    pub gpus: u32,
}

/// One item of `GET /v1/bramble/images`: an image and the agents that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImageView {
    pub reference: String,
    pub digest: String,
    pub platform: String,
    pub size_bytes: u64,
    /// The earliest creation time on any agent, in Unix seconds.
    pub created_unix_s: u64,
    /// IDs of the agents that have the image.
    pub agents: Vec<String>,
}

/// One line of the response to `POST /v1/bramble/images`. The last line is `Done`, `Failed` or
/// `Lost`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LoadLine {
    /// Bytes of the archive that the slowest agent has read.
    Read(u64),
    /// A user-facing progress message.
    Note(String),
    Done(Vec<ImageView>),
    Failed(String),
    /// An agent disconnected during the upload. A retry may succeed.
    Lost(String),
}

/// Response to `GET /v1/bramble/node`: the node that received the request, even if it is not the
/// leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocalNode {
    pub id: String,
    pub name: String,
    /// Absent before 0.2.0, like the uptime.
    pub version: Option<String>,
    pub uptime_seconds: Option<u64>,
}

/// One item of `GET /v1/bramble/os`: the system image that a node runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OsView {
    /// For a node without an agent, the node's own id.
    pub agent_id: String,
    pub host: String,
    /// Whether the node is a master without an agent, and so has nothing to drain.
    #[serde(default)]
    pub master_only: bool,
    /// `None` if the node did not report its slots.
    pub slots: Option<OsSlots>,
    /// Why `slots` is missing: the node is unreachable, its version does not support the request,
    /// or it does not run from a system image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// One item of `GET /v1/bramble/volumes`: a persistent volume, from the state or found on an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeView {
    pub id: String,
    pub agent_id: String,
    pub host: String,
    /// `None` if the volume belongs to no app.
    pub app: Option<String>,
    pub state: VolumeState,
    /// The reserved size. It is not enforced, so a task can write more.
    pub reserved_bytes: u64,
    /// Size of the volume's files. `None` while its agent is unreachable.
    pub used_bytes: Option<u64>,
    /// If the app was deleted, the time at which the data will be removed unless the app is
    /// recreated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum VolumeState {
    /// The volume's instance is running or should be running.
    Used,
    /// The volume is retained until the app is scaled up or recreated.
    Kept,
    /// The volume's data is being removed.
    GivenUp,
    /// No instance uses the volume.
    LeftOver,
}

/// One item of `GET /v1/bramble/masters`, as seen by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MasterView {
    pub id: String,
    pub name: String,
    /// `voter`, `learner` or `outside` (admitted, but not yet a Raft member).
    pub standing: String,
    pub leader: bool,
    /// Whether this is the responding master.
    pub answers: bool,
    /// Seconds since the responding master last had contact with this master. `None` if it never
    /// had, or if this is the responding master.
    pub heard_seconds_ago: Option<u64>,
    /// Replication lag in log entries. Known only to the leader.
    pub lag: Option<u64>,
    /// Last known addresses, in order of preference.
    pub addresses: Vec<String>,
    /// Other masters or agents of the same name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub same_name: Vec<String>,
}

/// Response to `DELETE /v1/bramble/nodes/{node}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemovedNode {
    pub id: String,
    pub name: String,
    /// Whether the node was a master. If so, the CA and the data key are being rotated.
    pub master: bool,
    /// Number of tasks on the node. They are rescheduled on other agents.
    pub tasks: u64,
}

/// `GET /v1/bramble/token`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub token: String,
}

/// `GET /v1/bramble/secrets`: everything about secrets except their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets {
    pub secrets: Vec<SecretView>,
}

/// A secret without its value; also the response to `PUT` of a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SecretView {
    pub name: String,
    /// Starts at 1 and increases with each new value.
    pub version: u64,
    /// `2015-02-05T11:45:31.026Z`.
    pub created_at: String,
    pub changed_at: String,
    /// Apps that reference the secret.
    pub apps: Vec<String>,
    /// Jobs that reference the secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<String>,
    /// Whether the cluster itself uses the secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
}

/// One item of `GET /v1/bramble/deployments`: data that Marathon's list does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeploymentView {
    pub id: String,
    pub version: String,
    /// Counted from 1; 0 if there are no steps.
    pub current_step: u32,
    pub total_steps: u32,
    /// Whether the deployment is waiting for a user to promote it or roll it back.
    pub waiting: bool,
    /// The deployment that this one rolls back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<RollbackView>,
    pub apps: Vec<RolloutView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RollbackView {
    pub deployment_id: String,
    pub reason: String,
}

/// The progress of one app of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RolloutView {
    pub app: String,
    /// `pending`, `starting`, `stopping`, `scaling`, `rolling`, `canary`, `canary-waiting`,
    /// `green`, `green-waiting`, `promoted` or `done`.
    pub phase: String,
    pub old: InstanceSetView,
    pub new: InstanceSetView,
    /// Instances of either version that are still stopping.
    pub stopping: u32,
    /// When the deployment is rolled back unless all new instances are ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
}

/// Instances of one version of an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceSetView {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Desired number of instances in the current phase.
    pub wanted: u32,
    /// Instances that are not stopping.
    pub instances: u32,
    /// Running, healthy and ready, according to the app's checks.
    pub ready: u32,
    /// Whether these instances may receive the app's traffic.
    pub live: bool,
}

/// Body of every error response under `/v1/bramble/`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorResponse {
    pub message: String,
    /// The possible matches for an ambiguous task name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_lines_have_one_key() {
        let rows = [
            (LoadLine::Read(5), r#"{"read":5}"#),
            (LoadLine::Note("layer 1".into()), r#"{"note":"layer 1"}"#),
            (LoadLine::Done(vec![]), r#"{"done":[]}"#),
            (LoadLine::Failed("cut off".into()), r#"{"failed":"cut off"}"#),
            (LoadLine::Lost("gone".into()), r#"{"lost":"gone"}"#),
        ];
        for (line, text) in rows {
            assert_eq!(serde_json::to_string(&line).expect("serializes"), text);
            assert_eq!(serde_json::from_str::<LoadLine>(text).expect("parses"), line);
        }
    }
}
