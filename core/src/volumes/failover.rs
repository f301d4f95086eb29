//! Decides whether and where a volume fails over.
//!
//! An automatic failover never creates a second writer: every task that mounts the volume runs
//! under a lease, and the leader waits until those leases have certainly expired.

use super::Observations;
use crate::command::VolumeChange;
use crate::model::{
    AgentId, FAILOVER_VOTERS_MIN, ReplicaState, Snapshot, State, VolumeId, VolumeRecord,
    VolumeReports, newest_scheduled,
};
use crate::scheduler::AgentFit;

/// How often the leader reconciles volumes while a node is unreachable, in milliseconds.
pub const FAILOVER_POLL_MS: u64 = 250;

/// Returns the connected replica with the newest complete copy, and that copy.
pub fn failover_target<'a>(
    id: &VolumeId,
    volume: &'a VolumeRecord,
    reports: &VolumeReports,
    is_acceptable: impl Fn(&AgentId) -> bool,
) -> Option<(&'a AgentId, Snapshot)> {
    let complete = volume.replicas.iter().filter(|(_, replica)| replica.state.is_complete());
    let copies = complete.filter(|(to, _)| is_acceptable(to)).filter_map(|(to, _)| {
        Some((to, newest_scheduled(&volume.report_from(reports, to, id)?.snapshots)?))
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
        let mut fit = AgentFit::new(state.placement_attributes(to), state.roles_of(to));
        let host = state.agent_name(to);
        state.is_reachable(to)
            && !state.is_draining(to)
            && members.iter().all(|volume| volume.replica_state(to) == Some(ReplicaState::InSync))
            && users.iter().all(|user| fit.first_violation(user.app, &host).is_none())
    };
    let target = failover_target(id, volume, reports, is_acceptable);
    let (to, _) = target.ok_or("no node on which its apps can run has a copy that is in sync")?;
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

pub(super) fn automatic(
    state: &State,
    id: &VolumeId,
    volume: &VolumeRecord,
    seen: &Observations<'_>,
) -> Option<VolumeChange> {
    let owner = volume.node.as_ref()?;
    let waited_ms = *seen.unreachable_ms.get(owner)?;
    if waited_ms < volume.failover_after_ms()? {
        return None;
    }
    let Plan { to, after_ms } = plan(state, id, volume, seen.reports, seen.voters).ok()?;
    let unreachable_since = Some(*state.unreachable_since.get(owner)?);
    let (id, to) = (id.clone(), to.clone());
    (waited_ms >= after_ms).then_some(VolumeChange::Failover {
        id,
        epoch: volume.epoch,
        to,
        unreachable_since,
    })
}
