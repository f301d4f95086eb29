//! The reasons for which the state machine rejects a command.

use super::{FrameworkRejection, KeyError, ProjectRejection, VolumeRejection};
use crate::model::*;
use crate::remedy::{Operation, Remedy};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The reason why a command was rejected. A rejected command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Rejection {
    #[error("the cluster is already bootstrapped")]
    #[serde(rename = "AlreadyFounded")]
    AlreadyBootstrapped,
    #[error("the cluster is not bootstrapped yet")]
    #[serde(rename = "NotFounded")]
    NotBootstrapped,
    #[error("an app with id [{0}] already exists")]
    AppExists(AppId),
    #[error("app '{0}' does not exist")]
    AppUnknown(AppId),
    /// `/a` cannot be an app while `/a/b` is an app.
    #[error("app '{0}' conflicts with '{1}'")]
    PathTaken(AppId, AppId),
    #[error("app is locked by deployments {0:?}")]
    Locked(Vec<DeploymentId>),
    #[error("too many running deployments (limit {max})")]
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
    #[error("instance id {0} already exists")]
    InstanceExists(InstanceId),
    #[error("too many event callbacks (limit {max})")]
    CallbacksFull { max: u32 },
    #[error("group '{0}' does not exist")]
    GroupUnknown(GroupId),
    #[error("group {0} already exists")]
    GroupExists(GroupId),
    #[error("the dependency graph has cycles")]
    DependencyCycle,
    /// Instances are looked up by the app path in their id, so the path must match the app.
    #[error("instance id {0} does not belong to app '{1}'")]
    InstanceMisnamed(InstanceId, AppId),
    #[error("a pod with id [{0}] already exists")]
    PodExists(AppId),
    #[error("the cluster uses a different data key")]
    OtherDataKey,
    #[error("too many secrets (limit {max}). Remove an unused secret")]
    SecretsFull { max: u32 },
    #[error("the total size of secrets would exceed {max_bytes} bytes. Remove unused secrets")]
    SecretsTooLarge { max_bytes: u64 },
    #[error("secret '{0}' does not exist")]
    SecretUnknown(String),
    #[error("cannot withdraw deployment {0}: it is not a canary or blue/green deployment")]
    NotStaged(DeploymentId),
    #[error("deployment {id} is not awaiting promotion{}", not_ready(still))]
    NotWaiting {
        id: DeploymentId,
        /// Apps whose new instances are not all ready.
        still: Vec<AppId>,
    },
    #[error("deployment {0} has not exceeded its deadline")]
    NotOverdue(DeploymentId),
    /// The volume's instance is running or about to run.
    #[error("volume {0} is in use")]
    VolumeInUse(VolumeId),
    #[error("node {0} is not a member of the cluster")]
    NodeUnknown(NodeId),
    #[error("cannot remove the last master")]
    LastMaster(NodeId),
    #[error("a secret was changed concurrently")]
    SecretsChanged,
    /// Only a stored log can have such a command.
    #[error("the cluster's feature level has no jobs")]
    JobsTooEarly,
    #[error("Job '{0}' not found")]
    JobUnknown(JobName),
    #[error(
        "task '{0}' is not the latest task of a known run. A run finds its id in \
         $mesos_task_id"
    )]
    RunUnknown(TaskId),
    #[error("job '{job}': parent '{parent}' does not exist. Create the parent first")]
    ParentUnknown { job: JobName, parent: JobName },
    #[error("job '{0}' would depend on itself through its parents")]
    JobCycle(JobName),
    #[error("too many jobs (limit {max}). Remove an unused job")]
    JobsFull { max: u32 },
    #[error("job '{name}' has too many active runs (limit {max})")]
    RunsFull { name: JobName, max: u32 },
    #[error("user '{0}' does not exist")]
    UserUnknown(String),
    #[error("user '{user}' has no token '{name}'")]
    TokenUnknown { user: String, name: String },
    #[error("too many users (limit {max}). Remove an unused user")]
    UsersFull { max: u32 },
    #[error("too many tokens for this user (limit {max}). Remove an unused token")]
    TokensFull { max: u32 },
    #[error("an agent can have at most {max} custom attributes and at most {max} roles")]
    AgentSettingsFull { max: u32 },
    #[error("network '{0}' already exists")]
    NetworkExists(String),
    #[error("network '{0}' does not exist")]
    NetworkUnknown(String),
    #[error("network '{name}' is in use by {}", user_list(users))]
    NetworkInUse { name: String, users: Vec<AppId> },
    #[error("too many networks (limit {max}). Remove an unused network")]
    NetworksFull { max: u32 },
    #[error(transparent)]
    Volume(#[from] VolumeRejection),
    #[error(transparent)]
    Framework(#[from] FrameworkRejection),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("no backup is scheduled")]
    NoBackupSchedule,
    #[error(
        "a full restore needs an empty cluster, but this one has {0}. Remove it, or restore single \
         volumes with --volume NAME"
    )]
    NotEmpty(String),
    #[error(
        "this cluster was restored from another backup. To replace its data with that of this one, use \
         --node, --project, --volume or --path instead of --all"
    )]
    RestoredBefore,
    #[error(transparent)]
    Project(#[from] ProjectRejection),
}

impl Rejection {
    /// Returns the remedy, which may be empty.
    pub fn remedy(&self) -> Remedy {
        match self {
            Self::Project(rejection) => rejection.remedy(),
            Self::Volume(VolumeRejection::Unknown(_)) => {
                Remedy::run("list the volumes", Operation::ListVolumes)
            }
            Self::Volume(VolumeRejection::InUse { users, .. })
            | Self::NetworkInUse { users, .. } => remove_users(users),
            Self::Framework(FrameworkRejection::Full { .. }) => {
                Remedy::run("remove one", Operation::RemoveFramework)
            }
            Self::LastMaster(_) => {
                Remedy::run("to stop the cluster, run on that node", Operation::StopNode)
            }
            Self::NoBackupSchedule => Remedy::run("schedule one", Operation::ScheduleBackups),
            _ => Remedy::default(),
        }
    }
}

fn remove_users(users: &[AppId]) -> Remedy {
    let change = Remedy::edit("first change what uses it");
    let Some(app) = users.iter().find(|id| id.owner().is_app()) else { return change };
    change.and_run("or remove that", Operation::Remove { app: app.to_string(), group: false })
}

pub(super) fn user_list(users: &[AppId]) -> String {
    const LISTED_MAX: usize = 5;
    let name = |id: &AppId| id.owner().to_string();
    let listed = users.iter().take(LISTED_MAX).map(name).collect::<Vec<_>>().join(", ");
    match users.len().saturating_sub(LISTED_MAX) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

fn not_ready(apps: &[AppId]) -> String {
    match apps {
        [] => String::new(),
        _ => format!(": not all new instances of {apps:?} are ready yet"),
    }
}
