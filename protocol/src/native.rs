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

/// Value of the `Upgrade` header of an exec request. After the 101 both directions carry frames
/// of [`crate::codec`]: [`crate::message::ExecInput`] up, [`crate::message::ExecOutput`] down.
/// Closing either direction ends the session.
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
    /// Tasks that have not ended.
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

    /// The alert for a cluster without a leader; `absence` says which masters respond.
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
            kind: one.concern.kind().into(),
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
    /// The resources of tasks that have not ended.
    pub used: Amounts,
    /// Tasks that have not ended.
    pub tasks: u64,
    /// Host ports that the agent offers, as inclusive ranges.
    pub ports: Vec<(u16, u16)>,
    /// As the agent reports them, with the changes of users.
    pub attributes: BTreeMap<String, String>,
    /// The roles that the agent offers resources to; `*` = all.
    #[serde(default)]
    pub roles: Vec<String>,
    /// `draining` while tasks are left that have to move away, `drained` after that; absent if the
    /// agent is not drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<String>,
    /// Hardware readings; absent until the responding master has a report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<HardwareView>,
    /// Devices that tasks can ask for by the label `BRAMBLE_DEVICES`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceView>,
    /// Service ports that the node cannot serve because other processes or tasks use them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub occupied_ports: Vec<u16>,
}

/// Response to `GET /v1/bramble/history/{app}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppHistory {
    /// The latest one first.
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
    /// Name of the secret, for that origin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Absent if it cannot be read.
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
    /// `never`, `earlier` (since the machine started) or `now`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undervoltage: Option<String>,
    /// The same values: whether the CPU is slowed down because of heat or low voltage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttled: Option<String>,
    /// Percentage of the SD card's lifetime used, as estimated by the card.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_wear: Option<u8>,
    /// GiB written to its disks since it started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written_gib: Option<u64>,
    /// Bytes of a memory page.
    pub page_size: u64,
    /// Whether the memory limits of tasks are enforced; if not, the kernel runs without its memory
    /// controller.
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
    /// The ids by which apps may ask for it.
    pub ids: Vec<String>,
    /// Whether several tasks may use it at the same time.
    pub shared: bool,
    /// Tasks that have it.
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
    /// Tasks that are left.
    pub tasks: Vec<DrainTask>,
}

/// A task that is left on an agent, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainTask {
    pub id: String,
    pub app: String,
    /// Whether the task leaves without any action by a user; if not, `message` says why.
    pub goes: bool,
    pub message: String,
}

/// Body of `PATCH /v1/bramble/agents/{agent}`: values that are not named stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentPatch {
    /// `null` removes an attribute.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Option<String>>,
    /// Empty: offer resources to all roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
}

/// Cores, MiB, MiB, whole GPUs.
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
    /// Seconds since 1970; the oldest time among its agents.
    pub created_unix_s: u64,
    /// Ids of the agents that have it.
    pub agents: Vec<String>,
}

/// One line of the response to `POST /v1/bramble/images`. The last line is `Done`, `Failures` or
/// `Lost`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LoadLine {
    /// Bytes of the archive that the slowest agent has read.
    Read(u64),
    /// One line for the user.
    Note(String),
    Done(Vec<ImageView>),
    Failed(String),
    /// An agent was lost during the upload; it may work another time.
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

/// One item of `GET /v1/bramble/os`: the system image of a node's machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OsView {
    /// For a node without an agent, the node's own id.
    pub agent_id: String,
    pub host: String,
    /// Whether the node is only a master: it has no agent that could be drained.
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
    /// `None`: it belongs to no app.
    pub app: Option<String>,
    pub state: VolumeState,
    /// The size that is reserved for it; nothing prevents a task from writing more.
    pub reserved_bytes: u64,
    /// The size of its files; `None` while its agent is unreachable.
    pub used_bytes: Option<u64>,
    /// For a removed app: when its data is removed too, unless the app is created again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum VolumeState {
    /// Its instance runs, or is to run.
    Used,
    /// Its instance is parked until the app is scaled up or created again.
    Kept,
    /// Its data is being removed.
    GivenUp,
    /// No instance uses it.
    LeftOver,
}

/// One item of `GET /v1/bramble/masters`, as seen by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MasterView {
    pub id: String,
    pub name: String,
    /// `voter`, `learner` or `outside` (admitted, not yet in the log's membership).
    pub standing: String,
    pub leader: bool,
    /// Whether this is the responding master.
    pub answers: bool,
    /// Seconds since the responding master last heard from it; `None` if never, or if it is the
    /// responding master.
    pub heard_seconds_ago: Option<u64>,
    /// How many entries it is behind; only the leader knows that.
    pub lag: Option<u64>,
    /// Its last known addresses, the best first.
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
    /// Whether it was a master: then the CA and the data key are being replaced.
    pub master: bool,
    /// Number of its tasks, which are replaced on other agents.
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
    /// The number of values that it has had, from 1.
    pub version: u64,
    /// `2015-02-05T11:45:31.026Z`.
    pub created_at: String,
    pub changed_at: String,
    /// Apps whose definition uses it.
    pub apps: Vec<String>,
    /// Jobs whose definition uses it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<String>,
    /// Whether the cluster itself uses it.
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
    /// Whether a user has to promote or withdraw it.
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
    /// Whether these instances may get requests to the app.
    pub live: bool,
}

/// Body of every error response under `/v1/bramble/`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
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
