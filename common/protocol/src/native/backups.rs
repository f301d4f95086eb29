//! Scheduled backups, and the restore of a full backup.

use crate::backup::{BackupItem, ItemKind};
use bramble_core::model::{
    BackupOptions, DataItem, HostDirectory, PlainVolumeCopy, RestoreOutcome, Retention, State,
    is_login, token_id,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The body of `POST /v1/bramble/backups/state`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupPassphrase {
    pub passphrase: String,
}

/// The body of `PATCH /v1/bramble/backups/schedule`. An absent field keeps its value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct BackupSchedulePatch {
    /// The repository in restic's notation, such as `s3:https://HOST/BUCKET`.
    pub repository: Option<String>,
    /// The node that has the repository, if it is a local directory.
    pub node: Option<String>,
    /// Variables for restic, such as `RESTIC_PASSWORD`. An empty value removes a variable.
    pub environment: BTreeMap<String, String>,
    /// The private key for an SFTP repository.
    pub ssh_key: Option<String>,
    /// The host keys of an SFTP server, in the format of `known_hosts`.
    pub known_hosts: Option<String>,
    /// An image with `restic` and `/bin/sh`.
    pub image: Option<String>,
    pub memory_mib: Option<u32>,
    /// Encrypts the cluster state. restic never receives it.
    pub passphrase: Option<String>,
    /// A cron expression, or an ISO 8601 interval.
    pub schedule: Option<String>,
    pub time_zone: Option<String>,
    pub plain_volumes: Option<PlainVolumeCopy>,
    /// The names of the volumes to leave out.
    pub exclude: Option<BTreeSet<String>>,
    pub host_directories: Option<BTreeSet<HostDirectory>>,
    pub keep_daily: Option<u32>,
    pub keep_weekly: Option<u32>,
    pub keep_monthly: Option<u32>,
    pub paused: Option<bool>,
}

/// The response to `GET /v1/bramble/backups/schedule`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupScheduleView {
    pub repository: String,
    pub node: Option<String>,
    pub image: String,
    pub memory_mib: u32,
    pub schedule: String,
    pub time_zone: String,
    pub options: BackupOptions,
    pub keep: Retention,
    pub paused: bool,
    /// False while the settings only serve a restore.
    pub has_passphrase: bool,
    pub next: Option<String>,
    /// Whether a backup that a user requested has not finished yet.
    pub requested: bool,
    /// The current step of the backup that is running.
    pub progress: Option<String>,
    pub last_success: Option<String>,
    /// Why the last attempt failed.
    pub last_error: Option<String>,
    /// Describes the data of apps that backups do not contain.
    pub omitted: Vec<String>,
}

/// The response to `POST /v1/bramble/restore`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreView {
    /// Whether a restore of this backup has begun before.
    pub resumed: bool,
    /// Whether that restore has added the apps, which may have been changed since.
    pub has_apps: bool,
    pub apps: usize,
    pub jobs: usize,
    /// The name of the node that takes the place of each old node.
    pub nodes: BTreeMap<String, String>,
    /// The volumes that wait for their data.
    pub pending_volumes: Vec<String>,
    /// The host directories that are missing or empty on their new nodes, by their old nodes.
    pub pending_directories: Vec<HostDirectory>,
    /// Describes the host directories that cannot be restored.
    pub missing: Vec<String>,
    pub has_schedule: bool,
    pub warnings: Vec<String>,
}

/// The response to `GET /v1/bramble/backups/items`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataItemList {
    pub cluster: String,
    pub items: Vec<DataItemView>,
    /// The restores from the repository that are in progress, or have ended recently.
    #[serde(default)]
    pub restores: Vec<RestoreStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    pub item: DataItem,
    /// The same for the items of one request, and higher for a later one.
    pub id: u64,
    pub state: RestoreProgress,
    /// Where the files are that a path had before.
    pub previous: Option<String>,
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum RestoreProgress {
    Pending,
    Restored,
    Failed,
}

impl RestoreStatus {
    pub fn new(item: DataItem, id: u64, outcome: Option<&RestoreOutcome>) -> Self {
        let (state, previous, error) = match outcome.cloned() {
            None => (RestoreProgress::Pending, None, None),
            Some(RestoreOutcome::Restored { previous }) => {
                (RestoreProgress::Restored, previous, None)
            }
            Some(RestoreOutcome::Failed { message }) => {
                (RestoreProgress::Failed, None, Some(message))
            }
        };
        Self { item, id, state, previous, error }
    }
}

/// The body of `POST /v1/bramble/restore/items`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ItemRestores {
    /// The copy of each item. The client uploads those that have no snapshot.
    pub items: BTreeMap<DataItem, BackupItem>,
    /// Skips the items that do not wait for a restore.
    pub resumes: bool,
    /// For a dry run: the node that is to take the place of the items' lost node.
    pub node: Option<String>,
}

/// The access that a restored backup grants once it is confirmed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredAccess {
    pub nodes: Vec<String>,
    /// The users whose passwords and logins wait.
    pub passwords: Vec<String>,
    /// The API tokens, as `USER/NAME`.
    pub tokens: Vec<String>,
}

impl RestoredAccess {
    pub fn waiting_in(state: &State) -> Self {
        let mut access = Self::default();
        for id in &state.unconfirmed.agents {
            access.nodes.push(bramble_core::alerts::AlertSubject::node(state, id).name().into());
        }
        access.nodes.sort();
        for (user, held) in &state.unconfirmed.credentials {
            let (logins, tokens): (Vec<_>, Vec<_>) =
                held.tokens.iter().partition(|(name, token)| is_login(name, token));
            if held.password.is_some() || !logins.is_empty() {
                access.passwords.push(user.clone());
            }
            access.tokens.extend(tokens.into_iter().map(|(name, _)| token_id(user, name)));
        }
        access
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A volume or a host path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataItemView {
    pub item: DataItem,
    pub node: Option<String>,
    /// The lost node that had the data.
    pub former_node: Option<String>,
    /// The names of a path in backups from before its nodes were replaced, latest first.
    pub former_items: Vec<DataItem>,
    pub project: Option<String>,
    /// Whether it is the volume of one instance, whose name is that of its app and mount with a random suffix.
    pub anonymous: bool,
    pub awaits_restore: bool,
    #[serde(default)]
    pub has_backup: bool,
}

impl DataItemView {
    pub fn new(item: DataItem) -> Self {
        Self {
            item,
            node: None,
            former_node: None,
            former_items: Vec::new(),
            project: None,
            anonymous: false,
            awaits_restore: false,
            has_backup: false,
        }
    }

    /// Whether a volume with this name was mounted by the same app at the same path.
    pub fn has_mount_of(&self, name: &str) -> bool {
        let stem = |name: &str| name.rsplit_once('_').map(|(stem, _)| stem.to_string());
        self.anonymous && stem(&self.item.to_string()) == stem(name)
    }
}

impl DataItemList {
    pub fn of(state: &State) -> Self {
        let view = |item: DataItem| {
            let record = state.item_record(&item);
            let volume = state.volume_named(&item.to_string()).map(|(_, volume)| volume);
            let owner = volume.and_then(|volume| volume.node.as_ref());
            DataItemView {
                node: item
                    .path()
                    .map(|path| path.node.clone())
                    .or(owner.map(|id| state.agent_name(id))),
                former_node: record.former_node().map(str::to_string),
                former_items: state.former_items(&item),
                project: state.project_of_item(&item).map(|group| group.to_string()),
                anonymous: volume.is_some_and(|volume| volume.instance_of.is_some()),
                awaits_restore: record.state.awaits_restore(),
                has_backup: record.saved_at().is_some(),
                item,
            }
        };
        let restores = state.restores.iter().map(|(item, intent)| {
            RestoreStatus::new(item.clone(), intent.id, intent.outcome.as_ref())
        });
        Self {
            cluster: state.cluster.as_ref().map(|cluster| cluster.id.clone()).unwrap_or_default(),
            items: state.all_data_items().into_iter().map(view).collect(),
            restores: restores.collect(),
        }
    }
    pub fn get(&self, item: &DataItem) -> Option<&DataItemView> {
        self.items.iter().find(|view| view.item == *item)
    }

    /// Returns an item's copy in a backup. An anonymous volume that was created again has that of its only predecessor.
    pub fn copy_of<'a>(
        &self,
        wanted: &DataItemView,
        saved: &'a [BackupItem],
    ) -> Option<&'a BackupItem> {
        let named =
            |name: &DataItem| saved.iter().find(|copy| copy.data_item().as_ref() == Some(name));
        let mut predecessors = saved.iter().filter(|copy| {
            copy.kind == ItemKind::Volume
                && !wanted.awaits_restore
                && wanted.has_mount_of(&copy.name)
                && self.get(&DataItem::Volume(copy.name.clone())).is_none()
        });
        named(&wanted.item)
            .or_else(|| wanted.former_items.iter().find_map(named))
            .or_else(|| predecessors.next().filter(|_| predecessors.next().is_none()))
    }
}

/// The body of `POST /v1/bramble/backups/items`: a backup that a client has written to a directory, or is restoring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SavedBackup {
    pub id: String,
    /// Absent for the repository.
    pub directory: Option<String>,
    pub options: BackupOptions,
    pub items: Vec<BackupItem>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredPath {
    /// Where the files are that the path had before.
    pub previous: Option<String>,
}

/// The body of `POST /v1/bramble/restore/item`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ItemRestore {
    pub item: DataItem,
    /// The ID of a backup. By default, it is the newest that has the item.
    pub backup: Option<String>,
}
