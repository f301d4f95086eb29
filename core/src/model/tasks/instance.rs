//! Instances and their tasks.

use crate::model::{
    AdvertisedAddress, AgentId, AppId, HeldDevice, InstanceId, Owner, ProbeReport, Reservation,
    Resize, Resources, SizeReport, TaskId, TaskProbes, Time,
};
use serde::{Deserialize, Serialize};

/// A replica of an app or a run of a job. It has one task at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub id: InstanceId,
    pub app_id: AppId,
    /// Version of the app this instance was created from.
    pub version: Time,
    pub goal: Goal,
    /// When it was created, when its last task ended, or when its agent last reported on a task
    /// that does not run yet.
    pub since: Time,
    /// Number of the current or next task, from 1.
    pub incarnation: u32,
    /// `None`: waits to be placed on an agent.
    pub task: Option<Task>,
    /// Set with the first task if the app has persistent volumes; from then on the instance runs
    /// only on that agent.
    #[serde(default)]
    pub reservation: Option<Reservation>,
    /// Whether its data is removed with the instance.
    #[serde(default)]
    pub wiped: bool,
    #[serde(default, skip_serializing_if = "Owner::is_app")]
    pub owner: Owner,
}

impl Instance {
    /// Build an instance of an app's `version` that waits for its first place since `since`.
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
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    Running,
    /// To be stopped and then forgotten.
    Decommissioned,
    /// To be stopped, and kept with its reserved volumes until it is needed again.
    Stopped,
}

/// One run on one agent. Its state never goes back.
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
    /// Sequence of the last report applied; older ones change nothing.
    pub last_sequence: u32,
    pub staged_at: Time,
    pub started_at: Option<Time>,
    /// The container's own address, on networks that have one.
    pub ip: Option<String>,
    /// Last result of the health checks; `None` while unknown or without checks.
    pub healthy: Option<bool>,
    /// The last message of the agent: progress while staging ("pulling ..."), reason at the end.
    pub message: String,
    /// The last change of each probe's result.
    #[serde(default)]
    pub probes: TaskProbes,
    /// A resize that is under way, or was refused.
    #[serde(default)]
    pub resize: Option<Resize>,
    /// Why the task may no longer stay on its agent, as text.
    #[serde(default)]
    pub misplaced: Option<String>,
    /// Since when the task is to move only to balance the load, although its place is suitable.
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
}

impl Task {
    /// Build a task that was placed at `at`; its agent has not reported on it yet.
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
        }
    }

    /// Marathon's `host`: the name that clients connect to.
    pub fn advertised_host(&self) -> &str {
        if self.reach.host.is_empty() { &self.host } else { &self.reach.host }
    }
}

/// One container of a pod, as the cluster knows it. Its state never goes back, unless the agent has
/// restarted the whole pod by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskContainer {
    /// The agent's last report on it.
    pub status: ContainerStatus,
    /// When it reached its present state.
    pub since: Time,
    /// When anything in its status changed last.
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

    /// Apply an agent's report at `now`; returns whether the state has changed.
    pub fn apply_status(&mut self, told: &ContainerStatus, now: Time) -> bool {
        let was = self.status.state;
        let state = was.max(told.state);
        let status = ContainerStatus { state, ..told.clone() };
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

    /// Whether a task in this state makes its app wait before the next launch (Marathon,
    /// section 8: every ending but a kill).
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

/// The prefix of the message of a task that exited by itself, as in Mesos.
pub const EXITED_WITH: &str = "Command exited with status";

/// An agent's report on a task. The agent keeps it until the master has committed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    pub task_id: TaskId,
    /// Counts the reports of one task from 1; a master ignores a report that it has already seen.
    pub sequence: u32,
    pub state: TaskState,
    pub message: String,
    pub healthy: Option<bool>,
    pub ip: Option<String>,
    /// Exit code, or 128 + signal; only at the end.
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
    /// The last lines that the task wrote to its standard error; only at the end of a failed task.
    #[serde(default)]
    pub last_words: String,
}

/// The status of one container of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerStatus {
    pub name: String,
    pub state: TaskState,
    pub message: String,
    pub healthy: Option<bool>,
    /// Exit code, or 128 + signal; only at the end.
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
