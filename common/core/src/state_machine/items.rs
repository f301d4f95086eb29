//! Ties paths to disks, makes apps wait for items, and records the restores of items.

use super::instances;
use crate::command::ItemChange;
use crate::event::Event;
use crate::model::{
    DataItem, ItemEvent, ItemState, PathUse, RESTORE_OUTCOME_MS, RestoreIntent, RestoreOutcome,
    RestoreSource, State,
};

pub(super) fn change(state: &mut State, change: &ItemChange) -> Vec<Event> {
    match change {
        ItemChange::Track(uses) => uses.iter().for_each(|found| track(state, found)),
        ItemChange::GiveUp(item) => {
            release(state, item);
            state.restores.remove(item);
            state.backup_items.entry(item.clone()).and_modify(|record| record.apps.clear());
        }
        ItemChange::Restore { items, resumes } => {
            let mut events = Vec::new();
            for (item, source) in items {
                let waits = state.item_record(item).state.awaits_restore();
                if *resumes && !waits {
                    continue;
                }
                if items.len() > 1 && !waits {
                    events.extend(stop_users(state, item, ItemEvent::Hold));
                }
                match source {
                    Some(source) => request_restore(state, item.clone(), source.clone()),
                    None => drop(state.restores.remove(item)),
                }
            }
            return events;
        }
        ItemChange::PathRestored { item, previous } => {
            release(state, item);
            record_restored(state, item, previous.clone());
        }
        ItemChange::EndRestore { item, id, outcome } => {
            if let Some(intent) = state.restores.get_mut(item).filter(|intent| intent.id == *id) {
                intent.outcome.get_or_insert_with(|| outcome.clone());
            }
        }
        ItemChange::Dismiss { id } => {
            let ended = state.restores.iter().filter(|(item, intent)| {
                // The alert of a waiting item names the failure.
                intent.id == *id
                    && intent.outcome.is_some()
                    && !state.item_record(item).state.awaits_restore()
            });
            for item in Vec::from_iter(ended.map(|(item, _)| item.clone())) {
                state.restores.remove(&item);
            }
        }
    }
    Vec::new()
}

fn track(state: &mut State, found: &PathUse) {
    match found {
        PathUse::Held { item, holder, app, project } => {
            if item.path().is_none() || !state.agents.contains_key(holder) {
                return;
            }
            let record = state.backup_items.entry(item.clone()).or_default();
            if record.state == ItemState::New {
                record.state.apply(ItemEvent::Provision);
                record.holder = Some(holder.clone());
            }
            if record.is_present_on(holder) {
                record.apps.extend(app.clone());
                record.project = project.clone().or(record.project.take());
            }
        }
        PathUse::Left { item, app } => {
            state.backup_items.entry(item.clone()).and_modify(|record| _ = record.apps.remove(app));
        }
        PathUse::Unused(item) => {
            if state.backup_items.get(item).is_some_and(|record| record.is_unused()) {
                state.backup_items.remove(item);
            }
        }
    }
}

/// Applies an event after which no task may use an item, and stops the tasks that do.
pub(super) fn stop_users(state: &mut State, item: &DataItem, event: ItemEvent) -> Vec<Event> {
    let users = match item {
        DataItem::Path(directory) => {
            state.backup_items.entry(item.clone()).or_default().apply(event);
            state.instances_mounting(directory)
        }
        DataItem::Volume(name) => {
            let Some(id) = state.volume_named(name).map(|(id, _)| id.clone()) else {
                return Vec::new();
            };
            state.volumes.update(&id, |volume| volume.state.apply(event));
            state.tasks_mounting(&id).map(|(instance, _)| instance.id.clone()).collect()
        }
    };
    instances::decommission(state, &users)
}

/// Lets tasks use an item. A path may be on another disk now, to which the leader ties it.
pub(super) fn release(state: &mut State, item: &DataItem) {
    if let Some(record) = state.backup_items.get_mut(item) {
        record.apply(ItemEvent::Detach);
    }
    end_wait(state, item);
}

/// Lets tasks use an item whose own data is back. A restore would replace that with older data.
pub(super) fn resume(state: &mut State, item: &DataItem) {
    state.restores.remove(item);
    end_wait(state, item);
}

fn end_wait(state: &mut State, item: &DataItem) {
    if let Some(record) = state.backup_items.get_mut(item) {
        record.apply(ItemEvent::Release);
    }
    if let DataItem::Volume(name) = item
        && let Some(id) = state.volume_named(name).map(|(id, _)| id.clone())
    {
        state.volumes.update(&id, |volume| volume.state.apply(ItemEvent::Release));
    }
}

pub(super) fn request_restore(state: &mut State, item: DataItem, source: RestoreSource) {
    let (id, now) = (state.applied_index, state.now);
    state.restores.retain(|_, intent| {
        intent.outcome.is_none() || now.since_ms(intent.requested_at) < RESTORE_OUTCOME_MS
    });
    state.restores.insert(item, RestoreIntent { id, requested_at: now, source, outcome: None });
}

/// Ends an item's restore in the entry that gives tasks the data. A new leader would otherwise repeat it, over their
/// writes.
pub(super) fn record_restored(state: &mut State, item: &DataItem, previous: Option<String>) {
    if let Some(intent) = state.restores.get_mut(item) {
        intent.outcome = Some(RestoreOutcome::Restored { previous });
    }
}
