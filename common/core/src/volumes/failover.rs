//! Decides whether and where a volume fails over.
//!
//! An automatic failover never creates a second writer: every task that mounts the volume runs
//! under a lease, and the leader waits until the tasks have exited or their leases have certainly
//! expired.

use super::{Observations, report_of};
use crate::command::VolumeChange;
use crate::model::{
    AgentId, FAILOVER_VOTERS_MIN, Goal, Offer, OperationKind, ReplicaState, Resources, Snapshot,
    State, VolumeId, VolumeOperation, VolumeRecord, VolumeReports, newest_scheduled,
};
use crate::scheduler::AgentFit;

/// How often the leader reconciles volumes while a node is unreachable, in milliseconds.
pub const FAILOVER_POLL_MS: u64 = 250;

/// The obstacle to a failover that a volume also has while its first copy is being sent.
pub(crate) const NO_COPY: &str = "no node on which its apps can run has a copy that is in sync";

/// Returns the connected replica with the newest complete copy, and that copy.
fn failover_target<'a>(
    id: &VolumeId,
    volume: &'a VolumeRecord,
    reports: &VolumeReports,
    is_acceptable: impl Fn(&AgentId) -> bool,
) -> Option<(&'a AgentId, Snapshot)> {
    let complete = volume.replicas.iter().filter(|(_, replica)| replica.state.is_complete());
    let copies = complete
        .filter(|(to, _)| is_acceptable(to) && !volume.has_reverted_copy(to))
        .filter_map(|(to, _)| {
            let report =
                volume.report_from(reports, to, id).filter(|report| report.fault.is_none())?;
            Some((to, newest_scheduled(&report.snapshots)?))
        });
    copies.max_by_key(|(_, snapshot)| *snapshot)
}

/// A failover that may start once the owner has been unreachable for `after_ms`.
struct Plan<'a> {
    to: &'a AgentId,
    after_ms: u64,
}

/// Plans the automatic failover of a volume and those mounted with it, or describes the obstacle.
fn plan<'a>(
    state: &'a State,
    id: &'a VolumeId,
    volume: &'a VolumeRecord,
    reports: &VolumeReports,
    voters: usize,
) -> Result<Plan<'a>, String> {
    if voters < FAILOVER_VOTERS_MIN {
        return Err(format!("it needs {FAILOVER_VOTERS_MIN} voters, and the cluster has {voters}"));
    }
    if volume.node.as_ref().is_some_and(|owner| state.is_draining(owner)) {
        return Err("the owner is drained, so its absence counts as planned".into());
    }
    if volume.node.as_ref().is_some_and(|owner| state.is_unconfirmed(owner)) {
        return Err("the owner waits for the confirmation of a restore".into());
    }
    let (mut after_ms, mut members) = (0, Vec::new());
    for id in state.moves_with(id) {
        let Some(member) = state.volumes.get(id) else { continue };
        let manual = || format!("volume {} is mounted with it and does not use it", member.name);
        after_ms = after_ms.max(member.failover_after_ms().ok_or_else(manual)?);
        for (instance, task) in state.tasks_mounting(id) {
            let app = &instance.app_id;
            let unleased = || format!("{app} runs without a lease until it is restarted");
            after_ms = after_ms.max(task.fenced_after_ms.ok_or_else(unleased)?);
        }
        members.push(member);
    }
    let users = state.volume_group([id]).1;
    let is_acceptable = |to: &AgentId| {
        let mut fit = AgentFit::of(state, to);
        let host = state.agent_name(to);
        state.is_reachable(to)
            && !state.is_draining(to)
            && members.iter().all(|volume| volume.replica_state(to) == Some(ReplicaState::InSync))
            && users.iter().all(|user| fit.first_violation(user.app, &host).is_none())
    };
    let target = failover_target(id, volume, reports, is_acceptable);
    let (to, _) = target.ok_or(NO_COPY)?;
    Ok(Plan { to, after_ms })
}

/// Describes why a volume that is set to fail over automatically cannot do so now.
pub fn failover_blocker(
    state: &State,
    id: &VolumeId,
    reports: &VolumeReports,
    voters: usize,
) -> Option<String> {
    let volume = state.volumes.get(id).filter(|volume| volume.failover_after_ms().is_some())?;
    plan(state, id, volume, reports, voters).err()
}

/// A task on an unreachable agent that will follow its volume.
pub struct PendingFailover {
    to: AgentId,
    resources: Resources,
    /// How long the owner must have been silent.
    pub after_ms: u64,
}

pub fn pending_failovers(
    state: &State,
    reports: &VolumeReports,
    voters: usize,
) -> Vec<PendingFailover> {
    let tasks = state.unreachable_since.keys().flat_map(|agent_id| state.tasks_on(agent_id));
    let wanted =
        tasks.filter(|(instance, _)| instance.owner.is_app() && instance.goal == Goal::Running);
    let pending = wanted.filter_map(|(instance, task)| {
        let id = instance.mounted_volumes().next()?;
        let volume = state.volumes.get(id)?;
        volume.failover_after_ms()?;
        let Plan { to, after_ms } = plan(state, id, volume, reports, voters).ok()?;
        Some(PendingFailover { to: to.clone(), resources: task.resources, after_ms })
    });
    pending.collect()
}

/// Keeps room for the tasks of pending failovers. They have no choice of node, unlike the tasks
/// that are replaced sooner.
pub fn keep_room(pending: &[PendingFailover], offers: &mut [Offer]) {
    for PendingFailover { to, resources, .. } in pending {
        let offer = offers.iter_mut().find(|offer| offer.agent_id == *to);
        if let Some(offer) = offer.filter(|offer| offer.free.holds(resources)) {
            offer.free = offer.free.minus(resources);
        }
    }
}

/// For how long an owner has neither sent a report nor asked for a lease.
fn silent_ms(id: &VolumeId, owner: &AgentId, seen: &Observations<'_>) -> Option<u64> {
    seen.failing_for(id, owner).filter(|_| report_of(seen.reports, owner, id).is_none())
}

pub(crate) fn automatic(
    state: &State,
    id: &VolumeId,
    volume: &VolumeRecord,
    seen: &Observations<'_>,
) -> Option<VolumeChange> {
    let owner = volume.node.as_ref()?;
    let unreachable_since = state.unreachable_since.get(owner).copied();
    let waited_ms = match unreachable_since {
        Some(_) => seen.unreachable_ms.get(owner).copied().max(silent_ms(id, owner, seen))?,
        None => seen.failing_for(id, owner)?,
    };
    if waited_ms < volume.failover_after_ms()? {
        return None;
    }
    let Plan { to, after_ms } = plan(state, id, volume, seen.reports, seen.voters).ok()?;
    if waited_ms < after_ms {
        return None;
    }
    let to = to.clone();
    if unreachable_since.is_some() {
        return Some(VolumeChange::Failover {
            id: id.clone(),
            epoch: volume.epoch,
            to,
            unreachable_since,
        });
    }
    let mut members = state.moves_with(id).into_iter().filter_map(|id| state.volumes.get(id));
    let kind = OperationKind::Failover;
    members
        .all(|member| member.operation.is_none())
        .then(|| VolumeChange::Begin { id: id.clone(), kind })
}

/// Advances the failover from a reachable owner. `members` are the volumes of the operation.
pub(super) fn advance(
    state: &State,
    &VolumeOperation { id: operation, stops_tasks, .. }: &VolumeOperation,
    members: &[(&VolumeId, &VolumeRecord)],
    seen: &Observations<'_>,
) -> Option<VolumeChange> {
    let &(id, volume) = members.first()?;
    let owner = volume.node.as_ref()?;
    let end = |error: String| Some(VolumeChange::End { operation, error: Some(error) });
    let Plan { to, after_ms } = match plan(state, id, volume, seen.reports, seen.voters) {
        Ok(plan) => plan,
        Err(obstacle) => return end(obstacle),
    };
    let (epoch, to) = (volume.epoch, to.clone());
    let failover = VolumeChange::Failover { id: id.clone(), epoch, to, unreachable_since: None };
    if stops_tasks {
        return members
            .iter()
            .all(|(id, _)| state.tasks_mounting(id).next().is_none())
            .then_some(failover);
    }
    if members.iter().any(|(id, volume)| volume.is_unusable_on(seen.reports, id, owner)) {
        return Some(VolumeChange::StopTasks { operation });
    }
    // The owner has been refused leases since the operation began, so it cannot get one in time.
    if silent_ms(id, owner, seen).is_some_and(|ms| ms >= after_ms) {
        return Some(failover);
    }
    end(format!("{} is in contact again, and stays the owner", state.agent_name(owner)))
}
