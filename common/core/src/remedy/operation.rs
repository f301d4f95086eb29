//! The operations that messages and remedies suggest.

use crate::model::{DataItem, ImageUpdate};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An operation with its arguments. Where a required argument is absent, the user chooses it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case", rename_all_fields = "camelCase")]
pub enum Operation {
    Doctor,
    Top,
    Why {
        app: String,
    },
    Logs {
        target: String,
        stderr: bool,
        since: Option<String>,
    },
    Events {
        node: String,
    },

    Start {
        app: String,
    },
    Stop {
        app: String,
    },
    Restart {
        app: String,
    },
    Scale {
        app: String,
        instances: u32,
    },
    Remove {
        app: String,
        group: bool,
    },
    Shell {
        app: String,
    },
    CopyOut {
        app: String,
        path: String,
    },
    UpdateApp {
        app: String,
    },
    AppVersions {
        app: String,
    },
    RollBackApp {
        app: String,
        version: Option<String>,
        force: bool,
    },
    Promote {
        app: String,
    },
    Withdraw {
        app: String,
    },

    RunJob {
        job: String,
    },
    RemoveJob {
        job: String,
    },
    JobLogs {
        job: String,
        follow: bool,
    },
    JobHistory {
        job: String,
    },

    ListProjects,
    /// In the project's directory.
    ProjectUp,
    StopProject,
    ProjectDown {
        project: String,
    },
    ForgetProject {
        project: String,
    },
    ProjectHistory {
        project: String,
    },
    SaveProject {
        project: String,
    },
    CopyFromProject {
        project: String,
    },

    ListVolumes,
    InspectVolume {
        volume: String,
    },
    /// `options` are named as in `x-bramble`, or `from`.
    CreateVolume {
        volume: String,
        #[schemars(with = "VolumeOptions")]
        options: BTreeMap<String, String>,
    },
    UpdateVolume {
        volume: String,
        #[schemars(with = "VolumeOptions")]
        options: BTreeMap<String, String>,
    },
    /// Like [`Self::Protect`], for the project in the current directory, whose bound paths it copies.
    ProtectProject,
    /// Replicates all volumes of an app or a project, with automatic failover.
    Protect {
        name: String,
    },
    /// Gives a volume a replica and automatic failover.
    ProtectVolume {
        volume: String,
    },
    MoveVolume {
        volume: Option<String>,
        node: Option<String>,
    },
    FailOver {
        volume: String,
        node: Option<String>,
        force: bool,
    },
    ListSnapshots {
        volume: String,
    },
    RollBackVolume {
        volume: String,
        snapshot: String,
    },
    ExportVolume {
        volume: String,
        snapshot: Option<String>,
    },
    ImportVolume {
        volume: String,
    },
    RemoveVolume {
        volume: Option<String>,
        force: bool,
    },
    RemoveSnapshot {
        volume: String,
        snapshot: String,
    },

    Drain {
        node: String,
        move_volumes: bool,
        wait: bool,
    },
    Undrain {
        node: String,
    },
    RemoveNode {
        node: String,
        force: bool,
    },
    ReplaceNode {
        node: String,
        successor: Option<String>,
    },
    /// Lets a restricted agent run an app.
    AllowApp,
    ListDisks {
        node: String,
    },
    ListMasters,
    /// On the node.
    StopNode,
    ShutDown {
        node: String,
    },
    CheckKernel,
    CheckNetwork,
    StartTrial,
    ResetIdentity,
    Recover,

    BackupStatus,
    ScheduleBackups,
    /// Replaces the schedule's lists that are not empty here.
    ChangeBackupContents {
        host_directories: Vec<String>,
        exclude: Vec<String>,
    },
    UnscheduleBackups,
    ResumeBackups,
    ConfirmRestore,
    RunBackup,
    VerifyBackups,
    RestoreState,
    RestoreNode {
        node: String,
    },
    RestoreVolume,
    /// Without a directory, the data comes from the repository.
    RestoreItem {
        item: DataItem,
        directory: Option<String>,
    },
    RestoreItemFromDirectory {
        item: DataItem,
    },
    /// Lets apps start without an item's data.
    SkipData {
        item: DataItem,
    },

    Set {
        #[schemars(with = "NewSettings")]
        values: BTreeMap<String, Option<String>>,
        node: Option<String>,
    },
    SetWeight {
        role: Option<String>,
    },
    SetQuota {
        role: String,
    },
    CreateSecret {
        secret: String,
        file: Option<String>,
    },
    RemoveSecret {
        secret: String,
    },
    CreateNetwork {
        network: String,
        internal: bool,
    },
    LoadImage,
    RemoveImage {
        image: String,
        force: bool,
    },
    PruneImages,
    ListRegistries,
    ListMiddlewares,
    RemoveFramework,
    TestNotification,
    SetDate,

    Login {
        url: String,
    },
    /// Finds the cluster on the local network.
    DiscoverAndLogIn,
    CreateUser,
    ListGrants,
    SetPassword {
        user: String,
    },
    CreateAgentToken,
    RotateJoinToken,
    CreateToken {
        user: String,
    },
    RemoveToken {
        user: String,
        token: String,
        derived: bool,
    },
    Grant {
        group: String,
        grants: Vec<String>,
    },

    /// An operation of a later release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

// Generators of API clients need a name for each object within a variant.
#[derive(JsonSchema)]
#[allow(dead_code)]
struct VolumeOptions(BTreeMap<String, String>);

#[derive(JsonSchema)]
#[allow(dead_code)]
struct NewSettings(BTreeMap<String, Option<String>>);

impl Operation {
    pub fn set(setting: &str, value: &str) -> Self {
        Self::Set { values: [(setting.into(), Some(value.into()))].into(), node: None }
    }

    /// Changes a setting to a value that the user chooses.
    pub fn choose(setting: &str) -> Self {
        Self::Set { values: [(setting.into(), None)].into(), node: None }
    }

    pub fn set_failover(volume: &str, mode: &str) -> Self {
        Self::UpdateVolume {
            volume: volume.into(),
            options: [("failover".into(), mode.into())].into(),
        }
    }

    pub fn remove_volume(volume: impl ToString) -> Self {
        Self::RemoveVolume { volume: Some(volume.to_string()), force: false }
    }

    pub fn remove_snapshot(volume: &str, snapshot: impl ToString) -> Self {
        Self::RemoveSnapshot { volume: volume.into(), snapshot: snapshot.to_string() }
    }

    pub fn move_volume(volume: &str, node: &str) -> Self {
        Self::MoveVolume { volume: Some(volume.into()), node: Some(node.into()) }
    }

    pub fn remove_node(node: impl ToString) -> Self {
        Self::RemoveNode { node: node.to_string(), force: false }
    }

    pub fn replace_node(node: &str) -> Self {
        Self::ReplaceNode { node: node.into(), successor: None }
    }
}

impl ImageUpdate {
    /// Returns the operations that bring back the data from before the update.
    pub fn data_rollbacks(&self) -> impl Iterator<Item = Operation> {
        self.snapshots.iter().map(|(volume, snapshot)| Operation::RollBackVolume {
            volume: volume.to_string(),
            snapshot: snapshot.to_string(),
        })
    }
}
