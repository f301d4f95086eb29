//! The units of a backup, and what the cluster knows about their copies.

use super::item_state::with_item_state;
use super::{
    Agent, AgentId, App, AppId, BackupOptions, GroupId, HostDirectory, ItemEvent, ItemState,
    NodeId, State, Time, Volume, VolumeSource,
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

with_item_state! {
    /// The record of a path. For a volume, it only adds the backups and former nodes to the volume's own record.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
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
        /// The agent whose disk has the path. It may have been removed.
        #[serde(default, skip_serializing_if = "Option::is_none", rename = "intact_on")]
        pub holder: Option<AgentId>,
        /// The apps that keep data in the path, including the services of a project that is down.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        pub apps: BTreeSet<AppId>,
    }
}

/// Root's permission for a group's apps to mount a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct PathGrant {
    pub group: String,
    pub path: String,
    pub writable: bool,
}

impl ItemRecord {
    pub(crate) fn apply(&mut self, event: ItemEvent) {
        self.state.apply(event);
        if !self.state.is_provisioned() {
            self.holder = None;
        }
    }

    /// Returns the state of a path for the tasks of one of the agents that have its node's name.
    pub fn state_on(&self, agent_id: &AgentId) -> ItemState {
        match (&self.holder, self.state) {
            (Some(holder), ItemState::Present) if holder != agent_id => ItemState::Lost,
            // Until the level rises, a path gets a holder only when it is lost for another agent.
            (Some(holder), ItemState::Lost) if holder == agent_id => ItemState::Present,
            (_, state) => state,
        }
    }

    pub fn is_present_on(&self, agent_id: &AgentId) -> bool {
        self.state == ItemState::Present && self.holder.as_ref() == Some(agent_id)
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.apps.is_empty() && self.saved_at().is_none() && !self.state.awaits_restore()
    }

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
            record.state.awaits_restore() || record.project.as_ref().is_some_and(is_down)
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

    fn scheduled_options(&self) -> BackupOptions {
        self.backups.as_ref().map(|backups| backups.settings.options.clone()).unwrap_or_default()
    }

    /// Returns the [`State::named_items`] of the scheduled backup.
    pub(super) fn scheduled_items(&self) -> BTreeSet<DataItem> {
        self.named_items(&self.scheduled_options())
    }

    /// Like [`State::all_data_items`], without the host paths that have no record.
    pub(crate) fn recorded_items(&self) -> BTreeSet<DataItem> {
        let mut options = self.scheduled_options();
        options.host_directories.extend(self.path_records().map(|(path, _)| path.clone()));
        self.named_items(&options)
    }

    pub fn path_records(&self) -> impl Iterator<Item = (&HostDirectory, &ItemRecord)> {
        // Volumes sort before all paths.
        let first = DataItem::Path(HostDirectory { node: String::new(), path: String::new() });
        self.backup_items.range(first..).filter_map(|(item, record)| Some((item.path()?, record)))
    }

    /// Returns the paths in which an app has kept data, and which it still mounts.
    pub fn paths_of<'a>(
        &'a self,
        app: &'a App,
    ) -> impl Iterator<Item = (&'a HostDirectory, &'a ItemRecord)> {
        self.path_records().filter(|(directory, record)| {
            record.apps.contains(&app.id)
                && app.host_data_paths().chain(app.bound_paths()).any(|it| directory.contains(it))
        })
    }

    /// Whether the disk with a path has left the cluster, or another node has taken the name of its node.
    fn has_lost_holder(&self, directory: &HostDirectory, record: &ItemRecord) -> bool {
        let is_replaced = |holder: &Agent| {
            !holder.reachable && self.agent_named(&directory.node).is_some_and(|it| it.reachable)
        };
        record.state == ItemState::Present
            && record.holder.as_ref().is_some_and(|id| self.agents.get(id).is_none_or(is_replaced))
    }

    /// Returns the agent that has a path, or that is to get it.
    pub fn agent_with(&self, directory: &HostDirectory) -> Option<&Agent> {
        let record = self.item_record(&DataItem::Path(directory.clone()));
        match &record.holder {
            Some(holder) if record.state == ItemState::Present => self.agents.get(holder),
            _ => self.agent_named(&directory.node),
        }
    }

    /// Returns an item's record, completed from that of its volume or its holder.
    pub fn item_record(&self, item: &DataItem) -> ItemRecord {
        let mut record = self.backup_items.get(item).cloned().unwrap_or_default();
        match item {
            DataItem::Volume(name) => {
                if let Some((_, volume)) = self.volume_named(name) {
                    (record.scheduled, record.state) = (volume.backed_up_at, volume.state);
                }
            }
            DataItem::Path(directory) if self.has_lost_holder(directory, &record) => {
                record.state.apply(ItemEvent::Lose);
                record.record_loss(&directory.node);
            }
            DataItem::Path(_) => {}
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

    /// Whether an agent has a path's data. Until a task has used the path, that follows from the names of the agents.
    pub fn has_path(&self, agent_id: &AgentId, directory: &HostDirectory) -> bool {
        let record = self.backup_items.get(&DataItem::Path(directory.clone()));
        if let Some(record) = record.filter(|record| record.state.is_provisioned()) {
            return record.holder.as_ref() == Some(agent_id);
        }
        let namesakes: Vec<_> =
            self.agents.values().filter(|agent| agent.name == directory.node).collect();
        let Some(agent) = namesakes.iter().find(|agent| agent.id == *agent_id) else {
            return false;
        };
        let Some(successor) = namesakes.iter().find(|agent| agent.reachable && namesakes.len() > 1)
        else {
            return true;
        };
        let is_lost = match record {
            Some(record) => record.state.awaits_restore(),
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
        let record = self.backup_items.get(&DataItem::Path(path.clone()));
        let named = self.agents.values().filter(|agent| agent.name == path.node);
        let named = named.map(|agent| &agent.id);
        named.filter(move |id| record.is_some_and(|record| record.state_on(id).awaits_restore()))
    }

    pub fn awaited_paths(&self) -> impl Iterator<Item = &HostDirectory> {
        let awaited = self.path_records().filter(|(directory, record)| {
            record.state.awaits_restore() || self.has_lost_holder(directory, record)
        });
        awaited.map(|(directory, _)| directory)
    }

    /// Returns the items that wait for a restore since the loss of the node with this name.
    pub fn items_lost_with(&self, node: &str) -> Vec<DataItem> {
        let is_lost = |item: &DataItem| {
            let record = self.item_record(item);
            record.state.awaits_restore() && record.former_node() == Some(node)
        };
        self.recorded_items().into_iter().filter(is_lost).collect()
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
        let tasks =
            self.agent_with(directory).into_iter().flat_map(|agent| self.tasks_on(&agent.id));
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
