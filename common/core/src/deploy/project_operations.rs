//! Moves projects towards their desired states, and concludes their operations.

use super::{IdSource, Until, Verdict, Watch, stranded_tasks};
use crate::command::{Command, OperationChange};
use crate::model::{
    AppId, AppRecord, DeploymentId, DeploymentOutcome, DesiredState, ProjectOperation, State, Time,
};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperationSteps {
    pub commands: Vec<Command>,
    /// When a deployment succeeds unless the state changes.
    pub next: Option<Time>,
}

/// Returns the next step of each unfinished operation.
pub fn advance_operations(state: &State, now: Time, ids: &mut dyn IdSource) -> OperationSteps {
    let mut steps = OperationSteps::default();
    for (id, operation) in state.project_operations.iter().filter(|(_, it)| it.outcome.is_none()) {
        let change = if operation.desired.is_up() {
            let (version, apps) = (operation.version, &operation.services);
            let watch = Watch { deployment: id, version, apps, until: Until::Settled };
            match watch.verdict(state, now) {
                Verdict::Succeeded(_) => {
                    Some(OperationChange::Conclude(DeploymentOutcome::Succeeded))
                }
                Verdict::Failed(failure) => {
                    Some(OperationChange::Conclude(DeploymentOutcome::Failed(failure)))
                }
                Verdict::AwaitsPromotion => None,
                Verdict::Pending(pending) => {
                    steps.next = steps.next.into_iter().chain(pending.settles_at).min();
                    None
                }
            }
        } else {
            next_teardown(state, operation, ids)
        };
        steps
            .commands
            .extend(change.map(|change| Command::ChangeOperation { id: id.clone(), change }));
    }
    steps
}

/// A service stops after those that depend on it, so that a database outlives its clients. Tasks on unreachable
/// nodes delay only the deletion of data.
fn next_teardown(
    state: &State,
    operation: &ProjectOperation,
    ids: &mut dyn IdSource,
) -> Option<OperationChange> {
    let active =
        Vec::from_iter(operation.targets(state).filter(|it| is_active(state, operation, it)));
    let is_needed = |id: &AppId| active.iter().any(|other| other.app.dependencies.contains(id));
    let due =
        active.iter().filter(|it| needs_change(state, operation, it) && !is_needed(&it.app.id));
    let apps = BTreeSet::from_iter(due.map(|record| record.app.id.clone()));
    if !apps.is_empty() {
        return Some(OperationChange::Stop { deployment_id: DeploymentId::new(ids.uuid()), apps });
    }
    (active.is_empty() && !awaits_lost_node(state, operation))
        .then_some(OperationChange::Conclude(DeploymentOutcome::Succeeded))
}

fn needs_change(state: &State, operation: &ProjectOperation, record: &AppRecord) -> bool {
    let is_down = matches!(operation.desired, DesiredState::Down(_));
    state.apps.contains_key(&record.app.id)
        && (is_down || record.app.instances > 0 || record.scaled_to_zero)
}

fn is_active(state: &State, operation: &ProjectOperation, record: &AppRecord) -> bool {
    let mut tasks = state.instances_of(&record.app.id).flat_map(|instance| &instance.task);
    needs_change(state, operation, record) || tasks.any(|task| !state.is_unreachable(task))
}

/// Returns whether everything has stopped that can, but data cannot be deleted before a node returns.
pub fn awaits_lost_node(state: &State, operation: &ProjectOperation) -> bool {
    let targets = || operation.targets(state);
    matches!(&operation.desired, DesiredState::Down(cleanup) if cleanup.deletes_data)
        && !targets().any(|record| is_active(state, operation, record))
        && stranded_tasks(state, targets().map(|record| &record.app.id)).next().is_some()
}
