//! The contents of a full backup, and the stream in which the leader sends data to the client.

use crate::codec::octets;
use crate::secret::Secret;
use bramble_core::backup::CopyMethod;
use bramble_core::model::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of the file with the state. A backup is complete once that file exists.
pub const STATE_FILE: &str = "cluster.backup";

/// The prefix of the secrets that the scheduled backup uses.
pub const SECRETS_PREFIX: &str = "bramble-backup/";

/// Lists the data that was saved with the state. The field names are part of the backup format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupContents {
    pub started_at: Time,
    pub items: Vec<BackupItem>,
    /// Describes the data of apps that is not in the backup.
    pub omitted: Vec<String>,
    /// Encrypts the files in a directory. A restic repository has its own encryption.
    pub key: Option<Secret>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupItem {
    pub kind: ItemKind,
    /// The name of the volume or image, or the path of the host directory.
    pub name: String,
    /// The node from which the data was read.
    pub node: String,
    pub method: Option<CopyMethod>,
    /// The digest of an image.
    pub digest: Option<String>,
    pub bytes: u64,
    /// The file name in a directory, or the path in the restic snapshot.
    pub path: String,
    /// The ID of the restic snapshot.
    pub snapshot: Option<String>,
    /// Whether `path` is a tar archive, and not a directory.
    pub is_archive: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ItemKind {
    Image,
    Volume,
    HostDirectory,
}

/// A frame of the response to `POST backups/data` or `POST backups/repository`. The last one is
/// `Done` or `Failed`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupFrame {
    /// Describes the current step.
    Progress(String),
    /// The `Data` frames up to the next `Item` belong to this one, which has no size or path yet.
    Item(BackupItem),
    Data(#[serde(with = "octets")] Vec<u8>),
    /// The contents of a backup, without its items.
    Done(BackupContents),
    Failed(String),
}

/// The body of `POST backups/repository`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum RepositoryRequest {
    /// The data is a JSON array of the complete backups, oldest first.
    List,
    /// The data is the content of a file.
    Read { snapshot: String, path: String },
    /// Replaces the data of the volume with the item's name. The data is the volume as JSON.
    RestoreVolume(BackupItem),
    /// Fills an empty host directory on an agent.
    RestoreDirectory { item: BackupItem, agent: String },
}

/// A complete backup in a restic repository.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredBackup {
    /// The time at which it began.
    pub id: String,
    /// restic's host name, which identifies the cluster.
    pub host: String,
    /// The snapshot with the state.
    pub snapshot: String,
}

impl BackupItem {
    /// Returns an item that is not saved yet.
    pub fn new(kind: ItemKind, name: &str, node: &str) -> Self {
        Self {
            kind,
            name: name.into(),
            node: node.into(),
            method: None,
            digest: None,
            bytes: 0,
            path: String::new(),
            snapshot: None,
            is_archive: true,
        }
    }
}

impl std::fmt::Display for BackupItem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.kind {
            ItemKind::Image => write!(f, "the image {}", self.name),
            ItemKind::Volume => write!(f, "the volume {}", self.name),
            ItemKind::HostDirectory => write!(f, "the directory {}:{}", self.node, self.name),
        }
    }
}

/// Returns the ID of the backup that began at a time. IDs sort by time, and are valid file names.
pub fn backup_id(started_at: Time) -> String {
    crate::timestamp::format(started_at).replace(':', "-")
}
