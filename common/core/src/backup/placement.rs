//! Chooses the nodes of a new cluster that take the places and the volumes of the old nodes.

use super::RestorePlanError;
use crate::model::{Agent, AgentId, App, Operator, State, VolumeId, VolumeRecord};
use crate::scheduler::{AgentFit, free_resources, storage_conflict};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Default)]
pub struct RestoreRequest {
    /// Identifies the backup.
    pub backup: String,
    /// The names of the new nodes that the user chose, by the names of the old ones.
    pub nodes: BTreeMap<String, String>,
    /// The bytes of each volume whose data is in the backup, by name.
    pub sizes: BTreeMap<String, u64>,
    /// The volumes that restic itself must write, so that their node must reach the repository.
    pub unpacked: BTreeSet<String>,
}

/// The successor of each old node, by the old node's name.
pub(super) type Successors<'a> = BTreeMap<String, &'a Agent>;

fn usable_agents(state: &State) -> impl Iterator<Item = &Agent> + Clone {
    state.agents.values().filter(|agent| {
        agent.reachable && !state.is_draining(&agent.id) && !state.is_restricted(&agent.id)
    })
}

/// Pairs the old nodes with new ones: as requested, then by name, and then the busiest with the largest.
pub(super) fn successors<'a>(
    state: &'a State,
    saved: &State,
    requested: &BTreeMap<String, String>,
) -> Result<Successors<'a>, RestorePlanError> {
    let named = |name: &str| usable_agents(state).find(|agent| agent.name == name);
    let mut chosen = Successors::new();
    for (old, new) in requested {
        if !saved.agents.values().any(|agent| agent.name == *old) {
            let known = saved.agents.values().map(|agent| agent.name.clone()).collect();
            return Err(RestorePlanError::UnknownOldNode { node: old.clone(), known });
        }
        let new = named(new).ok_or_else(|| RestorePlanError::UnknownNewNode(new.clone()))?;
        chosen.insert(old.clone(), new);
    }
    // A resumed restore continues with its first choice.
    let earlier = state.restore.iter().flat_map(|restore| &restore.nodes);
    chosen.extend(earlier.filter_map(|(old, id)| Some((old.clone(), state.agents.get(id)?))));
    for old in saved.agents.values() {
        if let Some(new) = named(&old.name) {
            chosen.entry(old.name.clone()).or_insert(new);
        }
    }
    let free = free_resources(saved);
    let load = |old: &Agent| free.get(&old.id).map_or(0, |free| old.total.minus(free).mem_bytes);
    let mut by_load: Vec<&Agent> = saved.agents.values().collect();
    by_load.sort_by_key(|old| Reverse(load(old)));
    for old in by_load {
        if chosen.contains_key(&old.name) {
            continue;
        }
        let best = usable_agents(state).max_by_key(|new| {
            let is_predecessor =
                |other: &&Agent| chosen.get(&other.name).is_some_and(|agent| agent.id == new.id);
            let taken: Vec<u64> = saved.agents.values().filter(is_predecessor).map(load).collect();
            (taken.is_empty(), taken.into_iter().fold(new.total.mem_bytes, u64::saturating_sub))
        });
        chosen.insert(old.name.clone(), best.ok_or(RestorePlanError::NoAgent)?);
    }
    Ok(chosen)
}

/// Changes the constraints that pin an app to an old node, so that they name its successor.
pub(crate) fn repin(app: &mut Arc<App>, successor: impl Fn(&str) -> Option<String>) {
    for at in 0..app.constraints.len() {
        let rule = &app.constraints[at];
        let is_pin = matches!(rule.field.as_str(), "hostname" | "@hostname")
            && matches!(rule.operator, Operator::Cluster | Operator::Is | Operator::Like);
        if let Some(new) = rule.value.as_deref().filter(|_| is_pin).and_then(&successor) {
            Arc::make_mut(app).constraints[at].value = Some(new);
        }
    }
}

pub(super) fn meets_constraints(state: &State, agent: &Agent, app: &App) -> bool {
    let mut fit = AgentFit::of(state, &agent.id);
    fit.first_violation(app, &agent.name).is_none()
}

/// Returns the new owner of each volume that had one. That is the successor of its old owner, if
/// the volumes that are mounted together fit there.
pub(super) fn owners<'a>(
    state: &'a State,
    saved: &State,
    successors: &Successors<'a>,
    request: &RestoreRequest,
) -> Result<BTreeMap<VolumeId, &'a Agent>, RestorePlanError> {
    let mut free: BTreeMap<&AgentId, u64> =
        free_resources(state).into_iter().map(|(id, free)| (id, free.disk_bytes)).collect();
    let mut owners = BTreeMap::new();
    for (id, volume) in saved.volumes.iter() {
        let Some(old) = volume.node.as_ref().filter(|_| !owners.contains_key(id)) else { continue };
        let members: BTreeSet<&VolumeId> = saved.moves_with(id);
        let records = || members.iter().filter_map(|id| saved.volumes.get(id));
        let restored = records().find_map(|volume| {
            state.agents.get(state.volume_named(&volume.name)?.1.node.as_ref()?)
        });
        let need = |volume: &VolumeRecord| {
            volume.reserved_bytes().max(request.sizes.get(&volume.name).copied().unwrap_or(0))
        };
        let need_bytes = records().map(need).fold(0, u64::saturating_add);
        let free_on = |agent: &Agent| free.get(&agent.id).copied().unwrap_or(0);
        let conflict = |agent: &Agent| {
            storage_conflict(agent, records().any(VolumeRecord::needs_btrfs), need_bytes, || {
                free_on(agent)
            })
        };
        let (users, successor) =
            (saved.volume_group([id]).1, successors.get(&saved.agent_name(old)));
        let required = state
            .repository_node()
            .filter(|_| records().any(|volume| request.unpacked.contains(&volume.name)));
        let candidates =
            usable_agents(state).filter(|agent| required.is_none_or(|name| agent.name == *name));
        let best = candidates.max_by_key(|agent| {
            let suits_apps = users.iter().all(|user| meets_constraints(state, agent, user.app));
            let is_successor = successor.is_some_and(|successor| successor.id == agent.id);
            (conflict(agent).is_none(), suits_apps, is_successor, free_on(agent))
        });
        let owner = restored.or(best).ok_or(RestorePlanError::NoAgent)?;
        if restored.is_none() {
            if let Some(conflict) = conflict(owner) {
                let (volume, node) = (volume.name.clone(), owner.name.clone());
                return Err(RestorePlanError::NoRoom { volume, node, conflict });
            }
            free.entry(&owner.id).and_modify(|free| *free = free.saturating_sub(need_bytes));
        }
        owners.extend(members.into_iter().map(|id| (id.clone(), owner)));
    }
    Ok(owners)
}
