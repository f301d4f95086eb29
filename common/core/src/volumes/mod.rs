//! The leader's decisions about volumes: where they move, which nodes hold copies, and when they
//! fail over.
//!
//! [`reconcile`] derives the next commands from the state and the agents' latest reports. The
//! leader never queries an agent to decide.

mod copies;
mod destination;
mod evacuation;
mod failover;
mod removal;
mod replicas;
mod requests;
mod reversion;

pub(crate) use copies::substitutes;
pub use copies::{VolumeCopy, copies, orphans, orphans_named, rejoined_owner};
pub(crate) use destination::check_storage;
pub use destination::{best_destination, check_move};
pub use evacuation::{Evacuation, evacuations, move_to_retry};
pub use failover::{
    FAILOVER_POLL_MS, PendingFailover, failover_blocker, keep_room, pending_failovers,
};
pub(crate) use failover::{NO_COPY, automatic as automatic_failover};
pub use removal::{RemovalObstacle, promotion_before_removal, removal_obstacle};
pub use requests::{manual_failover, nodes_to_grow, snapshot_holder};

use crate::command::{Command, FoundVolume, VolumeChange, VolumeRejection};
use crate::model::{
    AgentId, NodeId, NodeRole, OperationKind, OperationStage, ReplicaReport, ReplicaState, Scope,
    State, Time, VolumeFault, VolumeFormat, VolumeId, VolumeOperation, VolumeRecord, VolumeReport,
    VolumeReports,
};
use std::collections::{BTreeMap, BTreeSet};

/// The leader's observations, which are not part of the replicated state.
pub struct Observations<'a> {
    pub reports: &'a VolumeReports,
    pub voters: usize,
    pub now: Time,
    /// For how many milliseconds this leader has seen each agent as unreachable, on its monotonic
    /// clock.
    pub unreachable_ms: &'a BTreeMap<AgentId, u64>,
    /// The same for each of the [`failing_copies`]. For an owner that sends no report, it is at most the
    /// time since its last request for a lease.
    pub failing_ms: &'a BTreeMap<(VolumeId, AgentId), u64>,
    /// The pauses that this leader needs. Any other pause has lost its backup.
    pub paused: &'a [Paused],
}

/// The subject of a pause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Paused {
    Volume(VolumeId),
    /// [`State::paused_apps`].
    Apps,
}

impl Observations<'_> {
    fn failing_for(&self, id: &VolumeId, agent_id: &AgentId) -> Option<u64> {
        self.failing_ms.get(&(id.clone(), agent_id.clone())).copied()
    }
}

/// Returns an agent's report of any epoch.
pub fn report_of<'a>(
    reports: &'a VolumeReports,
    agent_id: &AgentId,
    id: &VolumeId,
) -> Option<&'a VolumeReport> {
    reports.get(agent_id)?.get(id)
}

pub fn fault_of(reports: &VolumeReports, agent_id: &AgentId, id: &VolumeId) -> Option<VolumeFault> {
    report_of(reports, agent_id, id)?.fault
}

/// Returns the copies of replicated volumes that are unusable or cannot be sent, and those whose
/// owners report nothing.
pub fn failing_copies(state: &State, reports: &VolumeReports) -> BTreeSet<(VolumeId, AgentId)> {
    let replicated = state.volumes.managed().filter(|(_, volume)| volume.desired_replicas() > 0);
    let failing = replicated.flat_map(|(id, volume)| {
        let is_failing = move |holder: &&AgentId| match report_of(reports, holder, id) {
            Some(_) => {
                volume.is_unusable_on(reports, id, holder)
                    || volume.seeding_error(reports, id, holder).is_some()
            }
            None => volume.state.is_provisioned() && volume.node.as_ref() == Some(holder),
        };
        volume.holders().filter(is_failing).map(move |holder| (id.clone(), holder.clone()))
    });
    failing.collect()
}

impl State {
    pub(crate) fn existing_volume(&self, id: &VolumeId) -> Result<&VolumeRecord, VolumeRejection> {
        self.volumes.get(id).ok_or_else(|| VolumeRejection::Unknown(id.to_string()))
    }
}

impl VolumeRecord {
    /// Fails while an operation is in progress.
    pub fn check_idle(&self) -> Result<(), VolumeRejection> {
        let Some(operation) = &self.operation else { return Ok(()) };
        let (name, operation) = (self.name.clone(), operation.kind.name().into());
        Err(VolumeRejection::Busy { name, operation })
    }

    /// Returns an agent's report, if it refers to the current epoch.
    pub fn report_from<'a>(
        &self,
        reports: &'a VolumeReports,
        agent_id: &AgentId,
        id: &VolumeId,
    ) -> Option<&'a VolumeReport> {
        reports.get(agent_id)?.get(id).filter(|report| report.applied_epoch == self.epoch)
    }

    /// Returns the owner if the leader cannot stop its tasks. A node whose agent has died still
    /// counts as reachable for a while, but it sends no reports.
    pub fn silent_owner(
        &self,
        state: &State,
        reports: &VolumeReports,
        id: &VolumeId,
    ) -> Option<&AgentId> {
        let must_report = self.state.is_provisioned() && self.replication.is_some();
        let has_reported =
            |owner| reports.get(owner).is_some_and(|reports| reports.contains_key(id));
        let owner = self.node.as_ref();
        owner.filter(|owner| !state.is_reachable(owner) || (must_report && !has_reported(*owner)))
    }

    /// Returns the owner's view of a replica, unless it predates the replica's current copy.
    pub fn replica_report<'a>(
        &self,
        reports: &'a VolumeReports,
        id: &VolumeId,
        replica: &AgentId,
    ) -> Option<&'a ReplicaReport> {
        let (report, added) = (
            self.owner_report(reports, id)?.replicas.get(replica)?,
            self.replicas.get(replica)?.added,
        );
        report.added.is_none_or(|reported| reported == added).then_some(report)
    }

    /// Returns why a new copy has not arrived for several intervals.
    pub fn seeding_error<'a>(
        &self,
        reports: &'a VolumeReports,
        id: &VolumeId,
        replica: &AgentId,
    ) -> Option<&'a str> {
        let report = self
            .replica_report(reports, id, replica)
            .filter(|report| report.in_sync == Some(false))?;
        report
            .error
            .as_deref()
            .filter(|_| self.replica_state(replica) == Some(ReplicaState::Seeding))
    }

    /// Whether a node's copy has failed. A reverted owner stays fenced, whichever disk it boots from next.
    pub(crate) fn is_unusable_on(
        &self,
        reports: &VolumeReports,
        id: &VolumeId,
        node: &AgentId,
    ) -> bool {
        fault_of(reports, node, id) == Some(VolumeFault::Unusable)
            || (self.state.is_reverted() && self.node.as_ref() == Some(node))
    }

    /// Whether a previous owner, whose `report` this is, has yet to compare its data with the current owner's.
    pub fn is_comparing_on(&self, node: &AgentId, report: &VolumeReport) -> bool {
        // The node learns of the comparison with its next assignment.
        let awaits_demotion = self.replicas.contains_key(node)
            && report.fault.is_none()
            && report.data.is_some_and(|data| data.primary && data.format == VolumeFormat::Btrfs);
        report.has_unproven_move || awaits_demotion
    }

    /// Whether the owner has lost the data, and no failover could bring it back.
    pub fn has_lost_data(&self, reports: &VolumeReports, id: &VolumeId) -> bool {
        self.state.is_provisioned()
            && self.owner_report(reports, id).is_some_and(|report| report.data.is_none())
            && self.replicas.values().all(|replica| !replica.state.is_complete())
    }

    pub fn owner_report<'a>(
        &self,
        reports: &'a VolumeReports,
        id: &VolumeId,
    ) -> Option<&'a VolumeReport> {
        self.report_from(reports, self.node.as_ref()?, id)
    }
}

/// Returns the commands that are due. Commands that choose a node come one at a time, because each
/// changes the free capacity on which the next depends.
///
/// `changed` has the volumes whose records or reports have changed since the last call that returned no
/// commands. It must be all volumes after a node has been removed.
pub fn reconcile(
    state: &State,
    seen: &Observations<'_>,
    changed: &Scope<VolumeId>,
) -> Vec<Command> {
    // Any change may make room for a volume that waits to leave its node.
    let is_evacuating = state.draining.values().any(|drain| drain.moves_volumes);
    let volumes = state.volumes.managed_and(if is_evacuating { &Scope::All } else { changed });
    let mut changes = Vec::new();
    if !state.paused_apps.is_empty() && !seen.paused.contains(&Paused::Apps) {
        changes.push(VolumeChange::PauseApps { apps: BTreeSet::new() });
    }
    let mut operations = BTreeSet::new();
    for &(id, volume) in &volumes {
        let has_data =
            volume.owner_report(seen.reports, id).is_some_and(|report| report.data.is_some());
        if has_data && !volume.state.is_provisioned() {
            changes.push(VolumeChange::Provisioned { id: id.clone() });
        }
        changes.extend(reversion::changes(id, volume, seen.reports));
        changes.extend(replicas::returned_owners(state, id, volume, seen.reports));
        changes.extend(replicas::state_changes(id, volume, seen.reports));
        if let Some(operation) =
            volume.operation.as_ref().filter(|operation| operations.insert(operation.id))
        {
            changes.extend(advance(state, operation, seen));
        }
    }
    if changes.is_empty() {
        let next = |(id, volume): (&VolumeId, &VolumeRecord)| {
            adoption(state, id, volume, seen.reports)
                .or_else(|| failover::automatic(state, id, volume, seen))
                .or_else(|| evacuation::next_move(state, id, seen.now))
                .or_else(|| replicas::membership_change(state, id, volume, seen))
        };
        changes.extend(volumes.into_iter().find_map(next));
    }
    changes.into_iter().map(Command::ChangeVolume).collect()
}

fn advance(
    state: &State,
    current: &VolumeOperation,
    seen: &Observations<'_>,
) -> Option<VolumeChange> {
    let (VolumeOperation { kind, stops_tasks, .. }, operation, reports) =
        (current, current.id, seen.reports);
    let is_member = |volume: &VolumeRecord| {
        volume.operation.as_ref().is_some_and(|current| current.id == operation)
    };
    let members: Vec<_> = state.volumes.managed().filter(|(_, volume)| is_member(volume)).collect();
    let stage = |(id, volume): &(&VolumeId, &VolumeRecord)| {
        let report = reports.get(volume.node.as_ref()?)?.get(*id)?;
        let stage = &report.operation.as_ref().filter(|current| current.id == operation)?.stage;
        // An owner that cannot set the volume up has applied no epoch, but its failure counts.
        let has_failed = matches!(stage, OperationStage::Failed(_));
        (has_failed || report.applied_epoch == volume.epoch).then_some(stage)
    };
    let stages: Vec<Option<&OperationStage>> = members.iter().map(stage).collect();
    let end = |error: Option<String>| Some(VolumeChange::End { operation, error });
    let mut nodes: Vec<&AgentId> =
        members.iter().filter_map(|(_, volume)| volume.node.as_ref()).collect();
    if let OperationKind::Move { to } = kind {
        nodes.push(to);
    }
    if let Some(lost) = nodes.into_iter().find(|node| !state.is_reachable(node)) {
        return end(Some(format!("{} is unreachable", state.agent_name(lost))));
    }
    if kind.is_failover() {
        return failover::advance(state, current, &members, seen);
    }
    // Apps keep running until the job runs have finished.
    let mut tasks = members.iter().flat_map(|(id, _)| state.tasks_mounting(id));
    let has_job_runs = tasks.any(|(instance, _)| !instance.owner.is_app());
    if *kind == OperationKind::Pause {
        if members.iter().all(|(id, _)| !seen.paused.contains(&Paused::Volume((*id).clone()))) {
            return end(None);
        }
        return (!stops_tasks && !has_job_runs).then_some(VolumeChange::StopTasks { operation });
    }
    for stage in &stages {
        if let Some(OperationStage::Failed(error)) = stage {
            return end(Some(error.clone()));
        }
    }
    let all_are = |expected: OperationStage| stages.iter().all(|stage| *stage == Some(&expected));
    if *stops_tasks {
        return if all_are(OperationStage::Done) { end(None) } else { None };
    }
    if let OperationKind::Move { to } = kind
        && all_are(OperationStage::Prepared)
    {
        for &(id, volume) in &members {
            match fault_of(reports, to, id) {
                Some(VolumeFault::Unusable) => {
                    return end(Some(format!("the copy on {} is unusable", state.agent_name(to))));
                }
                // A replica that is added again makes the owner repeat the preparation.
                Some(VolumeFault::Corrupt)
                    if volume
                        .replica_report(reports, id, to)
                        .is_some_and(|sent| sent.added.is_some()) =>
                {
                    return Some(replicas::set(id, volume, to, Some(ReplicaState::Seeding)));
                }
                _ => {}
            }
        }
    }
    (all_are(OperationStage::Prepared)
        && members.iter().all(|(id, volume)| is_verified(id, volume, reports))
        && !has_job_runs)
        .then_some(VolumeChange::StopTasks { operation })
}

/// Whether the destination of a move has verified its copy. A corrupt replica is first sent again. On
/// any other node, the move's last transfer replaces a corrupt copy.
fn is_verified(id: &VolumeId, volume: &VolumeRecord, reports: &VolumeReports) -> bool {
    let Some(to) = volume.moving_to().filter(|_| volume.format == VolumeFormat::Btrfs) else {
        return true;
    };
    let is_replica = volume.active_replicas().any(|(replica, _)| replica == to)
        && volume.owner_report(reports, id).is_some();
    let operation = volume.operation.as_ref().map(|operation| operation.id);
    volume.report_from(reports, to, id).is_some_and(|report| {
        report.verified == operation && (report.fault.is_none() || !is_replica)
    })
}

/// Follows a volume's data to another node. That happens after a restore, when the state names an
/// owner that is not a member, lacks the data, or was replaced after the backup.
fn adoption(
    state: &State,
    id: &VolumeId,
    volume: &VolumeRecord,
    reports: &VolumeReports,
) -> Option<VolumeChange> {
    let is_gone = |owner: &AgentId| {
        !state.nodes.contains_key(&NodeId::new(owner.as_str()))
            || volume.owner_report(reports, id).is_some_and(|report| report.data.is_none())
    };
    let has_stepped_down = volume
        .owner_report(reports, id)
        .is_some_and(|report| report.data.is_some_and(|data| !data.primary));
    // An agent's word alone does not take a volume from an owner that has the data.
    let is_credible = |agent_id: &AgentId| {
        let node = state.nodes.get(&NodeId::new(agent_id.as_str()));
        node.is_none_or(|node| node.role != NodeRole::Agent)
            || volume.holders().any(|holder| holder == agent_id)
            || volume.node.as_ref().is_none_or(is_gone)
            || has_stepped_down
    };
    let is_outdated = |agent_id: &AgentId| {
        volume.node.as_ref().is_some_and(|owner| state.has_older_image_of(agent_id, owner))
    };
    let credible = reports.iter().filter(|(id, _)| is_credible(id) && !is_outdated(id));
    let primaries = credible.filter_map(|(agent_id, volumes)| {
        let data = volumes.get(id)?.data.filter(|data| data.primary)?;
        Some(FoundVolume { agent_id: agent_id.clone(), data })
    });
    let found = primaries.max_by_key(|found| found.data.epoch)?;
    // A previous owner still reports primary data until it has applied the new epoch.
    let is_current = found.data.epoch == volume.epoch;
    let is_elsewhere = volume.node.as_ref() != Some(&found.agent_id);
    (found.data.epoch > volume.epoch
        || (is_current && is_elsewhere && volume.node.as_ref().is_none_or(is_gone)))
    .then(|| VolumeChange::Adopt { id: id.clone(), epoch: volume.epoch, found })
}
