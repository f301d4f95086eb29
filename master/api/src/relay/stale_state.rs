//! The state that a master serves without a leader: the last replicated state, updated with the
//! current status of this node's tasks from its agent.

use bramble_core::model::State;

/// Merges the task statuses from this node's agent into the cluster state.
pub(super) fn merge_local_tasks(mut state: State, local: State) -> State {
    for (id, reported) in local.instances.iter() {
        let Some(reported) = reported.task.clone() else { continue };
        let replicated = state.instances.get_mut(id).and_then(|instance| instance.task.as_mut());
        let Some(replicated) = replicated.filter(|replicated| replicated.id == reported.id) else {
            continue;
        };
        (replicated.state, replicated.healthy, replicated.containers) =
            (reported.state, reported.healthy, reported.containers);
        // Only the replicated state records whether the task has started.
        replicated.started_at = replicated.started_at.and(reported.started_at);
    }
    state
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::state::{add_app, running};
    use bramble_core::model::TaskState;

    #[test]
    fn a_local_task_that_exited_is_shown_as_exited() {
        let mut state = State::default();
        for app in ["/mine", "/elsewhere"] {
            add_app(&mut state, app, 1);
            running(&mut state, app, "1");
        }
        let mut local = State::default();
        add_app(&mut local, "/mine", 1);
        running(&mut local, "/mine", "1");
        for task in local.instances.values_mut().filter_map(|instance| instance.task.as_mut()) {
            (task.state, task.healthy) = (TaskState::Killed, None);
        }
        let merged = merge_local_tasks(state, local);
        let states = merged.instances.values().map(|instance| {
            let task = instance.task.as_ref().expect("both instances have a task");
            (instance.app_id.to_string(), task.state)
        });
        let mut states: Vec<_> = states.collect();
        states.sort();
        let (local_state, remote) = (TaskState::Killed, TaskState::Running);
        assert_eq!(states, [("/elsewhere".into(), remote), ("/mine".into(), local_state)]);
    }
}
