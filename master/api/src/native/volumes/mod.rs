//! The volume endpoints.

mod data;
mod growth;
mod ownership;
mod rejoin;
mod settings;
mod views;

pub(crate) use data::{
    export, import, prepare_import, remove_snapshot, roll_back, take_snapshot, upload,
};
pub(crate) use ownership::{cancel, fail_over, move_to, take_from};
pub(crate) use rejoin::require_lost_disk;
pub(crate) use settings::{apply, create, remove, size_to_replicate, update};
pub(crate) use views::{measured_views, recorded, views};

use super::{invalid, parse};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::limits::AGENT_CONNECT_TIMEOUT;
use bramble_core::command::{Command, VolumeChange};
use bramble_core::model::{AppId, VolumeId, VolumeRecord};
use bramble_protocol::native::{VolumeState, VolumeView};
use std::collections::BTreeSet;

/// Gives the first agent of a new cluster time to register, because a node serves its API before
/// its own agent has a session.
pub(super) async fn wait_for_first_agent(call: &RequestContext) {
    let store = &call.shared.api.store;
    let mut changes = store.watch();
    let registered = async {
        while store.read(|state| state.agents.is_empty()) && changes.changed().await.is_ok() {}
    };
    // A cluster without agents gets the error of the request itself.
    let _ = tokio::time::timeout(AGENT_CONNECT_TIMEOUT, registered).await;
}

/// `GET volumes`: the volumes in the cluster state, merged with those that connected agents find on
/// disk.
pub(crate) async fn list(call: &RequestContext, usage: bool) -> Result<Vec<VolumeView>, ApiError> {
    Ok(if usage { views(call).await } else { views::recorded(call, None).into_values().collect() })
}

/// `GET volumes/{volume}?usage=`. Measuring the usage walks all files of the volume.
pub(crate) async fn get(
    call: &RequestContext,
    name: &str,
    usage: bool,
) -> Result<VolumeView, ApiError> {
    if usage { Ok(measured(call, name).await?) } else { view_of(call, &find(call, name)?.0) }
}

/// Looks up any volume, even one without a record.
pub(crate) async fn measured(call: &RequestContext, name: &str) -> Result<VolumeView, ApiError> {
    let has_name = |view: &VolumeView| view.id == name || view.name.as_deref() == Some(name);
    let mut all = measured_views(call, has_name).await;
    // Only the agents know a volume that is left over.
    if all.is_empty() {
        all = views(call).await.into_iter().filter(has_name).collect();
    }
    let best = all.into_iter().min_by_key(|candidate| {
        (candidate.name.is_none(), candidate.state == VolumeState::GivenUp)
    });
    best.ok_or_else(|| ApiError::VolumeUnknown(name.into()))
}

pub(super) fn find(
    call: &RequestContext,
    name: &str,
) -> Result<(VolumeId, VolumeRecord), ApiError> {
    let found = call
        .api()
        .store
        .read(|state| state.find_volume(name).map(|(id, volume)| (id.clone(), volume.clone())));
    found.ok_or_else(|| ApiError::VolumeUnknown(name.into()))
}

/// Like [`find`], but checks the permission first, because later errors describe the volume.
fn find_to_change(call: &RequestContext, name: &str) -> Result<(VolumeId, VolumeRecord), ApiError> {
    let (id, volume) = find(call, name)?;
    crate::authorization::permit_name(call, &volume.scope)?;
    Ok((id, volume))
}

async fn commit(call: &RequestContext, change: VolumeChange) -> Result<(), ApiError> {
    tracing::info!(?change, "changing a volume");
    change::commit(call, Command::ChangeVolume(change)).await.map(drop)
}

/// Returns the problems of the volumes that these apps mount, such as an automatic failover that is not possible.
pub(super) fn problems_of(call: &RequestContext, apps: &BTreeSet<AppId>) -> Vec<String> {
    let is_mounted =
        |view: &VolumeView| view.users.iter().any(|user| apps.contains(&AppId::new(user)));
    let describe = |view: VolumeView| {
        Vec::from_iter(
            view.problems.iter().map(|it| format!("volume {}: {it}", view.display_name())),
        )
    };
    views::recorded(call, None).into_values().filter(is_mounted).flat_map(describe).collect()
}

pub(super) fn view_of(call: &RequestContext, id: &VolumeId) -> Result<VolumeView, ApiError> {
    let mut all = views::recorded(call, Some(id)).into_values();
    let view = all.find(|view| view.id == id.as_str() && view.name.is_some());
    view.ok_or_else(|| ApiError::VolumeUnknown(id.to_string()))
}
