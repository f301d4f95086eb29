//! Moves volumes and fails them over.

use super::{commit, find_to_change, parse, respond};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::agents;
use crate::transport::reply::Reply;
use axum::body::Body;
use bramble_core::command::VolumeChange;
use bramble_core::model::{AgentId, OperationKind, State, VolumeId, VolumeOperation};
use bramble_core::volumes::{
    RemovalObstacle, best_destination, manual_failover, promotion_before_removal, removal_obstacle,
};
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

pub(crate) async fn move_to(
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

pub(crate) async fn cancel(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let (id, volume) = find_to_change(call, name)?;
    let operation = volume.operation.filter(VolumeOperation::can_be_cancelled);
    let operation = operation.ok_or_else(|| {
        ApiError::Volume(format!("volume '{}' has no operation that can be cancelled", volume.name))
    })?;
    let error = Some("a user cancelled it".into());
    commit(call, VolumeChange::End { operation: operation.id, error }).await?;
    respond(call, StatusCode::OK, &id)
}

pub(crate) async fn fail_over(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<Reply, ApiError> {
    let (action, (id, volume)): (VolumeAction, _) =
        (parse(call, body).await?, find_to_change(call, name)?);
    let change = call.api().store.read(|state| {
        let node =
            action.node.as_deref().map(|node| agents::find_current(state, node)).transpose()?;
        let (book, node) = (&call.api().leader_state().volumes, node.map(|node| &node.id));
        book.read(|reports| manual_failover(state, reports, (&id, &volume), node, action.force))
            .map_err(ApiError::Volume)
    })?;
    commit(call, change).await?;
    respond(call, StatusCode::OK, &id)
}

/// Prepares the removal of a node: each of its volumes goes to the best copy on another node.
///
/// # Errors
/// Without `force`, the node is connected and has data that may be on no other node,
/// or a newer node with its name has not reported its volumes.
pub(crate) async fn take_from(
    call: &RequestContext,
    node: &str,
    force: bool,
) -> Result<(), ApiError> {
    let (store, book) = (&call.api().store, &call.api().leader_state().volumes);
    let Ok(owner) = store.read(|state| agents::find(state, node).map(|agent| agent.id.clone()))
    else {
        return Ok(());
    };
    if let Err(error) = super::rejoin::await_successor(call, &owner).await
        && !force
    {
        return Err(error);
    }
    let refusal = store.read(|state| {
        let obstacle = book.read(|reports| removal_obstacle(state, reports, &owner));
        obstacle.map(|obstacle| describe_obstacle(node, obstacle))
    });
    if let Some(refusal) = refusal
        && !force
    {
        return Err(ApiError::Volume(refusal));
    }
    if let Err(error) = bramble_master::image_copies::take_from(&call.api().leader()?, &owner).await
        && !force
    {
        return Err(ApiError::Volume(format!(
            "{node} has the last copy of a loaded image, and {error}. To give it up, add --force"
        )));
    }
    for id in store.read(|state| Vec::from_iter(state.volumes.keys().cloned())) {
        // A failover includes the volumes that are mounted together.
        if let Some(change) = store.read(|state| {
            book.read(|reports| promotion_before_removal(state, reports, &owner, &id))
        }) {
            commit(call, change).await?;
        }
    }
    Ok(())
}

fn describe_obstacle(node: &str, obstacle: RemovalObstacle<'_>) -> String {
    match obstacle {
        RemovalObstacle::Unmoved { volumes } => format!(
            "{node} has writes that the other copies of {} may lack. Move them first with `bramble node drain \
             {node} --wait`, or give those writes up with `bramble node rm {node} --force`",
            volumes.join(", ")
        ),
        RemovalObstacle::Leaving { volume } => format!(
            "volume {volume} has not finished moving off {node}. Wait with `bramble node drain {node} --wait`, or give \
             its data up with `bramble node rm {node} --force`"
        ),
        RemovalObstacle::Unproven { volume } => format!(
            "{node} has the original of volume {volume}, and is still comparing it with the copy that was moved. Try \
             again later, or run `bramble node rm {node}`, which waits for the result"
        ),
        RemovalObstacle::Diverged { volume, snapshot } => format!(
            "only {node} has the diverged snapshot {snapshot}, with data that volume {volume} lacks. The live data may be \
             incomplete or damaged: compare it with `bramble volume export {volume} --snapshot {snapshot}`, and if \
             necessary run `bramble volume rollback {volume} {snapshot}`. Then run `bramble volume rm {volume} \
             --snapshot {snapshot}`"
        ),
    }
}
