//! The commands that schedule backups and restore a full backup.

use crate::model::{
    AgentId, AgentSettings, AppRecord, BackupOptions, BackupSettings, ClusterSettings, DataItem,
    GroupId, GroupRecord, ImageName, Instance, ItemRecord, JobRecord, KeyRecord, NetworkRecord,
    ProjectRecord, RestoreRecord, RoleSettings, SpaceId, Time, User, Verification, VolumeId,
    VolumeRecord,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupChange {
    /// Sets the scheduled backup. `date` is the leader's wall clock.
    Schedule {
        settings: Box<BackupSettings>,
        date: Time,
    },
    Unschedule,
    /// Starts a backup as soon as none is running.
    Request,
    /// Records an attempt that began at the date `started_at`, and that served `request`.
    Finish {
        started_at: Time,
        request: Option<u64>,
        /// The saved volumes, if the backup is complete.
        volumes: Option<Vec<VolumeId>>,
        /// A complete backup can still have failed to remove old ones.
        error: Option<String>,
    },
    /// Adds records of a full backup to an empty cluster. Records that exist stay as they are, so
    /// an interrupted restore can be repeated.
    Restore {
        restore: RestoreRecord,
        records: Vec<RestoredRecord>,
    },
    /// Records the items of a complete or partial backup.
    Saved {
        started_at: Time,
        /// `None` for a scheduled backup.
        directory: Option<String>,
        options: BackupOptions,
        items: Vec<(DataItem, Vec<crate::model::PathGrant>)>,
        /// All host paths that hold data, whether or not this backup has them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        host_items: Vec<crate::model::HostItem>,
    },
    Verified(Verification),
    /// Replaces [`crate::model::State::skipped_paths`].
    Surveyed(std::collections::BTreeMap<DataItem, crate::model::SkippedPath>),
    /// Stops the tasks that mount a path, until it is released.
    Hold(crate::model::HostDirectory),
    /// Lets tasks use an item with the data that it has now.
    Release(DataItem),
    /// Gives `new` the pins and the data of the lost node named `old`, which may have been removed already.
    ReplaceNode {
        old: String,
        old_id: Option<AgentId>,
        new: AgentId,
        /// The volumes that have failed over to a replica that is older than their backup. They wait for a restore.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        outdated: Vec<VolumeId>,
        /// The host paths of the lost node that hold data.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        host_items: Vec<crate::model::HostItem>,
        /// Also removes the lost node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        removal: Option<Removal>,
        /// Makes the leader restore the waiting items from their newest copies in the scheduled backups.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        restores: bool,
    },
}

/// The join token that replaces the present one when a node is removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    pub join_secret_sha256: String,
    pub sealed: crate::model::SealedToken,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoredRecord {
    /// The old cluster's time, which its versions do not exceed, and its [`crate::model::Overlay::since`].
    Clock {
        now: Time,
        networks_since: Option<Time>,
    },
    Settings(ClusterSettings),
    Agent(AgentId, AgentSettings),
    User(String, User),
    /// A user whose password and tokens wait for a confirmation.
    UnconfirmedUser(String, User),
    Role(String, RoleSettings),
    Callback(String),
    Network(String, NetworkRecord),
    Image(String, ImageName),
    Key(SpaceId, Arc<str>, KeyRecord),
    /// The index at which all key spaces continue.
    KeyIndex(u64),
    Group(GroupId, GroupRecord),
    Volume(VolumeId, Box<VolumeRecord>),
    /// An app with its parked and completed instances.
    App(Box<AppRecord>, Vec<Instance>),
    Job(Arc<JobRecord>),
    Schedule(Box<BackupSettings>),
    Project(GroupId, Arc<ProjectRecord>),
    Item(DataItem, ItemRecord),
    Middleware(String, crate::model::Middleware),
}
