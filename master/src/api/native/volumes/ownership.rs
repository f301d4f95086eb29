//! Moves volumes and fails them over.

use super::{commit, find_to_change, parse, respond};
use crate::api::call::RequestContext;
use crate::api::error::ApiError;
use crate::api::native::agents;
use crate::api::transport::reply::Reply;
use axum::body::Body;
use bramble_core::command::VolumeChange;
use bramble_core::model::{AgentId, OperationKind, State, VolumeId};
use bramble_core::volumes::{best_destination, copies, fault_of};
use bramble_protocol::native::VolumeAction;
use http::StatusCode;

/// Returns the named node, or the best one for a volume.
pub(super) fn destination(
    state: &State,
    id: &VolumeId,
    node: Option<&str>,
) -> Result<AgentId, ApiError> {
    match node {
        Some(node) => Ok(agents::find(state, node)?.id.clone()),
        None => best_destination(state, id).cloned().ok_or_else(|| {
            ApiError::Volume("no node can take the volume. Name a node to see the reason".into())
        }),
    }
}

/// `POST volumes/{volume}/move`.
pub(in crate::api) async fn move_to(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<Reply, ApiError> {
    let (action, (id, _)): (VolumeAction, _) =
        (parse(call, body).await?, find_to_change(call, name)?);
    let to = call.api().store.read(|state| destination(state, &id, action.node.as_deref()))?;
    commit(call, VolumeChange::Begin { id: id.clone(), kind: OperationKind::Move { to } }).await?;
    respond(call, StatusCode::ACCEPTED, &id)
}

/// `DELETE volumes/{volume}/operation`.
pub(in crate::api) async fn cancel(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let (id, volume) = find_to_change(call, name)?;
    // The owner may already have replaced the data.
    let can_cancel = |kind: &OperationKind| !matches!(kind, OperationKind::Rollback { .. });
    let operation = volume.operation.filter(|operation| {
        !operation.kind.is_failover() && (!operation.stops_tasks || can_cancel(&operation.kind))
    });
    let operation = operation.ok_or_else(|| {
        ApiError::Volume(format!("volume '{}' has no operation that can be cancelled", volume.name))
    })?;
    let error = Some("a user cancelled it".into());
    commit(call, VolumeChange::End { operation: operation.id, error }).await?;
    respond(call, StatusCode::OK, &id)
}

/// `POST volumes/{volume}/failover`.
pub(in crate::api) async fn fail_over(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<Reply, ApiError> {
    let (action, (id, volume)): (VolumeAction, _) =
        (parse(call, body).await?, find_to_change(call, name)?);
    let change = call.api().store.read(|state| {
        let node = action.node.as_deref().map(|node| agents::find(state, node)).transpose()?;
        call.api().offers.volumes.read(|reports| {
            let mut all = copies(reports, &id, volume.node.as_ref()).into_iter();
            let copy = all.find(|copy| node.is_none_or(|node| node.id == *copy.agent_id));
            let copy = copy.ok_or_else(|| {
                let place = node.map_or("any connected node", |node| &node.name);
                format!("volume '{}' has no complete copy on {place}", volume.name)
            })?;
            if copy.is_corrupt && node.is_none() {
                let host = state.agent_name(copy.agent_id);
                return Err(format!("the only copy, on {host}, is corrupt. To use it anyway, add --node {host}"));
            }
            if let Some(absent) = copy.better_absent_replica(&id, &volume, reports).filter(|_| node.is_none()) {
                let (absent, host) = (state.agent_name(absent), state.agent_name(copy.agent_id));
                return Err(format!("{absent} has a newer copy, but is not connected. Wait for it, or add --node {host}"));
            }
            match volume.silent_owner(state, reports, &id).filter(|_| !action.force) {
                Some(owner) => Err(format!(
                    "{} is unreachable and may still be writing to the volume. Make sure that it is \
                     off, then fail over with --force",
                    state.agent_name(owner)
                )),
                None => Ok(copy.promotion(&id, &volume)),
            }
        }).map_err(ApiError::Volume)
    })?;
    commit(call, change).await?;
    respond(call, StatusCode::OK, &id)
}

/// Prepares the removal of a node: each of its volumes goes to the best copy on another node.
///
/// # Errors
/// Without `force`, the node can still move a volume that would otherwise lose its latest writes.
pub(in crate::api) async fn take_from(call: &RequestContext, node: &str) -> Result<(), ApiError> {
    let (store, book) = (&call.api().store, &call.api().offers.volumes);
    let Ok(owner) = store.read(|state| agents::find(state, node).map(|agent| agent.id.clone()))
    else {
        return Ok(());
    };
    let promotion = |state: &State, id: &VolumeId| {
        let volume = state.volumes.get(id).filter(|volume| volume.node.as_ref() == Some(&owner))?;
        book.read(|reports| {
            let is_working = volume.silent_owner(state, reports, id).is_none()
                && fault_of(reports, &owner, id).is_none();
            let copy = *copies(reports, id, Some(&owner)).first()?;
            // The removal itself then promotes that replica.
            if !is_working && copy.better_absent_replica(id, volume, reports).is_some() {
                return None;
            }
            // The old data of a plain volume on another node is no substitute for that on this one.
            (volume.needs_btrfs() || !is_working).then(|| (copy.promotion(id, volume), is_working))
        })
    };
    let (ids, movable): (Vec<VolumeId>, Vec<String>) = store.read(|state| {
        let owned = state
            .volumes
            .iter()
            .filter_map(|(id, volume)| Some((id, volume, promotion(state, id)?.1)));
        let movable = owned.clone().filter(|(.., is_working)| *is_working);
        (
            owned.map(|(id, ..)| id.clone()).collect(),
            movable.map(|(_, volume, _)| volume.name.clone()).collect(),
        )
    });
    if !movable.is_empty() && !call.query.flag("force", false) {
        return Err(ApiError::Volume(format!(
            "{node} has writes that the other copies of {} may lack. Move them first with `bramble drain \
             {node} --wait`, or give those writes up with `bramble rm-node {node} --force`",
            movable.join(", ")
        )));
    }
    for id in ids {
        // A failover includes the volumes that are mounted together.
        if let Some((change, _)) = store.read(|state| promotion(state, &id)) {
            commit(call, change).await?;
        }
    }
    Ok(())
}
