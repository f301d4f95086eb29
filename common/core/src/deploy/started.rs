//! Docker's rule for deployments: a service's health matters only to those who wait for it.

use super::instance_sets::{InstanceSets, count};
use crate::model::{AppId, Deployment, ExitReason, Instance, ReadyWhen, State};

/// Returns whether the step of a service is done, although the service is not ready.
pub(super) fn ends_step(deployment: &Deployment, state: &State, id: &AppId) -> bool {
    let Some(record) = state.apps.get(id) else { return false };
    let app = &record.app;
    if !app.policy().has_docker_lifecycle()
        || deployment.rollouts.contains_key(id)
        || record.updates.watched().is_some()
    {
        return false;
    }
    let sets = InstanceSets::of(state, id);
    // A container that exits at once may never be seen running.
    let has_run =
        record.last_failure.as_ref().zip(record.exits.last()).is_some_and(|(failure, exit)| {
            record.is_current(failure.version) && exit.reason == Some(ExitReason::Exited)
        });
    let has_started = sets.old.is_empty()
        && sets.stopping == 0
        && count(&sets.new) == app.instances
        && (sets.started_count() == app.instances || has_run)
        && sets.new.iter().all(|instance| {
            state.is_current(instance) && instance.assigned_version() == instance.version
        });
    let stays_unready = |instance: &&Instance| {
        let is_unhealthy = instance.task.as_ref().is_some_and(|task| task.healthy == Some(false));
        instance.has_failed() || (is_unhealthy && app.policy().only_reports_health())
    };
    let is_awaited =
        || deployment.target.apps.values().any(|other| other.dependencies.contains(id));
    // Until a check has a result, `--wait` needs the deployment.
    has_started
        && (state.ready_when(app) == ReadyWhen::Started
            || (sets.new.iter().any(stays_unready) && !is_awaited()))
}
