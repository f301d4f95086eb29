//! Finds the changes that tie host paths and bound paths to the disks on which tasks have used them.

use super::backup_item::top_level_group;
use super::{
    AgentId, App, AppId, DataItem, GroupId, HostDirectory, ItemRecord, ItemState, Scope,
    SkippedPath, State, TaskState,
};
use crate::level::Gate;
use serde::{Deserialize, Serialize};
use std::cell::OnceCell;
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PathUse {
    /// The disk of `holder` has the path, and `app` keeps data there.
    Held { item: DataItem, holder: AgentId, app: Option<AppId>, project: Option<GroupId> },
    /// The app has been removed, or does not mount the path any more.
    Left { item: DataItem, app: AppId },
    /// No app has the path, and no backup.
    Unused(DataItem),
}

struct Tracker<'a> {
    state: &'a State,
    /// The items that can contain a bound path, parents first.
    bound_items: OnceCell<BTreeSet<DataItem>>,
}

impl State {
    /// Returns how the records of paths differ from the use that the apps in `scope` make of them.
    pub fn path_uses(&self, scope: &Scope<AppId>) -> BTreeSet<PathUse> {
        // A restore adds the records of paths before their apps.
        let is_restoring = self.restore.as_ref().is_some_and(|restore| !restore.has_all_records);
        if !self.supports(Gate::KnownData) || is_restoring {
            return BTreeSet::new();
        }
        let tracker = Tracker { state: self, bound_items: OnceCell::new() };
        let apps = scope.keys(self.apps.keys()).into_iter().filter_map(|id| self.apps.get(id));
        let mut uses = BTreeSet::from_iter(apps.flat_map(|record| tracker.held_by(&record.app)));
        for (directory, record) in self.path_records() {
            let item = || DataItem::Path(directory.clone());
            for app in &record.apps {
                if scope.contains(app) && !tracker.is_kept_by(directory, app) {
                    uses.insert(PathUse::Left { item: item(), app: app.clone() });
                }
            }
            uses.extend(tracker.without_tasks(directory, record));
        }
        uses
    }
}

impl Tracker<'_> {
    /// Returns the items in which an app keeps its paths on a node.
    fn items_of(&self, app: &App, node: &str) -> Vec<HostDirectory> {
        let on_node = |path: &str| HostDirectory { node: node.into(), path: path.into() };
        let mut directories = Vec::from_iter(app.host_data_paths().map(on_node));
        directories.retain(|path| self.state.skipped_path(path) != Some(SkippedPath::NotData));
        for path in app.bound_paths() {
            let items = self.bound_items.get_or_init(|| self.state.scheduled_items());
            let mut parents = items.iter().filter_map(DataItem::path);
            directories.extend(parents.find(|it| it.node == node && it.contains(path)).cloned());
        }
        directories
    }

    fn held_by(&self, app: &App) -> Vec<PathUse> {
        let (state, mut uses) = (self.state, Vec::new());
        if app.host_data_paths().chain(app.bound_paths()).next().is_none() {
            return uses;
        }
        for instance in state.instances_of(&app.id) {
            let Some((task, version)) = instance.task.as_ref().zip(state.app_of(instance)) else {
                continue;
            };
            if task.state != TaskState::Running || !state.is_reachable(&task.agent_id) {
                continue;
            }
            // A task of an earlier version does not keep a path that the app has left.
            let current = self.items_of(app, &task.host);
            for directory in self.items_of(version, &task.host) {
                if current.contains(&directory) && self.is_news(&directory, &task.agent_id, app) {
                    uses.push(PathUse::Held {
                        item: DataItem::Path(directory),
                        holder: task.agent_id.clone(),
                        app: Some(app.id.clone()),
                        project: top_level_group(app.id.as_str()),
                    });
                }
            }
        }
        uses
    }

    fn is_news(&self, directory: &HostDirectory, holder: &AgentId, app: &App) -> bool {
        match self.state.backup_items.get(&DataItem::Path(directory.clone())) {
            Some(record) if record.state == ItemState::New => true,
            Some(record) => record.is_present_on(holder) && !record.apps.contains(&app.id),
            // A node that has been renamed keeps the records with its earlier name.
            None => !self.state.paths_of(app).any(|(recorded, record)| {
                recorded.path == directory.path && record.is_present_on(holder)
            }),
        }
    }

    fn is_kept_by(&self, directory: &HostDirectory, app_id: &AppId) -> bool {
        match self.state.apps.get(app_id) {
            Some(record) => {
                record.app.confined_node().is_none_or(|node| node == directory.node)
                    && self.items_of(&record.app, &directory.node).contains(directory)
            }
            None => {
                let project = self.state.project_of(app_id);
                project.is_some_and(|project| project.spec.services.contains_key(app_id))
            }
        }
    }

    /// Ties a path that has a backup to its node, and drops one that nothing needs.
    fn without_tasks(&self, directory: &HostDirectory, record: &ItemRecord) -> Option<PathUse> {
        let (state, item) = (self.state, || DataItem::Path(directory.clone()));
        if record.state == ItemState::New && record.saved_at().is_some() {
            let holder = state.agent_named(&directory.node)?.id.clone();
            return Some(PathUse::Held { item: item(), holder, app: None, project: None });
        }
        // A service that has been renamed has yet to run.
        let is_mounted = |app: &App| {
            app.is_confined_to(&directory.node)
                && self.items_of(app, &directory.node).contains(directory)
        };
        (record.is_unused() && !state.apps.values().any(|record| is_mounted(&record.app)))
            .then(|| PathUse::Unused(item()))
    }
}
