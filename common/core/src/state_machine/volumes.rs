//! Creates, changes and removes volumes, and attaches them to tasks.

use super::{instances, old_levels, retention, volume_owners};
use crate::command::{NewVolume, VolumeChange, VolumeRejection};
use crate::event::Event;
use crate::model::{
    AgentId, App, FAILOVER_VOTERS_MIN, GroupId, InstanceId, ItemEvent, ItemState, LABEL_PROJECT,
    NodeRole, OperationKind, Replica, ReplicaState, Replication, Reservation, State, Task,
    VOLUMES_MAX, VolumeFormat, VolumeId, VolumeOperation, VolumeRecord,
};
use crate::replay;
use crate::volumes::check_storage;
use std::sync::Arc;

type Outcome = Result<Vec<Event>, VolumeRejection>;

pub(super) fn change(state: &mut State, change: &VolumeChange) -> Outcome {
    match change {
        VolumeChange::Create(new) => create(state, new)?,
        VolumeChange::Update { id, size_bytes, replication } => {
            let updated = updated(state, state.existing_volume(id)?, *size_bytes, *replication)?;
            state.volumes.insert(id.clone(), updated);
        }
        VolumeChange::Remove { id, force } => return remove(state, id, *force),
        VolumeChange::Begin { id, kind } => volume_owners::begin(state, id, kind)?,
        VolumeChange::StopTasks { operation } => {
            return Ok(volume_owners::stop_tasks(state, *operation));
        }
        VolumeChange::PauseApps { apps } => return Ok(volume_owners::pause_apps(state, apps)),
        VolumeChange::End { operation, error } => {
            volume_owners::end(state, *operation, error.as_deref());
        }
        VolumeChange::Provisioned { id } => {
            state.volumes.update(id, |volume| {
                volume.state.apply(ItemEvent::Provision);
                volume.seed = None;
            });
        }
        VolumeChange::SetReplica { id, epoch, agent_id, state: replica } => {
            set_replica(state, id, *epoch, agent_id, *replica);
        }
        VolumeChange::Failover { id, epoch, to, unreachable_since } => {
            return volume_owners::fail_over(state, id, *epoch, to, *unreachable_since);
        }
        VolumeChange::Adopt { id, epoch, found } => {
            return volume_owners::adopt(state, id, *epoch, found);
        }
        VolumeChange::FenceReverted { id, epoch } => {
            check_epoch(state, id, *epoch)?;
            state.volumes.update(id, |volume| volume.state.apply(ItemEvent::Revert));
            return Ok(volume_owners::evict(state, id, "its volume went back in time"));
        }
        VolumeChange::AwaitRestore { id, epoch } => {
            check_epoch(state, id, *epoch)?;
            state.volumes.update(id, |volume| volume.state.apply(ItemEvent::Lose));
            return Ok(volume_owners::evict(state, id, "its volume is being restored"));
        }
        VolumeChange::SetGrowth { id, grows } => {
            state.volumes.update(id, |volume| volume.grows = *grows);
        }
        VolumeChange::SetUncompared { id, agent_id, snapshot } => {
            state.volumes.update(id, |volume| {
                volume
                    .replicas
                    .entry(agent_id.clone())
                    .and_modify(|replica| replica.uncompared = *snapshot);
            });
        }
        VolumeChange::Evacuate { agent_id } => {
            state.draining.entry(agent_id.clone()).and_modify(|drain| drain.moves_volumes = true);
        }
    }
    Ok(Vec::new())
}

fn check_epoch(state: &State, id: &VolumeId, epoch: u64) -> Result<(), VolumeRejection> {
    (state.existing_volume(id)?.epoch == epoch).then_some(()).ok_or(VolumeRejection::Outdated)
}

/// Checks a change without applying it.
///
/// # Errors
/// The change would be rejected.
pub fn check_volume_change(state: &State, proposed: &VolumeChange) -> Result<(), VolumeRejection> {
    change(&mut state.clone(), proposed).map(drop)
}

fn create(state: &mut State, new: &NewVolume) -> Result<(), VolumeRejection> {
    if state.volume_named(&new.name).is_some() {
        return Err(VolumeRejection::Exists(new.name.clone()));
    }
    if state.volumes.len() >= VOLUMES_MAX as usize {
        return Err(VolumeRejection::Full { max: VOLUMES_MAX });
    }
    let empty = VolumeRecord::new(new.name.clone(), new.scope.clone(), state.now);
    let (id, base) = match &new.from {
        None => {
            let id = VolumeId::named(&new.name, state.now, state.applied_index);
            let state = if new.awaits_data { ItemState::Lost } else { ItemState::New };
            (id, VolumeRecord { seed: new.seed.clone(), state, ..empty })
        }
        Some((id, None)) => {
            let existing = state.existing_volume(id)?;
            if existing.instance_of.is_none() {
                return Err(VolumeRejection::AlreadyNamed(existing.name.clone()));
            }
            let VolumeRecord { name, scope, .. } = empty;
            (id.clone(), VolumeRecord { name, scope, instance_of: None, ..existing.clone() })
        }
        Some((id, Some(found))) => {
            let is_released = state.released_copies().any(|(_, released, _)| released == id);
            if is_released || state.volumes.contains_key(id) {
                return Err(VolumeRejection::Outdated);
            }
            let mut volume = empty;
            volume.take_over(&found.agent_id, &found.data);
            (id.clone(), volume)
        }
    };
    let size_bytes = if new.size_bytes > 0 { new.size_bytes } else { base.size_bytes };
    let mut volume = updated(state, &base, size_bytes, new.replication.or(base.replication))?;
    if let Some(node) = new.node.as_ref().filter(|_| volume.node.is_none()) {
        check_storage(state, &volume, node, volume.reserved_bytes())?;
        volume.node = Some(node.clone());
    }
    volume.labels.clone_from(&new.labels);
    state.volumes.insert(id, volume);
    Ok(())
}

/// Returns a volume with a new size and replication. Replicating a directory starts its conversion.
fn updated(
    state: &State,
    current: &VolumeRecord,
    size_bytes: u64,
    replication: Option<Replication>,
) -> Result<VolumeRecord, VolumeRejection> {
    let mut volume = VolumeRecord { size_bytes, replication, failure: None, ..current.clone() };
    if volume.needs_btrfs() && size_bytes == 0 {
        return Err(VolumeRejection::SizeMissing(volume.name));
    }
    if current.format == VolumeFormat::Btrfs && size_bytes < current.size_bytes {
        return Err(VolumeRejection::Shrinks(volume.name));
    }
    let added_bytes = volume.reserved_bytes().saturating_sub(current.reserved_bytes());
    if added_bytes > 0 || volume.needs_btrfs() != current.needs_btrfs() {
        current.check_idle()?;
        for agent_id in volume.holders() {
            check_storage(state, &volume, agent_id, added_bytes)?;
        }
    }
    if volume.node.is_none() && replication.is_some() {
        volume.format = VolumeFormat::Btrfs;
    } else if volume.needs_btrfs() && !current.needs_btrfs() {
        let (id, kind) = (state.applied_index, OperationKind::Convert);
        volume.operation = Some(VolumeOperation { id, kind, stops_tasks: false });
    }
    Ok(volume)
}

fn remove(state: &mut State, id: &VolumeId, force: bool) -> Outcome {
    let volume = state.existing_volume(id)?.clone();
    let users = state.apps_by_volume().remove(id).unwrap_or_default();
    let is_used = !users.is_empty();
    if is_used && !force {
        let users = users.into_iter().cloned().collect();
        return Err(VolumeRejection::InUse { name: volume.name, users });
    }
    if let Some(operation) = &volume.operation {
        volume_owners::end(state, operation.id, Some("a volume was removed"));
    }
    let mut events = volume_owners::evict(state, id, "its volume was removed");
    // A converted volume is still in its instance's reservation, whose other volumes must stay.
    if volume.instance_of.is_none() {
        state.volumes.update(id, |volume| volume.retention = None);
        for reservation in
            old_levels::reservations_mut(state).filter(|reservation| reservation.volumes.len() > 1)
        {
            reservation.volumes.retain(|volume| volume.id != *id);
        }
    }
    let holds = |other: &Option<Reservation>| {
        other.as_ref().is_some_and(|reservation| reservation.holds(id))
    };
    let holder = state.instances.values().find(|instance| holds(&instance.reservation));
    let holder = holder.map(|instance| instance.id.clone()).or_else(|| retention::owner(state, id));
    events.extend(instances::wipe(state, holder.as_slice()));
    retention::release_record(state, id);
    if is_used && volume.instance_of.is_none() {
        let mut empty = VolumeRecord { state: ItemState::New, backed_up_at: None, ..volume };
        empty.reset();
        state.volumes.insert(VolumeId::named(&empty.name, state.now, state.applied_index), empty);
    }
    Ok(events)
}

fn set_replica(
    state: &mut State,
    id: &VolumeId,
    epoch: u64,
    agent_id: &AgentId,
    replica: Option<ReplicaState>,
) {
    let is_known = state.agents.contains_key(agent_id);
    let applies = |volume: &&mut VolumeRecord| {
        volume.epoch == epoch && volume.node.as_ref() != Some(agent_id)
    };
    let Some(volume) = state.volumes.get_mut(id).filter(applies) else { return };
    let Some(new_state) = replica.filter(|_| is_known) else {
        volume.replicas.remove(agent_id);
        return;
    };
    let current = volume.replicas.get(agent_id).filter(|_| new_state != ReplicaState::Seeding);
    let added = current.map_or(state.applied_index, |current| current.added);
    let uncompared = volume.replicas.get(agent_id).and_then(|current| current.uncompared);
    volume.replicas.insert(agent_id.clone(), Replica { state: new_state, added, uncompared });
}

/// Creates the named volumes that definitions use for the first time, and applies their replication
/// labels.
pub(super) fn follow(state: &mut State, definitions: &[Arc<App>]) {
    if !state.follows(replay::VOLUMES) {
        return;
    }
    for app in definitions.iter().filter(|app| app.has_local_data()) {
        create_missing(state, app);
        let Some(replication) = app.policy().replication() else { continue };
        let is_own = |volume: &VolumeRecord| volume.instance_of.as_ref() == Some(&app.id);
        let own = state.volumes.iter().filter(|(_, volume)| is_own(volume)).map(|(id, _)| (id, 0));
        let named = app.named_mounts().filter_map(|mount| {
            state.volume_named(mount.name).map(|(id, _)| (id, mount.size_bytes))
        });
        let sizes: Vec<_> = own.chain(named).map(|(id, bytes)| (id.clone(), bytes)).collect();
        for (id, size_bytes) in sizes {
            update_or_record_failure(state, &id, size_bytes, Some(replication));
        }
    }
}

fn create_missing(state: &mut State, app: &App) {
    for mount in app.named_mounts() {
        if state.volume_named(mount.name).is_some() {
            continue;
        }
        let group = GroupId::parent_of(app.id.as_str()).filter(|group| !group.is_root());
        let scope = group.map_or_else(|| app.id.to_string(), |group| group.to_string());
        let mut volume = VolumeRecord::new(mount.name.into(), scope, state.now);
        volume.size_bytes = mount.size_bytes;
        let project = app.labels.get_key_value(LABEL_PROJECT);
        volume.labels.extend(project.map(|(key, value)| (key.clone(), value.clone())));
        state.volumes.insert(VolumeId::named(mount.name, state.now, state.applied_index), volume);
    }
}

/// Applies settings from an app's definition, which never shrink a volume or end its replication.
fn update_or_record_failure(
    state: &mut State,
    id: &VolumeId,
    size_bytes: u64,
    replication: Option<Replication>,
) {
    let Some(current) = state.volumes.get(id) else { return };
    let settings = (size_bytes.max(current.size_bytes), replication.or(current.replication));
    if settings == (current.size_bytes, current.replication) {
        return;
    }
    let volume = updated(state, current, settings.0, settings.1).unwrap_or_else(|error| {
        let mut unchanged = current.clone();
        unchanged.record_failure(state.applied_index, state.now, &error.to_string());
        if replication.is_some() && current.replication.is_none() {
            unchanged.abandon_replication();
        }
        unchanged
    });
    state.volumes.insert(id.clone(), volume);
}

/// Binds the volumes of an instance to the agent of its new task, and records them in the task.
pub(super) fn attach(
    state: &mut State,
    instance_id: &InstanceId,
    reservation: Option<&Reservation>,
    task: &mut Task,
) {
    let app = state.instances.get(instance_id).and_then(|instance| state.app_to_place(instance));
    let has_volumes = |app: &&App| state.follows(replay::VOLUMES) && app.has_local_data();
    let Some(app) = app.filter(has_volumes).cloned() else { return };
    create_missing(state, &app);
    let replication = app.policy().replication();
    for id in reservation
        .map(|reservation| state.record_reservation(&app.id, reservation, &task.agent_id))
        .unwrap_or_default()
    {
        let Some(plain) = state.volumes.get(&id).filter(|_| replication.is_some()) else {
            continue;
        };
        let mut volume = VolumeRecord { format: VolumeFormat::Btrfs, replication, ..plain.clone() };
        // An instance that gains a volume stays on its node, even if that node lacks btrfs.
        if let Err(error) = check_storage(state, &volume, &task.agent_id, 0) {
            volume = plain.clone();
            volume.record_failure(state.applied_index, state.now, &error.to_string());
            volume.abandon_replication();
        }
        state.volumes.insert(id, volume);
    }
    for volume in reservation.iter().flat_map(|reservation| &reservation.volumes) {
        update_or_record_failure(state, &volume.id, volume.size_bytes, None);
    }
    for id in state.named_volumes_of(&app).into_iter().cloned().collect::<Vec<_>>() {
        if let Some(volume) = state.volumes.get_mut(&id) {
            volume.node.get_or_insert_with(|| task.agent_id.clone());
            task.volumes.insert(volume.name.clone(), id);
        }
    }
    // With fewer masters nothing fails over, so a lease only stops the task needlessly.
    let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
    if masters.count() >= FAILOVER_VOTERS_MIN {
        let ids = reservation.into_iter().flat_map(Reservation::volume_ids);
        let volumes = ids.chain(task.volumes.values()).filter_map(|id| state.volumes.get(id));
        task.fenced_after_ms = volumes.filter_map(VolumeRecord::failover_after_ms).min();
    }
}

/// Forgets the pending files of the volumes of a task that has started, because its agent has applied them.
pub(super) fn record_files_applied(state: &mut State, task: &Task) {
    for id in task.volumes.values() {
        let pending = state.volumes.get(id).and_then(|volume| volume.pending_files.as_ref());
        if pending.is_some_and(|files| files.since < task.staged_at) {
            state.volumes.update(id, |volume| volume.pending_files = None);
        }
    }
}
