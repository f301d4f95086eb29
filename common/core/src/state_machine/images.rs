//! Image names and digests. A name resolves to the image that was last loaded under it. Otherwise, each
//! app version keeps the digest that the tag had when the version was created or first ran.

use crate::event::Event;
use crate::model::{App, AppId, AppRecord, IMAGE_NAMES_MAX, ImageName, ImageUpdates, State, Time};
use crate::replay;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) fn name(
    state: &mut State,
    images: &BTreeMap<String, BTreeSet<String>>,
    by_operator: bool,
) -> Vec<Event> {
    for (name, digests) in images {
        state.pulled_tags.remove(name);
        state.checked_tags.remove(name);
        let same = state.image_names.remove(name).filter(|image| image.digests == *digests);
        let by_operator = by_operator && same.as_ref().is_none_or(|image| image.by_operator);
        let unchanged = same.filter(|_| state.follows(replay::DOCKER_LIFECYCLE));
        let since = unchanged.map_or(state.now, |image| image.since);
        if !digests.is_empty() {
            state
                .image_names
                .insert(name.clone(), ImageName { digests: digests.clone(), since, by_operator });
        }
    }
    evict(&mut state.image_names);
    Vec::new()
}

pub(super) fn record_tags(state: &mut State, digests: &BTreeMap<String, String>) -> Vec<Event> {
    state.checked_tags.retain(|name, _| !digests.contains_key(name));
    insert_tags(&mut state.pulled_tags, digests, state.now);
    Vec::new()
}

pub(super) fn record_checks(state: &mut State, digests: &BTreeMap<String, String>) -> Vec<Event> {
    insert_tags(&mut state.checked_tags, digests, state.now);
    Vec::new()
}

fn insert_tags(
    tags: &mut BTreeMap<String, ImageName>,
    digests: &BTreeMap<String, String>,
    since: Time,
) {
    for (name, digest) in digests {
        let image = ImageName { digests: [digest.clone()].into(), since, by_operator: false };
        tags.insert(name.clone(), image);
    }
    evict(tags);
}

pub(super) fn record_updates(state: &mut State, id: &AppId, new: &ImageUpdates) -> Vec<Event> {
    if let Some(AppRecord { updates, .. }) = state.apps.get_mut(id) {
        updates.handled_until = new.handled_until.or(updates.handled_until);
        updates.last = new.last.clone().or(updates.last.take());
        updates.error.clone_from(&new.error);
    }
    Vec::new()
}

fn evict(names: &mut BTreeMap<String, ImageName>) {
    while names.len() > IMAGE_NAMES_MAX as usize {
        let oldest = names.iter().min_by_key(|(name, image)| (image.since, *name));
        let Some(name) = oldest.map(|(name, _)| name.clone()) else { break };
        names.remove(&name);
    }
}

/// Records the digests with which a task of an app's `version` has started, unless they are known.
pub(super) fn record_first_pulls(
    state: &mut State,
    (id, version): (&AppId, Time),
    digests: &BTreeMap<String, String>,
) {
    let Some(record) = state.apps.get_mut(id).filter(|_| !digests.is_empty()) else { return };
    let Some(app) = record.at_version(version) else { return };
    let is_unknown = |name: &String| {
        !app.image_digests.contains_key(name) && !state.image_names.contains_key(name)
    };
    let names: Vec<String> = app.tagged_images().filter(is_unknown).collect();
    let mut new_tags = BTreeMap::new();
    for (name, digest) in digests.iter().filter(|(name, _)| names.contains(name)) {
        record.first_pulls.entry(name.clone()).or_insert_with(|| digest.clone());
        if !state.pulled_tags.contains_key(name) {
            new_tags.insert(name.clone(), digest.clone());
        }
    }
    record_tags(state, &new_tags);
}

/// Forgets the first pulls of images that no retained version has.
pub(super) fn prune_first_pulls(AppRecord { app, versions, first_pulls, .. }: &mut AppRecord) {
    first_pulls.retain(|name, _| {
        versions.iter().chain([&*app]).any(|app| app.tagged_images().any(|image| image == *name))
    });
}

/// Sets the digests of a submitted definition. It keeps those of the stored version that it equals
/// apart from in-place changes, so that scaling, restarts and rollbacks never change the code. Neither does
/// an edit that keeps the tag.
pub(super) fn assign_digests(state: &State, is_edit: bool, submitted: &mut Arc<App>) {
    if !state.follows(replay::DOCKER_LIFECYCLE)
        || (submitted.image_digests.is_empty() && submitted.tagged_images().next().is_none())
    {
        return;
    }
    let record = state.apps.get(&submitted.id);
    let mut app = App::clone(submitted);
    let requested = std::mem::take(&mut app.image_digests);
    let mut continues = |stored: &&App| {
        app.image_digests.clone_from(&stored.image_digests);
        app.has_config_of(stored) || app.keeps_tasks_of(stored, state.level)
    };
    let own_version =
        record.and_then(|record| record.at_version(submitted.version)).filter(&mut continues);
    let digests =
        match own_version.or_else(|| record.map(|record| &*record.app).filter(&mut continues)) {
            // An image update, or a restored definition.
            _ if !requested.is_empty() && (own_version.is_some() || record.is_none()) => requested,
            Some(stored) => stored.image_digests.clone(),
            None => {
                let digest = |name: String| {
                    let current = || record?.app.image_digests.get(&name).map(String::as_str);
                    let last_pulled = || {
                        let tagged = state.pulled_digest(&name).or_else(current)?;
                        Some(state.held_digest(&submitted.id, &name, tagged).unwrap_or(tagged))
                    };
                    let kept = record
                        .filter(|_| is_edit)
                        .and_then(|record| state.recorded_digest(&record.app, &name));
                    let digest = kept.or_else(last_pulled)?.to_string();
                    let is_first =
                        record.is_some_and(|record| record.first_pulls.get(&name) == Some(&digest));
                    (!is_first).then_some((name, digest))
                };
                submitted.tagged_images().filter_map(digest).collect()
            }
        };
    if submitted.image_digests != digests {
        Arc::make_mut(submitted).image_digests = digests;
    }
}
