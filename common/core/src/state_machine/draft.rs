//! Computes the result of a change for every affected app, without modifying the state.

use super::groups;
use crate::command::{AppChange, GroupChange, Rejection};
use crate::model::{App, AppId, Goal, GroupId, GroupRecord, Instance, State, Time};
use crate::replay;
use crate::services::restricted_host_ports;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The result of the changes of one command.
pub(super) struct Draft {
    /// The touched apps after the change; `None` = removed.
    pub apps: BTreeMap<AppId, Option<Arc<App>>>,
    /// The touched groups after the change; `None` = removed.
    pub groups: BTreeMap<GroupId, Option<GroupRecord>>,
    /// Apps that are restarted even though their definition is unchanged.
    pub restarts: BTreeSet<AppId>,
    /// The version of everything that changes.
    pub version: Time,
}

/// Applies the group changes and then the app changes to a draft. Each change sees the result of
/// the previous ones.
pub(super) fn draft(
    state: &State,
    group_changes: &[GroupChange],
    changes: &[AppChange],
) -> Result<Draft, Rejection> {
    let mut apps: BTreeMap<AppId, Option<Arc<App>>> = BTreeMap::new();
    let mut groups = groups::draft(state, group_changes, &mut apps)?;
    let mut restarts = BTreeSet::new();
    for change in changes {
        let (id, app) = match change {
            AppChange::Create(app) | AppChange::Update(app) | AppChange::Edit(app) => {
                (&app.id, Some(Arc::new(app.clone())))
            }
            AppChange::Restart(id) => (id, current(state, &apps, id).cloned()),
            AppChange::Remove(id) => (id, None),
            AppChange::Reuse { id, version, instances } => {
                let stored = state.definition(id, *version);
                let stored = stored.ok_or_else(|| Rejection::AppUnknown(id.clone()))?;
                (id, Some(Arc::new(App { instances: *instances, ..stored.clone() })))
            }
        };
        match (change, current(state, &apps, id)) {
            (AppChange::Create(_), Some(existing)) => return Err(exists(existing)),
            (AppChange::Create(_) | AppChange::Reuse { .. }, None) | (_, Some(_)) => {}
            (_, None) => return Err(Rejection::AppUnknown(id.clone())),
        }
        match change {
            AppChange::Restart(_) => restarts.insert(id.clone()),
            // A replaced or removed app needs no separate restart.
            AppChange::Create(_) | AppChange::Remove(_) => restarts.remove(id),
            AppChange::Update(_) | AppChange::Edit(_) | AppChange::Reuse { .. } => false,
        };
        apps.insert(id.clone(), app);
    }
    check_kinds(state, &apps)?;
    check_paths(state, &apps)?;
    groups::check_paths(state, &apps, &mut groups)?;
    let version = next_version(state, &apps);
    Ok(Draft { apps, groups, restarts, version })
}

pub(super) fn current<'a>(
    state: &'a State,
    apps: &'a BTreeMap<AppId, Option<Arc<App>>>,
    id: &AppId,
) -> Option<&'a Arc<App>> {
    match apps.get(id) {
        Some(drafted) => drafted.as_ref(),
        None => state.apps.get(id).map(|r| &r.app),
    }
}

fn exists(existing: &App) -> Rejection {
    let id = existing.id.clone();
    if existing.is_pod() { Rejection::PodExists(id) } else { Rejection::AppExists(id) }
}

/// Rejects turning an app into a pod or the reverse, because its tasks, versions and clients all
/// assume one kind.
fn check_kinds(state: &State, apps: &BTreeMap<AppId, Option<Arc<App>>>) -> Result<(), Rejection> {
    let drafted = apps.values().flatten();
    let existing = drafted.filter_map(|app| Some((app, &state.apps.get(&app.id)?.app)));
    match existing.into_iter().find(|(app, existing)| app.is_pod() != existing.is_pod()) {
        Some((_, existing)) => Err(exists(existing)),
        None => Ok(()),
    }
}

/// An app may not have the path of a group that contains another app.
fn check_paths(state: &State, apps: &BTreeMap<AppId, Option<Arc<App>>>) -> Result<(), Rejection> {
    let app_exists = |id: &AppId| current(state, apps, id).is_some();
    for id in apps.keys().filter(|id| app_exists(id) && !state.apps.contains_key(*id)) {
        let parents = id.as_str().char_indices().filter(|(at, c)| *c == '/' && *at > 0);
        for (at, _) in parents {
            let parent = AppId::new(&id.as_str()[..at]);
            if app_exists(&parent) {
                return Err(Rejection::PathTaken(parent, id.clone()));
            }
        }
        let prefix = format!("{id}/");
        let from = AppId::new(prefix.clone());
        let stored = state.apps.range(from.clone()..).map(|(k, _)| k);
        let drafted = apps.range(from..).map(|(k, _)| k);
        let child = stored
            .take_while(|k| k.as_str().starts_with(&prefix))
            .chain(drafted.take_while(|k| k.as_str().starts_with(&prefix)))
            .find(|k| app_exists(k));
        if let Some(child) = child {
            return Err(Rejection::PathTaken(id.clone(), child.clone()));
        }
    }
    Ok(())
}

/// Returns a version that is later than all versions of the affected apps and the root group, and
/// no earlier than now.
fn next_version(state: &State, apps: &BTreeMap<AppId, Option<Arc<App>>>) -> Time {
    apps.keys()
        .filter_map(|id| state.record(id))
        .map(|record| record.app.version)
        .chain(state.groups.get(&GroupId::root()).map(|root| root.version))
        .map(|version| version.plus_ms(1))
        .fold(state.now, Time::max)
}

impl Draft {
    /// The apps that change.
    pub fn changed(&self, state: &State) -> BTreeSet<AppId> {
        let is_unchanged = |id: &AppId, app: Option<&Arc<App>>| {
            !self.restarts.contains(id) && state.apps.get(id).map(|r| &r.app) == app
        };
        let changed = self.apps.iter().filter(|(id, app)| !is_unchanged(id, app.as_ref()));
        changed.map(|(id, _)| id.clone()).collect()
    }

    /// Sets each app's version fields according to the kind of change (Marathon's `versionInfo`,
    /// section 3). Unchanged apps keep their versions.
    ///
    /// With `restores`, an app that returns to an earlier configuration also gets that
    /// configuration's timestamp, so tasks that still run it count as current. From level `HISTORY`
    /// on, this always applies.
    pub fn set_versions(&mut self, state: &State, restores: bool) {
        let version = self.version;
        for (id, drafted) in &mut self.apps {
            let Some(app) = drafted else { continue };
            let old = state.apps.get(id).map(|r| &r.app);
            let Some(old) = old else {
                stamp(Arc::make_mut(app), [version; 4]);
                continue;
            };
            let scaled = app.instances != old.instances;
            let scaling = if scaled { version } else { old.last_scaling };
            let restart = self.restarts.contains(id);
            if !app.has_config_of(old) {
                let restores = restores || state.follows(replay::HISTORY);
                let restored = if restores { restored_config(state, app) } else { None };
                let keeps_tasks = !restart && keeps_tasks(state, old, app);
                let tasks = if keeps_tasks { old.tasks_since() } else { version };
                let (config, scaling, tasks) = match restored {
                    Some((config, tasks)) => (config, scaling, tasks),
                    None => (version, version, tasks),
                };
                stamp(Arc::make_mut(app), [version, scaling, config, tasks]);
            } else if restart {
                stamp(Arc::make_mut(app), [version, scaling, version, version]);
            } else if scaled {
                let (config, tasks) = (old.last_config_change, old.tasks_since());
                stamp(Arc::make_mut(app), [version, scaling, config, tasks]);
            } else {
                app.clone_from(old);
            }
            if has_outdated(state, old) {
                // A restart was cancelled before it completed, so this change must also replace the
                // remaining old tasks.
                self.restarts.insert(id.clone());
            }
        }
    }
}

fn keeps_tasks(state: &State, old: &App, new: &App) -> bool {
    // A task on a network opens its host ports when it starts, and an open one would bypass a new
    // restriction. Before that level, no label that restricts a port changes in place.
    let changes_host_ports = || {
        !state.attachments_of(old).is_empty()
            && restricted_host_ports(old).ne(restricted_host_ports(new))
    };
    new.keeps_tasks_of(old, state.level) && !changes_host_ports()
}

fn stamp(app: &mut App, [version, scaling, config, tasks]: [Time; 4]) {
    app.version = version;
    app.last_scaling = scaling;
    app.last_config_change = config;
    app.last_restart = tasks;
}

/// Returns when an earlier, identical configuration of the app was created, if still known, and the
/// version since which its tasks differ only in size.
fn restored_config(state: &State, app: &App) -> Option<(Time, Time)> {
    let record = state.apps.get(&app.id)?;
    let by_version = record.at_version(app.version).filter(|earlier| earlier.has_config_of(app));
    // Resubmitting an earlier definition also counts as a rollback while some of its tasks still
    // run.
    let resubmitted = || {
        let running = state.instances_of(&app.id).filter(|i| i.goal == Goal::Running);
        let in_use = running.filter_map(|i| record.at_version(i.assigned_version()));
        let in_use: BTreeSet<Time> = in_use.map(|version| version.last_config_change).collect();
        let versions = record.versions.iter().map(Arc::as_ref).rev();
        let versions = versions.filter(|_| state.follows(replay::HISTORY));
        let mut versions = versions.filter(|earlier| in_use.contains(&earlier.last_config_change));
        versions.find(|earlier| earlier.has_config_of(app))
    };
    let earlier = by_version.or_else(resubmitted)?;
    Some((earlier.last_config_change, earlier.tasks_since()))
}

/// Returns whether the app still has outdated tasks. This includes tasks that are being resized,
/// because the resize may still be rejected.
fn has_outdated(state: &State, app: &App) -> bool {
    let Some(record) = state.apps.get(&app.id) else { return false };
    let outdated = |i: &Instance| i.goal == Goal::Running && !record.is_current(i.version);
    state.instances_of(&app.id).any(outdated)
}
