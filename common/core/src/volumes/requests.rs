//! The leader's decisions about users' requests for volumes.

use super::{copies, report_of, substitutes};
use crate::command::{FoundVolume, VolumeChange};
use crate::model::{
    AgentId, OperationKind, SnapshotId, State, VolumeId, VolumeOperation, VolumeRecord,
    VolumeReports,
};

/// Returns the change that makes the copy on `node`, or else the best copy, the primary.
///
/// # Errors
/// There is no such copy, or the user must choose or confirm.
pub fn manual_failover(
    state: &State,
    reports: &VolumeReports,
    (id, volume): (&VolumeId, &VolumeRecord),
    node: Option<&AgentId>,
    force: bool,
) -> Result<VolumeChange, String> {
    // The user chooses the older data, for example because the newer copy is gone.
    if let Some(owner) = node.filter(|_| volume.state.is_reverted() && volume.node.as_ref() == node)
        && let Some(data) = report_of(reports, owner, id).and_then(|report| report.data)
    {
        let found = FoundVolume { agent_id: owner.clone(), data };
        return Ok(VolumeChange::Adopt { id: id.clone(), epoch: volume.epoch, found });
    }
    let all = match node {
        Some(_) => copies(reports, id, volume.node.as_ref()),
        None => substitutes(reports, id, volume),
    };
    let mut all = all.into_iter();
    let copy = all.find(|copy| node.is_none_or(|node| node == copy.agent_id));
    let copy = copy.ok_or_else(|| {
        let place = node.map_or("any connected node".into(), |node| state.agent_name(node));
        format!("volume '{}' has no complete copy on {place}", volume.name)
    })?;
    let host = state.agent_name(copy.agent_id);
    if copy.is_corrupt && node.is_none() {
        return Err(format!(
            "the only copy, on {host}, is corrupt. To use it anyway, choose {host} as the node"
        ));
    }
    if let Some(absent) =
        copy.better_absent_replica(state, id, volume, reports).filter(|_| node.is_none())
    {
        let absent = state.agent_name(absent);
        return Err(format!(
            "{absent} has a newer copy, but is not connected. Wait for it, or choose {host} as the node"
        ));
    }
    match volume.silent_owner(state, reports, id).filter(|_| !force) {
        Some(owner) => Err(format!(
            "{} is unreachable and may still be writing to the volume. Make sure that it is \
             off, then force the failover",
            state.agent_name(owner)
        )),
        None => Ok(copy.promotion(id, volume)),
    }
}

/// Returns a connected node that holds a snapshot, preferably the owner or an intact copy.
pub fn snapshot_holder<'a>(
    reports: &'a VolumeReports,
    (id, volume): (&VolumeId, &VolumeRecord),
    snapshot: SnapshotId,
) -> Option<&'a AgentId> {
    let holders = reports.keys().filter_map(|node| {
        let report = report_of(reports, node, id)?;
        let rank = (volume.node.as_ref() != Some(node), report.fault.is_some());
        report.snapshots.iter().any(|other| other.id == snapshot).then_some((rank, node))
    });
    holders.min().map(|(_, node)| node)
}

impl VolumeOperation {
    /// Once the tasks of a rollback are stopping, the owner may already have replaced the data.
    pub fn can_be_cancelled(&self) -> bool {
        match self.kind {
            OperationKind::Failover => false,
            OperationKind::Rollback { .. } => !self.stops_tasks,
            OperationKind::Move { .. } | OperationKind::Convert | OperationKind::Pause => true,
        }
    }
}

/// Returns the nodes that grow their copies now. The others follow their assignments later.
///
/// The owner comes last, so that its tasks never get more space than the replicas have.
///
/// # Errors
/// Returns a node, and the reason why its copy cannot grow.
pub fn nodes_to_grow(
    state: &State,
    reports: &VolumeReports,
    (id, volume): (&VolumeId, &VolumeRecord),
) -> Result<Vec<AgentId>, (AgentId, String)> {
    if let Some(owner) =
        volume.silent_owner(state, reports, id).filter(|owner| state.is_reachable(owner))
    {
        return Err((owner.clone(), "the node is not connected. Try again later".into()));
    }
    let mut nodes = Vec::new();
    for node in volume.active_replicas().map(|(node, _)| node).chain(&volume.node) {
        let report = volume.report_from(reports, node, id).filter(|report| report.data.is_some());
        if report.is_some() {
            nodes.push(node.clone());
        }
    }
    Ok(nodes)
}
