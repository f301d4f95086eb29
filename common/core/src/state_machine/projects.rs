//! Keeps the records of Compose projects, and checks a project's plan again when it is committed.

use super::draft::Draft;
use super::layers;
use super::secrets;
use crate::command::{ProjectChange, ProjectCommit, ProjectRejection, Rejection};
use crate::model::{
    App, AppId, CONTENTS_BYTES_MAX, GroupId, ImageHold, PendingFiles, PinnedImage, ProjectRecord,
    REVISIONS_MAX, Revision, RevisionCause, State, UNUSED_PROJECTS_MAX, contents_secret,
    is_contents_secret,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A project's group, with what its deployment commits.
pub(super) type ProjectDeployment<'a> = (&'a GroupId, &'a ProjectCommit);
type Images = BTreeMap<AppId, PinnedImage>;

/// Gives the drafted apps the digests of the plan.
pub(super) fn assign_digests(state: &State, draft: &mut Draft, commit: &ProjectCommit) {
    for (id, digest) in &commit.digests {
        let Some(Some(app)) = draft.apps.get_mut(id) else { continue };
        let Some(name) = app.tagged_images().next() else { continue };
        let first_pull = || state.apps.get(id)?.first_pulls.get(&name);
        if app.image_digests.get(&name).or_else(first_pull) != Some(digest) {
            Arc::make_mut(app).image_digests.insert(name, digest.clone());
        }
    }
}

pub(super) fn check(
    state: &State,
    draft: &Draft,
    id: &GroupId,
    commit: &ProjectCommit,
) -> Result<(), Rejection> {
    if commit.basis != state.project_basis(id) {
        return Err(ProjectRejection::Stale.into());
    }
    let values =
        commit.secrets.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_ref()?)));
    secrets::check(state, &commit.key_id, &values.collect())?;
    let Some(accepted) = &commit.accepted_writers else { return Ok(()) };
    let writes = |app: &App, volume: &str| {
        app.instances > 0 && app.written_volumes().any(|name| name == volume)
    };
    for app in draft.apps.values().flatten().filter(|app| app.instances > 0) {
        let is_new =
            |volume: &&str| state.apps.get(&app.id).is_none_or(|old| !writes(&old.app, volume));
        for volume in app.written_volumes().filter(is_new) {
            // Another group's app can only have mounted this project's volume on purpose.
            let is_own =
                state.volume_named(volume).is_some_and(|(_, record)| record.scope == id.as_str());
            let is_intended = |other: &AppId| {
                accepted.contains(other)
                    || draft.apps.contains_key(other)
                    || (is_own && !other.as_str().starts_with(&id.prefix()))
            };
            if let Some((other, _)) = state
                .apps
                .iter()
                .find(|(other, record)| writes(&record.app, volume) && !is_intended(other))
            {
                return Err(ProjectRejection::SecondWriter {
                    app: app.id.clone(),
                    volume: volume.into(),
                    other: other.clone(),
                }
                .into());
            }
        }
    }
    Ok(())
}

fn images_of(state: &State, id: &GroupId) -> Images {
    state
        .services_of(id)
        .filter_map(|app| Some((app.id.clone(), state.pinned_image(app)?)))
        .collect()
}

/// Returns the images of the projects that a draft is about to change.
pub(super) fn images_before(state: &State, draft: &Draft) -> BTreeMap<GroupId, Images> {
    let groups: BTreeSet<GroupId> =
        draft.apps.keys().filter_map(|id| GroupId::parent_of(id.as_str())).collect();
    let projects = groups.into_iter().filter(|id| state.projects.contains_key(id));
    projects.map(|id| (id.clone(), images_of(state, &id))).collect()
}

/// Returns whether a deployment changes the mode of local paths. The earlier definitions then have outdated data.
pub(super) fn moves_data(state: &State, (id, commit): ProjectDeployment<'_>) -> bool {
    commit.files.is_some()
        && state.projects.get(id).is_some_and(|it| it.spec.local_paths != commit.spec.local_paths)
}

/// Marks the current revisions in which a draft replaces a service that has never worked.
pub(super) fn record_failures(state: &mut State, draft: &Draft, commit: Option<&ProjectCommit>) {
    for (id, new) in &draft.apps {
        let Some(old) = state.apps.get(id).filter(|_| state.project_of(id).is_some()) else {
            continue;
        };

        let is_replaced = new.as_ref().is_none_or(|new| !new.has_config_of(&old.app))
            || commit.is_some_and(|commit| commit.with_new_inputs.contains(id));
        let is_on_trial = commit.is_some_and(|commit| commit.files.is_some())
            && state.rollout(id).is_some_and(|rollout| !rollout.is_trusted())
            && !state.has_healthy_task(id);
        let has_failed = is_replaced
            && (state.has_only_failed(id) || is_on_trial || state.runs_until_pulled(id).is_some());
        if let Some(group) = GroupId::parent_of(id.as_str()).filter(|_| has_failed)
            && let Some(current) = record_mut(state, &group).revisions.last_mut()
        {
            current.has_failed = true;
        }
    }
}

/// Updates the records after a change of apps. An update or a rollback of an image is a revision, whichever
/// command has caused it.
pub(super) fn follow(
    state: &mut State,
    before: &BTreeMap<GroupId, Images>,
    deployment: Option<ProjectDeployment<'_>>,
) {
    for (id, before) in before {
        let cause = update_holds(state, id, before).filter(|_| deployment.is_none());
        let current = state.projects.get(id).and_then(|record| record.revisions.last());
        if let Some((cause, current)) = cause.zip(current) {
            let revision = Revision {
                number: current.number + 1,
                at: state.now,
                cause,
                user: None,
                is_undone: false,
                has_failed: false,
                images: images_of(state, id),
                files: current.files.clone(),
                ..*current
            };
            add_revision(state, id, revision);
        }
    }
    if let Some((id, commit)) = deployment {
        let is_new = !state.projects.contains_key(id);
        record(state, id, commit);
        commit.recreated.iter().for_each(|service| layers::discard(state, service));
        // The project may have been rolled back before it had a record.
        if is_new {
            update_holds(state, id, &Images::new());
        }
    }
}

/// Returns the kind of change, if a service has another digest of the same tag than before.
fn update_holds(state: &mut State, id: &GroupId, before: &Images) -> Option<RevisionCause> {
    let mut cause = None;
    for (app, image) in
        images_of(state, id).into_iter().filter(|(app, image)| before.get(app) != Some(image))
    {
        let rejected = state
            .pulled_digest(&image.name)
            .filter(|pulled| *pulled != image.digest)
            .map(String::from);
        if before.get(&app).is_some_and(|old| old.name == image.name) {
            cause = Some(if rejected.is_some() {
                RevisionCause::Rollback
            } else {
                RevisionCause::Update
            });
        }
        let holds = &mut record_mut(state, id).holds;
        match rejected {
            Some(rejected) => holds.insert(app, ImageHold { image, rejected }),
            None => holds.remove(&app),
        };
    }
    cause
}

fn record_mut<'a>(state: &'a mut State, id: &GroupId) -> &'a mut ProjectRecord {
    Arc::make_mut(state.projects.entry(id.clone()).or_default())
}

fn record(state: &mut State, id: &GroupId, commit: &ProjectCommit) {
    for (name, value) in
        commit.secrets.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)))
    {
        secrets::insert(state, name, value);
    }
    let at = state.now;
    for (name, files) in &commit.pending_files {
        let files = files.clone().map(|files| PendingFiles { since: at, ..files });
        if let Some(id) = state.volume_named(name).map(|(id, _)| id.clone()) {
            state.volumes.update(&id, |volume| volume.pending_files = files);
        }
    }
    let images = images_of(state, id);
    let read =
        state.services_of(id).flat_map(App::bound_paths).map(|path| (path.to_string(), false));
    let written = state
        .services_of(id)
        .flat_map(App::written_bound_paths)
        .map(|path| (path.to_string(), true));
    let bound_paths = read.chain(written).collect();
    let record = record_mut(state, id);
    record.bound_paths = bound_paths;
    record.spec = commit.spec.clone();
    record.holds.retain(|app, _| commit.spec.services.contains_key(app));
    record.secrets.extend(commit.secrets.keys().filter(|name| !is_contents_secret(name)).cloned());
    let number = record.next_number();
    let contents = match commit.repeats {
        Some(repeated) => record.revision(repeated).and_then(|revision| revision.contents),
        None => commit.secrets.contains_key(&contents_secret(id, number)).then_some(number),
    };
    let revision = Revision {
        number,
        at,
        cause: commit.cause,
        user: commit.user.clone(),
        contents,
        is_edited: commit.is_edited,
        is_undone: false,
        has_failed: false,
        images,
        files: commit.files.clone(),
    };
    match record.revisions.last_mut() {
        Some(current) if commit.repeats.is_some() && current.is_equivalent_to(&revision) => {
            current.is_edited = commit.is_edited;
            current.files = revision.files.or(current.files.take());
        }
        _ => add_revision(state, id, revision),
    }
    if number == 1 {
        evict_unused(state);
    }
}

fn add_revision(state: &mut State, id: &GroupId, revision: Revision) {
    let revisions = &mut record_mut(state, id).revisions;
    if let Some(undone) =
        revisions.last().filter(|_| revision.cause == RevisionCause::Rollback).cloned()
    {
        revisions.iter_mut().for_each(|other| other.is_undone |= other.is_equivalent_to(&undone));
    }
    revisions.push(revision);
    if revisions.len() > REVISIONS_MAX {
        remove_oldest_revision(state, id);
    }
    while secrets::contents_bytes(state) > CONTENTS_BYTES_MAX {
        let with_history = state.projects.iter().filter(|(_, record)| record.revisions.len() > 1);
        let oldest = with_history.min_by_key(|(_, record)| record.revisions[0].at);
        let Some(oldest) = oldest.map(|(id, _)| id.clone()) else {
            let contents = record_mut(state, id)
                .revisions
                .last_mut()
                .and_then(|revision| revision.contents.take());
            return release_contents(state, id, contents);
        };
        remove_oldest_revision(state, &oldest);
    }
}

fn remove_oldest_revision(state: &mut State, id: &GroupId) {
    let removed = record_mut(state, id).revisions.remove(0);
    release_contents(state, id, removed.contents);
}

fn release_contents(state: &mut State, id: &GroupId, contents: Option<u64>) {
    let is_used = state.projects.get(id).is_some_and(|record| {
        record.revisions.iter().any(|revision| revision.contents == contents)
    });
    if let Some(number) = contents.filter(|_| !is_used) {
        state.secrets.remove(&contents_secret(id, number));
    }
}

fn evict_unused(state: &mut State) {
    let scopes: BTreeSet<&str> =
        state.volumes.values().map(|volume| volume.scope.as_str()).collect();
    let unused = state
        .projects
        .iter()
        .filter(|(id, _)| state.services_of(id).next().is_none() && !scopes.contains(id.as_str()))
        .filter(|(id, _)| state.scheduled_services(id).next().is_none());
    let by_age: BTreeSet<_> = unused
        .map(|(id, record)| (record.revisions.last().map(|revision| revision.at), id.clone()))
        .collect();
    by_age.iter().rev().skip(UNUSED_PROJECTS_MAX).for_each(|(_, id)| remove(state, id));
}

fn remove_secrets(state: &mut State, id: &GroupId) {
    for name in std::mem::take(&mut record_mut(state, id).secrets) {
        let (apps, jobs) = state.secret_users(&name);
        if apps.is_empty() && jobs.is_empty() {
            state.secrets.remove(&name);
        } else {
            record_mut(state, id).secrets.insert(name);
        }
    }
}

/// Releases the secrets and the sent files of a project that is down.
pub(super) fn remove_copies(state: &mut State, id: &GroupId) {
    if state.projects.contains_key(id) {
        remove_secrets(state, id);
        let revisions = &mut record_mut(state, id).revisions;
        revisions.iter_mut().for_each(|revision| revision.files = Some(BTreeSet::new()));
    }
}

fn remove(state: &mut State, id: &GroupId) {
    state.project_operations.retain(|_, it| it.project != *id || it.outcome.is_none());
    state.backup_items.retain(|_, record| record.project.as_ref() != Some(id));
    remove_secrets(state, id);
    for revision in &state.projects.remove(id).unwrap_or_default().revisions {
        release_contents(state, id, revision.contents);
    }
}

pub(super) fn change(
    state: &mut State,
    id: &GroupId,
    change: &ProjectChange,
) -> Result<(), ProjectRejection> {
    let name = id.as_str().trim_start_matches('/');
    if !state.projects.contains_key(id) {
        return Err(ProjectRejection::Unknown(name.into()));
    }
    match change {
        ProjectChange::Remove | ProjectChange::Move { unpin: true, .. }
            if state.services_of(id).next().is_some()
                || state.scheduled_services(id).next().is_some() =>
        {
            return Err(ProjectRejection::HasServices(name.into()));
        }
        ProjectChange::Remove => remove(state, id),
        ProjectChange::RemoveSecrets => remove_secrets(state, id),
        ProjectChange::Unbind => record_mut(state, id).bound_paths.clear(),
        ProjectChange::ReleaseImages(apps) => {
            record_mut(state, id).holds.retain(|app, _| !apps.contains(app))
        }
        ProjectChange::Move { home, unpin } => {
            let spec = &mut record_mut(state, id).spec;
            spec.home = Some(home.clone());
            spec.services.values_mut().filter(|_| *unpin).for_each(|service| service.pin = None);
            layers::follow_home(state, id, home);
        }
    }
    Ok(())
}
