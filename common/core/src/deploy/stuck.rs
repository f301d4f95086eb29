//! Tasks that take too long to start (Marathon's `task_launch_timeout`).

use super::INSTANCES_PER_COMMAND_MAX;
use crate::command::Command;
use crate::model::{Goal, Instance, InstanceId, State, TaskState, Time};

/// How long a task may take to start, measured from its agent's last report. Marathon measures from
/// the launch, so in Marathon an image pull that exceeds the timeout never completes.
pub const LAUNCH_TIMEOUT_MS: u64 = 300_000;

/// Returns the commands that kill tasks that are still starting and have not reported within the
/// launch timeout. As after any kill, their instances are replaced without a launch delay.
pub fn stuck(state: &State, now: Time) -> Vec<Command> {
    let overdue = launching(state).filter(|(_, until)| *until <= now);
    let ids: Vec<InstanceId> = overdue.map(|(instance, _)| instance.id.clone()).collect();
    let commands = ids.chunks(INSTANCES_PER_COMMAND_MAX);
    commands.map(|ids| Command::Decommission { ids: ids.to_vec() }).collect()
}

/// Returns when the next launch times out. No event wakes the deployer then, so it needs a timer.
pub fn next_stuck(state: &State) -> Option<Time> {
    launching(state).map(|(_, until)| until).min()
}

fn launching(state: &State) -> impl Iterator<Item = (&Instance, Time)> {
    let desired = state.instances.unsettled().filter(|i| i.goal == Goal::Running);
    desired.filter_map(|instance| {
        let task = instance.task.as_ref()?;
        let is_starting = matches!(task.state, TaskState::Staging | TaskState::Starting);
        let launched_at = task.staged_at.max(instance.since);
        is_starting.then(|| (instance, launched_at.plus_ms(LAUNCH_TIMEOUT_MS)))
    })
}
