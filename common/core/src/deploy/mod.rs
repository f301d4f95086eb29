//! Plans the steps of a deployment ([`plan`]) and computes the next commands ([`advance`],
//! [`reconcile`]).
//!
//! Everything is recomputed from the state on each pass, so notifications carry no data and a new
//! leader needs no handover. Nothing here modifies the state.

mod drain;
mod expired;
mod global;
mod instance_sets;
mod layers;
mod migration;
mod overlap;
mod plan;
mod prefetch;
mod progress;
mod project_operations;
mod rebalance;
mod reconcile;
mod resize;
mod restart;
mod review;
mod scale;
mod select;
mod spare_images;
mod staged;
mod started;
mod stuck;
mod unreachable;
mod update_watch;
mod upgrade;
mod verdict;

pub use drain::{DrainStatus, RemainingTask, remaining_tasks};
pub use expired::{expired, next_expiry};
pub use global::{global_instances, scale_global};
pub use layers::is_cyclic;
pub use plan::{plan, plan_with_restarts, stop_dependents_first};
pub use prefetch::{ImagePull, NeededPrefetch, image_pulls, needs_prefetch, prefetch_agents};
pub use progress::{Progress, Stage, VersionProgress, progress};
pub use project_operations::{OperationSteps, advance_operations, awaits_lost_node};
pub use rebalance::{
    REBALANCE_AFTER_MS, REBALANCE_FOR_MS, REBALANCE_MOVE_TIMEOUT_MS, REBALANCE_MOVES_MAX,
    REBALANCE_PAUSE_MS, cancel_rebalance, next_rebalance, rebalance,
};
pub use reconcile::{drifted, reconcile, reconcile_drifted};
pub use review::{next_available, next_deadline, roll_back_overdue};
pub(crate) use review::{overdue, review};
pub(crate) use spare_images::needed_images;
pub use spare_images::{
    CopyPurpose, Holdings, MissingCopy, last_copies, missing_copies, prefer_holders,
};
pub use stuck::{LAUNCH_TIMEOUT_MS, next_stuck, stuck};
pub use unreachable::{next_unreachable_deadline, unreachable_commands};
pub use update_watch::conclude_updates;
pub use verdict::{Pending, Shortfall, Until, Verdict, Watch, stranded_tasks};

use crate::command::Command;
use crate::missing::{addable_current, addable_stable};
use crate::model::{ActionKind, AppId, Deployment, DeploymentAction, InstanceId, State, Time};
use instance_sets::InstanceSets;
use std::collections::BTreeSet;

/// Maximum number of instances per command, because a log entry must fit into one stored value.
pub const INSTANCES_PER_COMMAND_MAX: usize = 200;

/// Maximum number of instances added to an app in one pass, so that a mistyped count of millions
/// cannot exhaust memory. The next pass adds more.
pub const INSTANCES_ADDED_MAX: u32 = 1000;

/// A source of new ids: random on the leader, a counter in tests.
pub trait IdSource {
    /// Returns a new UUID.
    fn uuid(&mut self) -> String;
}

/// The next commands to propose for a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advance {
    pub commands: Vec<Command>,
    pub status: Status,
}

/// The progress of the current step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// There are commands to propose.
    Acting,
    /// Nothing to do until something changes in the cluster.
    Waiting,
    /// The step is complete. The command starts the next step or finishes the deployment.
    StepDone,
}

/// The changes that one app needs next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Moves {
    add: u32,
    /// New instances of the stable version, which keeps running during a rollout or a prefetch.
    add_stable: u32,
    stop: Vec<InstanceId>,
    /// Running instances to resize in place.
    resize: Vec<InstanceId>,
    done: bool,
}

/// Computes the next commands of a deployment.
///
/// If it is called again after its commands were applied and nothing else has changed, it returns
/// no new commands. `now` is used only to check whether an instance has been ready for long enough.
pub fn advance(
    deployment: &Deployment,
    state: &State,
    now: Time,
    ids: &mut dyn IdSource,
) -> Advance {
    let mut commands = Vec::new();
    let mut done = true;
    for action in deployment.current_actions() {
        let moves = moves(deployment, state, action, now);
        done &= moves.done || started::ends_step(deployment, state, &action.app_id);
        commands.extend(to_commands(state, &action.app_id, moves, ids));
    }
    commands.extend(reconcile_finished(deployment, state, ids));
    if !review(deployment, state, now).is_empty() {
        commands.push(Command::ReviewRollouts { id: deployment.id.clone() });
    }
    if !commands.is_empty() {
        return Advance { commands, status: Status::Acting };
    }
    if !done {
        return Advance { commands, status: Status::Waiting };
    }
    let id = deployment.id.clone();
    let from_step = deployment.current_step;
    Advance {
        commands: vec![Command::AdvanceDeployment { id, from_step }],
        status: Status::StepDone,
    }
}

fn moves(deployment: &Deployment, state: &State, action: &DeploymentAction, now: Time) -> Moves {
    let sets = InstanceSets::of(state, &action.app_id);
    let Some(record) = state.apps.get(&action.app_id) else {
        // The app has been or is being removed, so all its instances are stopped.
        return sets.stop_all();
    };
    let app = &record.app;
    let rollout = deployment.rollouts.get(&action.app_id).filter(|rollout| rollout.is_staged());
    match action.kind {
        ActionKind::Start => Moves { done: true, ..Moves::default() },
        ActionKind::Stop => sets.stop_all(),
        ActionKind::Scale => {
            let previous_count =
                deployment.original.apps.get(&action.app_id).map_or(0, |a| a.instances);
            scale::moves(state, app, &sets, app.instances > previous_count)
        }
        ActionKind::Restart => match (rollout, deployment.awaits_images(&action.app_id)) {
            (Some(rollout), _) => staged::moves(record, rollout, &sets),
            (None, Some(stable)) => prefetch::moves(state, record, stable, &sets),
            (None, None) => {
                let proven = sets.available_count(state, now);
                let moves = resize::moves(state, app, &sets);
                moves.unwrap_or_else(|| restart::moves(app, &sets, proven))
            }
        },
    }
}

/// Maintains the instance count of each app whose step is done while later steps run. [`reconcile`]
/// does not, because it skips the apps of a deployment.
fn reconcile_finished(
    deployment: &Deployment,
    state: &State,
    ids: &mut dyn IdSource,
) -> Vec<Command> {
    let finished_steps = deployment.plan.steps.iter().take(deployment.current_step as usize);
    // A set is used because a step may contain a thousand apps and this runs on every pass.
    let remaining = deployment.plan.steps.iter().skip(deployment.current_step as usize);
    let remaining: BTreeSet<&AppId> =
        remaining.flat_map(|s| &s.actions).map(|a| &a.app_id).collect();
    let mut commands = Vec::new();
    for action in finished_steps.flat_map(|s| &s.actions) {
        let id = &action.app_id;
        // A new app's Start step is done long before its Scale step.
        if remaining.contains(id) {
            continue;
        }
        commands.extend(to_commands(state, id, reconcile::maintain_count(state, id), ids));
    }
    commands
}

/// Converts moves to commands. Stops come first, because new instances may need the capacity that
/// they free.
fn to_commands(
    state: &State,
    app_id: &AppId,
    moves: Moves,
    ids: &mut dyn IdSource,
) -> Vec<Command> {
    let mut commands: Vec<Command> = moves
        .stop
        .chunks(INSTANCES_PER_COMMAND_MAX)
        .map(|ids| Command::Decommission { ids: ids.to_vec() })
        .collect();
    commands.extend(
        moves
            .resize
            .chunks(INSTANCES_PER_COMMAND_MAX)
            .map(|ids| Command::Resize { app_id: app_id.clone(), ids: ids.to_vec() }),
    );
    let mut new_ids = |count: u32| -> Vec<InstanceId> {
        let count = count.min(INSTANCES_ADDED_MAX);
        (0..count).map(|_| InstanceId::compose(app_id, &ids.uuid())).collect()
    };
    // Propose only as many instances as the state machine would add. Otherwise the state would not
    // change, and the same command would be proposed again immediately.
    let add = |count: u32, addable: fn(&State, &AppId) -> u32| match count {
        0 => 0,
        _ => count.min(addable(state, app_id)),
    };
    let new = new_ids(add(moves.add, addable_current));
    let stable = new_ids(add(moves.add_stable, addable_stable));
    commands.extend(
        new.chunks(INSTANCES_PER_COMMAND_MAX)
            .map(|ids| Command::AddInstances { app_id: app_id.clone(), ids: ids.to_vec() }),
    );
    commands.extend(
        stable
            .chunks(INSTANCES_PER_COMMAND_MAX)
            .map(|ids| Command::AddStable { app_id: app_id.clone(), ids: ids.to_vec() }),
    );
    commands
}

#[cfg(test)]
mod tests;
