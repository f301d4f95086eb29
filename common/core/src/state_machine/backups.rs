//! Records scheduled backups, and adds the records of a full backup to the state.

use super::{items, lost_node, networks, users};
use crate::command::{BackupChange, Rejection, RestoredRecord};
use crate::event::Event;
use crate::model::{
    BackupFailure, BackupOptions, BackupSchedule, BackupSettings, DataItem, HostItem, ItemEvent,
    ItemRecord, PathGrant, RestoreRecord, State, Time,
};
use crate::replay;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn change(state: &mut State, change: &BackupChange) -> Result<Vec<Event>, Rejection> {
    match change {
        BackupChange::Schedule { settings, date } => schedule(state, settings, *date),
        BackupChange::Unschedule => drop(state.backups.take().ok_or(Rejection::NoBackupSchedule)?),
        BackupChange::Request => {
            let backups = state.backups.as_mut().ok_or(Rejection::NoBackupSchedule)?;
            backups.request = Some(state.applied_index);
        }
        BackupChange::Finish { started_at, request, volumes, error } => {
            let backups = state.backups.as_mut().ok_or(Rejection::NoBackupSchedule)?;
            backups.handled_until = *started_at;
            backups.request.take_if(|current| Some(*current) == *request);
            backups.last_failure =
                error.clone().map(|message| BackupFailure { at: state.now, message });
            if volumes.is_some() {
                backups.last_success = Some(*started_at);
            }
            for id in volumes.iter().flatten() {
                state.volumes.update(id, |volume| volume.backed_up_at = Some(*started_at));
            }
            return Ok(vec![Event::BackupFinished { error: error.clone() }]);
        }
        BackupChange::Restore { restore, records } => add_records(state, restore, records)?,
        BackupChange::Saved { started_at, directory, options, items, host_items } => {
            record_saved(state, (*started_at, directory.as_ref()), options, items, host_items)
        }
        BackupChange::Verified(result) => {
            state.backups.as_mut().ok_or(Rejection::NoBackupSchedule)?.verification = result.clone()
        }
        BackupChange::Surveyed(paths) => state.skipped_paths.clone_from(paths),
        BackupChange::Hold(directory) => {
            // A snapshot stores the key as text, which cannot represent a relative path.
            let item = DataItem::from(DataItem::Path(directory.clone()).to_string());
            return Ok(items::stop_users(state, &item, ItemEvent::Hold));
        }
        BackupChange::Release(item) => items::release(state, item),
        BackupChange::ReplaceNode { old, old_id, new, outdated, host_items, removal, restores } => {
            let replacement = lost_node::Replacement {
                old,
                old_id: old_id.as_ref(),
                new_id: new,
                outdated,
                host_items,
                removal: removal.as_ref(),
                restores: *restores,
            };
            return replacement.apply(state);
        }
    }
    Ok(Vec::new())
}

fn record_saved(
    state: &mut State,
    (at, directory): (Time, Option<&String>),
    options: &BackupOptions,
    items: &[(DataItem, Vec<PathGrant>)],
    host_items: &[HostItem],
) {
    let mut existing = state.named_items(options);
    existing.extend(host_items.iter().map(|host| host.item.clone()));
    for HostItem { item, project } in host_items {
        if items.iter().any(|(saved, _)| saved == item) {
            state.backup_items.entry(item.clone()).or_default().project.clone_from(project);
        }
    }
    let set = |record: &mut ItemRecord, at: Option<Time>| match directory {
        Some(directory) => record.directory = at.map(|at| (at, directory.clone())),
        None => record.scheduled = at,
    };
    for (item, grants) in items {
        let project = item.path().and_then(|_| state.recorded_project(item));
        let record = state.backup_items.entry(item.clone()).or_default();
        (record.project, record.grants) = (project, grants.clone());
        set(record, Some(at));
        if let (DataItem::Volume(name), None) = (item, directory)
            && let Some(id) = state.volume_named(name).map(|(id, _)| id.clone())
        {
            state.volumes.update(&id, |volume| volume.backed_up_at = Some(at));
        }
    }
    state.backup_items.retain(|item, record| {
        if existing.contains(item) || !record.apps.is_empty() {
            return true;
        }
        // Backups of the other kind may still name a host directory.
        set(record, None);
        item.path().is_some() && record.project.is_none() && record.saved_at().is_some()
    });
}

fn schedule(state: &mut State, settings: &BackupSettings, date: Time) {
    let place = |settings: &BackupSettings| {
        (settings.repository.location.clone(), settings.repository.node.clone())
    };
    match state.backups.as_mut().filter(|current| place(&current.settings) == place(settings)) {
        Some(current) => {
            if current.settings.schedule != settings.schedule {
                current.handled_until = date;
            }
            current.settings = settings.clone();
        }
        None => {
            state.volumes.values_mut().for_each(|volume| volume.backed_up_at = None);
            state.backup_items.values_mut().for_each(|record| record.scheduled = None);
            state.backups = Some(BackupSchedule {
                settings: settings.clone(),
                handled_until: date,
                request: None,
                last_success: None,
                last_failure: None,
                verification: <_>::default(),
            });
        }
    }
}

fn add_records(
    state: &mut State,
    restore: &RestoreRecord,
    records: &[RestoredRecord],
) -> Result<(), Rejection> {
    state.check_restorable(&restore.backup)?;
    if state.restore.as_ref().is_none_or(|current| !current.has_all_records) {
        records.iter().for_each(|record| add(state, record));
        state.restore = Some(restore.clone());
    }
    Ok(())
}

fn add_missing<K: Ord + Clone, V: Clone>(map: &mut BTreeMap<K, V>, key: &K, value: &V) {
    map.entry(key.clone()).or_insert_with(|| value.clone());
}

fn add(state: &mut State, record: &RestoredRecord) {
    match record {
        RestoredRecord::Clock { now, networks_since } => {
            (state.now, state.overlay.since) = (state.now.max(*now), *networks_since);
        }
        RestoredRecord::Settings(settings)
            if state.follows(replay::RESTORED_SETTINGS) || state.settings.is_default() =>
        {
            // No task is running that a new network range would stop.
            networks::put_settings(state, settings);
        }
        RestoredRecord::Agent(id, settings) if state.agents.contains_key(id) => {
            add_missing(&mut state.agent_settings, id, settings);
        }
        RestoredRecord::User(name, saved) => {
            // The administrator who restores keeps the new password and login.
            let user = state.users.entry(name.clone()).or_insert_with(|| saved.clone());
            saved
                .tokens
                .iter()
                .for_each(|(name, token)| add_missing(&mut user.tokens, name, token));
        }
        RestoredRecord::UnconfirmedUser(name, saved) => {
            users::add_unconfirmed(state, name, saved.clone());
        }
        RestoredRecord::Role(name, role) => add_missing(&mut state.roles, name, role),
        RestoredRecord::Middleware(name, saved) => add_missing(&mut state.middlewares, name, saved),
        RestoredRecord::Callback(url) => drop(state.callbacks.insert(url.clone())),
        RestoredRecord::Network(name, network) => {
            add_missing(&mut state.overlay.networks, name, network);
            networks::choose_range(state);
        }
        RestoredRecord::Image(name, image) => {
            drop(state.image_names.insert(name.clone(), image.clone()))
        }
        RestoredRecord::Key(space, key, record) => {
            let space = state.kv.spaces.entry(space.clone()).or_default();
            Arc::make_mut(space).insert(key.clone(), record.clone());
        }
        RestoredRecord::KeyIndex(index) => state.kv.skip_to(state.kv.next_index().max(*index)),
        RestoredRecord::Project(id, project) => add_missing(&mut state.projects, id, project),
        RestoredRecord::Item(item, record) => add_missing(&mut state.backup_items, item, record),
        RestoredRecord::Group(id, group) => add_missing(&mut state.groups, id, group),
        RestoredRecord::Volume(id, volume)
            if state.volume_named(&volume.name).is_none() && !state.volumes.contains_key(id) =>
        {
            state.volumes.insert(id.clone(), (**volume).clone());
        }
        RestoredRecord::App(record, instances) if !state.apps.contains_key(&record.app.id) => {
            add_missing(&mut state.apps, &record.app.id, record);
            for instance in instances {
                state.instances.insert(instance.id.clone(), instance.clone());
            }
        }
        RestoredRecord::Job(record) => add_missing(&mut state.jobs, &record.job.name, record),
        RestoredRecord::Schedule(saved) => {
            let mut settings = BackupSettings { paused: true, ..(**saved).clone() };
            // A restore from a repository has just shown how these nodes reach it.
            if let Some(current) = &state.backups {
                settings.repository = current.settings.repository.clone();
            }
            schedule(state, &settings, state.now);
        }
        RestoredRecord::Settings(_)
        | RestoredRecord::Agent(..)
        | RestoredRecord::Volume(..)
        | RestoredRecord::App(..) => {}
    }
}
