//! The desired state of a project's services, and the outcome of the change towards it (docs/internals/projects.md).

use super::{App, AppId, AppRecord, DeploymentId, GroupId, RollbackReason, State, Time, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use thiserror::Error;

/// The number of finished operations that are retained for one project, and for the cluster.
pub const FINISHED_OPERATIONS_MAX: (usize, usize) = (4, 1000);

/// An operation has the ID of the deployment with which it began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectOperation {
    pub project: GroupId,
    pub desired: DesiredState,
    /// The version of that deployment. Every earlier definition has a lower one.
    pub version: Time,
    pub services: BTreeSet<AppId>,
    pub outcome: Option<DeploymentOutcome>,
    /// The revision that the leader restores if the deployment is rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DesiredState {
    #[default]
    Up,
    Stopped,
    Down(Cleanup),
}

/// The removals that follow the last task of a `down`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cleanup {
    /// Whether the services' anonymous volumes are deleted.
    pub deletes_data: bool,
    pub named_volumes: BTreeSet<VolumeId>,
    pub removes_group: bool,
    /// Whether the secrets and the sent files are removed, because the user has the originals.
    pub removes_copies: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentOutcome {
    Succeeded,
    Failed(DeploymentFailure),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum DeploymentFailure {
    #[error("{0}; rolling back")]
    RolledBack(RollbackReason),
    #[error("{app} is unhealthy: {}", cause.as_deref().unwrap_or("its health check fails"))]
    Unhealthy { app: AppId, cause: Option<String> },
    #[error("{app}: a task failed on {node}: {message}")]
    TaskFailed { app: AppId, node: String, message: String },
    #[error("{0}: the deployment was rolled back or superseded")]
    Superseded(AppId),
}

impl DesiredState {
    pub fn is_up(&self) -> bool {
        *self == Self::Up
    }
}

impl ProjectOperation {
    /// Returns the services that a stop or a removal applies to. A later definition is not among them.
    pub fn targets<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a AppRecord> {
        let records = self.services.iter().filter_map(|id| state.record(id));
        records.filter(|record| record.app.last_config_change < self.version)
    }
}

impl State {
    pub fn operations_of<'a>(
        &'a self,
        project: &'a GroupId,
    ) -> impl Iterator<Item = (&'a DeploymentId, &'a ProjectOperation)> {
        self.project_operations.iter().filter(move |(_, operation)| operation.project == *project)
    }

    pub fn last_operation<'a>(&'a self, project: &'a GroupId) -> Option<&'a ProjectOperation> {
        self.operations_of(project).map(|(_, operation)| operation).max_by_key(|it| it.version)
    }

    /// Returns the last revision that is fit to replace a failed change of these services.
    pub fn fallback_revision<'a>(
        &self,
        project: &GroupId,
        changed: impl IntoIterator<Item = &'a AppId>,
    ) -> Option<u64> {
        let last = self.last_operation(project);
        let is_on_trial = |app: &App| self.rollout(&app.id).is_some_and(|it| !it.is_trusted());
        let is_unproven = last.is_some_and(|it| self.revision_to_restore(it).is_some())
            || self.services_of(project).any(is_on_trial)
            || changed.into_iter().any(|id| self.has_only_failed(id));
        let current = self.projects.get(project)?.revisions.last()?.number;
        last.filter(|it| is_unproven && it.desired.is_up())
            .and_then(|it| it.fallback)
            .or(Some(current))
    }

    /// Returns whether an app's configuration has failed, and never worked.
    pub(crate) fn has_only_failed(&self, id: &AppId) -> bool {
        self.apps.get(id).is_some_and(|record| {
            let config = record.app.last_config_change;
            record.last_failure.as_ref().is_some_and(|last| last.version >= config)
                && !record.known_good.contains(&config)
                && !self.has_healthy_task(id)
        })
    }

    /// Returns the projects whose definitions were rolled back, but not yet the rest of their revisions.
    pub fn revisions_to_restore(&self) -> Vec<(GroupId, u64)> {
        let due = |it: &ProjectOperation| Some((it.project.clone(), self.revision_to_restore(it)?));
        self.project_operations.values().filter_map(due).collect()
    }

    fn revision_to_restore(&self, operation: &ProjectOperation) -> Option<u64> {
        let Some(DeploymentOutcome::Failed(DeploymentFailure::RolledBack(_))) = operation.outcome
        else {
            return None;
        };
        let project = self.projects.get(&operation.project)?;
        let target = project.revision(operation.fallback?)?;
        let has_changed_since = |(_, record): (&AppId, &AppRecord)| {
            record.app.last_config_change > operation.version
                && record.last_rollback.as_ref().is_none_or(|it| it.by != record.app.version)
        };
        let is_due = self.last_operation(&operation.project) == Some(operation)
            && !project.revisions.last()?.is_equivalent_to(target)
            && !self.apps_below(&operation.project).any(has_changed_since);
        is_due.then_some(target.number)
    }

    /// Returns why the last deployment of a project has failed, if it has.
    pub fn last_failure_of<'a>(&'a self, project: &'a GroupId) -> Option<&'a DeploymentFailure> {
        match self.last_operation(project)?.outcome.as_ref()? {
            DeploymentOutcome::Failed(DeploymentFailure::Superseded(_))
            | DeploymentOutcome::Succeeded => None,
            DeploymentOutcome::Failed(failure) => Some(failure),
        }
    }
}
