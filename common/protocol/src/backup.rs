//! The contents of a full backup, and the stream in which the leader sends data to the client.

use crate::codec::octets;
use crate::secret::Secret;
use bramble_core::backup::CopyMethod;
use bramble_core::model::{DataItem, HostDirectory, PathGrant, StoredCopy, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of the file with the state. It is written last.
pub const STATE_FILE: &str = "cluster.backup";

/// A host path that is a file is saved as a directory with this single entry.
pub const SINGLE_FILE: &str = ".bramble-single-file";

/// The prefix of the secrets that the scheduled backup uses.
pub const SECRETS_PREFIX: &str = "bramble-backup/";
pub const DEFAULT_IMAGE: &str = "restic/restic:0.18.1";

/// Lists the data that was saved with the state. The field names are part of the backup format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupContents {
    pub started_at: Time,
    pub items: Vec<BackupItem>,
    /// Describes the data of apps that is not in the backup.
    pub omitted: Vec<String>,
    /// Encrypts the files in a directory. A restic repository has its own encryption.
    pub key: Option<Secret>,
    /// If there are any, the backup is partial.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<ItemFailure>,
    /// The items whose last copy must be kept, including those that this backup lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<RetainedItem>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemFailure {
    /// The items that the backup lacks as a result.
    pub items: Vec<BackupItem>,
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedItem {
    pub item: DataItem,
    /// Its names before its nodes were replaced.
    pub former: Vec<DataItem>,
}

impl RetainedItem {
    pub fn is_saved_as(&self, saved: &BackupItem) -> bool {
        saved.data_item().is_some_and(|saved| saved == self.item || self.former.contains(&saved))
    }
}

impl BackupContents {
    pub fn missing(&self) -> impl Iterator<Item = &BackupItem> {
        self.failures.iter().flat_map(|failure| &failure.items)
    }

    /// Sets the items to those that were copied without a failure, and returns the others.
    pub fn set_items(&mut self, copied: Vec<BackupItem>) -> Vec<BackupItem> {
        let (failed, good) = copied.into_iter().partition(|item| {
            self.missing()
                .any(|other| other.name == item.name && other.data_item() == item.data_item())
        });
        self.items = good;
        failed
    }

    /// Describes why the backup is partial, if it is.
    pub fn shortfall(&self) -> Option<String> {
        const LISTED_MAX: usize = 10;
        let mut messages: Vec<String> =
            self.failures.iter().take(LISTED_MAX).map(|failure| failure.message.clone()).collect();
        let more = self.failures.len() - messages.len();
        messages.extend((more > 0).then(|| format!("and {more} more")));
        (!messages.is_empty())
            .then(|| format!("it is partial, because these items failed: {}", messages.join("; ")))
    }
}

/// A step of replacing a host path with its backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathStep {
    /// The reply is followed by a [`PathStatus`] frame.
    Inspect,
    /// Examines the path before its first backup. The reply is followed by an optional
    /// [`bramble_core::model::SkippedPath`].
    Survey,
    /// Creates the path as an empty directory if it is missing. The reply is followed by an empty frame.
    Create,
    /// Receives the data, and leaves the current files as they are.
    Stage(crate::volume::VolumeRequest),
    /// The reply is followed by a [`crate::native::RestoredPath`] frame.
    Activate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreeSpace {
    /// Identifies the file system.
    pub device: u64,
    pub free_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathStatus {
    /// Why the node would not restore the path.
    pub refusal: Option<String>,
    pub is_vacant: bool,
    pub is_mount_point: bool,
    /// See [`bramble_core::model::SkippedPath::NotData`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_not_data: bool,
    pub grants: Vec<PathGrant>,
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
    /// The top-level group to which the data belongs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grants: Vec<PathGrant>,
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
    /// The data is a JSON array of the backups and their items, oldest first.
    List,
    /// The data is the content of a file.
    Read { snapshot: String, path: String },
    /// Replaces the data of the volume with the item's name. The data is the volume as JSON.
    RestoreVolume(BackupItem),
    /// Replaces a host path, and keeps its previous files. The data is JSON that says where they are.
    ReplacePath { item: BackupItem, target: HostDirectory },
    /// Reads all data back.
    Verify,
}

/// A backup in a restic repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBackup {
    /// The time at which it began.
    pub id: String,
    /// restic's host name, which identifies the cluster.
    pub host: String,
    /// The snapshot with the state.
    pub snapshot: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// A verification has found damage in the repository. Backups share their data, so any may be affected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<BackupItem>,
    /// The items that it has failed to save.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<BackupItem>,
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
            project: None,
            grants: Vec::new(),
        }
    }

    /// Returns `None` for an item in a directory.
    pub fn stored_copy(&self) -> Option<StoredCopy> {
        let (snapshot, path) = (self.snapshot.clone()?, self.path.clone());
        Some(StoredCopy { snapshot, path, is_archive: self.is_archive })
    }

    /// Returns `None` for an image.
    pub fn data_item(&self) -> Option<DataItem> {
        match self.kind {
            ItemKind::Image => None,
            ItemKind::Volume => Some(DataItem::Volume(self.name.clone())),
            ItemKind::HostDirectory => Some(DataItem::Path(HostDirectory {
                node: self.node.clone(),
                path: self.name.clone(),
            })),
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

/// The inverse of [`backup_id`].
pub fn backup_time(id: &str) -> Option<Time> {
    let (date, time) = id.split_once('T')?;
    crate::timestamp::parse(&format!("{date}T{}", time.replace('-', ":")))
}

/// Returns the host name of a cluster's snapshots in a restic repository.
pub fn restic_host(cluster_id: &str) -> String {
    format!("bramble-{cluster_id}")
}
