//! Runs volume operations and changes the owners of volumes.
//!
//! Ownership changes only here, in the log, and always starts a new epoch. An operation that fails
//! or is cancelled therefore leaves the volume with its previous owner.

use super::{instances, items, old_levels, status};
use crate::command::{FoundVolume, VolumeRejection};
use crate::event::Event;
use crate::model::{
    AgentId, AppId, DataItem, InstanceId, ItemEvent, OperationKind, Replica, ReplicaState, State,
    TaskState, TaskStatus, Time, VolumeFormat, VolumeId, VolumeOperation,
};
use crate::replay;
use crate::volumes::check_move;
use std::collections::BTreeSet;

type Outcome = Result<Vec<Event>, VolumeRejection>;

pub(super) fn begin(
    state: &mut State,
    id: &VolumeId,
    kind: &OperationKind,
) -> Result<(), VolumeRejection> {
    let volume = state.existing_volume(id)?;
    volume.check_idle()?;
    let ids: Vec<VolumeId> = match kind {
        OperationKind::Move { to } => check_move(state, id, to)?.into_iter().cloned().collect(),
        OperationKind::Failover | OperationKind::Pause => {
            let members = state.moves_with(id);
            members.iter().try_for_each(|id| state.existing_volume(id)?.check_idle())?;
            members.into_iter().cloned().collect()
        }
        _ if volume.node.is_none() => return Err(VolumeRejection::Unused(volume.name.clone())),
        _ => vec![id.clone()],
    };
    let operation =
        VolumeOperation { id: state.applied_index, kind: kind.clone(), stops_tasks: false };
    for id in ids {
        let Some(volume) = state.volumes.get_mut(&id) else { continue };
        volume.failure = None;
        match kind {
            OperationKind::Move { to } if volume.node.is_none() => volume.node = Some(to.clone()),
            _ => volume.operation = Some(operation.clone()),
        }
    }
    Ok(())
}

fn volumes_of(state: &State, operation: u64) -> Vec<VolumeId> {
    let members = state.volumes.managed().filter(|(_, volume)| {
        volume.operation.as_ref().is_some_and(|current| current.id == operation)
    });
    members.map(|(id, _)| id.clone()).collect()
}

/// Stops the app instances that mount an operation's volumes. Job runs are left to finish, except
/// on a disk that has failed.
pub(super) fn stop_tasks(state: &mut State, operation: u64) -> Vec<Event> {
    let mut stopping: Vec<InstanceId> = Vec::new();
    for id in volumes_of(state, operation) {
        let current = state.volumes.get(&id).and_then(|volume| volume.operation.as_ref());
        let stops_all = current.is_some_and(|current| current.kind.is_failover());
        let apps =
            state.tasks_mounting(&id).filter(|(instance, _)| stops_all || instance.owner.is_app());
        stopping.extend(apps.map(|(instance, _)| instance.id.clone()));
        if let Some(operation) =
            state.volumes.get_mut(&id).and_then(|volume| volume.operation.as_mut())
        {
            operation.stops_tasks = true;
        }
    }
    instances::decommission(state, &stopping)
}

pub(super) fn pause_apps(state: &mut State, apps: &BTreeSet<AppId>) -> Vec<Event> {
    state.paused_apps.clone_from(apps);
    let placed = apps.iter().flat_map(|id| state.instances_of(id)).filter(|i| i.task.is_some());
    let stopping: Vec<InstanceId> = placed.map(|instance| instance.id.clone()).collect();
    instances::decommission(state, &stopping)
}

pub(super) fn end(state: &mut State, operation: u64, error: Option<&str>) {
    let (added, now) = (state.applied_index, state.now);
    for id in volumes_of(state, operation) {
        let Some(volume) = state.volumes.get_mut(&id) else { continue };
        let Some(VolumeOperation { kind, .. }) = volume.operation.take() else { continue };
        if let Some(error) = error {
            volume.record_failure(operation, now, &format!("the {} failed: {error}", kind.name()));
        }
        match (kind, error) {
            (OperationKind::Move { to }, None) => {
                // The previous owner takes the place of a replica that becomes the owner.
                let swaps = volume.active_replicas().any(|(replica, _)| *replica == to);
                let previous = if swaps { ReplicaState::InSync } else { ReplicaState::Former };
                volume.last_move = Some(operation);
                change_owner(state, &id, &to, previous);
            }
            (OperationKind::Move { to }, Some(_)) => {
                volume.replicas.entry(to).or_insert(Replica::new(ReplicaState::Former, added));
            }
            (OperationKind::Convert, None) => volume.format = VolumeFormat::Btrfs,
            (OperationKind::Convert, Some(_)) => volume.abandon_replication(),
            (OperationKind::Rollback { .. }, None) => {
                volume.state.apply(ItemEvent::Release);
                let item = DataItem::Volume(volume.name.clone());
                items::record_restored(state, &item, None);
            }
            (
                OperationKind::Rollback { .. } | OperationKind::Failover | OperationKind::Pause,
                _,
            ) => {}
        }
    }
}

/// Starts a new epoch in which `to` is the owner, and the previous owner is a replica in the state
/// `previous`.
fn change_owner(state: &mut State, id: &VolumeId, to: &AgentId, previous: ReplicaState) {
    let Some(volume) = state.volumes.get_mut(id) else { return };
    if let Some(owner) = volume.node.replace(to.clone()) {
        volume.replicas.insert(owner, Replica::new(previous, state.applied_index));
    }
    // The new owner has whatever the previous one may have forgotten.
    if volume.replicas.remove(to).is_some_and(|replica| replica.uncompared.is_some())
        && volume.state.is_reverted()
    {
        volume.replicas.values_mut().for_each(|replica| replica.uncompared = None);
    }
    volume.epoch += 1;
    volume.state.apply(ItemEvent::Promote);
    old_levels::follow_owner(state, id, to);
}

/// Ends the tasks that mount a volume without waiting for their agent, which kills them when it
/// receives its next assignments.
pub(super) fn evict(state: &mut State, id: &VolumeId, reason: &str) -> Vec<Event> {
    let (mut statuses, mut job_runs) = (Vec::new(), Vec::new());
    for (instance, task) in state.tasks_mounting(id) {
        if instance.owner.is_app() {
            statuses.push(TaskStatus {
                message: reason.into(),
                restarts: task.restarts,
                ..TaskStatus::new(
                    task.id.clone(),
                    task.last_sequence.saturating_add(1),
                    TaskState::Killed,
                )
            })
        } else {
            job_runs.push(instance.id.clone())
        }
    }
    let mut events = status::record(state, &statuses);
    job_runs.iter().for_each(|run| super::instances::lose(state, run, &mut events));
    events
}

/// Takes a volume from its owner without the owner's cooperation.
fn seize(state: &mut State, id: &VolumeId, to: &AgentId, reason: &str) -> Vec<Event> {
    let operation = state.volumes.get(id).and_then(|volume| volume.operation.as_ref());
    if let Some(VolumeOperation { id: operation, kind, .. }) = operation.cloned() {
        end(state, operation, (!kind.is_failover()).then_some("the volume changed its owner"));
    }
    let events = evict(state, id, reason);
    change_owner(state, id, to, ReplicaState::Former);
    events
}

/// Fails a volume over, with those volumes of its group that also have a complete copy on `to`.
pub(super) fn fail_over(
    state: &mut State,
    id: &VolumeId,
    epoch: u64,
    to: &AgentId,
    unreachable_since: Option<Time>,
) -> Outcome {
    let volume = state.existing_volume(id)?;
    let since = volume.node.as_ref().and_then(|owner| state.unreachable_since.get(owner));
    if volume.epoch != epoch || unreachable_since.is_some_and(|expected| since != Some(&expected)) {
        return Err(VolumeRejection::Outdated);
    }
    let has_copy = |id: &VolumeId| {
        let replica = state.volumes.get(id).and_then(|volume| volume.replica_state(to));
        replica.is_some_and(ReplicaState::is_complete)
    };
    if !has_copy(id) {
        let (name, node) = (volume.name.clone(), state.agent_name(to));
        return Err(VolumeRejection::NoCopy { name, node });
    }
    let group = state.moves_with(id).into_iter().filter(|id| has_copy(id));
    let group: Vec<VolumeId> = group.cloned().collect();
    let reason = format!("its volume failed over to {}", state.agent_name(to));
    let mut events = Vec::from_iter(group.iter().flat_map(|id| seize(state, id, to, &reason)));
    if state.follows(replay::NODE_LOSS) {
        events.extend(
            group
                .into_iter()
                .map(|volume_id| Event::VolumeFailedOver { volume_id, to: to.clone() }),
        );
    }
    Ok(events)
}

pub(super) fn adopt(state: &mut State, id: &VolumeId, epoch: u64, found: &FoundVolume) -> Outcome {
    if state.existing_volume(id)?.epoch != epoch || !state.agents.contains_key(&found.agent_id) {
        return Err(VolumeRejection::Outdated);
    }
    let reason = format!("its volume was found on {}", state.agent_name(&found.agent_id));
    let events = seize(state, id, &found.agent_id, &reason);
    if let Some(volume) = state.volumes.get_mut(id) {
        volume.take_over(&found.agent_id, &found.data);
        let is_member =
            |agent_id: &AgentId| state.nodes.keys().any(|node| node.as_str() == agent_id.as_str());
        volume.replicas.retain(|agent_id, _| is_member(agent_id));
    }
    Ok(events)
}

/// Handles the removal of a node. Each of its volumes fails over if it has a complete copy. A named
/// volume without one starts empty at its next use.
pub(super) fn leave_node(state: &mut State, agent_id: &AgentId) -> Vec<Event> {
    let mut events = Vec::new();
    let held = state
        .volumes
        .iter()
        .filter(|(_, volume)| volume.holders().any(|holder| holder == agent_id));
    for id in held.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
        let Some(volume) = state.volumes.get(&id).cloned() else { continue };
        let is_owner = volume.node.as_ref() == Some(agent_id);
        if let Some(operation) = &volume.operation
            && (is_owner || volume.moving_to() == Some(agent_id))
        {
            end(state, operation.id, Some("a node was removed"));
        }
        let complete = volume.replicas.iter().filter(|(_, replica)| replica.state.is_complete());
        let best = complete.min_by_key(|(id, replica)| {
            (replica.state != ReplicaState::InSync, !state.is_reachable(id))
        });
        match best.filter(|_| is_owner) {
            Some((to, _)) => {
                events.extend(fail_over(state, &id, volume.epoch, to, None).unwrap_or_default());
            }
            None if is_owner && volume.instance_of.is_none() => {
                // Other nodes may hold its only snapshots, which they keep as orphaned data.
                state.volumes.remove(&id);
                let mut empty = volume;
                empty.reset();
                let id = VolumeId::named(&empty.name, state.now, state.applied_index);
                state.volumes.insert(id, empty);
            }
            None => {}
        }
    }
    for volume in state.volumes.values_mut() {
        volume.replicas.remove(agent_id);
    }
    events
}
