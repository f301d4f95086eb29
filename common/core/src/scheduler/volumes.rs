//! Decides on which agents a task can use its volumes.

use super::AgentFit;
use crate::model::LocalPaths;
use crate::model::{
    Agent, AgentId, App, DataItem, Goal, Ineligibility, LABEL_REPLICATION, Reservation, Resources,
    State, VolumeConflict, VolumeId, VolumeRecord, loop_file_bytes,
};
use crate::replay;
use std::cell::LazyCell;
use std::collections::BTreeMap;

impl State {
    /// Returns the agents that the volumes of an instance of `app` rule out.
    pub fn volume_conflicts(
        &self,
        app: &App,
        reservation: Option<&Reservation>,
    ) -> BTreeMap<AgentId, Ineligibility> {
        let awaited = self.path_conflicts(app).into_iter();
        let awaited = awaited.map(|(id, conflict)| (id, Ineligibility::Volume(conflict)));
        let Some(needs) = VolumeNeeds::of(self, app, reservation) else { return awaited.collect() };
        let free = LazyCell::new(|| free_resources(self));
        let conflict = |agent: &Agent| {
            let free_bytes = || free.get(&agent.id).map_or(0, |free| free.disk_bytes);
            let conflict = needs.conflict(self, agent, free_bytes)?;
            Some((agent.id.clone(), Ineligibility::Volume(conflict)))
        };
        self.agents.values().filter_map(conflict).chain(awaited).collect()
    }
}

/// Returns each agent's resources that neither tasks nor volumes take.
pub(crate) fn free_resources(state: &State) -> BTreeMap<&AgentId, Resources> {
    let mut free: BTreeMap<_, _> =
        state.agents.iter().map(|(id, agent)| (id, agent.total)).collect();
    let tasks = state.instances.values().filter_map(|instance| instance.task.as_ref());
    let tasks = tasks.map(|task| (&task.agent_id, task.resources));
    for (agent_id, used) in tasks.chain(state.reserved()) {
        free.entry(agent_id).and_modify(|free| *free = free.minus(&used));
    }
    free
}

/// Returns why an agent cannot store volumes that reserve `need_bytes`.
pub(crate) fn storage_conflict(
    agent: &Agent,
    needs_btrfs: bool,
    need_bytes: u64,
    free_bytes: impl FnOnce() -> u64,
) -> Option<VolumeConflict> {
    let Some(storage) = &agent.storage else { return Some(VolumeConflict::Unregistered) };
    if let Some(reason) = storage.btrfs_missing.clone().filter(|_| needs_btrfs) {
        return Some(VolumeConflict::NoBtrfs { reason });
    }
    let free_bytes = (need_bytes > 0).then(free_bytes)?;
    (need_bytes > free_bytes).then_some(VolumeConflict::NoSpace { need_bytes, free_bytes })
}

/// The placement requirements of an instance's volumes.
#[derive(Default)]
struct VolumeNeeds<'a> {
    /// A conflict that rules out every agent.
    blocked: Option<VolumeConflict>,
    /// A volume that determines the node.
    anchor: Option<&'a VolumeRecord>,
    /// Whether the instance needs more than an agent of an earlier version supports.
    needs_support: bool,
    /// The requirements of the volumes that the task creates.
    needs_btrfs: bool,
    new_bytes: u64,
    /// The other users of those volumes.
    sharers: Vec<&'a App>,
}

impl<'a> VolumeNeeds<'a> {
    /// Returns `None` if the instance has no volumes.
    fn of(state: &'a State, app: &App, reservation: Option<&Reservation>) -> Option<Self> {
        let has_data =
            app.is_resident() || app.has_external_volumes() || state.paused_apps.contains(&app.id);
        if !state.follows(replay::VOLUMES) || !has_data {
            return None;
        }
        let named = state.named_volumes_of(app);
        let records = |ids: &mut dyn Iterator<Item = &VolumeId>| -> Vec<&'a VolumeRecord> {
            ids.filter_map(|id| state.volumes.get(id)).collect()
        };
        let reserved = reservation.into_iter().flat_map(Reservation::volume_ids);
        let all = records(&mut named.iter().copied().chain(reserved));
        let (bound, unbound): (Vec<&VolumeRecord>, Vec<_>) =
            all.into_iter().partition(|volume| volume.node.is_some());
        let mut needs = Self {
            blocked: busy(&bound)
                .or_else(|| busy(&unbound))
                .or_else(|| paused(state, app))
                .or_else(|| copied(state, app))
                .or_else(|| split(state, &bound))
                .or_else(|| previous_writer(state, app)),
            // The scheduler itself enforces the node of a reservation.
            anchor: bound.first().copied().filter(|_| reservation.is_none()),
            needs_support: app.has_external_volumes(),
            needs_btrfs: unbound.iter().any(|volume| volume.needs_btrfs()),
            new_bytes: unbound
                .iter()
                .map(|volume| volume.reserved_bytes())
                .fold(0, u64::saturating_add),
            sharers: Vec::new(),
        };
        if reservation.is_none() && app.is_resident() && app.policy().has(LABEL_REPLICATION) {
            let sizes = app.local_volumes().map(|(_, bytes)| loop_file_bytes(bytes));
            needs.new_bytes = sizes.fold(needs.new_bytes, u64::saturating_add);
            (needs.needs_support, needs.needs_btrfs) = (true, true);
        }
        if bound.is_empty() && !unbound.is_empty() {
            let (group, users) = state.volume_group(named);
            let group = records(&mut group.into_iter());
            needs.anchor = group.iter().copied().find(|volume| volume.node.is_some());
            needs.needs_btrfs |= group.iter().any(|volume| volume.needs_btrfs());
            needs.sharers =
                users.iter().map(|user| user.app).filter(|other| other.id != app.id).collect();
        }
        Some(needs)
    }

    fn conflict(
        &self,
        state: &State,
        agent: &Agent,
        free_bytes: impl FnOnce() -> u64,
    ) -> Option<VolumeConflict> {
        if self.blocked.is_some() {
            return self.blocked.clone();
        }
        if let Some(VolumeRecord { name, node: Some(node), .. }) = self.anchor
            && *node != agent.id
        {
            let (volume, host) = (name.clone(), state.agent_name(node));
            return Some(VolumeConflict::Elsewhere { volume, host });
        }
        if !self.needs_support {
            return None;
        }
        storage_conflict(agent, self.needs_btrfs, self.new_bytes, free_bytes).or_else(|| {
            let mut fit = AgentFit::of(state, &agent.id);
            let mut sharers = self.sharers.iter().filter(|_| self.anchor.is_none());
            let unfit = sharers.find(|app| fit.first_violation(app, &agent.name).is_some())?;
            Some(VolumeConflict::Sharer { sharer: unfit.id.clone() })
        })
    }
}

fn busy(volumes: &[&VolumeRecord]) -> Option<VolumeConflict> {
    volumes.iter().find_map(|volume| {
        if let Some(obstacle) = volume.state.obstacle(|| DataItem::Volume(volume.name.clone())) {
            return Some(obstacle);
        }
        let stopping = volume.operation.as_ref().filter(|operation| operation.stops_tasks);
        let operation = stopping?.kind.name();
        Some(VolumeConflict::Busy { volume: volume.name.clone(), operation })
    })
}

fn paused(state: &State, app: &App) -> Option<VolumeConflict> {
    let path = state.paused_apps.get(&app.id).and(app.written_paths().next())?;
    Some(VolumeConflict::Busy { volume: path.into(), operation: "backup" })
}

/// A version that awaits its replacement must not write to a path that its project has copied into a volume.
fn copied(state: &State, app: &App) -> Option<VolumeConflict> {
    let path = app.written_bound_paths().next()?;
    let is_copied = state.project_of(&app.id)?.spec.local_paths == LocalPaths::Copy
        && state.apps.get(&app.id)?.app.written_bound_paths().all(|own| own != path);
    is_copied.then(|| VolumeConflict::Busy { volume: path.into(), operation: "conversion" })
}

/// Finds a task of a removed or stopped app that may still write to a volume to which `app` writes.
fn previous_writer(state: &State, app: &App) -> Option<VolumeConflict> {
    let names = app.written_volumes();
    names.filter_map(|name| state.volume_named(name)).find_map(|(id, volume)| {
        let writes = |other: &App| other.written_volumes().any(|name| name == volume.name);
        let (instance, _) = state.tasks_mounting(id).find(|(instance, _)| {
            let current = state.apps.get(&instance.app_id).map(|record| &record.app);
            instance.owner.is_app()
                && instance.app_id != app.id
                && instance.goal != Goal::Running
                && current.is_none_or(|other| other.instances == 0 || !writes(other))
                && state.app_of(instance).is_none_or(writes)
        })?;
        Some(VolumeConflict::Writer { volume: volume.name.clone(), app: instance.app_id.clone() })
    })
}

fn split(state: &State, volumes: &[&VolumeRecord]) -> Option<VolumeConflict> {
    let first = volumes.first()?;
    let other = volumes.iter().find(|other| other.node != first.node)?;
    Some(VolumeConflict::Split {
        volume: first.name.clone(),
        other: other.name.clone(),
        other_host: state.agent_name(other.node.as_ref()?),
    })
}
