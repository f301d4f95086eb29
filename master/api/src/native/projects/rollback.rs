//! Deploys an earlier revision of a project.

use super::apply::Deployment;
use super::contents::Contents;
use super::local_files::RETAINED_BYTES_MAX;
use super::request::ProjectRequest;
use super::{group_of, name_of, schedules};
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_compose::Definition;
use bramble_core::command::{ProjectRejection, Rejection};
use bramble_core::model::{
    AppId, GroupId, OnConflict, PendingFiles, ProjectRecord, ProjectSpec, Revision, RevisionCause,
    State, Time, qualified_name,
};
use bramble_core::remedy::{Operation, Remedy};
use bramble_master::propose::ProposeError;
use bramble_protocol::native::CopiedFiles;
use bramble_protocol::native::ProjectPlan;
use bramble_protocol::operations as op;

use std::collections::BTreeMap;

pub(crate) async fn roll_back(
    call: &RequestContext,
    op: op::RollBackProject,
) -> Result<ProjectPlan, ApiError> {
    let group = &group_of(&op.project);
    let store = &call.api().store;
    let (record, basis) =
        store.read(|state| (state.projects.get(group).cloned(), state.project_basis(group)));
    let record = record.ok_or_else(|| {
        ProposeError::from(Rejection::from(ProjectRejection::Unknown(op.project.clone())))
    })?;
    let working = record.rollback_target().filter(|revision| !revision.has_failed);
    let target = op.revision.map_or(working, |number| record.revision(number));
    let Some((target, contents)) = target.zip(Contents::load(call, group, target)?) else {
        let of_app = Operation::RollBackApp { app: "APP".into(), version: None, force: false };
        let remedy = Remedy::run(
            "list the revisions",
            Operation::ProjectHistory { project: name_of(group).into() },
        )
        .and_run("for a version from before the first one", of_app);
        let problem = op.revision.map_or(
            "no earlier revision has worked",
            |_| "there is no such revision to roll back to",
        );
        return Err(ApiError::Project(problem.into()).with_remedy(remedy));
    };
    if contents.spec.local_paths != record.spec.local_paths {
        return Err(ApiError::Project(format!(
            "revision {} has another mode for local paths, so its data is out of date",
            target.number
        )));
    }
    let latest = Contents::load(call, group, record.revisions.last())?.unwrap_or_default();
    if let Some(app) = store.read(|state| lost_image(state, target, &contents, &latest)) {
        return Err(ApiError::Project(format!(
            "a later build or load has replaced the image of {app}. Nothing was changed. Build the earlier source again"
        )));
    }
    let (pending_files, warnings) = store.read(|state| earlier_files(state, &contents, &latest))?;
    if !op.allow_volumes
        && let Some(app) = store.read(|state| migrated_app(state, group, latest, target, &contents))
    {
        return Err(ApiError::Project(format!(
            "{app} has writable volumes, and its current image may have migrated their data. Nothing was changed. To roll back anyway, add --allow-volumes"
        )));
    }
    let mut request = ProjectRequest {
        basis,
        pending_files,
        ..store.read(|state| request(state, group, &record, contents))
    };
    request.options.unchecked = op.unchecked;
    let deployment = Deployment {
        call,
        group,
        request: &request,
        cause: RevisionCause::Rollback,
        restores: Some(target.number),
        force: op.force,
        dry_run: op.dry_run,
    };
    let mut plan = deployment.run().await?;
    plan.notes.push(format!("the project returns to revision {}", target.number));
    plan.warnings.extend(warnings);
    Ok(plan)
}

/// Finds a service whose image was loaded under a name that has had too many others since.
fn lost_image(
    state: &State,
    target: &Revision,
    contents: &Contents,
    latest: &Contents,
) -> Option<AppId> {
    let is_lost = |(id, app): &(&AppId, &Definition)| {
        let name = qualified_name(app.image());
        let is_rebuilt = latest.apps.get(*id).is_some_and(|latest| app.was_rebuilt_for(latest));
        let Some(loaded) = state.image_names.get(&name) else { return is_rebuilt };
        match state.digest_in(target, id, &name) {
            Some(digest) if target.images.contains_key(*id) => {
                !loaded.history.is_empty() && loaded.find(digest).is_none()
            }
            digest => is_rebuilt && digest == state.pulled_digest(&name),
        }
    };
    contents.apps.iter().find(is_lost).map(|(id, _)| id.clone())
}

type FileUpdates = BTreeMap<String, Option<PendingFiles>>;

/// Returns the updates that give the volumes the files of the earlier revision, and a warning for each path that it
/// has no record of.
fn earlier_files(
    state: &State,
    contents: &Contents,
    latest: &Contents,
) -> Result<(FileUpdates, Vec<String>), ApiError> {
    let (mut updates, mut warnings) = (FileUpdates::new(), Vec::new());
    let earlier = contents.source.as_ref().map(|source| &source.local.copied);
    for (name, current) in latest.source.iter().flat_map(|source| &source.local.copied) {
        let path = &current.path;
        match earlier.and_then(|copied| copied.get(name)) {
            Some(files) if files.list_id == current.list_id => {}
            Some(CopiedFiles { image: Some(image), list_id, .. })
                if state.image_names.contains_key(image) =>
            {
                let files = PendingFiles {
                    image: image.clone(),
                    list_id: list_id.clone(),
                    on_conflict: OnConflict::Keep,
                    since: Time(0),
                };
                updates.insert(name.clone(), Some(files));
            }
            Some(_) => {
                return Err(ApiError::Project(format!(
                    "the cluster does not have the earlier files of {path}, which it retains only up to {} MiB. Nothing \
                     was changed. Deploy that revision from its files",
                    RETAINED_BYTES_MAX >> 20
                )));
            }
            None if contents.apps.values().any(|app| app.mounts_volume(name)) => {
                warnings.push(format!(
                    "{path} keeps its current files, because that revision has no record of them"
                ));
            }
            None => {}
        }
    }
    Ok((updates, warnings))
}

/// Finds a service whose data would get another image than the one that wrote it last. The service may be down,
/// or have another name in the `target`.
fn migrated_app(
    state: &State,
    group: &GroupId,
    mut latest: Contents,
    target: &Revision,
    contents: &Contents,
) -> Option<AppId> {
    let mut digests = state.projects.get(group)?.revisions.last()?.images.clone();
    for app in state.services_of(group) {
        let app = state.runs_until_pulled(&app.id).unwrap_or(app);
        latest.add(app);
        digests.extend(state.pinned_image(app).map(|image| (app.id.clone(), image)));
    }

    let is_migrated = |(id, app): &(&AppId, &Definition)| {
        contents.apps.iter().any(|(earlier_id, earlier)| {
            let is_renamed =
                !contents.apps.contains_key(*id) && !latest.apps.contains_key(earlier_id);
            let has_other_digest = target
                .images
                .get(earlier_id)
                .is_some_and(|pinned| digests.get(*id) != Some(pinned));
            (earlier_id == *id || is_renamed)
                && app.writes_data_of(earlier)
                && (has_other_digest || app.image() != earlier.image())
        })
    };
    latest.apps.iter().find(is_migrated).map(|(id, _)| id.clone())
}

fn request(
    state: &State,
    group: &GroupId,
    record: &ProjectRecord,
    mut contents: Contents,
) -> ProjectRequest {
    for (id, app) in &mut contents.apps {
        app.instances = contents.instances.get(id).copied().filter(|count| *count > 0);
        if let Some(deployed) = state.apps.get(id) {
            let deployed = Definition::from(&*deployed.app);
            app.keep_persistent_volumes(&deployed);
            app.follow_replaced_node(&deployed, |name| state.agent_named(name).is_some());
        }
        // The service's host may have changed since, by a move or a restore.
        let earlier = contents.spec.services.get_mut(id).and_then(|service| service.pin.as_mut());
        if let Some((earlier, current)) =
            earlier.zip(record.spec.services.get(id).and_then(|service| service.pin.as_ref()))
        {
            app.move_pin(earlier, current);
            earlier.clone_from(current);
        }
    }
    // An app that was added through Marathon's API is not the project's to remove.
    let added = state
        .services_of(group)
        .map(|app| &app.id)
        .filter(|id| !contents.apps.contains_key(*id) && record.spec.services.contains_key(*id));
    let scheduled = schedules::services(state, group).into_iter();
    ProjectRequest {
        removed: added
            .cloned()
            .chain(scheduled.filter(|id| !contents.jobs.contains_key(id)))
            .collect(),
        jobs: contents.jobs,
        spec: ProjectSpec { services: contents.spec.services, ..record.spec.clone() },
        apps: contents.apps.into_values().collect(),
        secrets: contents.secrets.into_iter().map(|(name, value)| (name, Some(value))).collect(),
        ..ProjectRequest::default()
    }
}
