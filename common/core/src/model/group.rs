//! Group records and group history.
//!
//! Apps are stored in one flat map, keyed by path. A group is the common prefix of its members'
//! paths, plus a record. The history stores only the values that each change replaced, so an
//! unchanged app takes no space.

use super::{App, AppId, Group, GroupId, State, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of past changes retained (Marathon's `zk_max_versions`).
pub const GROUP_VERSIONS_MAX: u32 = 50;
/// Maximum number of replaced app definitions retained across all changes, so that repeatedly
/// changing a group of a thousand apps cannot exhaust memory. The latest change is retained
/// regardless of its size.
pub const GROUP_HISTORY_APPS_MAX: u32 = 4096;
/// Maximum total size of these definitions. The latest change is again exempt.
pub const GROUP_HISTORY_BYTES_MAX: u32 = 16 * 1024 * 1024;

/// The data of a group besides its members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRecord {
    /// Apps or groups that have to run before any app of this group is changed.
    pub dependencies: Vec<AppId>,
    /// Applies only to top-level groups; `None` if never set.
    pub enforce_role: Option<bool>,
    /// Time of the last change of anything in the group.
    pub version: Time,
}

/// The values that a change replaced; `None` means that the app or group did not exist before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupChangeRecord {
    /// The version that the change created.
    pub version: Time,
    pub apps: BTreeMap<AppId, Option<Arc<App>>>,
    /// Every changed group, and all ancestors of anything that changed.
    pub groups: BTreeMap<GroupId, Option<GroupRecord>>,
}

impl Group {
    /// Adds the groups that exist only implicitly, through app paths.
    fn add_implicit_groups(&mut self) {
        for (id, app) in &self.apps {
            for path in GroupId::ancestors(id.as_str()) {
                let group = GroupId::new(path);
                let implied = || GroupRecord { version: app.version, ..GroupRecord::default() };
                self.groups.entry(group).or_insert_with(implied);
            }
        }
        self.groups.entry(GroupId::root()).or_default();
    }

    /// Returns all apps below a group at any depth, sorted by id.
    pub fn apps_below(&self, group: &GroupId) -> impl Iterator<Item = (&AppId, &App)> {
        let prefix = group.prefix();
        let from = AppId::new(prefix.clone());
        let descendants =
            self.apps.range(from..).take_while(move |(id, _)| id.as_str().starts_with(&prefix));
        descendants.map(|(id, app)| (id, app.as_ref()))
    }

    /// Returns all descendants of a group, sorted by id.
    pub fn groups_below(&self, group: &GroupId) -> impl Iterator<Item = (&GroupId, &GroupRecord)> {
        let prefix = group.prefix();
        let from = GroupId::new(prefix.clone());
        let descendants =
            self.groups.range(from..).take_while(move |(id, _)| id.as_str().starts_with(&prefix));
        // The root's own path is its prefix.
        descendants.filter(|(id, _)| !id.is_root())
    }
}

impl State {
    /// Returns the root group with all apps and groups, including implicit groups.
    pub fn root(&self) -> Group {
        let apps = self.apps.iter().map(|(id, r)| (id.clone(), r.app.clone())).collect();
        let mut root = Group { apps, groups: self.groups.clone() };
        root.add_implicit_groups();
        root
    }

    /// Returns a group's record, even if the group exists only implicitly through app paths.
    /// Returns `None` if there is no such group.
    pub fn group(&self, id: &GroupId) -> Option<GroupRecord> {
        if let Some(record) = self.groups.get(id) {
            return Some(record.clone());
        }
        let version = self.apps_below(id).map(|(_, record)| record.app.version).max();
        let exists = version.is_some() || id.is_root();
        let version = version.unwrap_or_default();
        exists.then(|| GroupRecord { version, ..GroupRecord::default() })
    }

    /// Returns all apps below a group at any depth, sorted by id.
    pub fn apps_below(&self, group: &GroupId) -> impl Iterator<Item = (&AppId, &super::AppRecord)> {
        let prefix = group.prefix();
        let from = AppId::new(prefix.clone());
        self.apps.range(from..).take_while(move |(id, _)| id.as_str().starts_with(&prefix))
    }

    /// Returns an app's definition at a version, from the app's history or the group history.
    pub fn definition(&self, id: &AppId, version: Time) -> Option<&App> {
        let replaced =
            self.group_history.iter().filter_map(|change| change.apps.get(id)?.as_deref());
        let stored = self.apps.get(id).and_then(|record| record.at_version(version));
        stored.into_iter().chain(replaced).find(|app| app.version == version)
    }

    /// Returns the known versions of a group, newest first; empty if the group does not currently
    /// exist.
    pub fn group_versions(&self, id: &GroupId) -> Vec<Time> {
        let Some(record) = self.group(id) else { return Vec::new() };
        let earlier = self.group_history.iter().rev().filter_map(|change| change.groups.get(id));
        let mut versions = vec![record.version];
        versions.extend(earlier.flatten().map(|record| record.version));
        versions.dedup();
        versions
    }

    /// Returns the root group as it was right after the change that created `version`, or `None` if
    /// that version is unknown or has been pruned.
    pub fn root_at(&self, version: Time) -> Option<Group> {
        let mut root = self.root();
        for change in self.group_history.iter().rev() {
            if root.groups.get(&GroupId::root()).is_some_and(|r| r.version == version) {
                break;
            }
            restore(&mut root.apps, &change.apps);
            restore(&mut root.groups, &change.groups);
            root.groups.entry(GroupId::root()).or_default();
        }
        let found = root.groups.get(&GroupId::root()).is_some_and(|r| r.version == version);
        found.then_some(root)
    }
}

fn restore<K: Ord + Clone, V: Clone>(now: &mut BTreeMap<K, V>, before: &BTreeMap<K, Option<V>>) {
    for (key, value) in before {
        match value {
            Some(value) => now.insert(key.clone(), value.clone()),
            None => now.remove(key),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_have_ancestor_groups() {
        let rows: [(&str, &[&str], Option<&str>); 4] = [
            ("/", &[], None),
            ("/a", &["/"], Some("/")),
            ("/a/b", &["/", "/a"], Some("/a")),
            ("/a/b/c", &["/", "/a", "/a/b"], Some("/a/b")),
        ];
        for (path, ancestors, parent) in rows {
            assert_eq!(GroupId::ancestors(path).collect::<Vec<_>>(), ancestors, "{path}");
            assert_eq!(GroupId::parent_of(path), parent.map(GroupId::new), "{path}");
        }
        assert_eq!(GroupId::root().prefix(), "/");
        assert_eq!(GroupId::new("/a").prefix(), "/a/");
    }

    #[test]
    fn groups_follow_from_the_paths_of_apps() {
        let mut root = Group::default();
        for (id, version) in [("/a/b/x", 3), ("/a/y", 5), ("/ab", 4)] {
            let app = App { version: Time(version), ..App::with_defaults(AppId::new(id)) };
            root.apps.insert(app.id.clone(), app.into());
        }
        root.add_implicit_groups();
        let all: Vec<&str> = root.groups.keys().map(GroupId::as_str).collect();
        assert_eq!(all, ["/", "/a", "/a/b"]);
        let descendants = |id: &str| {
            let id = GroupId::new(id);
            let apps: Vec<_> = root.apps_below(&id).map(|(id, _)| id.to_string()).collect();
            let groups: Vec<_> = root.groups_below(&id).map(|(id, _)| id.to_string()).collect();
            (apps.join(" "), groups.join(" "))
        };
        assert_eq!(descendants("/"), ("/a/b/x /a/y /ab".into(), "/a /a/b".into()));
        assert_eq!(descendants("/a"), ("/a/b/x /a/y".into(), "/a/b".into()));
        assert_eq!(descendants("/b"), (String::new(), String::new()));
    }
}
