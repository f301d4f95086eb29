//! Begins, advances and concludes the operations of projects.

use super::apps::{self, ChangeRequest, Unlocks};
use super::{instances, jobs, projects, scaling, volumes};
use crate::command::{
    AppChange, GroupChange, OperationChange, OperationStart, Rejection, VolumeChange,
};
use crate::event::Event;
use crate::model::{
    Cleanup, DeploymentFailure, DeploymentId, DeploymentOutcome, DesiredState,
    FINISHED_OPERATIONS_MAX, GroupId, JOBS_MAX, ProjectOperation, RunCounts, State, Time,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;

pub(super) fn check(state: &State, start: &OperationStart) -> Result<(), Rejection> {
    let added = start.jobs.iter().filter(|it| !state.jobs.contains_key(&it.job.name)).count();
    if added > 0 && state.jobs.len() + added > JOBS_MAX as usize {
        return Err(Rejection::JobsFull { max: JOBS_MAX });
    }
    Ok(())
}

/// Records an operation whose first deployment has started.
pub(super) fn begin(
    state: &mut State,
    (id, version): (&DeploymentId, Time),
    project: &GroupId,
    start: &OperationStart,
) -> Vec<Event> {
    // Repeating a command must not accumulate operations that cannot finish.
    let is_repeated = |earlier: &ProjectOperation| {
        earlier.outcome.is_none()
            && earlier.desired == start.desired
            && earlier.services.is_subset(&start.services)
            && (earlier.desired.is_up() || crate::deploy::awaits_lost_node(state, earlier))
    };
    let repeated = state.operations_of(project).filter(|(_, it)| is_repeated(it));
    for id in Vec::from_iter(repeated.map(|(id, _)| id.clone())) {
        state.project_operations.remove(&id);
    }
    let unfinished = state.project_operations.values_mut().filter(|it| it.outcome.is_none());
    unfinished.for_each(|earlier| give_way(earlier, project, start));
    let operation = ProjectOperation {
        project: project.clone(),
        desired: start.desired.clone(),
        version,
        services: start.services.clone(),
        fallback: start.fallback,
        outcome: None,
    };
    state.project_operations.insert(id.clone(), operation);
    let mut events = Vec::new();
    for name in &start.removed_jobs {
        events.extend(jobs::remove(state, name).unwrap_or_default());
    }
    for planned in &start.jobs {
        let schedule = (planned.next, planned.left);
        events.extend(
            jobs::put(state, &planned.job, schedule, RunCounts::default()).unwrap_or_default(),
        );
    }
    events
}

/// Takes the services of a new operation from an earlier one. A stop and a removal do not conflict, and neither
/// do two deployments, whose verdicts say whether they were superseded.
fn give_way(earlier: &mut ProjectOperation, project: &GroupId, start: &OperationStart) {
    if earlier.desired.is_up() == start.desired.is_up() {
        return;
    }
    // A project that is coming back may need any of its volumes and files.
    if let DesiredState::Down(cleanup) = &mut earlier.desired
        && earlier.project == *project
    {
        *cleanup = Cleanup::default();
    }
    let Some(shared) = earlier.services.intersection(&start.services).next().cloned() else {
        return;
    };
    earlier.services.retain(|id| !start.services.contains(id));
    if earlier.desired.is_up() || earlier.services.is_empty() {
        earlier.outcome = Some(DeploymentOutcome::Failed(DeploymentFailure::Superseded(shared)));
    }
}

/// Does nothing for an operation that has finished, or for the services that a later one has taken.
pub(super) fn change(
    state: &mut State,
    id: &DeploymentId,
    change: &OperationChange,
) -> Result<Vec<Event>, Rejection> {
    let unfinished = state.project_operations.get(id).filter(|it| it.outcome.is_none());
    let Some(operation) = unfinished.cloned() else { return Ok(Vec::new()) };
    match change {
        OperationChange::Stop { deployment_id, apps } => {
            let targets = operation.targets(state).map(|record| &record.app);
            let due =
                targets.filter(|app| apps.contains(&app.id) && state.apps.contains_key(&app.id));
            let changes = Vec::from_iter(due.filter_map(|app| match operation.desired {
                DesiredState::Up => None,
                DesiredState::Stopped => Some(AppChange::Reuse {
                    id: app.id.clone(),
                    version: app.version,
                    instances: 0,
                }),
                DesiredState::Down(_) => Some(AppChange::Remove(app.id.clone())),
            }));
            let events = apps::change(state, deployment_id, &changes, true)?;
            changes.iter().for_each(|change| scaling::stay_stopped(state, change.app_id()));
            Ok(events)
        }
        OperationChange::Conclude(outcome) => {
            let mut events = Vec::new();
            if let (DesiredState::Down(cleanup), DeploymentOutcome::Succeeded) =
                (&operation.desired, outcome)
            {
                events = clean_up(state, id, &operation, cleanup);
            }
            state
                .project_operations
                .entry(id.clone())
                .and_modify(|it| it.outcome = Some(outcome.clone()));
            prune(state);
            Ok(events)
        }
    }
}

fn clean_up(
    state: &mut State,
    id: &DeploymentId,
    ProjectOperation { project, services, .. }: &ProjectOperation,
    cleanup: &Cleanup,
) -> Vec<Event> {
    let mut events = Vec::new();
    if cleanup.deletes_data {
        let removed = Vec::from_iter(services.iter().filter(|id| !state.apps.contains_key(*id)));
        let parked = removed.iter().flat_map(|id| state.instances_of(id)).map(|it| it.id.clone());
        let retained = state.retained_where(|_, app| removed.contains(&app));
        let ids = Vec::from_iter(parked.chain(retained.into_keys()));
        events.extend(instances::wipe(state, &ids));
    }
    for id in &cleanup.named_volumes {
        // A volume that another app has mounted since is refused, and stays.
        let removal = VolumeChange::Remove { id: id.clone(), force: false };
        events.extend(volumes::change(state, &removal).unwrap_or_default());
    }
    if state.apps_below(project).next().is_some() {
        return events;
    }
    if cleanup.removes_copies {
        projects::remove_copies(state, project);
    }
    if cleanup.removes_group {
        let request = ChangeRequest {
            deployment_id: id,
            groups: &[GroupChange::Remove(project.clone())],
            apps: &[],
            force: false,
            unlocks: Unlocks { replaces: None, unchanged: false },
            rollback_of: None,
            project: None,
        };
        // An earlier `down` may have removed the group.
        events.extend(apps::deploy_change(state, &request).unwrap_or_default().1);
    }
    events
}

fn prune(state: &mut State) {
    let (per_project, total) = FINISHED_OPERATIONS_MAX;
    let finished = state.project_operations.iter().filter(|(_, it)| it.outcome.is_some());
    let mut newest_first = Vec::from_iter(finished);
    newest_first.sort_by_key(|(_, operation)| Reverse(operation.version));
    let mut counts: BTreeMap<&GroupId, usize> = BTreeMap::new();
    let mut surplus = Vec::new();
    for (position, (id, operation)) in newest_first.into_iter().enumerate() {
        let count = counts.entry(&operation.project).or_default();
        *count += 1;
        if *count > per_project || position - surplus.len() >= total {
            surplus.push(id.clone());
        }
    }
    surplus.iter().for_each(|id| drop(state.project_operations.remove(id)));
}
