//! Volumes, their copies and their snapshots.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One item of `GET /v1/bramble/volumes`: a volume, from the state or found on an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeView {
    pub id: String,
    /// Empty, like `host`, until the volume is first used.
    pub agent_id: String,
    pub host: String,
    /// The app of a persistent volume, or the first user of a named volume.
    pub app: Option<String>,
    pub state: VolumeState,
    /// The size, or 0 if there is none. It is not enforced for a plain volume.
    pub reserved_bytes: u64,
    /// Whether that size is only the one with which the volume started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grows: bool,
    /// Size of the volume's files. `None` while its agent is unreachable.
    pub used_bytes: Option<u64>,
    /// If the app was deleted, the time at which the data will be removed unless the app is
    /// recreated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<String>,
    /// Absent for data that the cluster has no record of, and until all masters support named
    /// volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// False for a persistent volume of an app instance.
    #[serde(default)]
    pub named: bool,
    /// The app or group whose permissions apply.
    #[serde(default)]
    pub scope: String,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The apps and jobs that mount the volume.
    #[serde(default)]
    pub users: Vec<String>,
    #[serde(default)]
    pub epoch: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<ReplicationView>,
    /// The copies besides the primary.
    #[serde(default)]
    pub replicas: Vec<ReplicaView>,
    /// The snapshots on all connected nodes, oldest first.
    #[serde(default)]
    pub snapshots: Vec<SnapshotView>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationView>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<OperationFailureView>,
    #[serde(default)]
    pub problems: Vec<String>,
    /// Whether the volume waits for its data from a backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_restore: bool,
    /// The node that has joined with the disk of the absent owner. It takes over the volume when the
    /// owner is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejoined_host: Option<String>,
    /// When the last complete scheduled backup with this volume began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<String>,
}

impl VolumeView {
    /// Earlier versions did not label such volumes.
    pub fn copies_local_path(&self) -> bool {
        let name = self.display_name();
        self.labels.contains_key(bramble_core::model::VOLUME_LABEL_LOCAL_PATH)
            || name.contains("_local-")
            || name.ends_with("_local")
    }

    /// Returns the name of a named volume, and the id of any other.
    pub fn display_name(&self) -> &str {
        self.name.as_deref().filter(|_| self.named).unwrap_or(&self.id)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicationView {
    pub copies: u32,
    pub interval_seconds: u64,
    /// `manual` or `auto`.
    pub failover: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_after_seconds: Option<u64>,
    /// Why an automatic failover is not possible now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_blocked: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaView {
    pub agent_id: String,
    pub host: String,
    pub reachable: bool,
    /// `seeding`, `in-sync`, `stale` or `former`.
    pub state: String,
    /// The id of the newest copy, if the node is connected and has one.
    pub snapshot: Option<String>,
    /// The time since that copy was taken. A copy of unchanged data is old, but current.
    pub age_seconds: Option<u64>,
    /// Whether the replica has the owner's newest snapshot.
    pub current: bool,
    /// The bytes that the owner has sent to the replica since its process started.
    pub sent_bytes: u64,
    #[serde(default)]
    pub comparison: Comparison,
}

/// Whether a previous owner is comparing its original with the copy that was moved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Comparison {
    Idle,
    Running,
    /// The node, the owner or the leader runs a release that does not compare copies.
    #[default]
    Unsupported,
    /// The node does not report the volume.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotView {
    pub id: String,
    /// `scheduled`, `manual`, `replaced`, `diverged` or `imported`.
    pub kind: String,
    pub taken_at: String,
    /// The nodes that hold the snapshot.
    pub hosts: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OperationView {
    pub id: u64,
    /// `move`, `rollback`, `conversion` or `failover`.
    pub kind: String,
    /// The destination of a move.
    pub to: Option<String>,
    /// False while the operation is prepared and the tasks keep running.
    pub tasks_stopped: bool,
    pub copied_bytes: u64,
    /// An estimate; 0 if unknown.
    pub total_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OperationFailureView {
    pub operation: u64,
    pub at: String,
    pub message: String,
}

/// The body of `POST /v1/bramble/volumes`. `PATCH` accepts the size and the replication settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct VolumeSettings {
    pub name: Option<String>,
    /// In Docker's units, such as `2G`.
    pub size: Option<String>,
    pub copies: Option<u32>,
    pub interval: Option<String>,
    pub failover: Option<String>,
    pub failover_after: Option<String>,
    pub node: Option<String>,
    /// The group whose operators may use the volume; the root group by default.
    pub group: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// The id of a persistent or orphaned volume whose data the new volume takes over in place.
    pub from: Option<String>,
    /// A files image that populates the new volume.
    pub seed: Option<String>,
    /// Keeps apps off the new volume until an import has succeeded.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_data: bool,
}

/// The body of a move, a failover or a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VolumeAction {
    /// The new owner. By default the cluster chooses it.
    pub node: Option<String>,
    /// Fail over although the owner is unreachable and may still be writing.
    pub force: bool,
    pub snapshot: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum VolumeState {
    /// The volume's instance is running or should be running.
    Used,
    /// The volume is retained until the app is scaled up or recreated, or it is a named volume that
    /// nothing uses.
    #[default]
    Kept,
    /// The volume's data is being removed.
    GivenUp,
    /// No instance uses the volume.
    LeftOver,
}

/// The file in a volume's root that has the [`FileList`] that was last sent. Only root can read it.
pub const SENT_FILES_NAME: &str = ".bramble-sent";

/// The local files of a project, by their path in a volume.
pub type FileList = BTreeMap<String, ListedFile>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedFile {
    /// `directory`, `link:TARGET`, or a hash of a file's content.
    pub content: String,
    pub mode: u32,
}

/// The response to `POST /v1/bramble/volumes/{volume}/files`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeFiles {
    /// The files that were last sent. Null if the volume has data but no such list.
    pub sent: Option<FileList>,
    /// The content of the requested paths that exist.
    pub current: BTreeMap<String, String>,
}
