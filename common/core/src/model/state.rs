//! The replicated state, which every master holds and snapshots contain.

use super::{
    Agent, AgentId, AgentSettings, App, AppId, Cluster, DataKey, Deployment, DeploymentId, Drain,
    Failures, Grant, GroupChangeRecord, GroupId, GroupRecord, ImageName, InstanceId, InstanceTable,
    IssuedToken, JobName, JobRecord, Node, NodeId, NodeTombstone, Restriction, RetainedData,
    RollbackRecord, Rotations, SecretRecord, TaskExit, TaskFailure, Time, User, VolumeId,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Maximum number of versions retained per app, in addition to those that tasks still run
/// (Marathon's `zk_max_versions`).
pub const APP_VERSIONS_MAX: u32 = 50;
/// Total size of an app's earlier versions. The previous version, versions in use and the last one
/// that worked are retained whatever their size.
pub const APP_VERSIONS_BYTES_MAX: u32 = 8 * 1024 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// `None` until the cluster is bootstrapped.
    pub cluster: Option<Cluster>,
    #[serde(default, skip_serializing_if = "Rotations::is_default")]
    pub rotations: Rotations,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restricted: BTreeMap<AgentId, Restriction>,
    /// By the SHA-256 of their secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", rename = "agent_tokens")]
    pub join_tokens: BTreeMap<String, IssuedToken>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub grants: BTreeMap<GroupId, BTreeSet<Grant>>,
    pub nodes: BTreeMap<NodeId, Node>,
    /// Removed nodes. A node that is admitted again is deleted from this list.
    #[serde(default)]
    pub removed: BTreeMap<NodeId, NodeTombstone>,
    pub agents: BTreeMap<AgentId, Agent>,
    /// Unreachable agents, with the time at which each became unreachable.
    #[serde(default)]
    #[serde(rename = "away")]
    pub unreachable_since: BTreeMap<AgentId, Time>,
    /// Instances that have been unreachable for so long that they no longer count.
    #[serde(default)]
    pub inactive: BTreeSet<InstanceId>,
    /// User-defined agent settings.
    #[serde(default)]
    pub agent_settings: BTreeMap<AgentId, AgentSettings>,
    /// Agents that accept no new tasks and whose tasks are being migrated.
    #[serde(default)]
    pub draining: BTreeMap<AgentId, Drain>,
    /// When agents joined, reconnected or were undrained. Tasks are rebalanced onto them for a
    /// while.
    #[serde(default)]
    pub arrived: BTreeMap<AgentId, Time>,
    /// When the last rebalancing move started; 0 if there has been none.
    #[serde(default)]
    pub rebalanced_at: Time,
    pub apps: BTreeMap<AppId, AppRecord>,
    /// Removed apps whose instances are still stopping. The API never shows them.
    #[serde(default)]
    #[serde(rename = "leaving")]
    pub terminating: BTreeMap<AppId, AppRecord>,
    pub instances: InstanceTable,
    pub deployments: BTreeMap<DeploymentId, Arc<Deployment>>,
    /// URLs, set by users, to which events are posted.
    #[serde(default)]
    pub callbacks: BTreeSet<String>,
    /// Groups by path. A group that exists only through the paths of apps may be missing (use
    /// [`State::group`]); the root gets its record with the first change.
    #[serde(default)]
    pub groups: BTreeMap<GroupId, GroupRecord>,
    /// The values that recent changes replaced, oldest first. Earlier group versions are rebuilt
    /// from them.
    #[serde(default)]
    pub group_history: VecDeque<GroupChangeRecord>,
    /// The key that encrypts secrets; `None` until the first one is generated.
    #[serde(default)]
    pub data_key: Option<DataKey>,
    /// By name.
    #[serde(default)]
    pub secrets: BTreeMap<String, SecretRecord>,
    /// Each agent's released volumes with their sizes, below [`crate::replay::VOLUME_RECORDS`].
    #[serde(default)]
    #[serde(rename = "given_up")]
    pub legacy_released: BTreeMap<AgentId, BTreeMap<VolumeId, u64>>,
    /// Images that were loaded into the cluster, by full name.
    #[serde(default)]
    pub image_names: BTreeMap<String, ImageName>,
    /// The digest that each tag had when it was last pulled, by full name. New app versions get it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pulled_tags: BTreeMap<String, ImageName>,
    /// What a check for updates has found since then. It is only shown.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub checked_tags: BTreeMap<String, ImageName>,
    /// The retained data of removed instances, below [`crate::replay::VOLUME_RECORDS`].
    #[serde(default)]
    #[serde(rename = "kept")]
    pub legacy_retained: BTreeMap<InstanceId, RetainedData>,
    /// Each agent's part of the address range for bridged containers.
    #[serde(default)]
    pub subnets: BTreeMap<AgentId, u16>,
    /// Users of the API by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub users: BTreeMap<String, User>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<JobName, Arc<JobRecord>>,
    /// When a job was last due, on the leader's wall clock, which may go backward.
    #[serde(default, skip_serializing_if = "Time::is_zero")]
    pub jobs_at: Time,
    #[serde(default, skip_serializing_if = "super::ClusterSettings::is_default")]
    pub settings: super::ClusterSettings,
    /// When each agent last returned from a network dropout.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dropouts: BTreeMap<AgentId, Time>,
    #[serde(default, skip_serializing_if = "super::Overlay::is_default")]
    pub overlay: super::Overlay,
    /// Named volumes, and from [`crate::replay::VOLUMES`] on the persistent volumes of instances.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: super::VolumeTable,
    /// The apps that stay stopped while a backup copies their bound paths.
    #[serde(default, skip_serializing_if = "std::collections::BTreeSet::is_empty")]
    pub paused_apps: std::collections::BTreeSet<AppId>,
    /// The records of volumes that are being deleted. Their replicas are the copies that remain. Agents
    /// delete only these, and they are never needed again, so a stale copy of this map is harmless.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub released_volumes: BTreeMap<VolumeId, super::VolumeRecord>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub frameworks: BTreeMap<super::FrameworkId, super::Framework>,
    /// The roles that have a weight or a quota.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub roles: BTreeMap<String, super::RoleSettings>,
    #[serde(default, skip_serializing_if = "super::KvStore::is_unused")]
    pub kv: super::KvStore,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<super::BackupSchedule>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<super::RestoreRecord>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub backup_items: BTreeMap<super::DataItem, super::ItemRecord>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disks: BTreeMap<AgentId, super::DiskRecord>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restores: BTreeMap<super::DataItem, super::RestoreIntent>,
    #[serde(default, skip_serializing_if = "super::Unconfirmed::is_empty")]
    pub unconfirmed: super::Unconfirmed,
    /// The middlewares that routes can name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub middlewares: BTreeMap<String, super::Middleware>,
    /// The host paths that the last backups have left out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub skipped_paths: BTreeMap<super::DataItem, super::SkippedPath>,
    /// Compose projects, by their group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub projects: BTreeMap<GroupId, Arc<super::ProjectRecord>>,
    /// The unfinished operations of projects, and the latest finished ones.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub project_operations: BTreeMap<DeploymentId, super::ProjectOperation>,
    /// The number of tasks that have ended in each state.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ended_tasks: BTreeMap<super::MesosState, u64>,
    /// The feature level of all masters: see [`crate::level`].
    #[serde(default)]
    pub level: u32,
    /// Log index of the last applied entry.
    pub applied_index: u64,
    /// The latest leader time seen. Cluster time is monotonic.
    pub now: Time,
}

/// An app and its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppRecord {
    /// Shared with the history of groups.
    pub app: Arc<App>,
    /// Earlier versions, oldest first, without the current one.
    pub versions: Vec<Arc<App>>,
    pub delay: LaunchDelay,
    pub last_failure: Option<TaskFailure>,
    /// Unexpected task exits, oldest first.
    #[serde(default)]
    #[serde(rename = "ends")]
    pub exits: Vec<TaskExit>,
    /// The agents on which the current configuration has failed.
    #[serde(default)]
    pub failures: BTreeMap<AgentId, Failures>,
    /// Configurations that worked, by the time of their change.
    #[serde(default)]
    #[serde(rename = "worked")]
    pub known_good: BTreeSet<Time>,
    /// The last change that was rolled back.
    #[serde(default)]
    #[serde(rename = "taken_back")]
    pub last_rollback: Option<RollbackRecord>,
    /// The audit log, oldest first.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub notes: VecDeque<AuditRecord>,
    /// The instance count before the app was stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_from: Option<u32>,
    /// The app has scaled to zero, and the next request starts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "sleeps")]
    pub scaled_to_zero: bool,
    /// The digest with which a task of the app first ran each image, by qualified name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub first_pulls: BTreeMap<String, String>,

    #[serde(default, skip_serializing_if = "super::ImageUpdates::is_empty")]
    pub updates: super::ImageUpdates,
    /// The task that ended last, for any reason, and the agent that has its logs. Only an app with Docker's
    /// lifecycle records it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_task: Option<(super::TaskId, AgentId)>,
    /// The version that ran when the app was stopped, if its update was still pulling images.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_during_pull: Option<super::StableVersion>,
    #[serde(default, skip_serializing_if = "InheritedDefaults::is_empty")]
    pub inherited: InheritedDefaults,
}

/// The defaults that an app keeps from the release that deployed it. Its definition cannot hold them, because a
/// change would restart its tasks. Each lapses once a definition has the label that decides it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(default, rename_all = "camelCase")]
pub struct InheritedDefaults {
    /// A mount of Docker's socket is ignored.
    pub without_docker_socket: bool,
    /// The service's name resolves to its replicas, which may find each other that way.
    pub task_addresses: bool,
}

impl InheritedDefaults {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn follow(&mut self, app: &App) {
        let has_label = |name| app.policy().has(name);
        // A later mount of the socket is the user's own choice, unless the planner has set the label against it.
        self.without_docker_socket &=
            !has_label(super::LABEL_LIFECYCLE) && !has_label(super::LABEL_DOCKER_SOCKET);
        self.task_addresses &= !has_label(super::LABEL_ENDPOINT_MODE);
    }
}

/// A record in an app's audit log: a user action or an autoscaling event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    pub at: Time,
    /// `None` for a local client or if no authentication was required.
    pub user: Option<String>,
    /// The client's address.
    pub from: String,
    #[serde(rename = "deed")]
    pub entry: AuditEntry,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditEntry {
    /// Created, updated or restarted. The new version equals the record's time.
    Deployed,
    #[serde(rename = "TakenBack")]
    RolledBack,
    Promoted,
    Stopped {
        tasks: u32,
    },
    /// Autoscaled. The new version equals the record's time.
    Scaled {
        before: u32,
        instances: u32,
        reason: String,
    },
}

/// Marathon's backoff: no launch before `until`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchDelay {
    /// Current delay in milliseconds; 0 = none yet.
    pub delay_ms: u64,
    pub until: Time,
}

impl AppRecord {
    /// Returns the instance count with which the app runs, or starts again.
    pub fn last_count(&self) -> u32 {
        match self.app.instances {
            0 => self.stopped_from.unwrap_or_else(|| self.count_in_versions()),
            count => count,
        }
    }

    /// Until the level rises, only its versions have the count of a stopped app.
    fn count_in_versions(&self) -> u32 {
        self.versions.iter().rev().map(|app| app.instances).find(|count| *count > 0).unwrap_or(1)
    }

    /// Returns the definition for in-place modification.
    pub fn app_mut(&mut self) -> &mut App {
        Arc::make_mut(&mut self.app)
    }

    /// Returns the current or stored definition with this version.
    pub fn at_version(&self, version: Time) -> Option<&App> {
        if self.app.version == version {
            return Some(&self.app);
        }
        self.versions.iter().map(Arc::as_ref).rev().find(|a| a.version == version)
    }

    /// Returns whether an instance of `version` has the app's current configuration.
    ///
    /// Comparing version times is not enough, because a rollback makes an earlier configuration
    /// current again.
    pub fn is_current(&self, version: Time) -> bool {
        let config = self.app.last_config_change;
        self.at_version(version).map_or(version >= config, |app| app.last_config_change == config)
    }

    /// Whether two known versions have the same configuration.
    pub fn same_config(&self, first: Time, other: Time) -> bool {
        let config = |version| self.at_version(version).map(|app| app.last_config_change);
        config(first).is_some() && config(first) == config(other)
    }
}
