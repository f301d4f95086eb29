//! Checks whether volumes can move to a node, and chooses the best one.

use crate::command::VolumeRejection;
use crate::model::{AgentId, ReplicaState, Resources, State, VolumeId, VolumeRecord};
use crate::scheduler::{AgentFit, free_resources, storage_conflict};
use std::collections::{BTreeMap, BTreeSet};

fn unsuitable(state: &State, name: &str, node: &AgentId, reason: String) -> VolumeRejection {
    VolumeRejection::Unsuitable { name: name.into(), node: state.agent_name(node), reason }
}

/// Checks that an agent supports a volume and can reserve `need_bytes` for it.
pub(crate) fn check_storage(
    state: &State,
    volume: &VolumeRecord,
    agent_id: &AgentId,
    need_bytes: u64,
) -> Result<(), VolumeRejection> {
    let reject = |reason: String| unsuitable(state, &volume.name, agent_id, reason);
    let agent = state.agents.get(agent_id).ok_or_else(|| reject("it runs no agent".into()))?;
    let free_bytes = || free_resources(state).get(agent_id).map_or(0, |free| free.disk_bytes);
    match storage_conflict(agent, volume.needs_btrfs(), need_bytes, free_bytes) {
        Some(conflict) => {
            Err(reject(format!("{}; {}", conflict.describe(), conflict.remedy(&agent.name))))
        }
        None => Ok(()),
    }
}

/// A volume, the volumes that move with it, and what their tasks need.
struct Relocation<'a> {
    state: &'a State,
    volume: &'a VolumeRecord,
    members: BTreeSet<&'a VolumeId>,
    apps: Vec<&'a crate::model::App>,
    task_resources: Resources,
    free: BTreeMap<&'a AgentId, Resources>,
}

impl<'a> Relocation<'a> {
    fn of(state: &'a State, id: &'a VolumeId) -> Result<Self, VolumeRejection> {
        let volume = state.existing_volume(id)?;
        let members = state.moves_with(id);
        let tasks = members.iter().flat_map(|id| state.tasks_mounting(id));
        let tasks: BTreeMap<_, _> = tasks.map(|(_, task)| (&task.id, task.resources)).collect();
        let task_resources = tasks.values().fold(Resources::default(), |sum, task| sum.plus(task));
        let apps = state.volume_group([id]).1.into_iter().map(|user| user.app).collect();
        Ok(Self { state, volume, members, apps, task_resources, free: free_resources(state) })
    }

    fn records(&self) -> impl Iterator<Item = &'a VolumeRecord> {
        self.members.iter().filter_map(|id| self.state.volumes.get(id))
    }

    fn check(&self, to: &AgentId) -> Result<(), VolumeRejection> {
        let state = self.state;
        let reject = |node, reason: &str| unsuitable(state, &self.volume.name, node, reason.into());
        self.records().try_for_each(VolumeRecord::check_idle)?;
        if let Some(owner) = &self.volume.node {
            if owner == to {
                return Err(reject(to, "the volume is already there"));
            }
            if let Some(node) = [owner, to].into_iter().find(|node| state.is_restricted(node)) {
                return Err(reject(
                    node,
                    "it is restricted; use `bramble volume export` and `import`",
                ));
            }
            if !state.is_reachable(owner) {
                let reason = "it holds the data and is unreachable; see `bramble volume failover`";
                return Err(reject(owner, reason));
            }
            check_storage(state, self.volume, owner, 0)?;
        }
        let Some(agent) = state.agents.get(to).filter(|agent| agent.reachable) else {
            return Err(reject(to, "it is unreachable"));
        };
        if state.is_draining(to) {
            return Err(reject(to, "it is draining"));
        }
        let new = self.records().filter(|volume| !volume.replicas.contains_key(to));
        let need_bytes = new.map(VolumeRecord::reserved_bytes).fold(0, u64::saturating_add);
        let needs_btrfs = self.records().any(VolumeRecord::needs_btrfs);
        let free = self.free.get(to).copied().unwrap_or_default();
        if let Some(conflict) = storage_conflict(agent, needs_btrfs, need_bytes, || free.disk_bytes)
        {
            return Err(reject(to, &conflict.describe()));
        }
        let mut fit = AgentFit::of(state, to);
        if let Some(app) =
            self.apps.iter().find(|app| fit.first_violation(app, &agent.name).is_some())
        {
            return Err(reject(to, &format!("it does not meet the constraints of {}", app.id)));
        }
        if free.holds(&self.task_resources) {
            Ok(())
        } else {
            Err(reject(to, "it lacks the CPU or memory for the volume's tasks"))
        }
    }

    /// Prefers the node with the most copies in sync, then the one with the most free memory.
    fn best_destination(&self) -> Option<&'a AgentId> {
        let suitable = self.state.agents.keys().filter(|to| self.check(to).is_ok());
        suitable.max_by_key(|to| {
            let in_sync =
                |volume: &&VolumeRecord| volume.replica_state(to) == Some(ReplicaState::InSync);
            (self.records().filter(in_sync).count(), self.free.get(to).map(|free| free.mem_bytes))
        })
    }
}

/// Checks a move, and returns the volumes that it includes.
///
/// # Errors
/// The volume cannot move now, or not to that node.
pub fn check_move<'a>(
    state: &'a State,
    id: &'a VolumeId,
    to: &AgentId,
) -> Result<BTreeSet<&'a VolumeId>, VolumeRejection> {
    let relocation = Relocation::of(state, id)?;
    relocation.check(to)?;
    Ok(relocation.members)
}

/// Returns the best node to which a volume can move.
pub fn best_destination<'a>(state: &'a State, id: &'a VolumeId) -> Option<&'a AgentId> {
    Relocation::of(state, id).ok()?.best_destination()
}
