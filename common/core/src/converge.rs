//! Computes the actions that bring an agent's observed tasks to their desired state.

use crate::model::TaskId;
use std::collections::BTreeMap;

/// The desired state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DesiredTask {
    pub run: bool,
    pub kill_grace_ms: u64,
}

/// The observed state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObservedState {
    /// The images, network and executor are being prepared.
    Starting,
    Running,
    /// The task has been asked to stop.
    Stopping,
    /// Exited; the last status is in the ledger.
    Exited,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Start(TaskId),
    Stop {
        task_id: TaskId,
        grace_ms: u64,
    },
    /// The task should not run and has no process: report it as killed.
    ReportNeverStarted(TaskId),
    /// The cluster no longer knows the task: clean it up.
    Forget(TaskId),
}

/// Returns the actions that move `observed` towards `desired`, in task order. Once they are
/// performed, another call returns nothing (a fixed point).
pub fn converge(
    desired: &BTreeMap<TaskId, DesiredTask>,
    observed: &BTreeMap<TaskId, ObservedState>,
) -> Vec<Action> {
    let mut actions = Vec::new();
    for (task_id, desired_task) in desired {
        match (desired_task.run, observed.get(task_id)) {
            (true, None) => actions.push(Action::Start(task_id.clone())),
            (false, None) => actions.push(Action::ReportNeverStarted(task_id.clone())),
            (false, Some(ObservedState::Starting | ObservedState::Running)) => {
                actions.push(Action::Stop {
                    task_id: task_id.clone(),
                    grace_ms: desired_task.kill_grace_ms,
                })
            }
            _ => {}
        }
    }
    for (task_id, observed) in observed {
        if desired.contains_key(task_id) {
            continue;
        }
        match observed {
            ObservedState::Starting | ObservedState::Running => {
                actions.push(Action::Stop { task_id: task_id.clone(), grace_ms: 0 });
            }
            ObservedState::Stopping => {}
            ObservedState::Exited => actions.push(Action::Forget(task_id.clone())),
        }
    }
    actions
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Covers every combination of desired and observed state.
    #[test]
    fn every_pair_has_its_action() {
        let id = TaskId::new("t");
        let start = || Some(Action::Start(id.clone()));
        let stop = |grace_ms| Some(Action::Stop { task_id: id.clone(), grace_ms });
        let never_started = || Some(Action::ReportNeverStarted(id.clone()));
        let forget = || Some(Action::Forget(id.clone()));
        use ObservedState::*;
        let cases = [
            (Some(true), None, start()),
            (Some(true), Some(Starting), None),
            (Some(true), Some(Running), None),
            // The exit is being reported to the master, which then decides.
            (Some(true), Some(Stopping), None),
            (Some(true), Some(Exited), None),
            (Some(false), None, never_started()),
            (Some(false), Some(Starting), stop(7)),
            (Some(false), Some(Running), stop(7)),
            (Some(false), Some(Stopping), None),
            (Some(false), Some(Exited), None),
            (None, None, None),
            (None, Some(Starting), stop(0)),
            (None, Some(Running), stop(0)),
            (None, Some(Stopping), None),
            (None, Some(Exited), forget()),
        ];
        for (run, observed_state, action) in cases {
            let desired = run.map(|run| (id.clone(), DesiredTask { run, kill_grace_ms: 7 }));
            let desired = desired.into_iter().collect();
            let observed = observed_state
                .map(|observed_state| (id.clone(), observed_state))
                .into_iter()
                .collect();
            let expected: Vec<Action> = action.into_iter().collect();
            assert_eq!(converge(&desired, &observed), expected, "{run:?} {observed_state:?}");
        }
    }

    fn tasks<T: std::fmt::Debug>(
        value: impl Strategy<Value = T>,
    ) -> impl Strategy<Value = BTreeMap<TaskId, T>> {
        prop::collection::btree_map(
            (0..8u8).prop_map(|n| TaskId::new(format!("t{n}"))),
            value,
            0..8,
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        /// After the actions are performed nothing is left to do, and once the stopped tasks have
        /// exited only desired tasks remain.
        #[test]
        fn actions_reach_a_fixed_point(
            desired in tasks(any::<bool>().prop_map(|run| DesiredTask { run, kill_grace_ms: 1 })),
            observed in tasks(prop_oneof![
                Just(ObservedState::Starting), Just(ObservedState::Running), Just(ObservedState::Stopping), Just(ObservedState::Exited)
            ]),
        ) {
            let mut observed = observed;
            perform(&converge(&desired, &observed), &mut observed);
            prop_assert_eq!(converge(&desired, &observed), vec![]);
            for state in observed.values_mut().filter(|s| **s == ObservedState::Stopping) {
                *state = ObservedState::Exited;
            }
            perform(&converge(&desired, &observed), &mut observed);
            prop_assert_eq!(converge(&desired, &observed), vec![]);
            prop_assert!(observed.keys().eq(desired.keys()));
            for (id, desired_task) in &desired {
                prop_assert!(desired_task.run || observed[id] == ObservedState::Exited);
            }
        }
    }

    fn perform(actions: &[Action], observed: &mut BTreeMap<TaskId, ObservedState>) {
        for action in actions {
            match action {
                Action::Start(id) => observed.insert(id.clone(), ObservedState::Starting),
                Action::Stop { task_id, .. } => {
                    observed.insert(task_id.clone(), ObservedState::Stopping)
                }
                Action::ReportNeverStarted(id) => {
                    observed.insert(id.clone(), ObservedState::Exited)
                }
                Action::Forget(id) => observed.remove(id),
            };
        }
    }
}
