//! Instances and their tasks.

use crate::model::{
    AdvertisedAddress, AgentId, AppId, HeldDevice, InstanceId, OverlayAddress, Owner, ProbeReport,
    Reservation, Resize, Resources, SizeReport, TaskId, TaskProbes, Time, VolumeId, WritableLayer,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A replica of an app or a run of a job. It has one task at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub id: InstanceId,
    pub app_id: AppId,
    /// Version of the app this instance was created from.
    pub version: Time,
    pub goal: Goal,
    /// When the instance was created, its last task exited, or its agent last reported on a task
    /// that is not running yet.
    pub since: Time,
    /// Number of the current or next task, from 1.
    pub incarnation: u32,
    /// `None` while the instance is waiting to be scheduled.
    pub task: Option<Task>,
    /// Set with the first task if the app has persistent volumes; from then on the instance runs
    /// only on that agent.
    #[serde(default)]
    pub reservation: Option<Reservation>,
    /// Whether the instance's data is deleted when the instance is removed.
    #[serde(default)]
    pub wiped: bool,
    #[serde(default, skip_serializing_if = "Owner::is_app")]
    pub owner: Owner,
    /// The address of the current or last task, if it joined a network. The next task on the same
    /// agent gets it again, because many clients resolve a name only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<OverlayAddress>,
    /// The last task exited with code 0, and the app restarts only after failures. The instance
    /// counts as running, and has no task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub completed: bool,
    /// The exit code of the last task, for an app with Docker's lifecycle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The files that the current or last task wrote, for an app with Docker's lifecycle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layer: Option<WritableLayer>,
}

impl Instance {
    /// Builds a pending instance of an app's `version`, created at `since`.
    pub fn waiting(id: InstanceId, app_id: AppId, version: Time, since: Time) -> Self {
        let goal = Goal::Running;
        Self {
            id,
            app_id,
            version,
            goal,
            since,
            incarnation: 1,
            task: None,
            reservation: None,
            wiped: false,
            owner: Owner::App,
            address: None,
            completed: false,
            exit_code: None,
            layer: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    Running,
    /// Stop the instance and then remove it.
    Decommissioned,
    /// Stop the instance, and retain it with its volumes and its address until it is needed again.
    Stopped,
}

/// One execution of an instance on an agent. Its state only moves forward.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub agent_id: AgentId,
    /// The agent's name.
    pub host: String,
    /// The address at which other hosts reach the task's ports.
    #[serde(default)]
    pub reach: AdvertisedAddress,
    /// Host ports, in definition order (a mapping without host port takes none).
    pub ports: Vec<u16>,
    pub resources: Resources,
    pub state: TaskState,
    /// The sequence number of the last applied report. Older reports are ignored.
    pub last_sequence: u32,
    pub staged_at: Time,
    pub started_at: Option<Time>,
    /// The container's own address, on networks that have one.
    pub ip: Option<String>,
    /// Last result of the health checks; `None` while unknown or without checks.
    pub healthy: Option<bool>,
    /// The agent's last message: progress while staging ("pulling ..."), or the reason for the
    /// exit.
    pub message: String,
    /// The last change of each probe's result.
    #[serde(default)]
    pub probes: TaskProbes,
    /// A resize that is in progress or was rejected.
    #[serde(default)]
    pub resize: Option<Resize>,
    /// Why the task may no longer stay on its agent, as text.
    #[serde(default)]
    pub misplaced: Option<String>,
    /// When the task was selected for rebalancing. Its current placement is still valid.
    #[serde(default)]
    pub rebalanced: Option<Time>,
    /// For a pod: its containers, in definition order; empty for an app.
    #[serde(default)]
    pub containers: Vec<TaskContainer>,
    /// Number of local restarts while the agent was disconnected.
    #[serde(default)]
    pub restarts: u32,
    /// Devices of the agent that the task holds, in the order of the app's label.
    #[serde(default)]
    pub devices: Vec<HeldDevice>,
    /// The named volumes that the task mounts, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, VolumeId>,
    /// Set if a volume of the task may fail over automatically: the task has certainly stopped
    /// when its agent has been unreachable for this many milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fenced_after_ms: Option<u64>,
    /// The task of another app whose network namespace this task joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_of: Option<TaskId>,
}

impl Task {
    /// Builds a task that was scheduled at `at` and that its agent has not reported on yet.
    pub fn staging(id: TaskId, agent_id: AgentId, host: &str, at: Time) -> Self {
        Self {
            id,
            agent_id,
            host: host.to_string(),
            reach: AdvertisedAddress::default(),
            ports: Vec::new(),
            resources: Resources::default(),
            state: TaskState::Staging,
            last_sequence: 0,
            staged_at: at,
            started_at: None,
            ip: None,
            healthy: None,
            message: String::new(),
            probes: TaskProbes::default(),
            resize: None,
            misplaced: None,
            rebalanced: None,
            containers: Vec::new(),
            restarts: 0,
            devices: Vec::new(),
            volumes: BTreeMap::new(),
            fenced_after_ms: None,
            network_of: None,
        }
    }

    /// Marathon's `host`: the name that clients connect to.
    pub fn advertised_host(&self) -> &str {
        if self.reach.host.is_empty() { &self.host } else { &self.reach.host }
    }
}

/// The cluster's record of a pod container. Its state only moves forward, unless the agent has
/// restarted the whole pod locally.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskContainer {
    /// The status that the agent last reported.
    pub status: ContainerStatus,
    /// When the container entered its current state.
    pub since: Time,
    /// When any part of the status last changed.
    pub changed: Time,
}

impl TaskContainer {
    /// A container on which no agent has reported yet.
    pub fn staging(name: &str, now: Time) -> Self {
        let status = ContainerStatus {
            name: name.to_string(),
            state: TaskState::Staging,
            message: String::new(),
            healthy: None,
            exit_code: None,
        };
        Self { status, since: now, changed: now }
    }

    /// Applies an agent's report at `now` and returns whether the state changed.
    pub fn apply_status(&mut self, reported: &ContainerStatus, now: Time) -> bool {
        let was = self.status.state;
        let state = was.max(reported.state);
        let status = ContainerStatus { state, ..reported.clone() };
        if self.status != status {
            self.status = status;
            self.changed = now;
        }
        if was != state {
            self.since = now;
        }
        was != state
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TaskState {
    Staging,
    Starting,
    Running,
    Finished,
    Failed,
    Killed,
    Error,
    Lost,
}

impl TaskState {
    /// Whether this state is final.
    pub fn is_terminal(self) -> bool {
        self >= TaskState::Finished
    }

    /// Returns whether this state delays the app's next launch. Every terminal state except
    /// `Killed` does (Marathon, section 8).
    pub fn delays_launch(self) -> bool {
        self.is_terminal() && self != TaskState::Killed
    }

    /// Mesos' name.
    pub fn as_str(self) -> &'static str {
        match self {
            TaskState::Staging => "TASK_STAGING",
            TaskState::Starting => "TASK_STARTING",
            TaskState::Running => "TASK_RUNNING",
            TaskState::Finished => "TASK_FINISHED",
            TaskState::Failed => "TASK_FAILED",
            TaskState::Killed => "TASK_KILLED",
            TaskState::Error => "TASK_ERROR",
            TaskState::Lost => "TASK_LOST",
        }
    }
}

/// An agent's status update for a task. The agent retains it until the master has committed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    pub task_id: TaskId,
    /// The per-task sequence number, starting at 1. Masters ignore updates that they have already
    /// seen.
    pub sequence: u32,
    pub state: TaskState,
    pub message: String,
    pub healthy: Option<bool>,
    pub ip: Option<String>,
    /// The exit code, or 128 + signal; set only in a terminal status.
    pub exit_code: Option<i32>,
    /// The results of its probes; `None` while there are none.
    #[serde(default)]
    pub probes: Option<ProbeReport>,
    /// For a pod: the status of every container, in definition order.
    #[serde(default)]
    pub containers: Vec<ContainerStatus>,
    /// The size with which the task runs; `None` until it runs.
    #[serde(default)]
    pub size: Option<SizeReport>,
    /// Number of local restarts while the agent was disconnected.
    #[serde(default)]
    pub restarts: u32,
    /// The last lines that the task wrote to standard error; set only when the task has failed.
    #[serde(default)]
    #[serde(rename = "last_words")]
    pub last_output: String,
    /// Set only in a terminal status, and only by agents that support it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<crate::model::ExitReason>,
    /// The registry digests of the task's images, by qualified name; set when the task starts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_digests: BTreeMap<String, String>,
    /// In the terminal status of a framework's executor: its updates that may not be committed yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub executor_updates: Vec<crate::model::ExecutorUpdate>,
}

impl TaskStatus {
    /// An update without any of the optional details.
    pub fn new(task_id: TaskId, sequence: u32, state: TaskState) -> Self {
        Self {
            task_id,
            sequence,
            state,
            message: String::new(),
            healthy: None,
            ip: None,
            exit_code: None,
            probes: None,
            containers: Vec::new(),
            size: None,
            restarts: 0,
            last_output: String::new(),
            executor_updates: Vec::new(),
            reason: None,
            image_digests: BTreeMap::new(),
        }
    }
}

/// The status of one container of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerStatus {
    pub name: String,
    pub state: TaskState,
    pub message: String,
    pub healthy: Option<bool>,
    /// The exit code, or 128 + signal; set only in a terminal status.
    pub exit_code: Option<i32>,
}

/// Marathon's `lastTaskFailure`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskFailure {
    pub task_id: TaskId,
    pub agent_id: AgentId,
    pub host: String,
    pub state: TaskState,
    pub message: String,
    pub at: Time,
    pub version: Time,
}
