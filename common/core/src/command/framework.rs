//! The commands of Mesos frameworks.

use crate::model::{AgentId, App, FrameworkId, FrameworkInfo, InstanceId, MesosStatus, Resources};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FrameworkChange {
    /// Add the framework, or replace its description.
    Subscribe(FrameworkInfo),
    /// Kill all tasks and executors, and retire the id.
    Remove,
    /// Start tasks. Those that no longer fit get a terminal status update.
    Launch {
        agent_id: AgentId,
        tasks: Vec<TaskLaunch>,
    },
    Kill {
        task_id: String,
    },
    /// Stop a task that has exceeded its `max_completion_time`.
    TimeOut {
        task_id: String,
    },
    Acknowledge {
        task_id: String,
        number: u64,
    },
    /// Record a status that a custom executor has sent.
    Report {
        executor: InstanceId,
        uuid: String,
        task_id: String,
        status: MesosStatus,
    },
    /// Stop a custom executor.
    Shutdown {
        executor: InstanceId,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskLaunch {
    pub id: String,
    pub name: String,
    pub role: String,
    pub labels: Vec<(String, String)>,
    pub resources: Resources,
    pub ports: Vec<u16>,
    /// The container of the task, or that of its executor with the executor's own resources.
    pub app: Arc<App>,
    pub executor: Option<ExecutorLaunch>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery: Option<Arc<crate::model::Discovery>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_completion_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorLaunch {
    pub id: String,
    /// The JSON of the `ExecutorInfo` and of the `TaskInfo`, which the executor receives.
    pub info: String,
    pub task: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum FrameworkRejection {
    #[error("framework {0} does not exist")]
    Unknown(FrameworkId),
    #[error("framework {0} has already been removed")]
    Removed(FrameworkId),
    #[error("too many frameworks (limit {max})")]
    Full { max: u32 },
    #[error("too many roles have a weight or a quota (limit {max}). Reset an unused role")]
    RolesFull { max: u32 },
}
