//! Gradually rebalances tasks after an agent joins, reconnects or is undrained.
//!
//! The scheduler chooses where a task would go; this module only checks whether the cluster would
//! be clearly better balanced. A move must either spread an app over more hosts, or take load off
//! an agent that is much more loaded than the destination, without leaving the destination more
//! loaded than the source. Every move therefore reduces the pair (app skew, agent load)
//! lexicographically, so tasks cannot oscillate.

use super::INSTANCES_PER_COMMAND_MAX;
use super::instance_sets::{InstanceSets, count};
use super::migration::allows_surge;
use super::reconcile::held_by;
use super::select::age_order;
use crate::command::Command;
use crate::model::{AgentId, App, Goal, Instance, PPM, Resources, State, Task, TaskId, Time};
use crate::scheduler::CapacityPlan;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// How long an agent must be available before tasks move to it, so that a flapping agent gets none
/// and pending instances get its capacity first.
pub const REBALANCE_AFTER_MS: u64 = 20_000;
/// How long after an agent's arrival tasks are rebalanced onto it.
pub const REBALANCE_FOR_MS: u64 = 900_000;
/// Minimum interval between the starts of two moves, cluster-wide.
pub const REBALANCE_PAUSE_MS: u64 = 5_000;
/// Maximum number of concurrent moves, cluster-wide. Each app has at most one.
pub const REBALANCE_MOVES_MAX: usize = 2;
/// A move is cancelled if the new task is not ready within this time.
pub const REBALANCE_MOVE_TIMEOUT_MS: u64 = 300_000;
/// Minimum load difference between the source and the destination agent, in parts per million.
const LOAD_GAP_PPM: u64 = PPM / 5;
/// Minimum difference in an app's task count between the source and the destination agent.
const SPREAD_GAP: u32 = 2;
/// Maximum number of tasks examined for one move.
const CANDIDATES_MAX: usize = 64;

/// Returns the command that starts the next move at `now`, if there is a candidate and the rate
/// limits allow it.
pub fn rebalance(state: &State, now: Time) -> Option<Command> {
    let pause =
        state.rebalanced_at > Time(0) && state.rebalanced_at.plus_ms(REBALANCE_PAUSE_MS) > now;
    if pause || state.rebalanced().count() >= REBALANCE_MOVES_MAX {
        return None;
    }
    let targets: BTreeSet<&AgentId> = arrivals(state)
        .filter(|(_, since)| since.plus_ms(REBALANCE_AFTER_MS) <= now)
        .filter(|(_, since)| since.plus_ms(REBALANCE_FOR_MS) > now)
        .map(|(id, _)| id)
        .collect();
    if targets.is_empty() {
        return None;
    }
    let view = ClusterView::of(state, targets, CapacityPlan::unless_busy(state)?, now);
    let task_id = view.task_to_spread().or_else(|| view.task_to_offload())?;
    Some(Command::Rebalance { task_id })
}

/// Cancels moves that have timed out at `now` or whose app is being deployed.
pub fn cancel_rebalance(state: &State, now: Time) -> Vec<Command> {
    let timed_out = |task: &Task| {
        task.rebalanced.is_some_and(|at| at.plus_ms(REBALANCE_MOVE_TIMEOUT_MS) <= now)
    };
    let is_locked = |app_id| held_by(state, app_id).next().is_some();
    let migrating = state.instances.unsettled().filter(|i| i.goal == Goal::Running);
    let migrating = migrating.filter_map(|i| Some((&i.app_id, i.task.as_ref()?)));
    let migrating = migrating.filter(|(_, task)| task.rebalanced.is_some());
    let cancelled = migrating.filter(|(app_id, task)| timed_out(task) || is_locked(*app_id));
    let ids: Vec<TaskId> = cancelled.map(|(_, task)| task.id.clone()).collect();
    let chunks = ids.chunks(INSTANCES_PER_COMMAND_MAX);
    chunks.map(|ids| Command::EndRebalance { task_ids: ids.to_vec() }).collect()
}

/// Returns the next time after `now` at which rebalancing must be rechecked even if the state is
/// unchanged.
pub fn next_rebalance(state: &State, now: Time) -> Option<Time> {
    let settled = arrivals(state).map(|(_, since)| since.plus_ms(REBALANCE_AFTER_MS));
    let in_window = arrivals(state).any(|(_, since)| since.plus_ms(REBALANCE_FOR_MS) > now);
    let pause = in_window.then(|| state.rebalanced_at.plus_ms(REBALANCE_PAUSE_MS));
    let timeouts = state.rebalanced().filter_map(|(_, task)| task.rebalanced);
    let timeouts = timeouts.map(|at| at.plus_ms(REBALANCE_MOVE_TIMEOUT_MS));
    settled.chain(pause).chain(timeouts).filter(|at| *at > now).min()
}

/// Returns the reachable, schedulable agents with their arrival times.
fn arrivals(state: &State) -> impl Iterator<Item = (&AgentId, Time)> {
    let is_schedulable = |id: &AgentId| {
        state.agents.get(id).is_some_and(|agent| agent.reachable) && !state.is_draining(id)
    };
    state.arrived.iter().filter(move |(id, _)| is_schedulable(id)).map(|(id, since)| (id, *since))
}

/// The cluster as it will be once all changes in progress have completed.
struct ClusterView<'a> {
    targets: BTreeSet<&'a AgentId>,
    apps: Vec<SettledApp<'a>>,
    /// The load of each reachable, schedulable agent, in parts per million.
    loads: BTreeMap<&'a AgentId, u64>,
    totals: BTreeMap<&'a AgentId, Resources>,
    plan: CapacityPlan<'a>,
    now: Time,
}

/// An app with no change in progress.
struct SettledApp<'a> {
    app: &'a App,
    /// The app's instances, in the order in which they would be stopped.
    instances: Vec<(&'a Instance, &'a Task)>,
    /// The number of instances on each agent.
    spread: BTreeMap<&'a AgentId, u32>,
}

impl SettledApp<'_> {
    fn on(&self, agent_id: &AgentId) -> u32 {
        self.spread.get(agent_id).copied().unwrap_or_default()
    }
}

impl<'a> ClusterView<'a> {
    fn of(
        state: &'a State,
        targets: BTreeSet<&'a AgentId>,
        plan: CapacityPlan<'a>,
        now: Time,
    ) -> Self {
        let schedulable =
            state.agents.values().filter(|a| a.reachable && !state.is_draining(&a.id));
        let totals: BTreeMap<&AgentId, Resources> = schedulable.map(|a| (&a.id, a.total)).collect();
        let mut used: BTreeMap<&AgentId, Resources> = BTreeMap::new();
        // Instances that are stopping count as gone.
        let should_run = |i: &&Instance| i.goal == Goal::Running;
        let tasks = state.instances.values().filter(should_run).filter_map(|i| i.task.as_ref());
        for task in tasks.filter(|task| task.misplaced.is_none()) {
            let sum = used.entry(&task.agent_id).or_default();
            *sum = sum.plus(&task.resources);
        }
        for placement in plan.placements() {
            let Some((id, _)) = totals.get_key_value(&placement.agent_id) else { continue };
            let sum = used.entry(id).or_default();
            *sum = sum.plus(&placement.need);
        }
        let loads = totals
            .iter()
            .map(|(id, total)| (*id, load(&used.get(id).copied().unwrap_or_default(), total)))
            .collect();
        let affinities = state.affinities();
        let apps = state
            .apps
            .keys()
            .filter(|id| !affinities.ties(id))
            .filter_map(|id| settled(state, InstanceSets::of(state, id)))
            .collect();
        ClusterView { targets, apps, loads, totals, plan, now }
    }

    /// Finds a task whose app has at least two more tasks on its current agent than on the
    /// destination.
    fn task_to_spread(&self) -> Option<TaskId> {
        let gap = |app: &SettledApp<'_>, from: &AgentId| {
            // Among more targets than the app has agents, one has none of its tasks.
            let targets = self.targets.iter().take(app.spread.len() + 1);
            let min_count = targets.map(|to| app.on(to)).min()?;
            app.on(from).checked_sub(min_count)
        };
        let mut uneven: Vec<(u32, &SettledApp<'a>, &AgentId)> = Vec::new();
        for app in &self.apps {
            for from in app.spread.keys().filter(|id| self.loads.contains_key(*id)) {
                let wide = gap(app, from).filter(|gap| *gap >= SPREAD_GAP);
                uneven.extend(wide.map(|gap| (gap, app, *from)));
            }
        }
        uneven.sort_by_key(|(gap, app, from)| (Reverse(*gap), &app.app.id, *from));
        uneven.into_iter().take(CANDIDATES_MAX).find_map(|(_, app, from)| {
            let (instance, task) = app.instances.iter().find(|(_, task)| task.agent_id == *from)?;
            let to = self.plan.destination_of(app.app, instance, self.now)?;
            let improves_spread =
                self.targets.contains(&to) && app.on(from) >= app.on(&to) + SPREAD_GAP;
            improves_spread.then(|| task.id.clone())
        })
    }

    /// Finds a task whose agent has a much higher load than the destination.
    fn task_to_offload(&self) -> Option<TaskId> {
        let emptiest = self.targets.iter().filter_map(|to| self.loads.get(*to)).min()?;
        let is_overloaded = |load: &u64| *load >= emptiest.saturating_add(LOAD_GAP_PPM);
        let mut sources: Vec<(&AgentId, u64)> = self
            .loads
            .iter()
            .filter(|(_, load)| is_overloaded(load))
            .map(|(id, load)| (*id, *load))
            .collect();
        sources.sort_by_key(|(id, load)| (Reverse(*load), *id));
        let mut candidates: Vec<(&SettledApp<'a>, &Instance, &Task)> = Vec::new();
        for (from, _) in &sources {
            // Try the largest tasks first, to minimize the number of moves.
            let mut on_agent: Vec<(&SettledApp<'a>, &Instance, &Task)> = self
                .apps
                .iter()
                .filter_map(|app| {
                    let found = app.instances.iter().find(|(_, task)| task.agent_id == **from);
                    found.map(|(instance, task)| (app, *instance, *task))
                })
                .collect();
            on_agent.sort_by_key(|(app, _, task)| {
                (Reverse(load(&task.resources, &self.totals[from])), &app.app.id)
            });
            candidates.extend(on_agent);
            if candidates.len() >= CANDIDATES_MAX {
                break;
            }
        }
        let found = candidates.into_iter().take(CANDIDATES_MAX);
        found
            .filter(|(app, i, task)| self.relieves(app, i, task))
            .map(|(.., t)| t.id.clone())
            .next()
    }

    fn relieves(&self, app: &SettledApp<'a>, instance: &Instance, task: &Task) -> bool {
        let Some(to) = self.plan.destination_of(app.app, instance, self.now) else { return false };
        let from = &task.agent_id;
        let (Some(before), Some(target_load)) = (self.loads.get(from), self.loads.get(&to)) else {
            return false;
        };
        let source_decrease = load(&task.resources, &self.totals[from]);
        let target_increase = load(&task.resources, &self.totals[&to]);
        let gap = *before >= target_load.saturating_add(LOAD_GAP_PPM);
        let stays_fuller =
            target_load.saturating_add(target_increase) <= before.saturating_sub(source_decrease);
        let preserves_spread = app.on(&to) < app.on(from);
        self.targets.contains(&to) && gap && source_decrease > 0 && stays_fuller && preserves_spread
    }
}

/// Returns the app if its tasks may be rebalanced and it has no change in progress.
fn settled<'a>(state: &'a State, sets: InstanceSets<'a>) -> Option<SettledApp<'a>> {
    let app = sets.app?;
    let opted_out = app.policy().never_rebalances();
    // The state does not record whether another node grants the permissions that the app needs.
    let is_pinned = opted_out
        || state.home_of(app).is_some()
        || app.is_single_instance()
        || app.has_local_data()
        || app.wants_devices()
        || !app.permissions().is_empty()
        || !allows_surge(app);
    let is_stable = sets.stopping == 0 && sets.old.is_empty();
    let fully_ready = count(&sets.new) == app.instances && sets.ready_count() == app.instances;
    if is_pinned
        || !is_stable
        || !fully_ready
        || state.deployments_touching(&app.id).next().is_some()
    {
        return None;
    }
    let mut instances: Vec<(&Instance, &Task)> =
        sets.new.iter().filter_map(|i| Some((*i, i.task.as_ref()?))).collect();
    if instances.iter().any(|(_, task)| task.misplaced.is_some()) {
        return None;
    }
    instances.sort_by_key(|(i, _)| (age_order(app, i), &i.id));
    let mut spread: BTreeMap<&AgentId, u32> = BTreeMap::new();
    for (_, task) in &instances {
        *spread.entry(&task.agent_id).or_default() += 1;
    }
    Some(SettledApp { app, instances, spread })
}

/// Returns the mean of CPU and memory utilization, in parts per million.
fn load(used: &Resources, total: &Resources) -> u64 {
    let share = |used: u64, total: u64| {
        let ppm = u128::from(used) * u128::from(PPM) / u128::from(total.max(1));
        u64::try_from(ppm).unwrap_or(u64::MAX)
    };
    let cpu = share(used.cpus_milli, total.cpus_milli);
    cpu.saturating_add(share(used.mem_bytes, total.mem_bytes)) / 2
}
