//! Finds the volumes of a node that has rejoined with a new identity, before the old one is removed.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::limits::AGENT_TIMEOUT;
use crate::native::query_agent;
use bramble_core::model::{AgentId, State, VolumeId, VolumeReports};
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::volumes::{rejoined_owner, report_of};
use bramble_protocol::message::{StreamRequest, VolumeSummary};

fn owned_by(state: &State, owner: &AgentId) -> Vec<VolumeId> {
    let owned = state.volumes.iter().filter(|(_, volume)| volume.node.as_ref() == Some(owner));
    owned.map(|(id, _)| id.clone()).collect()
}

/// Waits until the leader knows which volumes of an absent node are on a newer node with its name.
///
/// # Errors
/// The newer node does not report them.
pub(super) async fn await_successor(call: &RequestContext, old: &AgentId) -> Result<(), ApiError> {
    let api = call.api();
    let (successor, name, mut owned) = api
        .store
        .read(|state| (state.successor_of(old), state.agent_name(old), owned_by(state, old)));
    let Some(new) = successor.filter(|_| !api.streams.connected().contains(old)) else {
        return Ok(());
    };
    let are_reported = |reports: &VolumeReports, ids: &[VolumeId]| {
        ids.iter().all(|id| report_of(reports, &new, id).is_some())
    };
    if api.leader_state().volumes.read(|reports| are_reported(reports, &owned)) {
        return Ok(());
    }
    let unreported = || {
        let remedy = Remedy::outside("try again when it is connected")
            .and_run("if it is lost too, first", Operation::remove_node(&new));
        ApiError::Volume(format!(
            "a newer node named {name} may have the volumes of this one, but has not reported them"
        ))
        .with_remedy(remedy)
    };
    // A missing report can mean an empty disk, or a session that has only just begun.
    let listed = query_agent::<Vec<VolumeSummary>>(api, &new, StreamRequest::ListVolumes).await;
    let listed = listed.map_err(|_| unreported())?;
    owned.retain(|id| listed.iter().any(|volume| volume.id == *id));
    let mut reports = api.leader_state().volumes.watch();
    let reported = reports.wait_for(|reports| are_reported(reports, &owned));
    let is_reported = matches!(tokio::time::timeout(AGENT_TIMEOUT, reported).await, Ok(Ok(_)));
    if is_reported { Ok(()) } else { Err(unreported()) }
}

/// Keeps `node replace` from restoring older copies over the data of a disk that has rejoined.
///
/// # Errors
/// Another node has the disk of this one, or may have it.
pub(crate) async fn require_lost_disk(
    call: &RequestContext,
    old: &AgentId,
) -> Result<(), ApiError> {
    await_successor(call, old).await?;
    let api = call.api();
    let holder = api.store.read(|state| {
        api.leader_state().volumes.read(|reports| {
            let mut volumes = state.volumes.iter();
            let holder = volumes.find_map(|(id, volume)| {
                let new = rejoined_owner(reports, id, volume)?;
                (volume.node.as_ref() == Some(old) && !state.has_older_image_of(new, old))
                    .then_some(new)
            });
            holder.map(|new| state.agent_name(new))
        })
    });
    holder.map_or(Ok(()), |host| {
        Err(ApiError::Volume(format!("the disk is not lost: {host} has joined with it"))
            .with_remedy(Remedy::run("to continue with its volumes", Operation::remove_node(old))))
    })
}
