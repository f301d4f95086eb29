//! The state that a master serves without a leader: the last replicated state, updated with the
//! current status of this node's tasks from its agent.

use bramble_core::model::State;

/// Merges the task statuses from this node's agent into the cluster state.
pub(super) fn merge_local_tasks(mut state: State, own: State) -> State {
    for (id, told) in own.instances {
        let Some(told) = told.task else { continue };
        let known = state.instances.get_mut(&id).and_then(|instance| instance.task.as_mut());
        let Some(known) = known.filter(|known| known.id == told.id) else { continue };
        (known.state, known.healthy, known.containers) =
            (told.state, told.healthy, told.containers);
        // Only the replicated state records whether the task has started.
        known.started_at = known.started_at.and(told.started_at);
    }
    state
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::testing::state::{add_app, running};
    use bramble_core::model::TaskState;

    #[test]
    fn a_local_task_that_exited_is_shown_as_exited() {
        let mut state = State::default();
        for app in ["/mine", "/elsewhere"] {
            add_app(&mut state, app, 1);
            running(&mut state, app, "1");
        }
        let mut own = State::default();
        add_app(&mut own, "/mine", 1);
        running(&mut own, "/mine", "1");
        for task in own.instances.values_mut().filter_map(|instance| instance.task.as_mut()) {
            (task.state, task.healthy) = (TaskState::Killed, None);
        }
        let known = merge_local_tasks(state, own);
        let states = known.instances.values().map(|instance| {
            let task = instance.task.as_ref().expect("both have one");
            (instance.app_id.to_string(), task.state)
        });
        let mut states: Vec<_> = states.collect();
        states.sort();
        let (mine, elsewhere) = (TaskState::Killed, TaskState::Running);
        assert_eq!(states, [("/elsewhere".into(), elsewhere), ("/mine".into(), mine)]);
    }
}
