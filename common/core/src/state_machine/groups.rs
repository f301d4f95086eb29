//! Applies changes to groups and records their history. The `apps` module changes the apps in them.

use super::apps::{self, ChangeRequest};
use super::draft::{Draft, current};
use super::project_operations;
use crate::command::{GroupChange, OperationStart, Rejection};
use crate::event::Event;
use crate::model::{
    App, AppId, GROUP_HISTORY_APPS_MAX, GROUP_HISTORY_BYTES_MAX, GROUP_VERSIONS_MAX, Group,
    GroupChangeRecord, GroupId, GroupRecord, State,
};
use crate::replay;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Apps = BTreeMap<AppId, Option<Arc<App>>>;
type Groups = BTreeMap<GroupId, Option<GroupRecord>>;

pub(super) fn change(
    state: &mut State,
    group: &GroupId,
    request: &ChangeRequest<'_>,
    operation: Option<&OperationStart>,
) -> Result<Vec<Event>, Rejection> {
    operation.map_or(Ok(()), |start| project_operations::check(state, start))?;
    let (version, mut events) = apps::deploy_change(state, request)?;
    if let Some(start) = operation {
        events.extend(project_operations::begin(
            state,
            (request.deployment_id, version),
            group,
            start,
        ));
    }
    events.insert(0, Event::GroupChanged { group_id: group.clone(), version });
    Ok(events)
}

pub(super) fn enforce_role(
    state: &mut State,
    group: &GroupId,
    enforce: bool,
) -> Result<Vec<Event>, Rejection> {
    let record = state.group(group).ok_or_else(|| Rejection::GroupUnknown(group.clone()))?;
    let version = record.version;
    let record = GroupRecord { enforce_role: Some(enforce), ..record };
    state.groups.insert(group.clone(), record);
    Ok(vec![Event::GroupChanged { group_id: group.clone(), version }])
}

/// Drafts the group changes in order. The apps of a removed group are marked as removed in `apps`.
pub(super) fn draft(
    state: &State,
    changes: &[GroupChange],
    apps: &mut Apps,
) -> Result<Groups, Rejection> {
    let mut groups = Groups::new();
    for change in changes {
        match change {
            GroupChange::Create { id, dependencies } => {
                if drafted_or_stored(state, &groups, id).is_some() {
                    return Err(Rejection::GroupExists(id.clone()));
                }
                put_draft(state, &mut groups, id, dependencies);
            }
            GroupChange::Put { id, dependencies } => {
                put_draft(state, &mut groups, id, dependencies);
            }
            GroupChange::Remove(id) => {
                if drafted_or_stored(state, &groups, id).is_none() {
                    return Err(Rejection::GroupUnknown(id.clone()));
                }
                remove_draft(state, &mut groups, id, apps);
            }
        }
    }
    Ok(groups)
}

fn drafted_or_stored(state: &State, groups: &Groups, id: &GroupId) -> Option<GroupRecord> {
    match groups.get(id) {
        Some(drafted) => drafted.clone(),
        None => state.group(id),
    }
}

fn put_draft(state: &State, groups: &mut Groups, id: &GroupId, dependencies: &[AppId]) {
    let previous = drafted_or_stored(state, groups, id).unwrap_or_default();
    let record = GroupRecord { dependencies: dependencies.to_vec(), ..previous };
    groups.insert(id.clone(), Some(record));
}

fn remove_draft(state: &State, groups: &mut Groups, id: &GroupId, apps: &mut Apps) {
    apps.extend(state.apps_below(id).map(|(app, _)| (app.clone(), None)));
    let prefix = id.prefix();
    let is_descendant = |other: &GroupId| other.as_str().starts_with(&prefix) && !other.is_root();
    let stored: Vec<GroupId> = state.groups.keys().filter(|g| is_descendant(g)).cloned().collect();
    groups.extend(stored.into_iter().map(|group| (group, None)));
    for (_, drafted) in groups.iter_mut().filter(|(group, _)| is_descendant(group)) {
        *drafted = None;
    }
    let replacement = if id.is_root() { Some(GroupRecord::default()) } else { None };
    groups.insert(id.clone(), replacement);
}

/// Rejects a group that has the path of an app. An app may take the path of an empty group, so that
/// a leftover group blocks nothing.
pub(super) fn check_paths(
    state: &State,
    apps: &Apps,
    groups: &mut Groups,
) -> Result<(), Rejection> {
    for (id, _) in groups.iter().filter(|(_, record)| record.is_some()) {
        let app_id = AppId::new(id.as_str());
        let ancestors = GroupId::ancestors(id.as_str()).map(AppId::new);
        if let Some(app) =
            ancestors.chain([app_id.clone()]).find(|a| current(state, apps, a).is_some())
        {
            return Err(Rejection::PathTaken(app, app_id));
        }
    }
    let new = apps.iter().filter(|(id, app)| app.is_some() && !state.apps.contains_key(*id));
    for (id, _) in new {
        let group = GroupId::new(id.as_str());
        let prefix = group.prefix();
        let is_blocking = |other: &GroupId| *other == group || other.as_str().starts_with(&prefix);
        let stored = state.groups.range(group.clone()..).map(|(other, _)| other);
        // Paths that merely share the prefix (`/a-b`) may sort between a group and its members.
        let same_prefix = stored.take_while(|other| other.as_str().starts_with(id.as_str()));
        let conflicting: Vec<GroupId> =
            same_prefix.filter(|other| is_blocking(other)).cloned().collect();
        for other in conflicting {
            let record = drafted_or_stored(state, groups, &other);
            if record.is_some_and(|record| !record.dependencies.is_empty()) {
                return Err(Rejection::PathTaken(id.clone(), AppId::new(other.to_string())));
            }
            groups.insert(other, None);
        }
    }
    Ok(())
}

/// Drops unchanged groups from the draft, and sets the change's version on every ancestor group.
/// Missing groups are created.
pub(super) fn stamp(state: &State, draft: &mut Draft) {
    draft.groups.retain(|id, drafted| {
        let (old, new) = (state.group(id), drafted.as_ref());
        old.as_ref().map(settings_of) != new.map(settings_of)
            || (new.is_some() && !state.groups.contains_key(id))
    });
    let changed = draft.changed(state);
    let is_removed = |id: &AppId| draft.apps.get(id).is_some_and(Option::is_none);
    let paths = |alive: bool| {
        let apps =
            changed.iter().filter(move |id| is_removed(id) != alive).map(|id| id.to_string());
        let groups = draft.groups.iter().filter(move |(_, g)| g.is_some() == alive);
        apps.chain(groups.map(|(id, _)| id.to_string())).collect::<Vec<String>>()
    };
    let (removed_paths, alive) = (paths(false), paths(true));
    let version = draft.version;
    for (path, recreates) in
        removed_paths.iter().map(|p| (p, false)).chain(alive.iter().map(|p| (p, true)))
    {
        let own_group =
            draft.groups.contains_key(&GroupId::new(path.as_str())).then_some(path.as_str());
        for ancestor in GroupId::ancestors(path).chain(own_group) {
            if current(state, &draft.apps, &AppId::new(ancestor)).is_some() {
                continue;
            }
            let id = GroupId::new(ancestor);
            let removed = draft.groups.get(&id).is_some_and(Option::is_none);
            if removed && !recreates {
                continue;
            }
            let record = drafted_or_stored(state, &draft.groups, &id).unwrap_or_default();
            draft.groups.insert(id, Some(GroupRecord { version, ..record }));
        }
    }
}

/// Returns the fields of a record other than its version.
fn settings_of(record: &GroupRecord) -> (&[AppId], Option<bool>) {
    (&record.dependencies, record.enforce_role)
}

/// Returns the groups that differ, ignoring their versions.
pub(super) fn differing(original: &Group, target: &Group) -> BTreeSet<GroupId> {
    let ids = original.groups.keys().chain(target.groups.keys());
    let differs = |id: &&GroupId| {
        original.groups.get(*id).map(settings_of) != target.groups.get(*id).map(settings_of)
    };
    ids.filter(differs).cloned().collect()
}

/// Records the values that a draft is about to replace.
pub(super) fn record_history(state: &mut State, draft: &Draft, changed: &BTreeSet<AppId>) {
    if changed.is_empty() && draft.groups.is_empty() {
        return;
    }
    let before = |id: &AppId| state.apps.get(id).map(|record| record.app.clone());
    let record = GroupChangeRecord {
        version: draft.version,
        apps: changed.iter().map(|id| (id.clone(), before(id))).collect(),
        groups: draft.groups.keys().map(|id| (id.clone(), state.group(id))).collect(),
    };
    state.group_history.push_back(record);
    let definition_count = |change: &GroupChangeRecord| change.apps.values().flatten().count();
    let mut definitions: usize = state.group_history.iter().map(definition_count).sum();
    let mut surplus = state.group_history.len().saturating_sub(GROUP_VERSIONS_MAX as usize);
    let last = state.group_history.len() - 1;
    let mut dropped = 0;
    while dropped < last && (surplus > 0 || definitions > GROUP_HISTORY_APPS_MAX as usize) {
        definitions -= definition_count(&state.group_history[dropped]);
        surplus = surplus.saturating_sub(1);
        dropped += 1;
    }
    state.group_history.drain(..dropped);
    if state.follows(replay::LARGE_INPUT) {
        let mut bytes = 0;
        let fitting = state.group_history.iter().rev().take_while(|change| {
            bytes += change.apps.values().flatten().map(|app| app.size_bytes()).sum::<usize>();
            bytes <= GROUP_HISTORY_BYTES_MAX as usize
        });
        let dropped = state.group_history.len() - fitting.count().max(1);
        state.group_history.drain(..dropped);
    }
}

/// Writes a draft's groups to the state.
pub(super) fn put(state: &mut State, groups: Groups) {
    for (id, record) in groups {
        match record {
            Some(record) => state.groups.insert(id, record),
            None => state.groups.remove(&id),
        };
    }
}
