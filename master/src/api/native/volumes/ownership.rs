//! Moves volumes and fails them over.

use super::{commit, find_to_change, parse, respond};
use crate::api::call::RequestContext;
use crate::api::error::ApiError;
use crate::api::native::agents;
use crate::api::transport::reply::Reply;
use axum::body::Body;
use bramble_core::command::VolumeChange;
use bramble_core::model::{AgentId, OperationKind, State, VolumeId};
use bramble_core::volumes::{best_destination, failover_target, find_data};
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
    let to = call.api().store.read(|state| {
        let node = action.node.as_deref().map(|node| agents::find(state, node)).transpose()?;
        let is_acceptable = |to: &AgentId| node.is_none_or(|node| node.id == *to);
        let book = &call.api().offers.volumes;
        let target = book.read(|reports| failover_target(&id, &volume, reports, is_acceptable));
        let (to, _) = target.ok_or_else(|| {
            let place = node.map_or("any connected node", |node| &node.name);
            ApiError::Volume(format!("volume '{}' has no complete copy on {place}", volume.name))
        })?;
        match book
            .read(|reports| volume.silent_owner(state, reports, &id))
            .filter(|_| !action.force)
        {
            Some(owner) => Err(ApiError::Volume(format!(
                "{} is unreachable and may still be writing to the volume. Make sure that it is \
                 off, then fail over with --force",
                state.agent_name(owner)
            ))),
            None => Ok(to.clone()),
        }
    })?;
    let epoch = volume.epoch;
    commit(call, VolumeChange::Failover { id: id.clone(), epoch, to, unreachable_since: None })
        .await?;
    respond(call, StatusCode::OK, &id)
}

/// Before an unreachable node is removed, adopts those of its volumes whose data a user has copied
/// to another node.
pub(in crate::api) async fn adopt_from(call: &RequestContext, node: &str) -> Result<(), ApiError> {
    let changes: Vec<VolumeChange> = call.api().store.read(|state| {
        let lost = agents::find(state, node).ok().filter(|agent| !agent.reachable);
        let owned = state
            .volumes
            .iter()
            .filter(|(_, volume)| lost.is_some_and(|lost| volume.node.as_ref() == Some(&lost.id)));
        let adoptions = owned.filter_map(|(id, volume)| {
            let found = call
                .api()
                .offers
                .volumes
                .read(|reports| find_data(reports, id, volume.node.as_ref()));
            let found = found.filter(|found| !volume.replicas.contains_key(&found.agent_id))?;
            Some(VolumeChange::Adopt { id: id.clone(), epoch: volume.epoch, found })
        });
        adoptions.collect()
    });
    for change in changes {
        commit(call, change).await?;
    }
    Ok(())
}
