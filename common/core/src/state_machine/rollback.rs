//! Rolls back a deployment with a new one that reverts its changes and nothing else (Marathon's
//! contract, section 8).

use super::apps::{self, ChangeRequest, Unlocks};
use super::audit;
use crate::command::{AppChange, GroupChange, Rejection};
use crate::deploy;
use crate::event::Event;
use crate::model::{
    App, AppId, AuditEntry, AuditRecord, Deployment, DeploymentFailure, DeploymentId,
    DeploymentOutcome, GroupId, GroupRecord, ProjectOperation, RollbackOf, RollbackReason,
    RollbackRecord, RolloutKind, State, Time,
};
use crate::replay;

/// Rolls back deployment `id` with the new deployment `deployment_id`.
pub(super) fn roll_back(
    state: &mut State,
    id: &DeploymentId,
    deployment_id: &DeploymentId,
    reason: &RollbackReason,
) -> Result<Vec<Event>, Rejection> {
    let deployment =
        state.deployments.get(id).ok_or_else(|| Rejection::DeploymentUnknown(id.clone()))?;
    let staged = || deployment.rollouts.values().any(|r| r.kind != RolloutKind::Rolling);
    match reason {
        RollbackReason::Withdrawn if !staged() => return Err(Rejection::NotStaged(id.clone())),
        // The version may have become healthy after the deployer checked it.
        RollbackReason::Overdue { .. }
            if deploy::overdue(deployment, state, state.now).is_none() =>
        {
            return Err(Rejection::NotOverdue(id.clone()));
        }
        _ => {}
    }
    let (apps, groups) = undo(state, deployment);
    let undone = deployment.version;
    let rollback_of = RollbackOf { id: id.clone(), reason: reason.clone() };
    let unlocks = Unlocks { replaces: Some(id), unchanged: false };
    let changes_groups = !groups.is_empty();
    let before: Vec<(AppId, Time)> = apps
        .iter()
        .filter_map(|change| match change {
            AppChange::Update(app) => Some((app.id.clone(), state.apps.get(&app.id)?.app.version)),
            _ => None,
        })
        .collect();
    let request = ChangeRequest {
        project: None,
        deployment_id,
        groups: &groups,
        apps: &apps,
        force: true,
        unlocks,
        rollback_of: Some(rollback_of),
    };
    let (version, mut events) = apps::deploy_change(state, &request)?;
    // A repeated `up` is a later operation that waits for the same deployment.
    let waits = |it: &&mut ProjectOperation| {
        it.desired.is_up()
            && it.version >= undone
            && apps.iter().any(|app| it.services.contains(app.app_id()))
    };
    for operation in state.project_operations.values_mut().filter(waits) {
        operation.outcome =
            Some(DeploymentOutcome::Failed(DeploymentFailure::RolledBack(reason.clone())));
    }
    let is_automatic =
        matches!(reason, RollbackReason::Overdue { .. }) && state.follows(replay::JOURNAL);
    if state.follows(replay::HISTORY) {
        for (id, version) in before {
            let (at, reason) = (state.now, reason.clone());
            if let Some(record) = state.apps.get_mut(&id) {
                let new_version = record.app.version;
                if is_automatic {
                    let entry = AuditEntry::RolledBack;
                    audit::add(
                        &mut record.notes,
                        AuditRecord { at: new_version, user: None, from: String::new(), entry },
                    );
                }
                record.last_rollback =
                    Some(RollbackRecord { version, by: new_version, at, reason });
            }
        }
    }
    if changes_groups {
        events.insert(0, Event::GroupChanged { group_id: GroupId::root(), version });
    }
    Ok(events)
}

/// Returns the changes that restore a deployment's apps and groups, and no others, to their
/// previous state.
fn undo(state: &State, deployment: &Deployment) -> (Vec<AppChange>, Vec<GroupChange>) {
    let restore = |id: AppId| {
        let exists = state.apps.contains_key(&id);
        match (previous_definition(state, deployment, &id), exists) {
            (Some(app), true) => Some(AppChange::Update(app)),
            (Some(app), false) => Some(AppChange::Create(app)),
            (None, true) => Some(AppChange::Remove(id)),
            (None, false) => None,
        }
    };
    let mut apps: Vec<AppChange> = deployment.affected().into_iter().filter_map(restore).collect();
    let is_new_app =
        |app: &AppId| !deployment.original.apps.contains_key(app) && deployment.touches(app);
    let mut removed: Vec<GroupId> = Vec::new();
    for id in deployment.target.groups.keys() {
        // A group that the deployment created is removed, unless other apps use it now.
        let was_created =
            !deployment.original.groups.contains_key(id) && state.groups.contains_key(id);
        let is_outermost =
            !removed.iter().any(|ancestor| id.as_str().starts_with(&ancestor.prefix()));
        let prefix = id.prefix();
        let inner = state.groups.keys().filter(|group| group.as_str().starts_with(&prefix));
        let mut inner = inner.map(|group| deployment.target.groups.contains_key(group));
        if was_created
            && is_outermost
            && inner.all(|in_target| in_target)
            && state.apps_below(id).all(|(app, _)| is_new_app(app))
        {
            removed.push(id.clone());
        }
    }
    apps.retain(|change| match change {
        AppChange::Remove(app) => {
            !removed.iter().any(|group| app.as_str().starts_with(&group.prefix()))
        }
        _ => true,
    });
    let to_change = |(id, record): (&GroupId, &GroupRecord)| GroupChange::Put {
        id: id.clone(),
        dependencies: record.dependencies.clone(),
    };
    let restored = deployment.original.groups.iter().map(to_change);
    let groups = removed.iter().cloned().map(GroupChange::Remove).chain(restored).collect();
    (apps, groups)
}

/// Returns an app as it was before the deployment. For an app with a rollout this is the stable
/// version, which is older if the deployment superseded another rollout.
fn previous_definition(state: &State, deployment: &Deployment, id: &AppId) -> Option<App> {
    let stable = || {
        let rollout = deployment.rollouts.get(id)?;
        let app = state.apps.get(id)?.at_version(rollout.stable)?;
        Some(App { instances: rollout.stable_instances, ..app.clone() })
    };
    stable().or_else(|| deployment.original.apps.get(id).map(|app| (**app).clone()))
}
