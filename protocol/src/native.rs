//! JSON of bramble's own endpoints under `/v1/bramble/`: the master's answers, which the commands
//! of the client read. Amounts are in Marathon's units (cores, MiB), so that one table can show
//! both.
//!
//! Types of the Marathon-compatible API do not belong here.

mod jobs;
mod users;
mod why;

pub use jobs::*;
pub use users::*;
pub use why::*;

use crate::message::OsSlots;
use crate::usage::Measured;
use bramble_core::attention::Attention;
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
    /// `None`: not founded yet.
    pub cluster: Option<String>,
    /// Name of the node that answers.
    pub node: String,
    /// Version of bramble.
    pub version: String,
    /// `host:port` of the leader's API; `None` while there is none.
    pub leader: Option<String>,
    /// Whether the node that answers leads.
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
    /// Nodes whose key is also used by a second machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clones: Vec<CloneView>,
    /// What needs a person.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attention: Vec<AttentionView>,
}

/// Something that needs a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttentionView {
    /// For example `machine-away` or `app-fails`.
    pub kind: String,
    /// The machine or the app.
    pub subject: String,
    pub what: String,
    /// What to do.
    pub remedy: String,
}

impl AttentionView {
    /// The kind of [`AttentionView::no_quorum`].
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

impl From<&Attention> for AttentionView {
    fn from(one: &Attention) -> Self {
        Self {
            kind: one.concern.kind().into(),
            subject: one.subject.name().into(),
            what: one.describe(),
            remedy: one.remedy(),
        }
    }
}

/// A second machine with the key of a node; it is refused while the first one is running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CloneView {
    pub id: String,
    pub name: String,
    /// The addresses of the first and of the second machine.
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
    /// Whether the answering master has a session with the agent.
    pub connected: bool,
    pub total: Amounts,
    /// The resources of tasks that have not ended.
    pub used: Amounts,
    /// Tasks that have not ended.
    pub tasks: u64,
    /// Host ports that the agent lends, as inclusive ranges.
    pub ports: Vec<(u16, u16)>,
    /// As the agent reports them, with the changes of users.
    pub attributes: BTreeMap<String, String>,
    /// The roles that the agent lends to; `*` = all.
    #[serde(default)]
    pub roles: Vec<String>,
    /// `draining` while tasks are left that have to move away, `drained` after that; absent if the
    /// agent is not drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<String>,
    /// The condition of its machine; absent while the answering master has no report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<HardwareView>,
    /// Devices that tasks can ask for by the label `BRAMBLE_DEVICES`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceView>,
    /// Service ports at which it does not answer, because other programs or tasks have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub occupied_ports: Vec<u16>,
}

/// Answer to `GET /v1/bramble/history/{app}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppHistory {
    /// The latest one first.
    pub changes: Vec<AppChange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppChange {
    pub at: String,
    /// Absent for somebody on the machine itself, and with `open-api`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client's address.
    pub from: String,
    /// `created`, `changed`, `restarted`, `taken back`, `promoted` or `tasks stopped`.
    pub what: String,
    /// What differs from the version before, for example `instances: 1 -> 3`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differs: Vec<String>,
}

/// Answer to `POST /v1/bramble/translate`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TranslatedDefinition {
    /// An app, a group or an array of apps, to be sent to Marathon's endpoints.
    pub definition: serde_json::Value,
    /// What is different or missing, a sentence each.
    pub notes: Vec<String>,
}

/// One item of `GET /v1/bramble/usage`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineUsage {
    pub id: String,
    pub name: String,
    #[serde(flatten)]
    pub measured: Measured,
}

/// Answer to `POST /v1/bramble/first-user`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstUser {
    /// Whoever types it into the page adds the first user.
    pub code: String,
}

/// Answer to `GET /v1/bramble/https-authority`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpsAuthority {
    /// PEM.
    pub certificate: String,
}

/// Answer to `GET /v1/bramble/certificates`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCertificates {
    pub certificates: Vec<HostCertificate>,
}

/// The certificate that gateways show for a host.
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
    /// Why the server for ACME gave none yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Readings of an agent's machine; values without a sensor are absent.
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
    /// Percent of its memory card's life that is used, as the card estimates it.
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
    /// MiB left on the disk of the node's data, if that is little.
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

/// Answer of `GET`, `POST` and `DELETE /v1/bramble/agents/{agent}/drain`.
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
    /// Empty: lend to all roles.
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

/// One line of the answer to `POST /v1/bramble/images`. The last one is `Done`, `Failed` or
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

/// Answer to `GET /v1/bramble/node`: the node that got the request, even if it does not lead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnNode {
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
    /// `None`: the node did not answer this.
    pub slots: Option<OsSlots>,
    /// The reason for that: the node is away, its version does not support the request, or it does
    /// not run from a system image.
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
    /// The size of its files; `None` while its agent does not answer.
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

/// One item of `GET /v1/bramble/masters`, as the answering node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MasterView {
    pub id: String,
    pub name: String,
    /// `voter`, `learner` or `outside` (admitted, not yet in the log's membership).
    pub standing: String,
    pub leader: bool,
    /// Whether this is the answering master.
    pub answers: bool,
    /// Seconds since it last answered the answering master; `None`: never, or it is the same one.
    pub heard_seconds_ago: Option<u64>,
    /// How many entries it is behind; only the leader knows that.
    pub lag: Option<u64>,
    /// Its last known addresses, the best first.
    pub addresses: Vec<String>,
    /// Other masters or agents of the same name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub same_name: Vec<String>,
}

/// Answer to `DELETE /v1/bramble/nodes/{node}`.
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

/// A secret without its value; also the answer to a `PUT` of one.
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
    /// The deployment that this one takes back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<UndoView>,
    pub apps: Vec<RolloutView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UndoView {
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
    pub old: SetView,
    pub new: SetView,
    /// Instances of either version that are still stopping.
    pub stopping: u32,
    /// When the deployment is taken back if not all new instances are ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
}

/// Instances of one version of an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SetView {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// How many instances are wanted in the present phase.
    pub wanted: u32,
    /// Instances that are not stopping.
    pub instances: u32,
    /// Running, healthy and ready, according to the app's checks.
    pub ready: u32,
    /// Whether these instances may get requests to the app.
    pub live: bool,
}

/// Body of every refusal under `/v1/bramble/`.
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
