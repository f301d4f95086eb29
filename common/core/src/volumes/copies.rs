//! Finds the complete copies of a volume on connected nodes, whatever their role in the state.

use super::report_of;
use crate::command::{FoundVolume, VolumeChange};
use crate::model::{
    AgentId, ReplicaState, Snapshot, State, StoredVolume, VolumeFault, VolumeFormat, VolumeId,
    VolumeRecord, VolumeReport, VolumeReports, newest_copy,
};

/// A copy that can become the primary.
#[derive(Clone, Copy, Debug)]
pub struct VolumeCopy<'a> {
    pub agent_id: &'a AgentId,
    pub data: StoredVolume,
    /// `None` for live data.
    pub snapshot: Option<Snapshot>,
    pub is_corrupt: bool,
}

impl VolumeCopy<'_> {
    pub fn found(&self) -> FoundVolume {
        FoundVolume { agent_id: self.agent_id.clone(), data: self.data }
    }

    /// Whether this is the data to which the volume's tasks have written last.
    fn is_current(&self, volume: &VolumeRecord) -> bool {
        self.data.primary && self.data.epoch == volume.epoch
    }

    /// Returns a replica that is not connected, but has newer data according to the state.
    pub fn better_absent_replica<'a>(
        &self,
        state: &State,
        id: &VolumeId,
        volume: &'a VolumeRecord,
        reports: &VolumeReports,
    ) -> Option<&'a AgentId> {
        if self.is_current(volume) && !self.is_corrupt {
            return None;
        }
        let rank = |node: &AgentId| match volume.replica_state(node) {
            Some(ReplicaState::InSync) => 2,
            Some(ReplicaState::Stale) => 1,
            _ => 0,
        };
        let absent = volume.replicas.keys().filter(|node| report_of(reports, node, id).is_none());
        // A node with a new identity holds the very copy that its old entry lists.
        let absent =
            absent.filter(|node| state.agent_name(node) != state.agent_name(self.agent_id));
        absent.max_by_key(|node| rank(node)).filter(|node| rank(node) > rank(self.agent_id))
    }

    /// Returns the change that makes this copy the primary, without waiting for the current owner.
    pub fn promotion(&self, id: &VolumeId, volume: &VolumeRecord) -> VolumeChange {
        let (id, epoch) = (id.clone(), volume.epoch);
        if volume.replica_state(self.agent_id).is_some_and(ReplicaState::is_complete) {
            VolumeChange::Failover { id, epoch, to: self.agent_id.clone(), unreachable_since: None }
        } else {
            VolumeChange::Adopt { id, epoch, found: self.found() }
        }
    }
}

/// Returns the copies on nodes other than `except`: intact ones first, and among those the newest.
pub fn copies<'a>(
    reports: &'a VolumeReports,
    id: &VolumeId,
    except: Option<&AgentId>,
) -> Vec<VolumeCopy<'a>> {
    let others = reports.keys().filter(|agent_id| Some(*agent_id) != except);
    let found = others.filter_map(|agent_id| {
        let report = report_of(reports, agent_id, id)?;
        let data = report.data.filter(|_| report.fault != Some(VolumeFault::Unusable))?;
        let snapshot = if data.primary { None } else { Some(newest_copy(&report.snapshots)?) };
        Some(VolumeCopy { agent_id, data, snapshot, is_corrupt: report.fault.is_some() })
    });
    let mut all: Vec<_> = found.collect();
    // Live data is newer than any snapshot of its epoch.
    let age = |copy: &VolumeCopy<'_>| {
        copy.snapshot.map_or((copy.data.epoch, u64::MAX), |snapshot| {
            (snapshot.id.epoch, snapshot.id.sequence)
        })
    };
    all.sort_by_key(|copy| (copy.is_corrupt, std::cmp::Reverse(age(copy))));
    all
}

/// Returns the [`copies`] that can replace the owner's data without being chosen by name. A directory
/// cannot replace a converted volume, because it predates the conversion.
pub(crate) fn substitutes<'a>(
    reports: &'a VolumeReports,
    id: &VolumeId,
    volume: &VolumeRecord,
) -> Vec<VolumeCopy<'a>> {
    let mut all = copies(reports, id, volume.node.as_ref());
    all.retain(|copy| !volume.has_reverted_copy(copy.agent_id));
    all.retain(|copy| {
        volume.format != VolumeFormat::Btrfs || copy.data.format == VolumeFormat::Btrfs
    });
    all
}

/// Returns the node that has the live data of a volume whose owner does not report it. That is the
/// owner's disk under a new identity, or a clone of it.
pub fn rejoined_owner<'a>(
    reports: &'a VolumeReports,
    id: &VolumeId,
    volume: &VolumeRecord,
) -> Option<&'a AgentId> {
    volume.node.as_ref().filter(|owner| report_of(reports, owner, id).is_none())?;
    let copy = *substitutes(reports, id, volume).first()?;
    (copy.is_current(volume) && !copy.is_corrupt).then_some(copy.agent_id)
}

/// Returns the data of named volumes that has no record and is not being deleted, with its name.
pub fn orphans<'a>(
    state: &'a State,
    reports: &'a VolumeReports,
) -> impl Iterator<Item = (&'a str, &'a VolumeId, &'a AgentId)> {
    reports.iter().flat_map(move |(agent_id, volumes)| {
        let unrecorded =
            volumes.iter().filter(|(id, report)| is_orphan(state, agent_id, id, report));
        unrecorded.filter_map(move |(id, _)| Some((id.original_name()?, id, agent_id)))
    })
}

/// Returns the [`orphans`] with one name.
pub fn orphans_named<'a>(
    state: &'a State,
    reports: &'a VolumeReports,
    name: &'a str,
) -> impl Iterator<Item = (&'a VolumeId, &'a AgentId)> {
    let ids = VolumeId::range_named(name);
    reports.iter().flat_map(move |(agent_id, volumes)| {
        let unrecorded = volumes.range(ids.clone()).filter(move |(id, report)| {
            id.original_name() == Some(name) && is_orphan(state, agent_id, id, report)
        });
        unrecorded.map(move |(id, _)| (id, agent_id))
    })
}

fn is_orphan(state: &State, agent_id: &AgentId, id: &VolumeId, report: &VolumeReport) -> bool {
    report.data.is_some() && !state.volumes.contains_key(id) && !state.is_released(agent_id, id)
}
