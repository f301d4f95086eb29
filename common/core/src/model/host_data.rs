//! Decides which host paths hold data, and are therefore [items](super::DataItem).
//!
//! The leader derives them from the apps. The state machine learns of them from its commands.

use super::backup_item::top_level_group;
use super::{
    AgentId, App, BackupOptions, DataItem, GroupId, HostDirectory, State, Volume, VolumeMode,
    is_time_zone_path,
};
use crate::level::Gate;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// A backup copies a larger host path only once the user has named it.
pub const UNDECIDED_PATH_BYTES_MAX: u64 = 10_000_000_000;

const SYSTEM_DIRECTORIES: [&str; 6] = ["/proc", "/sys", "/dev", "/run", "/var/run", "/tmp"];

/// Why backups leave out a host path that they have never copied, as its node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SkippedPath {
    /// A socket, a device or a path on a network file system. It is not an item.
    NotData,
    Missing,
    /// It has more than [`UNDECIDED_PATH_BYTES_MAX`].
    Large,
}

/// A host path that holds data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostItem {
    pub item: DataItem,
    pub project: Option<GroupId>,
}

/// The progress that a task reports while it waits for a host path.
pub fn missing_path_message(path: &str) -> String {
    format!("waiting: {path} does not exist, or its disk is not mounted")
}

/// Whether a path belongs to the host's system or to the task's sandbox, and so holds no data.
pub fn is_system_path(path: &str) -> bool {
    let path = path.trim_end_matches('/');
    let is_below = |directory: &&str| Path::new(path).starts_with(directory);
    !path.starts_with('/') || is_time_zone_path(path) || SYSTEM_DIRECTORIES.iter().any(is_below)
}

impl App {
    /// Returns the host paths in which the app may keep data, without trailing slashes.
    pub fn host_data_paths(&self) -> impl Iterator<Item = &str> {
        let volumes = self.container.iter().flat_map(|container| &container.volumes);
        let written = volumes.filter_map(|volume| match volume {
            Volume::Host { host_path, mode: VolumeMode::ReadWrite, .. } => Some(host_path),
            _ => None,
        });
        written.filter(|path| self.may_hold_data(path)).map(|path| path.trim_end_matches('/'))
    }

    fn may_hold_data(&self, host_path: &str) -> bool {
        let stateless = self.policy().stateless_paths();
        !is_system_path(host_path)
            && !stateless.iter().any(|parent| Path::new(host_path).starts_with(parent))
    }

    /// Returns the bound paths and host paths in which the app may keep data.
    pub fn written_paths(&self) -> impl Iterator<Item = &str> {
        self.written_bound_paths().chain(self.host_data_paths())
    }
}

impl State {
    /// Returns the paths that have held data on an agent, and that a task of `app` would create if they were missing.
    pub fn required_host_paths(&self, app: &App, agent_id: &AgentId) -> BTreeSet<String> {
        let own = Vec::from_iter(app.host_paths().filter(|path| app.may_hold_data(path)));
        if own.is_empty() {
            return BTreeSet::new();
        }
        let held = self.path_records().filter(|(directory, record)| {
            record.is_present_on(agent_id)
                && record.project.is_some()
                && own.iter().any(|path| directory.contains(path))
        });
        held.map(|(directory, _)| directory.path.clone()).collect()
    }

    /// Returns the host paths in which apps that are pinned to a node may keep data, each with such an app.
    pub fn written_host_directories(&self) -> BTreeMap<HostDirectory, &App> {
        let mut directories = BTreeMap::new();
        if !self.supports(Gate::KnownData) {
            return directories;
        }
        for app in self.apps.values().map(|record| &*record.app) {
            let Some(node) = app.confined_node() else { continue };
            for path in app.host_data_paths() {
                let directory = HostDirectory { node: node.clone(), path: path.into() };
                directories.entry(directory).or_insert(app);
            }
        }
        directories
    }

    /// Returns the [`State::written_host_directories`], and the paths in which other apps have kept data, unless a
    /// service binds them now.
    pub fn used_host_directories(&self) -> BTreeSet<HostDirectory> {
        let bound = self.bound_directories();
        let used = self.path_records().filter(|(directory, record)| {
            let is_bound =
                |it: &HostDirectory| it.node == directory.node && directory.contains(&it.path);
            !record.apps.is_empty() && !bound.keys().any(is_bound)
        });
        let used = used.map(|(directory, _)| directory.clone());
        self.written_host_directories().into_keys().chain(used).collect()
    }

    /// Returns the [`State::used_host_directories`] that are not known to hold no data.
    pub fn host_data_directories(&self) -> impl Iterator<Item = HostDirectory> {
        let directories = self.used_host_directories().into_iter();
        directories.filter(|directory| self.skipped_path(directory) != Some(SkippedPath::NotData))
    }

    /// Returns the items that the user has not deleted, whether or not a backup with these options can copy them.
    /// Each host path is an item of its own, because a directory above it may be too large to copy.
    pub fn data_items(&self, options: &BackupOptions) -> BTreeSet<DataItem> {
        let host_paths = self.host_data_directories().map(DataItem::Path);
        self.named_items(options).into_iter().chain(host_paths).collect()
    }

    /// Returns the items of any backup so far, and those that the next one would have.
    pub fn all_data_items(&self) -> BTreeSet<DataItem> {
        let host_paths = self.host_data_directories().map(DataItem::Path);
        self.recorded_items().into_iter().chain(host_paths).collect()
    }

    /// Returns the top-level group to which an item belongs.
    pub fn project_of_item(&self, item: &DataItem) -> Option<GroupId> {
        self.recorded_project(item).or_else(|| {
            let directory = item.path()?;
            top_level_group(self.written_host_directories().get(directory)?.id.as_str())
        })
    }

    /// Returns the [`State::host_data_directories`] with their projects, for a command.
    pub fn host_items(&self) -> Vec<HostItem> {
        let apps = self.written_host_directories();
        let item = |directory: HostDirectory| HostItem {
            project: match apps.get(&directory) {
                Some(app) => top_level_group(app.id.as_str()),
                None => self.recorded_project(&DataItem::Path(directory.clone())),
            },
            item: DataItem::Path(directory),
        };
        self.host_data_directories().map(item).collect()
    }

    pub fn skipped_path(&self, directory: &HostDirectory) -> Option<SkippedPath> {
        let item = DataItem::Path(directory.clone());
        let skipped = *self.skipped_paths.get(&item)?;
        let was_saved = self.item_record(&item).saved_at().is_some();
        (!was_saved || skipped == SkippedPath::Missing).then_some(skipped)
    }
}
