//! Image names and digests. Each app version keeps the digest that its tag had, by a pull or a load, when the
//! version was created or first ran.

use crate::event::Event;
use crate::model::{
    App, AppId, AppRecord, IMAGE_NAMES_MAX, ImageName, ImageUpdates, LoadedImage,
    REPLACED_IMAGES_MAX, State, Time,
};
use crate::replay;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) fn name(
    state: &mut State,
    images: &BTreeMap<String, BTreeSet<String>>,
    by_operator: bool,
    keeps_history: bool,
) -> Vec<Event> {
    for (name, digests) in images {
        state.pulled_tags.remove(name);
        state.checked_tags.remove(name);
        let history = if keeps_history {
            extended_history(state, name, digests, by_operator)
        } else {
            Vec::new()
        };
        let same = state.image_names.remove(name).filter(|image| image.digests == *digests);
        let by_operator = by_operator && same.as_ref().is_none_or(|image| image.by_operator);
        let unchanged = same.filter(|_| state.follows(replay::DOCKER_LIFECYCLE));
        let since = unchanged.map_or(state.now, |image| image.since);
        if !digests.is_empty() {
            state.image_names.insert(
                name.clone(),
                ImageName { digests: digests.clone(), since, by_operator, history },
            );
        }
    }
    evict(&mut state.image_names);
    Vec::new()
}

/// Returns the history of a name that gets `digests`. It has the images that apps run, and a few for rollbacks.
fn extended_history(
    state: &State,
    name: &String,
    digests: &BTreeSet<String>,
    by_operator: bool,
) -> Vec<LoadedImage> {
    let image = |digests: &BTreeSet<String>, since, by_operator| {
        Some(LoadedImage {
            id: digests.first()?.clone(),
            digests: digests.clone(),
            since,
            by_operator,
        })
    };
    let Some(previous) = state.image_names.get(name) else {
        return Vec::from_iter(image(digests, state.now, by_operator));
    };
    let mut history = previous.history.clone();
    if history.is_empty() {
        history.extend(image(&previous.digests, Time(0), previous.by_operator));
    }
    if previous.digests == *digests {
        history.last_mut().into_iter().for_each(|current| current.by_operator &= by_operator);
        return history;
    }
    let first = history.first().map(|image| image.id.clone());
    let digest_of = |app: &App| {
        let has_name = app.tagged_images().any(|own| own == *name);
        let recorded = state.recorded_digest(app, name).map(String::from);
        has_name.then(|| recorded.or(first.clone()))?
    };
    let running = state.instances.values().filter_map(|instance| state.app_of(instance));
    let current = state.apps.values().map(|record| &*record.app).chain(running);
    let in_use = BTreeSet::from_iter(current.filter_map(digest_of));
    let versions = state.apps.values().flat_map(|record| &record.versions);
    let mut wanted = BTreeSet::from_iter(versions.filter_map(|app| digest_of(app)));
    let revisions = state.projects.values().flat_map(|record| &record.revisions);
    wanted.extend(revisions.flat_map(|it| it.images.values()).map(|image| image.digest.clone()));
    let spare = history.iter().rev().map(|image| &image.id);
    let spare = spare.filter(|id| wanted.contains(*id) && !in_use.contains(*id));
    let spare = BTreeSet::from_iter(spare.take(REPLACED_IMAGES_MAX).cloned());
    history
        .retain(|it| it.digests != *digests && (in_use.contains(&it.id) || spare.contains(&it.id)));
    history.extend(image(digests, state.now, by_operator));
    history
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
        let image = ImageName {
            digests: [digest.clone()].into(),
            since,
            by_operator: false,
            history: Vec::new(),
        };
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
