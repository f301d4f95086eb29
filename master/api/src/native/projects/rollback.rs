//! Deploys an earlier revision of a project.

use super::apply::Deployment;
use super::contents::Contents;
use super::{group_of, name_of};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use bramble_core::command::{ProjectRejection, Rejection};
use bramble_core::model::{
    App, GroupId, ProjectRecord, ProjectSpec, Revision, RevisionCause, State,
};
use bramble_master::propose::ProposeError;
use bramble_protocol::native::ProjectRequest;
use bramble_protocol::operations as op;
use bramble_protocol::rest::app::canonical;
use http::StatusCode;
use serde_json::json;

pub(crate) async fn roll_back(
    call: &RequestContext,
    op: op::RollBackProject,
) -> Result<Reply, ApiError> {
    let group = &group_of(call, &op.project)?;
    let store = &call.api().store;
    let (record, basis) =
        store.read(|state| (state.projects.get(group).cloned(), state.project_basis(group)));
    let record = record.ok_or_else(|| {
        ProposeError::from(Rejection::from(ProjectRejection::Unknown(op.project.clone())))
    })?;
    let target = op.revision.map_or(record.rollback_target(), |number| record.revision(number));
    let Some((target, contents)) = target.zip(Contents::load(call, group, target)?) else {
        return Err(ApiError::Project(format!(
            "there is no such revision to roll back to. See `bramble compose -p {} history`",
            name_of(group)
        )));
    };
    if contents.spec.local_paths != record.spec.local_paths {
        return Err(ApiError::Project(format!(
            "revision {} has another mode for local paths, so its data is out of date",
            target.number
        )));
    }
    if !op.allow_volumes
        && let Some(app) = store.read(|state| {
            state
                .services_of(group)
                .find(|app| risks_data(state, app, target, &contents))
                .map(|app| app.id.clone())
        })
    {
        return Err(ApiError::Project(format!(
            "{app} has writable volumes, and its current image may have migrated their data. Nothing was changed. To roll back anyway, add --allow-volumes"
        )));
    }
    let mut request =
        ProjectRequest { basis, ..store.read(|state| request(state, group, &record, contents)) };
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
    Ok(reply::json(StatusCode::OK, &plan))
}

fn risks_data(state: &State, app: &App, target: &Revision, contents: &Contents) -> bool {
    let Some(earlier) = contents.apps.get(&app.id) else { return false };
    let image = app
        .container
        .as_ref()
        .and_then(|container| Some(container.docker.as_ref()?.image.as_str()));
    let has_other_digest = target
        .images
        .get(&app.id)
        .is_some_and(|pinned| state.pinned_image(app).as_ref() != Some(pinned));
    app.may_migrate_data()
        && (has_other_digest || earlier["container"]["docker"]["image"].as_str() != image)
}

fn request(
    state: &State,
    group: &GroupId,
    record: &ProjectRecord,
    mut contents: Contents,
) -> ProjectRequest {
    for (id, app) in &mut contents.apps {
        if let Some(count) = contents.instances.get(id).filter(|count| **count > 0) {
            app["instances"] = (*count).into();
        }
        // The service's host may have changed since, by a move or a restore.
        let earlier = contents.spec.services.get_mut(id).and_then(|service| service.pin.as_mut());
        if let Some((earlier, current)) =
            earlier.zip(record.spec.services.get(id).and_then(|service| service.pin.as_ref()))
        {
            if let Some(node) =
                app.pointer_mut("/constraints/0/2").filter(|node| **node == **earlier)
            {
                *node = current.clone().into();
            }
            earlier.clone_from(current);
        }
    }
    // An app that was added through Marathon's API is not the project's to remove.
    let added = state
        .services_of(group)
        .map(|app| &app.id)
        .filter(|id| !contents.apps.contains_key(*id) && record.spec.services.contains_key(*id));
    let removed = added.cloned().collect();
    let mut apps = Vec::from_iter(contents.apps.into_values());
    let deployed = Vec::from_iter(state.services_of(group).map(|app| json!(canonical(app))));
    bramble_compose::keep_image_volumes(&mut apps, &deployed);
    ProjectRequest {
        removed,
        spec: ProjectSpec { services: contents.spec.services, ..record.spec.clone() },
        apps,
        secrets: contents.secrets.into_iter().map(|(name, value)| (name, Some(value))).collect(),
        ..ProjectRequest::default()
    }
}
