//! The commands that schedule backups and restore a full backup.

use crate::model::{
    AgentId, AgentSettings, AppRecord, BackupSettings, ClusterSettings, GroupId, GroupRecord,
    ImageName, Instance, JobRecord, KeyRecord, NetworkRecord, ProjectRecord, RestoreRecord,
    RoleSettings, SpaceId, Time, User, VolumeId, VolumeRecord,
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
}
