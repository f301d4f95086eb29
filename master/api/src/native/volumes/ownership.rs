//! Moves volumes and fails them over.

use super::{commit, find_to_change, parse, view_of};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::agents;
use axum::body::Body;
use bramble_core::command::VolumeChange;
use bramble_core::model::{AgentId, OperationKind, State, VolumeId, VolumeOperation};
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::volumes::{
    RemovalObstacle, best_destination, check_move, manual_failover, promotion_before_removal,
    removal_obstacle,
};
use bramble_protocol::native::VolumeAction;
use bramble_protocol::native::VolumeView;
use std::collections::BTreeSet;

const REASONS_MAX: usize = 3;

/// Returns the named node, or the best one for a volume.
pub(super) fn destination(
    state: &State,
    id: &VolumeId,
    node: Option<&str>,
) -> Result<AgentId, ApiError> {
    match node {
        Some(node) => Ok(agents::find(state, node)?.id.clone()),
        None => best_destination(state, id).cloned().ok_or_else(|| {
            let owner = state.volumes.get(id).and_then(|volume| volume.node.as_ref());
            let others = state.agents.keys().filter(|node| Some(*node) != owner);
            let reasons =
                others.filter_map(|node| check_move(state, id, node).err()).take(REASONS_MAX);
            let reasons = BTreeSet::from_iter(reasons.map(|reason| format!("; {reason}")));
            ApiError::Volume(format!("no node can take the volume{}", String::from_iter(reasons)))
        }),
    }
}

pub(crate) async fn move_to(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<VolumeView, ApiError> {
    let (action, (id, _)): (VolumeAction, _) =
        (parse(call, body).await?, find_to_change(call, name)?);
    let to = call.api().store.read(|state| destination(state, &id, action.node.as_deref()))?;
    commit(call, VolumeChange::Begin { id: id.clone(), kind: OperationKind::Move { to } }).await?;
    view_of(call, &id)
}

pub(crate) async fn cancel(call: &RequestContext, name: &str) -> Result<VolumeView, ApiError> {
    let (id, volume) = find_to_change(call, name)?;
    let operation = volume.operation.filter(VolumeOperation::can_be_cancelled);
    let operation = operation.ok_or_else(|| {
        ApiError::Volume(format!("volume '{}' has no operation that can be cancelled", volume.name))
    })?;
    let error = Some("a user cancelled it".into());
    commit(call, VolumeChange::End { operation: operation.id, error }).await?;
    view_of(call, &id)
}

pub(crate) async fn fail_over(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<VolumeView, ApiError> {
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
    view_of(call, &id)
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
        return Err(refusal);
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

fn describe_obstacle(node: &str, obstacle: RemovalObstacle<'_>) -> ApiError {
    let drain = Operation::Drain { node: node.into(), move_volumes: false, wait: true };
    let force = Operation::RemoveNode { node: node.into(), force: true };
    let (problem, remedy) = match obstacle {
        RemovalObstacle::Unmoved { volumes } => (
            format!("{node} has writes that the other copies of {} may lack", volumes.join(", ")),
            Remedy::run("move them first", drain).and_run("or give those writes up", force),
        ),
        RemovalObstacle::Leaving { volume } => (
            format!("volume {volume} has not finished moving off {node}"),
            Remedy::run("wait for it", drain).and_run("or give its data up", force),
        ),
        RemovalObstacle::Unproven { volume } => (
            format!(
                "{node} has the original of volume {volume}, and is still comparing it with the copy that was moved"
            ),
            Remedy::run("try again later, or wait for the result", Operation::remove_node(node)),
        ),
        RemovalObstacle::Diverged { volume, snapshot } => (
            format!(
                "only {node} has the diverged snapshot {snapshot}, with data that volume {volume} lacks. The live \
                 data may be incomplete or damaged"
            ),
            Remedy::settle_divergence(volume, snapshot),
        ),
    };
    ApiError::Volume(problem).with_remedy(remedy)
}
