//! The commands that change cluster state, and the reasons for rejecting them.

mod app;
mod backup;
mod framework;
mod item;
mod kv;
mod project;
mod rejection;
mod volume;

pub use app::{AppChange, GroupChange};
pub use backup::{BackupChange, Removal, RestoredRecord};
pub use framework::{ExecutorLaunch, FrameworkChange, FrameworkRejection, TaskLaunch};
pub use item::ItemChange;
pub use kv::{KeyCondition, KeyContent, KeyError, KeyErrorKind, KeyOperation, KeyWrite, KvCommand};
pub use project::{
    OperationChange, OperationStart, PlannedJob, ProjectChange, ProjectCommit, ProjectRejection,
};
pub use rejection::Rejection;
pub use volume::{FoundVolume, NewVolume, VolumeChange, VolumeRejection};

use crate::model::*;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A committed log entry as the state machine sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Position in the log.
    pub index: u64,
    /// The leader's clock when it proposed the entry.
    pub now: Time,
    pub command: Arc<Command>,
    pub requester: Option<Arc<Requester>>,
}

/// The client whose request produced a command. It is logged only for use in events; the state
/// never depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    pub client_ip: String,
    /// The path of the request.
    pub uri: String,
    /// The authenticated user; `None` for a local client or if no authentication was required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Whether the request targeted a whole app or pod. Such requests are reported to Marathon
    /// clients.
    pub of_one_app: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Bootstrap the cluster by recording its identity. Rejected if already bootstrapped.
    #[serde(rename = "Found")]
    Bootstrap {
        cluster: Cluster,
        #[serde(rename = "founder")]
        bootstrap_node: Node,
    },
    /// Admit a node, or update the name and role of one already admitted.
    AdmitNode {
        node: Node,
    },
    /// Replace the join secret's digest and the encrypted token that masters display.
    RotateToken {
        join_secret_sha256: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sealed: Option<SealedToken>,
    },
    /// Register or re-register an agent with its resources.
    RegisterAgent {
        agent: Agent,
    },
    /// Record whether an agent has a session.
    SetReachable {
        agent_id: AgentId,
        reachable: bool,
    },
    /// Create, change, restart or remove apps in one deployment.
    ChangeApps {
        deployment_id: DeploymentId,
        changes: Vec<AppChange>,
        force: bool,
    },
    /// Autoscale an app. Does nothing if the app's version has changed since, and does not
    /// interfere with other deployments.
    Scale {
        deployment_id: DeploymentId,
        app_id: AppId,
        version: Time,
        instances: u32,
        /// Recorded in the app's history.
        reason: String,
    },
    /// Complete step `from_step` and start the next step, or finish the deployment after the last
    /// step.
    AdvanceDeployment {
        id: DeploymentId,
        from_step: u32,
    },
    /// Cancel a deployment at its current step.
    CancelDeployment {
        id: DeploymentId,
    },
    /// Add pending instances of an app's current version.
    AddInstances {
        app_id: AppId,
        ids: Vec<InstanceId>,
    },
    /// Stop instances. Instances with volumes are parked with their volumes; all others are
    /// removed.
    Decommission {
        ids: Vec<InstanceId>,
    },
    /// Assign pending instances to agents. Each placement is revalidated, and an instance that no
    /// longer fits stays pending (see [`crate::event::Event::AssignmentRefused`]).
    Assign {
        assignments: Vec<InstancePlacement>,
    },
    /// Record task status updates from agents.
    RecordStatus {
        statuses: Vec<TaskStatus>,
    },
    /// Reset an app's launch delay.
    ResetDelay {
        app_id: AppId,
    },
    /// Subscribe this URL to events. Idempotent.
    AddCallback {
        url: String,
    },
    /// Unsubscribe this URL from events. Idempotent.
    RemoveCallback {
        url: String,
    },
    /// Change groups and the apps in them in one deployment: first the groups, then the apps.
    ChangeGroup {
        deployment_id: DeploymentId,
        /// The group that the request targeted.
        group: GroupId,
        groups: Vec<GroupChange>,
        apps: Vec<AppChange>,
        force: bool,
        /// The deployment that this one rolls back. It is cancelled, and its locks do not block
        /// this change.
        #[serde(default)]
        replaces: Option<DeploymentId>,
        /// Set if the group is a Compose project's.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        project: Option<Box<ProjectCommit>>,
        /// Makes the deployment the first of a project's operation.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        operation: Option<Box<OperationStart>>,
    },
    /// Set whether apps of a top-level group must use its role. Starts no deployment.
    EnforceRole {
        group: GroupId,
        enforce: bool,
    },
    /// Store a master's encrypted copy of the data key. The first copy sets the cluster's key; a
    /// copy of a different key is rejected.
    #[serde(rename = "KeepDataKey")]
    StoreDataKey {
        id: String,
        node_id: NodeId,
        copy: Sealed,
    },
    /// Store the CA key and the join token, encrypted with the data key `key_id`.
    #[serde(rename = "KeepAuthority")]
    StoreCaKey {
        key_id: String,
        #[serde(rename = "authority")]
        ca_key: Sealed,
        join_token: Sealed,
    },
    /// Create or replace a secret, encrypted with the data key `key_id`.
    PutSecret {
        name: String,
        key_id: String,
        value: Sealed,
        /// See [`crate::model::SecretRecord::is_internal`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_internal: bool,
    },
    /// Remove a secret. Tasks that have already received it are unaffected.
    RemoveSecret {
        name: String,
    },
    /// Resize running tasks to their app's current size. Each task is revalidated and left
    /// unchanged if it cannot be resized.
    Resize {
        app_id: AppId,
        ids: Vec<InstanceId>,
    },
    /// Stop instances and delete their volumes, including the data.
    Wipe {
        ids: Vec<InstanceId>,
    },
    /// Forget released volumes after their agent has deleted the data.
    ForgetVolumes {
        agent_id: AgentId,
        ids: Vec<VolumeId>,
    },
    /// Roll back a deployment. Reverts everything that it changed, and nothing else.
    RollBack {
        id: DeploymentId,
        deployment_id: DeploymentId,
        reason: RollbackReason,
    },
    /// Record the progress of a deployment's rollouts.
    ReviewRollouts {
        id: DeploymentId,
    },
    /// Promote the canary or blue/green versions of a deployment.
    Promote {
        id: DeploymentId,
    },
    /// Add pending instances of the stable version during a rollout.
    AddStable {
        app_id: AppId,
        ids: Vec<InstanceId>,
    },
    /// Release an unused volume: either an orphan, or a volume of a parked instance, which is then
    /// removed with all of its volumes.
    #[serde(rename = "GiveUpVolume")]
    ReleaseVolume {
        agent_id: AgentId,
        id: VolumeId,
    },
    /// Change an agent's user-defined attributes and the roles to which it offers resources.
    ChangeAgent {
        agent_id: AgentId,
        change: AgentChange,
    },
    /// Mark long-unreachable instances as inactive, so that each is replaced.
    Deactivate {
        ids: Vec<InstanceId>,
    },
    /// Remove instances whose agent is considered lost. If the agent returns, it stops their tasks.
    Expunge {
        ids: Vec<InstanceId>,
    },
    /// Remove a node from the cluster, replace its tasks, and rotate the join secret so that the
    /// node cannot rejoin automatically.
    RemoveNode {
        node_id: NodeId,
        join_secret_sha256: String,
        sealed: Option<SealedToken>,
        /// Apps wait for every used volume that leaves with the node, not only for those with a backup.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        awaits_volumes: bool,
    },
    /// Replace the CA, the data key and the join secret. Rejected if a secret has changed since the
    /// secrets were re-encrypted.
    ReplaceKeys {
        keys: Box<NewKeys>,
    },
    /// An agent has started on this disk. If it is the current disk of an earlier agent with the same name, the agent
    /// takes that one's place.
    RecordDisk {
        agent_id: AgentId,
        stamp: DiskStamp,
    },
    /// The disk of a removed agent is in other hands, and must not get its items back.
    ForgetDisk {
        agent_id: AgentId,
    },
    ChangeItems(ItemChange),
    /// Grant the access that has waited since a restore.
    ConfirmRestore,
    /// Define, replace or remove a middleware.
    SetMiddleware {
        name: String,
        middleware: Option<Box<crate::model::Middleware>>,
    },
    /// Make the leader replace the keys.
    RequestRotation,
    /// A member has stored its certificate from this CA.
    ConfirmCa {
        node_id: NodeId,
        ca: Vec<u8>,
    },
    /// Replace the ACME certificates, or the ACME account, in these secrets.
    ExposeCertificates {
        secrets: Vec<String>,
    },
    /// Admit or change a restricted agent.
    Restrict(Box<RestrictionChange>),
    /// Change what the role `deploy` may use in a group, which need not exist.
    ChangeGrants {
        group: GroupId,
        add: Vec<Grant>,
        remove: Vec<Grant>,
    },
    /// Stop scheduling on an agent and migrate its tasks.
    Drain {
        agent_id: AgentId,
    },
    /// Resume scheduling on a drained agent. Tasks that have not migrated stay.
    Undrain {
        agent_id: AgentId,
    },
    /// Migrate a task to balance the load.
    Rebalance {
        task_id: TaskId,
    },
    /// Cancel rebalancing moves that could not complete.
    EndRebalance {
        task_ids: Vec<TaskId>,
    },
    /// Raise the feature level once every master supports it. See [`crate::level`].
    RaiseLevel {
        level: u32,
    },
    /// Bind the names of loaded images to their digests. An empty set unbinds the name.
    NameImages {
        images: BTreeMap<String, BTreeSet<String>>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        by_operator: bool,
        /// The replaced images stay, for the app versions that have them.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_history: bool,
    },
    /// Records the digests that tags have at their registries, by qualified name.
    RecordTags {
        digests: BTreeMap<String, String>,
    },
    /// Record what a check for updates has found. Unlike a pull, it does not affect the next deployment.
    RecordChecks {
        digests: BTreeMap<String, String>,
    },
    /// Begin or end the time in which an update pulls its images.
    AwaitImages {
        id: DeploymentId,
        app_id: AppId,
        wait: crate::model::ImageWait,
    },
    /// Sets an app's update error, and the other parts that `updates` has. Requires the same level.
    RecordUpdates {
        app_id: AppId,
        updates: crate::model::ImageUpdates,
    },
    /// Create, change or remove a user of the API.
    ChangeUser {
        name: String,
        change: UserChange,
    },
    /// Create or replace a job, keeping its history.
    PutJob {
        job: Box<Job>,
        /// The next start time and the remaining repetitions, from the schedule.
        next: Option<Time>,
        left: Option<u32>,
        /// Initial run counts for a job imported from elsewhere.
        counts: RunCounts,
    },
    /// Remove a job, and kill its runs.
    RemoveJob {
        name: JobName,
    },
    /// Start due runs. The leader computes the times, because masters may have different time zone
    /// databases.
    StartRuns {
        due: Vec<DueRun>,
        /// The wall-clock time at which the runs were found due.
        at: Time,
    },
    /// Start a job now.
    RunJob {
        name: JobName,
        /// Overrides the job's definition for this run.
        app: Option<Box<App>>,
    },
    /// Mark a job as successful, so that its dependent jobs start.
    SucceedJob {
        name: JobName,
    },
    /// Stop job runs. With `overdue`, they count as failed.
    StopRuns {
        ids: Vec<InstanceId>,
        overdue: bool,
    },
    /// Record a report from the run with this task id.
    ReportRun {
        name: JobName,
        task_id: TaskId,
        report: RunReport,
    },
    /// Stop an app that has scaled to zero, so that requests no longer start it.
    StayStopped {
        app_id: AppId,
    },
    /// Advance cluster time to the date. The skipped time counts toward no retention or time limit.
    SkipTime {
        to: Time,
    },
    /// Replace the cluster settings.
    PutSettings {
        settings: ClusterSettings,
    },
    /// Record a network dropout: an agent was unreachable from every node, then reconnected without
    /// restarting.
    RecordDropout {
        agent_id: AgentId,
    },
    /// Create a network.
    CreateNetwork {
        name: String,
        internal: bool,
        labels: BTreeMap<String, String>,
    },
    /// Remove a network that no app, pod or job uses.
    RemoveNetwork {
        name: String,
    },
    /// Make the nodes set up and probe tunnels to each other for a short time.
    CheckTunnels,
    ChangeVolume(VolumeChange),
    ChangeFramework {
        id: FrameworkId,
        change: FrameworkChange,
    },
    PutRole {
        name: String,
        settings: RoleSettings,
    },
    Kv(KvCommand),
    /// Record that an agent failed to pull an image of an app's `version` before an update, as if
    /// a task had failed to.
    FailPrefetch {
        app_id: AppId,
        version: Time,
        task_id: TaskId,
        agent_id: AgentId,
        message: String,
    },
    ChangeBackups(BackupChange),
    ChangeProject {
        id: GroupId,
        change: ProjectChange,
    },
    ChangeOperation {
        id: DeploymentId,
        change: OperationChange,
    },
}

/// How a command is treated while the leader's disk is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskPriority {
    /// The command adds a definition and is rejected.
    Adds,
    /// The command launches tasks, which can repeat indefinitely, so it may use only part of the
    /// disk reserve.
    Launches,
    /// The command is needed to stop or remove workloads, so it may use the whole disk reserve.
    Essential,
}

impl Command {
    /// Returns the definitions that this command adds to the state.
    pub fn definitions(&self) -> Vec<&App> {
        let changes = match self {
            Command::ChangeApps { changes: apps, .. } | Command::ChangeGroup { apps, .. } => {
                &apps[..]
            }
            _ => &[],
        };
        let apps = changes.iter().filter_map(|change| match change {
            AppChange::Create(app) | AppChange::Update(app) | AppChange::Edit(app) => Some(app),
            _ => None,
        });
        apps.chain(self.jobs().map(|job| &*job.app)).collect()
    }

    /// Returns the jobs that this command creates or replaces.
    pub fn jobs(&self) -> impl Iterator<Item = &Job> {
        let (single, of_project) = match self {
            Command::PutJob { job, .. } => (Some(&**job), &[][..]),
            Command::ChangeGroup { operation: Some(start), .. } => (None, &start.jobs[..]),
            _ => (None, &[][..]),
        };
        single.into_iter().chain(of_project.iter().map(|planned| &planned.job))
    }

    pub fn disk_priority(&self) -> DiskPriority {
        let is_stop = |change: &AppChange| match change {
            AppChange::Remove(_) => true,
            AppChange::Update(app) | AppChange::Edit(app) => app.instances == 0,
            AppChange::Reuse { instances, .. } => *instances == 0,
            AppChange::Create(_) | AppChange::Restart(_) => false,
        };
        let removes = |change: &GroupChange| matches!(change, GroupChange::Remove(_));
        match self {
            Command::ChangeApps { changes, .. } if !changes.iter().all(is_stop) => {
                DiskPriority::Adds
            }
            Command::ChangeGroup { groups, apps, .. }
                if !apps.iter().all(is_stop)
                    || (apps.is_empty() && !groups.iter().all(removes)) =>
            {
                DiskPriority::Adds
            }
            Command::PutJob { job, .. } if !job.disabled => DiskPriority::Adds,
            Command::AdmitNode { .. }
            | Command::AddCallback { .. }
            | Command::PutSecret { .. }
            | Command::CreateNetwork { .. }
            | Command::ChangeVolume(VolumeChange::Create(_))
            | Command::ChangeBackups(BackupChange::Restore { .. })
            | Command::RunJob { .. } => DiskPriority::Adds,
            // Clients can repeat these without limit, but a full disk should not end their leases
            // at once.
            Command::Kv(KvCommand::Write { .. }) => DiskPriority::Launches,
            Command::ChangeFramework { change: FrameworkChange::Launch { .. }, .. }
            | Command::Assign { .. }
            | Command::StartRuns { .. }
            | Command::FailPrefetch { .. }
            | Command::Scale { .. } => DiskPriority::Launches,
            _ => DiskPriority::Essential,
        }
    }
}

/// A report from a job run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunReport {
    /// The run has processed this many more elements.
    Progress(u64),
    /// The run has finished with this status code.
    End(i32),
}

/// A job that is due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueRun {
    pub job: JobName,
    /// The due time. Nothing happens if the job's due time has changed since.
    pub due: Time,
    #[serde(rename = "deal")]
    pub action: DueAction,
    pub next: Option<Time>,
}

/// The action to take for a due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DueAction {
    Start,
    /// Skip this run.
    Skip,
    /// Recompute a due time that was derived from a clock far in the future.
    Correct,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserChange {
    /// Create the user, or update the given fields. An empty password removes the password.
    Put {
        password: Option<String>,
        #[serde(rename = "rights")]
        permissions: Option<Permissions>,
    },
    Remove,
    /// Add a token, or replace the one with this name.
    PutToken {
        name: String,
        token: UserToken,
    },
    RemoveToken {
        name: String,
        /// Also remove all tokens that were created with it, of any user.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        derived: bool,
    },
}

/// The scheduler's placement of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstancePlacement {
    pub instance_id: InstanceId,
    pub agent_id: AgentId,
    pub ports: Vec<u16>,
    /// The device for each request of the app, in the same order.
    #[serde(default)]
    pub devices: Vec<HeldDevice>,
    /// The task's writable layer outlasts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retains_layer: bool,
}
