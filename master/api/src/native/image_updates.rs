//! The endpoints that resolve image tags and update apps.

use super::parse;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::{authorization, change};
use axum::body::Body;
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::level::Gate;
use bramble_core::model::{App, AppId, AppRecord, GroupId, State, UpdateOutcome};
use bramble_core::scaling::is_preemptible;
use bramble_master::image_updates::{self, new_watch, prepare, resolve_all};
use bramble_master::propose::ProposeError;
use bramble_protocol::native::ResolvedImage;
use bramble_protocol::native::{
    AppImage, PullPolicy, PullRequest, StartedUpdate, UpdateState, UpdateView,
};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;

/// Maximum number of images in one request.
const IMAGES_MAX: usize = 1000;

/// `POST pulls`.
pub(crate) async fn pull(
    call: &RequestContext,
    body: Body,
) -> Result<Vec<ResolvedImage>, ApiError> {
    let request: PullRequest = parse(call, body).await?;
    let has_checks = call.api().store.read(|state| state.supports(Gate::KeptDigests));
    if request.policy == PullPolicy::Check && !has_checks {
        return Err(ApiError::UpgradeFirst("checks for updates"));
    }
    if request.images.len() > IMAGES_MAX {
        return Err(ApiError::Argument(format!(
            "images: list at most {IMAGES_MAX} in one request"
        )));
    }
    authorization::permit_lookups(call, &request.images)?;
    Ok(resolve_all(&call.api().leader()?, request).await?)
}

pub(crate) fn list(call: &RequestContext) -> Vec<AppImage> {
    call.api().store.read(|state| {
        let apps = state.apps.values().map(|record| &*record.app);
        apps.flat_map(|app| app.tagged_images().map(move |image| view(state, app, image))).collect()
    })
}

fn view(state: &State, app: &App, image: String) -> AppImage {
    let loaded = state.image_names.get(&image);
    let mut tasks =
        state.instances_of(&app.id).filter_map(|instance| instance.task.as_ref()?.started_at);
    AppImage {
        app: app.id.to_string(),
        digest: state.recorded_digest(app, &image).map(str::to_string),
        pulled_digest: state.pulled_digest(&image).map(str::to_string),
        loaded: loaded.is_some(),
        reloaded: loaded.is_some_and(|name| {
            if name.history.is_empty() {
                tasks.any(|started_at| started_at < name.since)
            } else {
                state.recorded_digest(app, &image) != state.pulled_digest(&image)
            }
        }),
        update: state.apps.get(&app.id).and_then(update_view),
        image,
    }
}

fn update_view(record: &AppRecord) -> Option<UpdateView> {
    let update = record.updates.last.as_ref()?;
    let watch = update.watch.as_ref()?;
    let (state, failure) = match &watch.outcome {
        None => (UpdateState::Running, None),
        Some(UpdateOutcome::Succeeded) => (UpdateState::Succeeded, None),
        Some(UpdateOutcome::Superseded) => (UpdateState::Superseded, None),
        Some(UpdateOutcome::Failed { app, failure, is_rolled_back }) => (
            if *is_rolled_back { UpdateState::RolledBack } else { UpdateState::Failed },
            Some(format!("{app}: {failure}")),
        ),
    };
    Some(UpdateView {
        deployment_id: watch.deployment_id.to_string(),
        state,
        failure,
        previous_version: timestamp::format(update.previous),
        may_migrate_data: record.app.may_migrate_data(),
        restore_commands: update.data_rollbacks().map(|operation| operation.to_string()).collect(),
    })
}

/// Deploys the digests that were pulled last, and restarts the apps whose image was loaded again. A single app
/// restarts in any case.
pub(crate) async fn update(
    call: &RequestContext,
    id: &AppId,
    op: &op::UpdateAppImages,
) -> Result<StartedUpdate, ApiError> {
    let leader = call.api().leader()?;
    let group = GroupId::new(id.as_str());
    let selected = |state: &State| {
        let records = state
            .apps
            .get(id)
            .into_iter()
            .chain(state.apps_below(&group).map(|(_, record)| record));
        Vec::from_iter(records.map(|record| record.app.clone()))
    };
    authorization::permit_name(call, id.as_str())?;
    if op.pull {
        image_updates::pull(&leader, &leader.store.read(selected)).await?;
    }
    let _guard = call.shared.edit_locks.lock_all().await;
    let outdated = leader.store.read(|state| {
        let mut apps = Some(selected(state))
            .filter(|apps| !apps.is_empty())
            .ok_or_else(|| Rejection::AppUnknown(id.clone()))?;
        apps.retain(|app| {
            app.id == *id
                || state.updated_app(app).is_some()
                || app.tagged_images().any(|image| view(state, app, image).reloaded)
        });
        let locks = state.locked_by(apps.iter().map(|app| &app.id));
        let is_free = op.force || locks.iter().all(|id| is_preemptible(state, id));
        is_free
            .then(|| Vec::from_iter(apps.into_iter().map(|app| (state.updated_app(&app), app))))
            .ok_or(Rejection::Locked(locks))
    });
    let outdated = outdated.map_err(ProposeError::Rejected)?;
    for (_, app) in &outdated {
        image_updates::check_update(&leader, app).await?;
    }
    let mut watch = new_watch(&leader);
    watch.always_rolls_back = op.rollback;
    watch.timeout_ms = op.timeout.map_or(watch.timeout_ms, |seconds| seconds.saturating_mul(1000));
    let mut response =
        StartedUpdate { deployment_id: watch.deployment_id.to_string(), ..<_>::default() };
    let (mut changes, mut snapshotted) = (Vec::new(), std::collections::BTreeSet::new());
    for (updated, app) in outdated {
        response.may_migrate_data |= app.may_migrate_data();
        let Some(updated) = updated else {
            changes.push(AppChange::Restart(app.id.clone()));
            continue;
        };
        let (change, mut update) = prepare(&leader, updated, Some(&watch)).await?;
        // The services of a project have snapshots of the same volumes.
        update.snapshots.retain(|volume, _| snapshotted.insert(volume.clone()));
        response.previous_version = (app.id == *id).then(|| timestamp::format(update.previous));
        response
            .restore_commands
            .extend(update.data_rollbacks().map(|operation| operation.to_string()));
        changes.push(change);
    }
    let command = Command::ChangeApps {
        deployment_id: watch.deployment_id.clone(),
        changes,
        force: op.force,
    };
    let committed = change::commit_for(call, command, true).await?;
    response.version =
        timestamp::format(change::started(call.api(), watch.deployment_id, &committed).version);
    Ok(response)
}
