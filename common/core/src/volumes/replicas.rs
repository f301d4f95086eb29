//! Keeps each volume's set of replicas at the desired size, and records their states.

use super::{Observations, fault_of, report_of};
use crate::command::VolumeChange;
use crate::model::{
    Agent, AgentId, ReplicaState, State, VolumeFault, VolumeFormat, VolumeId, VolumeRecord,
    VolumeReports, VolumeUser, newest_scheduled,
};
use crate::scheduler::{AgentFit, free_resources, storage_conflict};
use std::collections::BTreeSet;

/// How long a replica may be unreachable before another node takes its place, in milliseconds.
const REPLACE_AFTER_MS: u64 = 10 * 60_000;
/// The same for a replica whose node keeps reporting a fault.
const REPLACE_FAILING_AFTER_MS: u64 = 60_000;

pub(super) fn set(
    id: &VolumeId,
    volume: &VolumeRecord,
    agent_id: &AgentId,
    state: Option<ReplicaState>,
) -> VolumeChange {
    let (id, agent_id) = (id.clone(), agent_id.clone());
    VolumeChange::SetReplica { id, epoch: volume.epoch, agent_id, state }
}

/// Returns the changes of replica states that the reports show.
pub(super) fn state_changes(
    id: &VolumeId,
    volume: &VolumeRecord,
    reports: &VolumeReports,
) -> Vec<VolumeChange> {
    let mut changes = Vec::new();
    for (agent_id, replica) in &volume.replicas {
        let own = volume.report_from(reports, agent_id, id);
        let has_copy = own.map(|report| newest_scheduled(&report.snapshots).is_some());
        // A replica does not fall behind an owner that cannot write.
        let is_writable = volume
            .owner_report(reports, id)
            .is_some_and(|owner| owner.fault != Some(VolumeFault::Unusable));
        let sent = volume.replica_report(reports, id, agent_id).filter(|_| is_writable);
        let next = match (replica.state, has_copy, sent.and_then(|sent| sent.in_sync)) {
            (ReplicaState::Former, ..) if volume.moving_to() == Some(agent_id) => continue,
            (ReplicaState::Former, ..) if own.is_some_and(|report| report.data.is_none()) => None,
            (ReplicaState::Former, ..) => continue,
            _ if fault_of(reports, agent_id, id).is_some() => Some(ReplicaState::Seeding),
            (_, Some(false), _) => Some(ReplicaState::Seeding),
            (_, Some(true), Some(true)) => Some(ReplicaState::InSync),
            (ReplicaState::InSync, _, Some(false)) => Some(ReplicaState::Stale),
            (ReplicaState::InSync, _, None) if own.is_some_and(|report| report.is_reverted) => {
                Some(ReplicaState::Stale)
            }
            _ => continue,
        };
        if next != Some(replica.state) {
            changes.push(set(id, volume, agent_id, next));
        }
    }
    changes
}

/// Records the earlier owners that were removed and have joined again, so that their data becomes a diverged
/// snapshot. As orphaned data, it would have the ID of the live volume.
pub(super) fn returned_owners(
    state: &State,
    id: &VolumeId,
    volume: &VolumeRecord,
    reports: &VolumeReports,
) -> Vec<VolumeChange> {
    let has_returned = |agent_id: &&AgentId| {
        let data = report_of(reports, agent_id, id).and_then(|report| report.data);
        data.is_some_and(|data| data.primary && data.epoch < volume.epoch)
            && volume.holders().all(|holder| holder != *agent_id)
            && !state.is_released(agent_id, id)
    };
    state
        .agents
        .keys()
        .filter(has_returned)
        .map(|agent_id| set(id, volume, agent_id, Some(ReplicaState::Former)))
        .collect()
}

/// Returns the next replica to add or retire.
pub(super) fn membership_change(
    state: &State,
    id: &VolumeId,
    volume: &VolumeRecord,
    seen: &Observations<'_>,
) -> Option<VolumeChange> {
    if volume.format != VolumeFormat::Btrfs || !state.is_reachable(volume.node.as_ref()?) {
        return None;
    }
    let is_lost = |agent_id: &AgentId| {
        let since = state.unreachable_since.get(agent_id);
        since.is_some_and(|since| seen.now.since_ms(*since) >= REPLACE_AFTER_MS)
            || seen.failing_for(id, agent_id).is_some_and(|ms| ms >= REPLACE_FAILING_AFTER_MS)
    };
    let (active, desired) = (volume.active_replicas().count(), volume.desired_replicas());
    let usable = || volume.active_replicas().filter(|(agent_id, _)| !is_lost(agent_id));
    if usable().count() < desired {
        let agent_id = new_replica(state, id, volume, seen.reports)?;
        return Some(set(id, volume, agent_id, Some(ReplicaState::Seeding)));
    }
    let standbys = standbys(state, id, volume);
    let is_standby = |agent_id: &AgentId| standbys.contains(agent_id);
    let on_standbys: Vec<_> = usable()
        .filter(|(agent_id, _)| is_standby(agent_id))
        .map(|(_, replica)| replica.state)
        .collect();
    if on_standbys.is_empty()
        && !standbys.is_empty()
        && volume.operation.is_none()
        && let Some(agent_id) =
            new_replica(state, id, volume, seen.reports).filter(|it| is_standby(it))
    {
        return Some(set(id, volume, agent_id, Some(ReplicaState::Seeding)));
    }
    if !on_standbys.is_empty() && !on_standbys.contains(&ReplicaState::InSync) {
        return None;
    }
    // A surplus replica is retired only when enough others are in sync.
    let in_sync = usable().filter(|(_, replica)| replica.state == ReplicaState::InSync).count();
    let worst = volume.active_replicas().max_by_key(|(agent_id, replica)| {
        (
            is_lost(agent_id),
            replica.state != ReplicaState::InSync,
            !is_standby(agent_id),
            replica.added,
        )
    });
    let (agent_id, _) = worst.filter(|_| active > desired && in_sync >= desired)?;
    Some(set(id, volume, agent_id, Some(ReplicaState::Former)))
}

/// Returns the nodes to which a volume could fail over automatically if they had a copy. Of the volumes that are
/// mounted together, each follows those before it, so that they do not chase each other.
fn standbys<'a>(state: &'a State, id: &VolumeId, volume: &VolumeRecord) -> BTreeSet<&'a AgentId> {
    if volume.failover_after_ms().is_none() || volume.desired_replicas() == 0 {
        return BTreeSet::new();
    }
    let (group, users) = state.volume_group([id]);
    let earlier: Vec<_> = group
        .into_iter()
        .filter(|other| *other < id)
        .filter_map(|id| state.volumes.get(id))
        .collect();
    let suitable = state.agents.values().filter(|agent| {
        earlier.iter().all(|other| other.active_replicas().any(|(node, _)| *node == agent.id))
            && can_run(state, agent, &users)
    });
    suitable.map(|agent| &agent.id).collect()
}

fn can_run(state: &State, agent: &Agent, users: &[VolumeUser<'_>]) -> bool {
    let mut fit = AgentFit::of(state, &agent.id);
    users.iter().all(|user| fit.first_violation(user.app, &agent.name).is_none())
}

/// Chooses a node for a new replica. It prefers nodes on which the volume's apps can run, then
/// those that hold copies of the volumes mounted with it, then those with the most free disk space.
fn new_replica<'a>(
    state: &'a State,
    id: &VolumeId,
    volume: &VolumeRecord,
    reports: &VolumeReports,
) -> Option<&'a AgentId> {
    let is_free = |agent_id: &AgentId| {
        volume.node.as_ref() != Some(agent_id)
            && volume.replica_state(agent_id).is_none_or(|copy| copy == ReplicaState::Former)
            && !state.is_draining(agent_id)
            && !state.is_restricted(agent_id)
            && fault_of(reports, agent_id, id) != Some(VolumeFault::Unusable)
    };
    let mut candidates: Vec<_> =
        state.agents.values().filter(|agent| agent.reachable && is_free(&agent.id)).collect();
    if candidates.is_empty() {
        return None;
    }
    let free = free_resources(state);
    let free_bytes = |agent_id: &AgentId| free.get(agent_id).map_or(0, |free| free.disk_bytes);
    candidates.retain(|agent| {
        let is_reserved = volume.holders().any(|holder| *holder == agent.id);
        let need_bytes = if is_reserved { 0 } else { volume.reserved_bytes() };
        storage_conflict(agent, true, need_bytes, || free_bytes(&agent.id)).is_none()
    });
    let (group, users) = state.volume_group([id]);
    let standbys = standbys(state, id, volume);
    let best = candidates.into_iter().max_by_key(|agent| {
        let suits = (standbys.contains(&agent.id), can_run(state, agent, &users));
        let records = group.iter().filter_map(|id| state.volumes.get(id));
        let copies = records.filter(|volume| volume.replicas.contains_key(&agent.id)).count();
        // A node with snapshots of the volume as a directory cannot hold a copy until they are removed.
        let data = report_of(reports, &agent.id, id).and_then(|report| report.data);
        let is_ready = data.is_none_or(|data| data.format == VolumeFormat::Btrfs);
        (is_ready, suits, copies, free_bytes(&agent.id))
    });
    best.map(|agent| &agent.id)
}
