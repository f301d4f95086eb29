//! Every write the cluster can make, and the reasons to refuse one.

use crate::model::*;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use thiserror::Error;

/// A committed log entry as the state machine sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Position in the log.
    pub index: u64,
    /// The leader's clock when it proposed.
    pub now: Time,
    pub command: Arc<Command>,
    pub requester: Option<Arc<Requester>>,
}

/// The client whose request became a command. The log keeps it for events; the state never depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    pub client_ip: String,
    /// The path of the request.
    pub uri: String,
    /// The user who sent it; `None`: somebody on the machine itself, or nobody was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The request was about one app or pod as a whole, which Marathon's clients are told of.
    pub of_one_app: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The founder writes the identity of the cluster. Refused if already founded.
    Found { cluster: Cluster, founder: Node },
    /// Admit a node, or update the name and role of one already admitted.
    AdmitNode { node: Node },
    /// Replace the join secret: its digest, and the token for masters to show.
    RotateToken {
        join_secret_sha256: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sealed: Option<SealedToken>,
    },
    /// An agent (re)appeared with these resources.
    RegisterAgent { agent: Agent },
    /// Whether an agent has a session.
    SetReachable { agent_id: AgentId, reachable: bool },
    /// Create, change, restart or remove apps in one deployment.
    ChangeApps { deployment_id: DeploymentId, changes: Vec<AppChange>, force: bool },
    /// Give an app another number of instances because of its load; nothing changes if it has another
    /// version by now. Deployments of others are left alone.
    Scale {
        deployment_id: DeploymentId,
        app_id: AppId,
        version: Time,
        instances: u32,
        /// For its history.
        reason: String,
    },
    /// The step `from_step` is done: go to the next, or finish after the last.
    AdvanceDeployment { id: DeploymentId, from_step: u32 },
    /// Stop a deployment at its present step.
    CancelDeployment { id: DeploymentId },
    /// Add waiting instances of an app's current version.
    AddInstances { app_id: AppId, ids: Vec<InstanceId> },
    /// Stop instances. An instance with volumes is kept together with them, any other is forgotten.
    Decommission { ids: Vec<InstanceId> },
    /// Assign waiting instances to agents. Each is checked again; an instance that no longer fits
    /// keeps waiting (see [`crate::event::Event::AssignmentRefused`]).
    Assign { assignments: Vec<Placed> },
    /// Statuses as agents reported them.
    RecordStatus { statuses: Vec<TaskStatus> },
    /// Let an app launch at once.
    ResetDelay { app_id: AppId },
    /// Post events to this URL; no change if they are posted there already.
    AddCallback { url: String },
    /// Post no more events to this URL; no change if none are posted there.
    RemoveCallback { url: String },
    /// Change groups and the apps in them in one deployment: first the groups, then the apps.
    ChangeGroup {
        deployment_id: DeploymentId,
        /// The group that the request named.
        group: GroupId,
        groups: Vec<GroupChange>,
        apps: Vec<AppChange>,
        force: bool,
        /// The deployment that this one takes back: it ends, and locks none of the apps of this
        /// change.
        #[serde(default)]
        replaces: Option<DeploymentId>,
    },
    /// Say whether apps of a top-level group must use its role. Starts no deployment.
    EnforceRole { group: GroupId, enforce: bool },
    /// Keep a master's sealed copy of the data key; the first one makes it the cluster's. Refused
    /// if the cluster has another.
    KeepDataKey { id: String, node_id: NodeId, copy: Sealed },
    /// Keep what admits nodes (the authority's key, the join token), sealed with the data key of
    /// this id.
    KeepAuthority { key_id: String, authority: Sealed, join_token: Sealed },
    /// Create or replace a secret, sealed with the data key of this id.
    PutSecret { name: String, key_id: String, value: Sealed },
    /// Remove a secret; tasks that have it keep it.
    RemoveSecret { name: String },
    /// Resize running tasks to the size that their app has now. Each is checked again; a task that
    /// cannot be resized stays as it is.
    Resize { app_id: AppId, ids: Vec<InstanceId> },
    /// Stop instances and give up their volumes: the data is removed.
    Wipe { ids: Vec<InstanceId> },
    /// An agent has removed the data of volumes that were given up.
    ForgetVolumes { agent_id: AgentId, ids: Vec<VolumeId> },
    /// Take a deployment back: everything that it changed becomes as it was, and nothing else
    /// changes.
    RollBack { id: DeploymentId, deployment_id: DeploymentId, reason: UndoReason },
    /// Record how far the new versions of a deployment have come.
    ReviewRollouts { id: DeploymentId },
    /// Let the waiting new versions replace the old ones.
    Promote { id: DeploymentId },
    /// Add waiting instances of the version that is kept up while another is on trial.
    AddStable { app_id: AppId, ids: Vec<InstanceId> },
    /// Give up a volume that no task uses: one of a parked instance, which is forgotten with all of
    /// its volumes, or one that belongs to no instance.
    GiveUpVolume { agent_id: AgentId, id: VolumeId },
    /// Change what users set for an agent: its attributes, and the roles it lends to.
    ChangeAgent { agent_id: AgentId, change: AgentChange },
    /// Stop counting instances whose agent has been away for long; another instance is launched for
    /// each.
    Deactivate { ids: Vec<InstanceId> },
    /// Forget instances whose agent is away for good. If the agent returns, it stops their tasks.
    Expunge { ids: Vec<InstanceId> },
    /// Remove a node: it is no longer a member, its tasks are replaced, and the join secret is
    /// changed, so that the node cannot join again by itself.
    RemoveNode { node_id: NodeId, join_secret_sha256: String, sealed: Option<SealedToken> },
    /// Replace the CA, the data key and the join secret. Refused when a secret has changed since
    /// they were sealed.
    ReplaceKeys { keys: Box<NewKeys> },
    /// Give an agent no more tasks, and move the tasks that it has.
    Drain { agent_id: AgentId },
    /// Let a drained agent take tasks again; tasks that have not moved stay.
    Undrain { agent_id: AgentId },
    /// Move a task only to balance the load.
    Rebalance { task_id: TaskId },
    /// Keep tasks in place that were to move only to balance the load, and could not.
    EndRebalance { task_ids: Vec<TaskId> },
    /// Every master has the features of this level: see [`crate::level`].
    RaiseLevel { level: u32 },
    /// These images were loaded: each name means one of these digests from now on. Without digests,
    /// the name is bound to no image.
    NameImages { images: BTreeMap<String, BTreeSet<String>> },
    /// Create, change or remove a user of the API.
    ChangeUser { name: String, change: UserChange },
    /// Create a job, or replace it; its past stays.
    PutJob {
        job: Box<Job>,
        /// When it starts next, and how often, by its schedule.
        next: Option<Time>,
        left: Option<u32>,
        /// What a new job has behind it elsewhere.
        counts: RunCounts,
    },
    /// Remove a job, and kill its runs.
    RemoveJob { name: JobName },
    /// Start what is due. The times were computed by the leader, as masters may have different time
    /// zone databases.
    StartRuns {
        due: Vec<DueRun>,
        /// The date by which they are due.
        at: Time,
    },
    /// Start a job now.
    RunJob {
        name: JobName,
        /// What this run does, if it is not what the job says.
        app: Option<Box<App>>,
    },
    /// Count a job as successful, so that others start that wait for it.
    SucceedJob { name: JobName },
    /// Stop runs of jobs; those that are `overdue` count as failed.
    StopRuns { ids: Vec<InstanceId>, overdue: bool },
    /// What a run says of itself, by the id of its task.
    ReportRun { name: JobName, task_id: TaskId, report: RunReport },
    /// A person stops an app that went to zero by itself.
    StayStopped { app_id: AppId },
    /// Replace the cluster's settings. From [`crate::level::SETTINGS`] on, like the next command.
    PutSettings { settings: ClusterSettings },
    /// An agent that no node could reach is back, and has not restarted.
    RecordDropout { agent_id: AgentId },
}

/// How a command is treated while the leader's disk is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskPriority {
    /// It adds a definition, and is refused.
    Adds,
    /// It starts tasks, which can go on without end; it may use a part of the reserve.
    Launches,
    /// Stopping and removing depend on it; it may use all of the reserve.
    Essential,
}

impl Command {
    /// The definitions that this command adds to the state.
    pub fn definitions(&self) -> Vec<&App> {
        match self {
            Command::ChangeApps { changes: apps, .. } | Command::ChangeGroup { apps, .. } => apps
                .iter()
                .filter_map(|change| match change {
                    AppChange::Create(app) | AppChange::Update(app) => Some(app),
                    _ => None,
                })
                .collect(),
            Command::PutJob { job, .. } => vec![&job.app],
            _ => Vec::new(),
        }
    }

    pub fn disk_priority(&self) -> DiskPriority {
        let stops = |change: &AppChange| match change {
            AppChange::Remove(_) => true,
            AppChange::Update(app) => app.instances == 0,
            AppChange::Reuse { instances, .. } => *instances == 0,
            AppChange::Create(_) | AppChange::Restart(_) => false,
        };
        let removes = |change: &GroupChange| matches!(change, GroupChange::Remove(_));
        match self {
            Command::ChangeApps { changes, .. } if !changes.iter().all(stops) => DiskPriority::Adds,
            Command::ChangeGroup { groups, apps, .. }
                if !apps.iter().all(stops) || (apps.is_empty() && !groups.iter().all(removes)) =>
            {
                DiskPriority::Adds
            }
            Command::PutJob { job, .. } if !job.disabled => DiskPriority::Adds,
            Command::AdmitNode { .. }
            | Command::AddCallback { .. }
            | Command::PutSecret { .. }
            | Command::RunJob { .. } => DiskPriority::Adds,
            Command::Assign { .. } | Command::StartRuns { .. } | Command::Scale { .. } => {
                DiskPriority::Launches
            }
            _ => DiskPriority::Essential,
        }
    }
}

/// What a run says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunReport {
    /// It has processed so many more elements.
    Progress(u64),
    /// Its work has ended with this status code.
    End(i32),
}

/// A job whose time has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueRun {
    pub job: JobName,
    /// The due time: nothing happens if the job has another one by now.
    pub due: Time,
    pub deal: Deal,
    pub next: Option<Time>,
}

/// What becomes of a due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deal {
    Start,
    /// It is left out.
    Skip,
    /// It was computed with a clock that was far ahead.
    Correct,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserChange {
    /// Create the user, or change what is given. An empty password removes the one there is.
    Put {
        password: Option<String>,
        rights: Option<Rights>,
    },
    Remove,
    /// Add a token, or replace the one with this name.
    PutToken {
        name: String,
        token: UserToken,
    },
    RemoveToken {
        name: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppChange {
    /// Create; refused if the id is taken.
    Create(App),
    /// Replace an existing app; refused if it does not exist.
    Update(App),
    Restart(AppId),
    Remove(AppId),
    /// Create or replace an app with a definition that the state already has, so that scaling or
    /// rolling back a large group is a small command. From [`crate::level::LARGE_INPUT`] on.
    Reuse {
        id: AppId,
        version: Time,
        instances: u32,
    },
}

impl AppChange {
    /// The same change as [`AppChange::Reuse`], if the state has its definition.
    pub fn compact(self, state: &State) -> AppChange {
        let (AppChange::Create(app) | AppChange::Update(app)) = &self else { return self };
        let stored = state.definition(&app.id, app.version);
        let same = |stored: &App| App { instances: app.instances, ..stored.clone() } == *app;
        if !stored.is_some_and(same) {
            return self;
        }
        AppChange::Reuse { id: app.id.clone(), version: app.version, instances: app.instances }
    }

    pub fn app_id(&self) -> &AppId {
        match self {
            AppChange::Create(app) | AppChange::Update(app) => &app.id,
            AppChange::Restart(id) | AppChange::Remove(id) | AppChange::Reuse { id, .. } => id,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    /// Create; refused if a group or an app has that path.
    Create { id: GroupId, dependencies: Vec<AppId> },
    /// Create, or give an existing group these dependencies; its members stay.
    Put { id: GroupId, dependencies: Vec<AppId> },
    /// Remove the group with everything in it; the root itself stays.
    Remove(GroupId),
}

/// A place for an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placed {
    pub instance_id: InstanceId,
    pub agent_id: AgentId,
    pub ports: Vec<u16>,
    /// The device for each request of the app, in the same order.
    #[serde(default)]
    pub devices: Vec<HeldDevice>,
}

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Rejection {
    #[error("the cluster is already founded")]
    AlreadyFounded,
    #[error("the cluster is not founded yet")]
    NotFounded,
    #[error("an app with id [{0}] already exists")]
    AppExists(AppId),
    #[error("app '{0}' does not exist")]
    AppUnknown(AppId),
    /// `/a` cannot be an app while `/a/b` is one.
    #[error("app '{0}' is in the way of '{1}'")]
    PathTaken(AppId, AppId),
    #[error("app is locked by deployments {0:?}")]
    Locked(Vec<DeploymentId>),
    #[error("{max} deployments are running already")]
    DeploymentsFull { max: u32 },
    #[error("deployment {0} does not exist")]
    DeploymentUnknown(DeploymentId),
    #[error("deployment {id} is at step {at}, not {from}")]
    StepMismatch { id: DeploymentId, at: u32, from: u32 },
    #[error("all service ports in {begin}..={end} are in use")]
    ServicePortsExhausted { begin: u16, end: u16 },
    #[error("agent {0} is not known")]
    AgentUnknown(AgentId),
    #[error("agent {0} is not an admitted node")]
    NotAdmitted(AgentId),
    #[error("instance id {0} is taken")]
    InstanceExists(InstanceId),
    #[error("{max} event callbacks are subscribed already")]
    CallbacksFull { max: u32 },
    #[error("group '{0}' does not exist")]
    GroupUnknown(GroupId),
    #[error("group {0} already exists")]
    GroupExists(GroupId),
    #[error("the dependency graph has cycles")]
    DependencyCycle,
    /// The state finds instances by the path in their id.
    #[error("instance id {0} is not one of app '{1}'")]
    InstanceMisnamed(InstanceId, AppId),
    #[error("a pod with id [{0}] already exists")]
    PodExists(AppId),
    #[error("the cluster's data key is another one")]
    OtherDataKey,
    #[error("there are {max} secrets already: remove one that is not needed")]
    SecretsFull { max: u32 },
    #[error("all secrets together would be over {max_bytes} bytes: remove what is not needed")]
    SecretsTooLarge { max_bytes: u64 },
    #[error("secret '{0}' does not exist")]
    SecretUnknown(String),
    #[error("deployment {0} is neither canary nor blue-green: there is nothing to withdraw")]
    NotStaged(DeploymentId),
    #[error("deployment {id} does not wait to be promoted{}", not_ready(still))]
    NotWaiting {
        id: DeploymentId,
        /// Apps whose new instances are not all ready.
        still: Vec<AppId>,
    },
    #[error("deployment {0} still has time")]
    NotOverdue(DeploymentId),
    /// Its instance runs, or is to run.
    #[error("volume {0} is in use")]
    VolumeInUse(VolumeId),
    #[error("node {0} is no member of the cluster")]
    NodeUnknown(NodeId),
    #[error(
        "node {0} is the last master: remove it and there is no cluster; `bramble down` ends it"
    )]
    LastMaster(NodeId),
    #[error("a secret has changed meanwhile")]
    SecretsChanged,
    #[error(
        "not all masters have a version with jobs yet: `bramble status` shows them, and update-grace \
         how long an update can be taken back"
    )]
    JobsTooEarly,
    #[error("Job '{0}' not found")]
    JobUnknown(JobName),
    #[error("task '{0}' is not the last one of a known run: a run has its id in $mesos_task_id")]
    RunUnknown(TaskId),
    #[error("job '{job}': its parent '{parent}' does not exist: create that one first")]
    ParentUnknown { job: JobName, parent: JobName },
    #[error("job '{0}' would wait for itself, through its parents")]
    JobCycle(JobName),
    #[error("there are {max} jobs already: remove one that is not needed")]
    JobsFull { max: u32 },
    #[error("job '{name}' has {max} runs under way already")]
    RunsFull { name: JobName, max: u32 },
    #[error("user '{0}' does not exist")]
    UserUnknown(String),
    #[error("user '{user}' has no token '{name}'")]
    TokenUnknown { user: String, name: String },
    #[error("there are {max} users already: remove one that is not needed")]
    UsersFull { max: u32 },
    #[error("a user has at most {max} tokens: remove one that is not needed")]
    TokensFull { max: u32 },
    #[error("an agent has at most {max} attributes set, and roles")]
    AgentSettingsFull { max: u32 },
}

fn not_ready(apps: &[AppId]) -> String {
    match apps {
        [] => String::new(),
        _ => format!(": not all new instances of {apps:?} are ready yet"),
    }
}
