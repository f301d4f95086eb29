//! The units of a backup, and what the cluster knows about their copies.

use super::{
    AgentId, App, AppId, BackupOptions, GroupId, HostDirectory, NodeId, State, Time, Volume,
    VolumeSource,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

/// Data that is saved, retained and restored by itself. It is written as `VOLUME` or `NODE:PATH`.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(from = "String", into = "String")]
#[schemars(with = "String")]
pub enum DataItem {
    Volume(String),
    Path(HostDirectory),
}

/// An item that has a backup, or whose node was lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemRecord {
    /// When the last scheduled backup with the item began.
    pub scheduled: Option<Time>,
    /// The same for a backup in a directory, with that directory on the client's computer.
    pub directory: Option<(Time, String)>,
    /// The project that mounts the path.
    pub project: Option<GroupId>,
    /// Root's bind grants at and below the path. The successor of a lost node inherits them.
    pub grants: Vec<PathGrant>,
    /// The names of the lost nodes that had the data, latest first. Earlier backups have a path under those names.
    pub former_nodes: Vec<String>,
    /// No task mounts the path until it is restored. A volume's own record has such a flag.
    pub awaits_restore: bool,
    /// The node that still has the path, while only a new node with the same name waits for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intact_on: Option<AgentId>,
}

/// Root's permission for a group's apps to mount a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct PathGrant {
    pub group: String,
    pub path: String,
    pub writable: bool,
}

impl ItemRecord {
    /// Returns the node with which the data was last lost.
    pub fn former_node(&self) -> Option<&str> {
        self.former_nodes.first().map(String::as_str)
    }

    pub fn record_loss(&mut self, node: &str) {
        self.former_nodes.retain(|earlier| earlier != node);
        self.former_nodes.insert(0, node.into());
    }

    pub fn saved_at(&self) -> Option<Time> {
        self.scheduled.max(self.directory.as_ref().map(|(at, _)| *at))
    }
}

impl From<String> for DataItem {
    fn from(text: String) -> Self {
        match text.split_once(":/") {
            Some((node, path)) => {
                Self::Path(HostDirectory { node: node.into(), path: format!("/{path}") })
            }
            None => Self::Volume(text),
        }
    }
}

impl From<DataItem> for String {
    fn from(item: DataItem) -> Self {
        item.to_string()
    }
}

impl fmt::Display for DataItem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(name) => formatter.write_str(name),
            Self::Path(HostDirectory { node, path }) => write!(formatter, "{node}:{path}"),
        }
    }
}

impl DataItem {
    pub fn path(&self) -> Option<&HostDirectory> {
        match self {
            Self::Path(directory) => Some(directory),
            Self::Volume(_) => None,
        }
    }
}

impl HostDirectory {
    pub fn contains(&self, path: &str) -> bool {
        Path::new(path).starts_with(&self.path)
    }

    /// Whether a task of `app` on the directory's node mounts it or a part of it.
    pub fn is_mounted_by(&self, app: &App) -> bool {
        app.pinned_node().is_none_or(|node| node == self.node)
            && app.bound_paths().chain(app.host_paths()).any(|path| self.contains(path))
    }
}

impl App {
    /// Returns the host volumes. A relative path is in the task's sandbox, and is not included.
    pub fn host_paths(&self) -> impl Iterator<Item = &str> {
        let volumes = self.container.iter().flat_map(|container| &container.volumes);
        let of_app = volumes.filter_map(|volume| match volume {
            Volume::Host { host_path, .. } => Some(host_path),
            _ => None,
        });
        let of_pod =
            self.pod.iter().flat_map(|pod| &pod.volumes).filter_map(|volume| {
                match &volume.source {
                    VolumeSource::Host(path) => Some(path),
                    _ => None,
                }
            });
        of_app.chain(of_pod).map(String::as_str).filter(|path| path.starts_with('/'))
    }
}

impl State {
    /// Returns the paths that services bind, each with its project. A parent sorts before its children.
    pub fn bound_directories(&self) -> BTreeMap<HostDirectory, GroupId> {
        let paths = self
            .apps
            .values()
            .flat_map(|record| record.app.bound_paths().map(|path| (&record.app, path)));
        paths
            .filter_map(|(app, path)| {
                let directory =
                    HostDirectory { node: app.pinned_node()?.into(), path: path.into() };
                Some((directory, GroupId::parent_of(app.id.as_str())?))
            })
            .collect()
    }

    /// Like [`State::data_items`], without the host paths that the options do not name.
    pub(crate) fn named_items(&self, options: &BackupOptions) -> BTreeSet<DataItem> {
        let is_down = |id: &GroupId| {
            let mut services =
                self.projects.get(id).into_iter().flat_map(|record| record.spec.services.keys());
            services.any(|service| !self.apps.contains_key(service))
        };
        let dormant = self.backup_items.iter().filter(|(_, record)| {
            record.awaits_restore || record.project.as_ref().is_some_and(is_down)
        });
        let mut paths = options.host_directories.clone();
        paths.extend(dormant.filter_map(|(item, _)| item.path().cloned()));
        for bound in self.bound_directories().into_keys() {
            if !paths.iter().any(|parent| parent.node == bound.node && parent.contains(&bound.path))
            {
                paths.insert(bound);
            }
        }
        let volumes = self.volumes.values().map(|volume| DataItem::Volume(volume.name.clone()));
        volumes.chain(paths.into_iter().map(DataItem::Path)).collect()
    }

    /// Like [`State::all_data_items`], without the host paths that have no record.
    pub(crate) fn recorded_items(&self) -> BTreeSet<DataItem> {
        let mut options = self
            .backups
            .as_ref()
            .map(|backups| backups.settings.options.clone())
            .unwrap_or_default();
        options
            .host_directories
            .extend(self.backup_items.keys().filter_map(DataItem::path).cloned());
        self.named_items(&options)
    }

    /// Returns an item's record, completed from that of its volume.
    pub fn item_record(&self, item: &DataItem) -> ItemRecord {
        let mut record = self.backup_items.get(item).cloned().unwrap_or_default();
        if let DataItem::Volume(name) = item
            && let Some((_, volume)) = self.volume_named(name)
        {
            (record.scheduled, record.awaits_restore) =
                (volume.backed_up_at, volume.awaits_restore);
        }
        record
    }

    /// Returns the names that a path had before its nodes were replaced, latest first.
    pub fn former_items(&self, item: &DataItem) -> Vec<DataItem> {
        let Some((record, current)) = self.backup_items.get(item).zip(item.path()) else {
            return Vec::new();
        };
        let nodes = record.former_nodes.iter().filter(|node| **node != current.node).cloned();
        nodes
            .map(|node| DataItem::Path(HostDirectory { node, path: current.path.clone() }))
            .collect()
    }

    /// Whether an agent has a path's data. A lost node and its successor can have the same name.
    pub fn has_path(&self, agent_id: &AgentId, directory: &HostDirectory) -> bool {
        let namesakes: Vec<_> =
            self.agents.values().filter(|agent| agent.name == directory.node).collect();
        let Some(agent) = namesakes.iter().find(|agent| agent.id == *agent_id) else {
            return false;
        };
        let Some(successor) = namesakes.iter().find(|agent| agent.reachable && namesakes.len() > 1)
        else {
            return true;
        };
        let is_lost = match self.backup_items.get(&DataItem::Path(directory.clone())) {
            Some(record) => record.awaits_restore,
            None => {
                let joined = self
                    .nodes
                    .get(&NodeId::new(successor.id.as_str()))
                    .map(|node| node.admitted_at);
                let mut versions = self
                    .apps
                    .values()
                    .flat_map(|record| record.versions.iter().chain([&record.app]));
                versions.any(|app| Some(app.version) < joined && directory.is_mounted_by(app))
            }
        };
        is_lost != agent.reachable
    }

    /// Returns the agents on which no task may mount a path that waits for a restore.
    pub fn agents_awaiting(&self, path: &HostDirectory) -> impl Iterator<Item = &AgentId> {
        let intact_on = self.item_record(&DataItem::Path(path.clone())).intact_on;
        let named = self.agents.values().filter(|agent| agent.name == path.node);
        named.map(|agent| &agent.id).filter(move |id| Some(*id) != intact_on.as_ref())
    }

    pub fn awaited_paths(&self) -> impl Iterator<Item = &HostDirectory> {
        self.backup_items
            .iter()
            .filter(|(_, record)| record.awaits_restore)
            .filter_map(|(item, _)| item.path())
    }

    pub fn apps_mounting<'a>(
        &'a self,
        directory: &'a HostDirectory,
    ) -> impl Iterator<Item = &'a AppId> {
        self.apps
            .iter()
            .filter(|(_, record)| directory.is_mounted_by(&record.app))
            .map(|(id, _)| id)
    }

    /// Returns the instances of apps whose tasks mount a directory.
    pub fn instances_mounting(&self, directory: &HostDirectory) -> Vec<super::InstanceId> {
        let tasks = self
            .agent_named(&directory.node)
            .into_iter()
            .flat_map(|agent| self.tasks_on(&agent.id));
        let users = tasks.map(|(instance, _)| instance).filter(|instance| {
            instance.owner.is_app()
                && self.app_of(instance).is_some_and(|app| directory.is_mounted_by(app))
        });
        users.map(|instance| instance.id.clone()).collect()
    }

    /// Like [`State::project_of_item`], but knows a host path only by its record.
    pub(crate) fn recorded_project(&self, item: &DataItem) -> Option<GroupId> {
        let path = match item {
            DataItem::Volume(name) => self.volume_named(name)?.1.scope.clone(),
            DataItem::Path(directory) => {
                let binder = self.apps.values().map(|record| &record.app).find(|app| {
                    app.pinned_node() == Some(&directory.node)
                        && app.bound_paths().any(|path| path == directory.path)
                });
                let Some(app) = binder else { return self.backup_items.get(item)?.project.clone() };
                app.id.to_string()
            }
        };
        top_level_group(&path)
    }
}

pub(super) fn top_level_group(path: &str) -> Option<GroupId> {
    let name = path.split('/').nth(1).filter(|name| !name.is_empty())?;
    Some(GroupId::new(format!("/{name}")))
}
