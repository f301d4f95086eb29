//! Every event that a command can cause.

use crate::command::{Command, Requester};
use crate::model::*;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    #[serde(rename = "ClusterFounded")]
    ClusterBootstrapped {
        cluster_id: String,
    },
    NodeAdmitted {
        node_id: NodeId,
    },
    NodeRemoved {
        node_id: NodeId,
        name: String,
    },
    TokenRotated,
    /// The CA, the data key and the join secret were replaced.
    KeysReplaced,
    AgentRegistered {
        agent_id: AgentId,
    },
    AgentReachable {
        agent_id: AgentId,
        reachable: bool,
    },
    /// A request changed a single app or pod. The events of its deployment follow.
    ChangeRequested {
        requester: Arc<Requester>,
        /// The command that contains the change.
        command: Arc<Command>,
    },
    /// An app has a new version.
    AppChanged {
        app_id: AppId,
        version: Time,
        /// The health checks of the new configuration, if the configuration changed.
        added_checks: Vec<HealthCheck>,
        /// How many health checks of an earlier configuration no longer apply.
        removed_checks: u32,
    },
    /// An app was removed. Its tasks may still be stopping.
    AppRemoved {
        app_id: AppId,
        removed_checks: u32,
    },
    /// Deployment events carry the whole deployment, because it may no longer be in the state when
    /// the event is read.
    DeploymentStarted {
        id: DeploymentId,
        version: Time,
        deployment: Arc<Deployment>,
    },
    /// The previous step has completed and `step` (zero-based) has started. `DeploymentStarted`
    /// marks the start of the first step, and `DeploymentFinished` the completion of the last.
    DeploymentStep {
        id: DeploymentId,
        step: u32,
        deployment: Arc<Deployment>,
    },
    DeploymentFinished {
        id: DeploymentId,
        deployment: Arc<Deployment>,
    },
    DeploymentCancelled {
        id: DeploymentId,
        deployment: Arc<Deployment>,
    },
    InstanceAdded {
        instance_id: InstanceId,
        app_id: AppId,
        version: Time,
    },
    InstanceDecommissioned {
        instance_id: InstanceId,
        app_id: AppId,
    },
    InstanceRemoved {
        instance_id: InstanceId,
        app_id: AppId,
    },
    TaskAssigned {
        task_id: TaskId,
        agent_id: AgentId,
        /// The instance with its new task.
        instance: Box<Instance>,
    },
    AssignmentRefused {
        instance_id: InstanceId,
        agent_id: AgentId,
        reason: RefusedAssignment,
    },
    TaskStatusChanged {
        task_id: TaskId,
        app_id: AppId,
        state: TaskState,
        healthy: Option<bool>,
        /// State and health before the change.
        was: TaskState,
        was_healthy: Option<bool>,
        /// The instance with the updated task, even if the task has exited.
        instance: Box<Instance>,
        /// The health checks that have just begun to fail.
        failed_checks: Vec<HealthCheck>,
        /// For a pod: the containers whose state has changed.
        changed_containers: Vec<String>,
    },
    DelayReset {
        app_id: AppId,
    },
    /// The last task of a removed app has exited.
    AppTerminated {
        app_id: AppId,
    },
    /// A task exited after its instance had been removed from the state.
    UnknownTaskEnded {
        task_id: TaskId,
        state: TaskState,
    },
    /// A request changed a group or its contents.
    GroupChanged {
        group_id: GroupId,
        version: Time,
    },
    /// A task's agent became unreachable or reconnected.
    TaskReachable {
        instance: Box<Instance>,
        reachable: bool,
    },
    /// A user changed the attributes or roles of an agent.
    AgentChanged {
        agent_id: AgentId,
    },
    /// A replica has taken a volume from its owner.
    VolumeFailedOver {
        volume_id: VolumeId,
        to: AgentId,
    },
    /// An agent started or stopped draining.
    AgentDraining {
        agent_id: AgentId,
        draining: bool,
    },
    /// A running task is being resized; its agent will report whether that worked.
    TaskResizing {
        task_id: TaskId,
        app_id: AppId,
        version: Time,
    },
    /// This deployment is rolled back by the one that starts at the same time.
    #[serde(rename = "DeploymentUndone")]
    DeploymentRolledBack {
        id: DeploymentId,
        deployment: Arc<Deployment>,
        reason: RollbackReason,
    },
    /// An app was autoscaled.
    AppScaled {
        app_id: AppId,
        before: u32,
        instances: u32,
        reason: String,
    },
    JobChanged {
        job: JobName,
    },
    RunAdded {
        job: JobName,
        instance_id: InstanceId,
    },
    /// A job run has finished.
    RunEnded {
        job: JobName,
        run: Box<PastRun>,
    },
    /// A rollout entered a new phase.
    RolloutChanged {
        id: DeploymentId,
        app_id: AppId,
        phase: RolloutPhase,
    },
    KeyChanged {
        space: SpaceId,
        change: Arc<KeyChange>,
    },
    KeySpaceRemoved {
        space: SpaceId,
    },
    /// A task of an app ended although it should run.
    TaskExited {
        app_id: AppId,
        exit: Box<TaskExit>,
    },
    /// A scheduled backup has finished, completely unless there is an error.
    BackupFinished {
        error: Option<String>,
    },
}

/// The reason why an assignment made from an offer was rejected by the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusedAssignment {
    InstanceGone,
    AlreadyPlaced,
    AgentUnknown,
    AgentUnreachable,
    #[serde(rename = "NotEnough")]
    InsufficientResources,
    PortTaken,
    Delayed,
    /// The agent's attributes or roles have changed.
    Unsuitable,
    /// A secret that the app needs does not exist.
    SecretMissing,
    /// The app joins a network, and the agent has no free address.
    NoAddress,
    /// The instance's volumes are on another agent.
    NotReserved,
    /// The agent is draining.
    AgentDraining,
    /// Another task holds one of the devices, or the devices do not match the app's requests.
    DeviceTaken,
}
