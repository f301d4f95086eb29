//! Acts on owners whose disks may have gone back in time (docs/internals/volumes.md, "Reverted disks").

use super::report_of;
use crate::command::VolumeChange;
use crate::model::{AgentId, ItemEvent, VolumeId, VolumeRecord, VolumeReports};

pub(super) fn changes(
    id: &VolumeId,
    volume: &VolumeRecord,
    reports: &VolumeReports,
) -> Vec<VolumeChange> {
    let mut changes = Vec::new();
    let is_reverted = volume.owner_report(reports, id).is_some_and(|report| report.is_reverted);
    if is_reverted && volume.state.after(ItemEvent::Revert) != volume.state {
        changes.push(VolumeChange::FenceReverted { id: id.clone(), epoch: volume.epoch });
    }
    for (agent_id, replica) in &volume.replicas {
        let Some(sent) = volume.replica_report(reports, id, agent_id) else { continue };
        let snapshot = match replica.uncompared {
            // The replica compares for itself before it accepts a snapshot of a later epoch.
            Some(last) if last.epoch < volume.epoch && !sent.has_newest => continue,
            // The owner is about to reach a replica that is connected.
            None if !is_reverted && report_of(reports, agent_id, id).is_some() => continue,
            _ => sent.uncompared,
        };
        if snapshot != replica.uncompared {
            changes.push(VolumeChange::SetUncompared {
                id: id.clone(),
                agent_id: agent_id.clone(),
                snapshot,
            });
        }
    }
    changes
}

impl VolumeRecord {
    /// Whether a node has only the data of a reverted owner, while another replica may have the newer data.
    pub(crate) fn has_reverted_copy(&self, agent_id: &AgentId) -> bool {
        let mut newer =
            self.replicas.iter().filter(|(_, replica)| replica.uncompared.is_some()).peekable();
        self.state.is_reverted()
            && newer.peek().is_some()
            && newer.all(|(node, _)| node != agent_id)
    }
}
