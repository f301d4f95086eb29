//! Deactivates and expunges instances on unreachable agents.

use super::INSTANCES_PER_COMMAND_MAX;
use crate::command::Command;
use crate::model::{AgentId, App, AppId, Goal, Instance, InstanceId, State, Time};
use std::collections::BTreeMap;

/// Returns the commands for unreachable instances at `now`.
///
/// An instance is expunged only after it has been replaced: if its agent returns earlier, the task
/// continues and the replacement is stopped. An instance that must not run twice is expunged first,
/// but only after the leader has waited out the lease on a monotonic clock. `lease_expired` returns
/// whether an agent's lease has expired on that clock.
pub fn unreachable_commands(
    state: &State,
    now: Time,
    lease_expired: &dyn Fn(&AgentId) -> bool,
) -> Vec<Command> {
    let (mut inactive, mut expunged) = (Vec::new(), Vec::new());
    let mut served: BTreeMap<&AppId, bool> = BTreeMap::new();
    for (instance, toleration) in state.unreachable_instances() {
        let id = instance.id.clone();
        let leased = state.app_of(instance).is_some_and(App::is_fenced);
        let expired = toleration.expunge.is_some_and(|at| at <= now);
        if expired && leased {
            let agent = instance.task.as_ref().map(|task| &task.agent_id);
            if agent.is_none_or(lease_expired) {
                expunged.push(id);
            }
        } else if expired
            && (instance.goal != Goal::Running
                || *served.entry(&instance.app_id).or_insert_with_key(|id| is_served(state, id)))
        {
            expunged.push(id);
        } else if toleration.inactive.is_some_and(|at| at <= now) && !state.is_inactive(&id) {
            inactive.push(id);
        }
    }
    let chunks = |ids: Vec<InstanceId>, command: fn(Vec<InstanceId>) -> Command| {
        let chunks = ids.chunks(INSTANCES_PER_COMMAND_MAX).map(<[InstanceId]>::to_vec);
        chunks.map(command).collect::<Vec<_>>()
    };
    let mut commands = chunks(inactive, |ids| Command::Deactivate { ids });
    commands.extend(chunks(expunged, |ids| Command::Expunge { ids }));
    commands
}

/// Returns whether an app has its desired number of ready instances on reachable agents.
fn is_served(state: &State, app_id: &AppId) -> bool {
    let Some(record) = state.apps.get(app_id) else { return true };
    let serves = |other: &&Instance| {
        let task = other.task.as_ref().filter(|task| !state.is_unreachable(task));
        let app = state.app_of(other).unwrap_or(&record.app);
        other.goal == Goal::Running && task.is_some_and(|task| app.is_ready(task))
    };
    state.instances_of(app_id).filter(serves).count() >= record.app.instances as usize
}

/// Returns the next time after `now` at which an instance becomes inactive or is expunged.
pub fn next_unreachable_deadline(state: &State, now: Time) -> Option<Time> {
    let deadlines = state
        .unreachable_instances()
        .flat_map(|(_, toleration)| [toleration.inactive, toleration.expunge]);
    deadlines.flatten().filter(|at| *at > now).min()
}
