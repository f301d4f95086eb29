//! Lists the tasks that remain on a draining agent, and why each has not left yet.

use super::instance_sets::InstanceSets;
use super::migration::plan_migration;
use super::reconcile::held_by;
use crate::model::{
    AgentId, App, AppId, DeploymentId, Goal, Instance, InstanceId, Reservation, State, Task,
};
use crate::scheduler::Reason;
use crate::volumes::Evacuation;
use std::collections::{BTreeMap, BTreeSet};

/// A task that is still on the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemainingTask<'a> {
    pub instance: &'a Instance,
    pub task: &'a Task,
    pub status: DrainStatus,
}

/// The reason why a task is still on the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrainStatus {
    /// The agent is not draining.
    NotDraining,
    /// The task is being stopped.
    Stopping,
    /// The task migrates as soon as its app's bounds allow.
    Migrating,
    /// The agent is unreachable. The app's `unreachableStrategy` determines when the task counts as
    /// lost.
    Unreachable,
    /// The task is a job run, which is left to finish.
    Run,
    /// The task's persistent data is on this agent.
    Data,
    /// The drain includes the task's volume, but cannot move it now.
    VolumeBlocked,
    /// The task uses a device on this agent, and migrates once the device is plugged in elsewhere.
    Device,
    /// The task migrates after these deployments of its app finish.
    Deployments(Vec<DeploymentId>),
    /// For each other agent, the reasons why the task does not fit there.
    NoCapacity(Vec<(AgentId, Vec<Reason>)>),
}

impl DrainStatus {
    /// Whether the task leaves without any action by a user.
    pub fn leaves_automatically(&self) -> bool {
        matches!(self, DrainStatus::Stopping | DrainStatus::Migrating | DrainStatus::Run)
    }
}

/// Returns the tasks on an agent, in instance order, with the reason why each is still there.
pub fn remaining_tasks<'a>(state: &'a State, agent_id: &'a AgentId) -> Vec<RemainingTask<'a>> {
    let tasks: Vec<(&Instance, &Task)> = state.tasks_on(agent_id).collect();
    let movable = |i: &Instance| state.is_draining(agent_id) && i.goal == Goal::Running;
    let any_movable = tasks.iter().any(|(i, _)| movable(i));
    let statuses = if any_movable { simulate_migrations(state) } else { BTreeMap::new() };
    let drain_status = |instance: &Instance, task: &Task| {
        if instance.goal != Goal::Running {
            return DrainStatus::Stopping;
        }
        if !movable(instance) {
            return DrainStatus::NotDraining;
        }
        if !instance.owner.is_app() {
            return DrainStatus::Run;
        }
        let has_data = state.app_of(instance).is_some_and(App::has_local_data);
        if has_data || instance.reservation.is_some() {
            let reserved = instance.reservation.iter().flat_map(Reservation::volume_ids);
            let mut volumes = reserved.chain(task.volumes.values());
            return match volumes.next().and_then(|id| Evacuation::of(state, id)) {
                Some(evacuation) if evacuation.is_leaving() => DrainStatus::Migrating,
                Some(_) => DrainStatus::VolumeBlocked,
                None => DrainStatus::Data,
            };
        }
        if state.is_unreachable(task) {
            return DrainStatus::Unreachable;
        }
        if state.app_of(instance).is_some_and(App::wants_devices) {
            return DrainStatus::Device;
        }
        let blocking: Vec<DeploymentId> =
            held_by(state, &instance.app_id).map(|d| d.id.clone()).collect();
        if !blocking.is_empty() {
            return DrainStatus::Deployments(blocking);
        }
        statuses.get(&instance.id).cloned().unwrap_or(DrainStatus::Migrating)
    };
    tasks
        .into_iter()
        .map(|(i, task)| RemainingTask { instance: i, task, status: drain_status(i, task) })
        .collect()
}

/// Simulates all pending migrations in the deployer's order, because capacity that one task takes
/// is unavailable to the next.
fn simulate_migrations(state: &State) -> BTreeMap<InstanceId, DrainStatus> {
    let apps: BTreeSet<&AppId> = state.misplaced().map(|(id, _)| id).collect();
    let mut plan = None;
    let mut statuses = BTreeMap::new();
    for id in apps {
        let sets = InstanceSets::of(state, id);
        if held_by(state, id).next().is_some() {
            continue;
        }
        let Some(app) = sets.app else { continue };
        let Some(migration) = plan_migration(state, app, &sets, &mut plan) else { continue };
        for instance in migration.unmovable {
            statuses
                .insert(instance.id.clone(), DrainStatus::NoCapacity(migration.blockers.clone()));
        }
    }
    statuses
}
