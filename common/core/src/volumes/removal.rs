//! Decides whether a node can be removed without losing data, and which copies replace its own.

use super::{Evacuation, fault_of, rejoined_owner, report_of, substitutes};
use crate::command::VolumeChange;
use crate::model::{
    AgentId, Snapshot, SnapshotId, SnapshotKind, State, VolumeId, VolumeRecord, VolumeReports,
};

/// Why the removal of a connected node could lose data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemovalObstacle<'a> {
    /// The node owns these replicated volumes, whose other copies may lack its latest writes.
    Unmoved { volumes: Vec<&'a str> },
    /// The volume is moving off the node, or a drain has yet to move it.
    Leaving { volume: &'a str },
    /// The volume has moved off the node, and the copy is not proven equal to the original yet.
    Unproven { volume: &'a str },
    /// Only the node has this snapshot, with data that the volume lacks.
    Diverged { volume: &'a str, snapshot: SnapshotId },
}

pub fn removal_obstacle<'a>(
    state: &'a State,
    reports: &VolumeReports,
    node: &AgentId,
) -> Option<RemovalObstacle<'a>> {
    let volumes = movable(state, reports, node);
    if !volumes.is_empty() {
        return Some(RemovalObstacle::Unmoved { volumes });
    }
    state.volumes.iter().find_map(|(id, record)| {
        let volume = record.name.as_str();
        let report = report_of(reports, node, id)?;
        let is_leaving = record.moving_to().is_some() || Evacuation::of(state, id).is_some();
        if is_leaving
            && record.node.as_ref() == Some(node)
            && is_working(state, reports, id, record)
        {
            return Some(RemovalObstacle::Leaving { volume });
        }
        if record.is_comparing_on(node, report) {
            return Some(RemovalObstacle::Unproven { volume });
        }
        let snapshot = sole_diverged_snapshot(reports, node, id)?.id;
        Some(RemovalObstacle::Diverged { volume, snapshot })
    })
}

fn sole_diverged_snapshot<'a>(
    reports: &'a VolumeReports,
    node: &AgentId,
    id: &VolumeId,
) -> Option<&'a Snapshot> {
    let is_elsewhere = |snapshot: &Snapshot| {
        let others = reports.keys().filter(|other| *other != node);
        let mut copies = others.filter_map(|other| report_of(reports, other, id));
        copies.any(|copy| copy.snapshots.contains(snapshot))
    };
    let mut snapshots = report_of(reports, node, id)?.snapshots.iter();
    snapshots.find(|snapshot| snapshot.kind == SnapshotKind::Diverged && !is_elsewhere(snapshot))
}

/// Whether a volume's owner could still move it.
fn is_working(
    state: &State,
    reports: &VolumeReports,
    id: &VolumeId,
    volume: &VolumeRecord,
) -> bool {
    volume.silent_owner(state, reports, id).is_none()
        && volume.node.as_ref().is_some_and(|owner| fault_of(reports, owner, id).is_none())
}

/// Returns the names of the replicated volumes that a node should move before it is removed, because
/// their other copies may lack its latest writes.
fn movable<'a>(state: &'a State, reports: &VolumeReports, node: &AgentId) -> Vec<&'a str> {
    let movable = state.volumes.iter().filter(|(id, volume)| {
        let has_copies = (volume.state.is_provisioned()
            && volume.active_replicas().next().is_some())
            || !substitutes(reports, id, volume).is_empty();
        volume.node.as_ref() == Some(node)
            && volume.needs_btrfs()
            && has_copies
            && is_working(state, reports, id, volume)
    });
    movable.map(|(_, volume)| volume.name.as_str()).collect()
}

/// Returns the change that gives a volume to its best copy before its owner `node` is removed.
pub fn promotion_before_removal(
    state: &State,
    reports: &VolumeReports,
    node: &AgentId,
    id: &VolumeId,
) -> Option<VolumeChange> {
    let volume = state.volumes.get(id).filter(|volume| volume.node.as_ref() == Some(node))?;
    let mut copies = substitutes(reports, id, volume).into_iter();
    let copy = copies.find(|copy| !state.has_older_image_of(copy.agent_id, node))?;
    // The removal itself then promotes that replica.
    if copy.better_absent_replica(state, id, volume, reports).is_some() {
        return None;
    }
    // A disk can rejoin before its old identity counts as lost.
    let is_owners_data = rejoined_owner(reports, id, volume).is_some();
    // The old data of a plain volume on another node is no substitute for that on this one.
    (is_owners_data || volume.needs_btrfs() || !is_working(state, reports, id, volume))
        .then(|| copy.promotion(id, volume))
}
