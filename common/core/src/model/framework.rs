//! Mesos frameworks: external schedulers that launch tasks on the resources offered to them.

use super::FRAMEWORKS_PATH;
use super::{
    AgentId, App, AppId, FrameworkId, InstanceId, Protocol, Resources, State, TaskId, Time,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Maximum number of frameworks, excluding removed ones.
pub const FRAMEWORKS_MAX: u32 = 500;
/// Maximum number of roles with a weight or a quota.
pub const ROLES_MAX: u32 = 1000;
/// Maximum number of active tasks of a framework. Tasks may request almost no resources.
pub const FRAMEWORK_TASKS_MAX: u32 = 100_000;
/// The approximate size of a status update without its texts.
const UPDATE_BYTES: usize = 400;

impl FrameworkId {
    /// Returns the app path under which the framework's instances appear.
    pub fn path(&self) -> AppId {
        AppId::new(format!("{FRAMEWORKS_PATH}{self}"))
    }
}

/// The framework's description from its SUBSCRIBE call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameworkInfo {
    pub name: String,
    /// The Unix user of tasks without an image.
    pub user: String,
    pub roles: BTreeSet<String>,
    /// How long the tasks outlive the scheduler's connection.
    pub failover_timeout_ms: u64,
    pub hostname: String,
    pub webui_url: String,
    /// Mesos' names, such as `PARTITION_AWARE`.
    pub capabilities: BTreeSet<String>,
    /// The bramble user who subscribed; `None` for root on a node, and for a task.
    pub principal: Option<String>,
}

impl FrameworkInfo {
    /// Whether the scheduler knows the states that replace `TASK_LOST`.
    pub fn is_partition_aware(&self) -> bool {
        self.capabilities.contains("PARTITION_AWARE")
    }

    /// Whether the scheduler expects offers to name their role.
    pub fn is_multi_role(&self) -> bool {
        self.capabilities.contains("MULTI_ROLE")
    }

    pub fn knows_killing(&self) -> bool {
        self.capabilities.contains("TASK_KILLING_STATE")
    }

    /// Returns `state`, or `TASK_LOST` if the scheduler does not know that state.
    pub fn or_lost(&self, state: MesosState) -> MesosState {
        if self.is_partition_aware() { state } else { MesosState::Lost }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Framework {
    pub info: FrameworkInfo,
    pub registered_at: Time,
    /// Set once the framework has been torn down. Its id cannot subscribe again.
    pub removed_at: Option<Time>,
    /// Active tasks, by the id that the scheduler chose.
    pub tasks: BTreeMap<String, FrameworkTask>,
    pub executors: BTreeMap<InstanceId, Executor>,
    /// Each task's updates that the scheduler has not acknowledged, oldest first.
    pub unacknowledged: BTreeMap<String, VecDeque<StatusUpdate>>,
    /// The last tasks that terminated, oldest first.
    pub completed: VecDeque<(String, FrameworkTask)>,
    /// The number of the latest status update.
    pub updates: u64,
}

impl Framework {
    /// Returns the approximate size of the unacknowledged updates.
    pub fn backlog_bytes(&self) -> usize {
        let size = |update: &StatusUpdate| {
            let status = &update.status;
            UPDATE_BYTES + status.message.len() + status.details.as_ref().map_or(0, String::len)
        };
        self.unacknowledged.values().flatten().map(size).sum()
    }

    /// Returns an active task, or else the last completed task with this id.
    pub fn any_task(&self, id: &str) -> Option<&FrameworkTask> {
        let completed =
            || self.completed.iter().rev().find(|entry| entry.0 == id).map(|entry| &entry.1);
        self.tasks.get(id).or_else(completed)
    }

    pub fn executor(&self, agent_id: &AgentId, id: &str) -> Option<(&InstanceId, &Executor)> {
        self.executors
            .iter()
            .find(|(_, executor)| executor.id == id && executor.agent_id == *agent_id)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameworkTask {
    pub name: String,
    pub role: String,
    pub labels: Vec<(String, String)>,
    pub resources: Resources,
    pub ports: Vec<u16>,
    pub agent_id: AgentId,
    /// The task's own instance, or that of its executor.
    pub instance_id: InstanceId,
    pub executor_id: Option<String>,
    /// The JSON of the task for its executor, until the executor has reported on it.
    pub undelivered: Option<String>,
    /// Whether the scheduler has asked to kill the task.
    pub killing: bool,
    /// The latest status, without the executor's details.
    pub status: MesosStatus,
    /// The status to report again when the unreachable agent returns.
    pub before_partition: Option<MesosStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery: Option<Arc<Discovery>>,
    /// How long the task may run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_completion_ms: Option<u64>,
    /// Whether it is being stopped because it has run for longer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub timed_out: bool,
}

/// How other programs find a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discovery {
    /// `NAME.FRAMEWORK`, its DNS name without the zone; `None` if the task or the framework has no usable name.
    pub host: Option<String>,
    pub ports: Vec<DiscoveryPort>,
    /// The JSON of its `DiscoveryInfo`.
    pub info: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveryPort {
    pub number: u16,
    pub name: Option<String>,
    pub protocol: Protocol,
}

impl FrameworkTask {
    /// Returns the id by which logs and `exec` refer to the task's container.
    pub fn container(&self) -> TaskId {
        self.instance_id.task(1)
    }
}

/// A framework's own process on an agent. It runs tasks, and grows and shrinks with them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Executor {
    pub id: String,
    pub agent_id: AgentId,
    /// The JSON of its `ExecutorInfo`.
    pub info: String,
    /// The UUIDs of its latest status updates, newest first.
    pub recent_updates: VecDeque<String>,
}

/// A status update from a custom executor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorUpdate {
    pub task_id: String,
    pub state: MesosState,
    pub uuid: String,
    pub healthy: Option<bool>,
    /// The JSON of the whole status.
    pub details: String,
}

impl ExecutorUpdate {
    pub fn status(&self, at: Time) -> MesosStatus {
        let (healthy, details) = (self.healthy, Some(self.details.clone()));
        MesosStatus { healthy, details, ..MesosStatus::new(self.state, None, "", at) }
    }
}

/// The owner of an instance that a framework has launched. It has one task and is never restarted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameworkRun {
    pub framework: FrameworkId,
    pub role: String,
    pub app: Arc<App>,
    /// The framework's id for the task; `None` for an executor.
    pub task: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MesosStatus {
    pub state: MesosState,
    pub reason: Option<StatusReason>,
    pub message: String,
    pub at: Time,
    pub healthy: Option<bool>,
    pub ip: Option<String>,
    /// The JSON of the status as a custom executor has sent it.
    pub details: Option<String>,
}

impl MesosStatus {
    pub fn new(state: MesosState, reason: Option<StatusReason>, message: &str, at: Time) -> Self {
        Self { state, reason, message: message.into(), at, healthy: None, ip: None, details: None }
    }
}

/// A status that is sent until the scheduler acknowledges it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusUpdate {
    /// Unique within the framework.
    pub number: u64,
    pub agent_id: AgentId,
    pub instance_id: InstanceId,
    pub executor_id: Option<String>,
    pub status: MesosStatus,
}

/// The task states of the Mesos API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MesosState {
    Staging,
    Starting,
    Running,
    Killing,
    Unreachable,
    Unknown,
    Finished,
    Failed,
    Killed,
    Error,
    Lost,
    Dropped,
    Gone,
    GoneByOperator,
}

impl MesosState {
    const NAMES: [(Self, &'static str); 14] = [
        (Self::Staging, "TASK_STAGING"),
        (Self::Starting, "TASK_STARTING"),
        (Self::Running, "TASK_RUNNING"),
        (Self::Killing, "TASK_KILLING"),
        (Self::Unreachable, "TASK_UNREACHABLE"),
        (Self::Unknown, "TASK_UNKNOWN"),
        (Self::Finished, "TASK_FINISHED"),
        (Self::Failed, "TASK_FAILED"),
        (Self::Killed, "TASK_KILLED"),
        (Self::Error, "TASK_ERROR"),
        (Self::Lost, "TASK_LOST"),
        (Self::Dropped, "TASK_DROPPED"),
        (Self::Gone, "TASK_GONE"),
        (Self::GoneByOperator, "TASK_GONE_BY_OPERATOR"),
    ];

    pub fn is_terminal(self) -> bool {
        self >= Self::Finished
    }

    pub fn as_str(self) -> &'static str {
        Self::NAMES.iter().find(|entry| entry.0 == self).map_or("", |entry| entry.1)
    }

    pub fn parse(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|entry| entry.1 == name).map(|entry| entry.0)
    }
}

/// The status reasons of the Mesos API that bramble reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatusReason {
    AgentRemoved,
    AgentRestarted,
    ContainerLaunchFailed,
    ExecutorTerminated,
    FrameworkRemoved,
    HealthCheck,
    InvalidOffers,
    MaxCompletionTime,
    MemoryLimit,
    Reconciliation,
    TaskInvalid,
}

impl StatusReason {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AgentRemoved => "REASON_AGENT_REMOVED",
            Self::AgentRestarted => "REASON_AGENT_RESTARTED",
            Self::ContainerLaunchFailed => "REASON_CONTAINER_LAUNCH_FAILED",
            Self::ExecutorTerminated => "REASON_EXECUTOR_TERMINATED",
            Self::FrameworkRemoved => "REASON_FRAMEWORK_REMOVED",
            Self::HealthCheck => "REASON_TASK_HEALTH_CHECK_STATUS_UPDATED",
            Self::InvalidOffers => "REASON_INVALID_OFFERS",
            Self::MaxCompletionTime => "REASON_MAX_COMPLETION_TIME_REACHED",
            Self::MemoryLimit => "REASON_CONTAINER_LIMITATION_MEMORY",
            Self::Reconciliation => "REASON_RECONCILIATION",
            Self::TaskInvalid => "REASON_TASK_INVALID",
        }
    }
}

/// How a role shares the cluster with other roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleSettings {
    /// The role's weight, in thousandths.
    pub weight_milli: u32,
    /// The most that the role's tasks may hold. A resource without a limit has its maximum value.
    pub quota: Resources,
    /// Host paths that the role's frameworks get in containers without an image, each with whether
    /// it is read-only. Such frameworks expect the host's file system, and cannot ask for mounts.
    pub host_paths: BTreeMap<String, bool>,
}

impl RoleSettings {
    pub const NO_QUOTA: Resources = Resources {
        cpus_milli: u64::MAX,
        mem_bytes: u64::MAX,
        disk_bytes: u64::MAX,
        gpus: u32::MAX,
    };
}

impl Default for RoleSettings {
    fn default() -> Self {
        Self { weight_milli: 1000, quota: Self::NO_QUOTA, host_paths: BTreeMap::new() }
    }
}

impl App {
    /// Returns the role that the definition's tasks count towards.
    pub fn sharing_role(&self) -> &str {
        self.role.as_deref().unwrap_or(super::ROLE_ANY)
    }
}

impl State {
    /// Returns a framework that has not been removed.
    pub fn framework(&self, id: &FrameworkId) -> Option<&Framework> {
        self.frameworks.get(id).filter(|framework| framework.removed_at.is_none())
    }

    /// Returns the frameworks that have not been removed.
    pub fn active_frameworks(&self) -> impl Iterator<Item = (&FrameworkId, &Framework)> {
        self.frameworks.iter().filter(|(_, framework)| framework.removed_at.is_none())
    }

    pub fn role(&self, name: &str) -> RoleSettings {
        self.roles.get(name).cloned().unwrap_or_default()
    }
}
