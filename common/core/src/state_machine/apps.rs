//! Creates, changes, restarts and removes apps. Each command starts one deployment.

use super::deployments::DEPLOYMENTS_MAX;
use super::draft::{Draft, draft};
use super::projects::{self, ProjectDeployment};
use super::{
    groups, image_waits, images, instances, retention, rollouts, scaling, scope, service_ports,
};
use crate::command::{AppChange, GroupChange, Rejection};
use crate::deploy;
use crate::event::Event;
use crate::model::{
    APP_VERSIONS_BYTES_MAX, APP_VERSIONS_MAX, App, AppId, AppRecord, Deployment, DeploymentId,
    Goal, Group, InstanceId, LaunchDelay, Plan, RollbackOf, State, Time,
};
use crate::replay;
use crate::scaling::is_preemptible;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The changes that a command requests.
pub(super) struct ChangeRequest<'a> {
    pub deployment_id: &'a DeploymentId,
    pub groups: &'a [GroupChange],
    pub apps: &'a [AppChange],
    pub force: bool,
    pub unlocks: Unlocks<'a>,
    /// The deployment that this one rolls back. Its apps get their old configurations back instead
    /// of new ones, so tasks that still run those configurations are not replaced.
    pub rollback_of: Option<RollbackOf>,
    pub project: Option<ProjectDeployment<'a>>,
}

/// The deployments that a change cancels, in addition to those whose locks a forced change
/// overrides.
#[derive(Clone, Copy)]
pub(super) struct Unlocks<'a> {
    /// The deployment being rolled back. It is cancelled with or without force.
    pub replaces: Option<&'a DeploymentId>,
    /// With force, also cancel the deployments of named apps that do not change. A rollback must
    /// cancel a deployment even if it has not changed anything yet.
    pub unchanged: bool,
}

pub(super) fn change(
    state: &mut State,
    deployment_id: &DeploymentId,
    changes: &[AppChange],
    force: bool,
) -> Result<Vec<Event>, Rejection> {
    let unlocks = Unlocks { replaces: None, unchanged: true };
    let request = ChangeRequest {
        deployment_id,
        groups: &[],
        apps: changes,
        force,
        unlocks,
        rollback_of: None,
        project: None,
    };
    deploy_change(state, &request).map(|(_, events)| events)
}

/// Applies all changes of a request as one deployment, and returns its version and events.
pub(super) fn deploy_change(
    state: &mut State,
    request: &ChangeRequest<'_>,
) -> Result<(Time, Vec<Event>), Rejection> {
    let id = request.deployment_id;
    let mut draft = resolved_draft(
        state,
        request.groups,
        request.apps,
        request.rollback_of.is_some(),
        request.project,
    )?;
    let changed = draft.changed(state);
    let replaces = request.unlocks.replaces.filter(|id| state.deployments.contains_key(id));
    let mut locks = state.locked_by(&changed);
    locks.retain(|id| Some(id) != replaces);
    if !request.force && !locks.iter().all(|id| is_preemptible(state, id)) {
        return Err(Rejection::Locked(locks));
    }
    if request.force && request.unlocks.unchanged {
        locks = state.locked_by(draft.apps.keys());
        locks.retain(|id| Some(id) != replaces);
    }
    locks.extend(replaces.cloned());
    if state.deployments.contains_key(id) {
        return Err(Rejection::Locked(vec![id.clone()]));
    }
    if state.deployments.len() - locks.len() >= DEPLOYMENTS_MAX as usize {
        return Err(Rejection::DeploymentsFull { max: DEPLOYMENTS_MAX });
    }
    let waits = image_waits::inherited(state, &draft, &locks);
    draft.restarts.extend(image_waits::resumed(&waits).map(|(id, _)| id.clone()));
    let mut deployment = deployment(state, id, &draft, request.rollback_of.clone())?;
    // A rollback never gets a rollout; otherwise two versions could replace each other forever.
    if request.rollback_of.is_none()
        && !request.project.is_some_and(|it| projects::moves_data(state, it))
    {
        deployment.rollouts =
            rollouts::of(state, &deployment, request.project.map(|(_, commit)| commit));
        rollouts::enter_step(&mut deployment, state.now);
    }
    // Nothing below this point can fail.
    projects::record_failures(state, &draft, request.project.map(|(_, commit)| commit));
    let is_untrusted = |id: &&AppId| {
        state.follows(replay::TRUSTED_VERSIONS)
            && state.rollout(id).is_some_and(|rollout| !rollout.is_trusted())
    };
    let untrusted: BTreeSet<AppId> = draft.apps.keys().filter(is_untrusted).cloned().collect();
    let mut events = Vec::new();
    for id in locks {
        if let Some(deployment) = state.deployments.remove(&id) {
            events.push(cancellation_event(id, deployment, request.rollback_of.as_ref()));
        }
    }
    let images = projects::images_before(state, &draft);
    groups::record_history(state, &draft, &changed);
    groups::put(state, draft.groups);
    let touched: Vec<AppId> = draft.apps.keys().cloned().collect();
    for (id, app) in draft.apps {
        match app {
            Some(app) => put(state, app, !untrusted.contains(&id), &mut events),
            None => remove(state, &id, &mut events),
        }
    }
    projects::follow(state, &images, request.project);
    image_waits::hand_over(state, &mut deployment, &touched, &waits);
    let (version, deployment) = (deployment.version, Arc::new(deployment));
    events.push(Event::DeploymentStarted {
        id: id.clone(),
        version,
        deployment: deployment.clone(),
    });
    if deployment.plan.steps.is_empty() {
        events.push(Event::DeploymentFinished { id: id.clone(), deployment });
    } else {
        state.deployments.insert(id.clone(), deployment);
    }
    // The rollback target of a rollout is known only now.
    touched.iter().for_each(|id| prune_versions(state, id));
    Ok((version, events))
}

fn cancellation_event(
    id: DeploymentId,
    deployment: Arc<Deployment>,
    rollback_of: Option<&RollbackOf>,
) -> Event {
    match rollback_of.filter(|undo| undo.id == id) {
        Some(undo) => Event::DeploymentRolledBack { id, deployment, reason: undo.reason.clone() },
        None => Event::DeploymentCancelled { id, deployment },
    }
}

/// Builds the draft of a command, with service ports and versions assigned.
fn resolved_draft(
    state: &State,
    groups: &[GroupChange],
    apps: &[AppChange],
    restores: bool,
    project: Option<ProjectDeployment<'_>>,
) -> Result<Draft, Rejection> {
    let mut draft = draft(state, groups, apps)?;
    service_ports::assign(state, &mut draft.apps)?;
    let edits = apps.iter().filter(|change| matches!(change, AppChange::Edit(_)));
    let edited: BTreeSet<&AppId> = edits.map(AppChange::app_id).collect();
    for app in draft.apps.values_mut().flatten() {
        images::assign_digests(state, edited.contains(&app.id), app);
    }
    draft
        .apps
        .values_mut()
        .flatten()
        .for_each(|app| scaling::raise_stale_instance_count(state, app));
    if let Some((id, commit)) = project {
        projects::check(state, &draft, id, commit)?;
        projects::assign_digests(state, &mut draft, commit);
    }
    draft.set_versions(state, restores);
    groups::stamp(state, &mut draft);
    Ok(draft)
}

/// Returns the plan for these changes without starting a deployment (Marathon's `dryRun`).
///
/// # Errors
/// The changes would be rejected. Locks are ignored, because nothing is started.
pub fn preview(
    state: &State,
    groups: &[GroupChange],
    apps: &[AppChange],
) -> Result<Plan, Rejection> {
    let draft = resolved_draft(state, groups, apps, false, None)?;
    Ok(deployment(state, &DeploymentId::new(""), &draft, None)?.plan)
}

/// Returns the definitions that these changes would store, with `None` for a removed app.
///
/// # Errors
/// As [`preview`].
pub fn preview_apps(
    state: &State,
    groups: &[GroupChange],
    apps: &[AppChange],
    project: Option<ProjectDeployment<'_>>,
) -> Result<BTreeMap<AppId, Option<Arc<App>>>, Rejection> {
    let draft = resolved_draft(state, groups, apps, false, project)?;
    deployment(state, &DeploymentId::new(""), &draft, None)?;
    Ok(draft.apps)
}

/// Builds the deployment that brings the tasks in line with the draft. It is planned over all apps
/// that may be connected by dependencies, but stores only the apps that it acts on.
fn deployment(
    state: &State,
    id: &DeploymentId,
    draft: &Draft,
    rollback_of: Option<RollbackOf>,
) -> Result<Deployment, Rejection> {
    let (mut plan, original, target) = plan_draft(scope::of(state, draft), draft)?;
    debug_assert_eq!(
        Ok((&plan, &original, &target)),
        plan_draft(state.root(), draft).as_ref().map(|(plan, from, to)| (plan, from, to)),
        "omitting unrelated apps must not change the plan"
    );
    if state.follows(crate::replay::PROJECTS) {
        deploy::stop_dependents_first(&mut plan, &target);
    }
    let (id, version, rollouts) = (id.clone(), draft.version, BTreeMap::new());
    Ok(Deployment {
        id,
        version,
        plan,
        current_step: 0,
        original,
        target,
        rollouts,
        image_waits: BTreeMap::new(),
        rollback_of,
    })
}

/// Plans the steps from `original` to the result of the draft. Also returns the original and target
/// groups, reduced to the affected apps.
fn plan_draft(mut original: Group, draft: &Draft) -> Result<(Plan, Group, Group), Rejection> {
    let mut target = original.clone();
    overlay(&mut target.apps, &draft.apps);
    overlay(&mut target.groups, &draft.groups);
    // A cycle that existed before was not caused by this change, and must not block it.
    if deploy::is_cyclic(&target) && !deploy::is_cyclic(&original) {
        return Err(Rejection::DependencyCycle);
    }
    let plan = deploy::plan_with_restarts(&original, &target, &draft.restarts);
    let touched: BTreeSet<&AppId> =
        plan.steps.iter().flat_map(|s| &s.actions).map(|a| &a.app_id).collect();
    let changed_groups = groups::differing(&original, &target);
    let only_touched = |group: &mut Group| {
        group.apps.retain(|app_id, _| touched.contains(app_id));
        group.groups.retain(|group_id, _| changed_groups.contains(group_id));
    };
    only_touched(&mut original);
    only_touched(&mut target);
    Ok((plan, original, target))
}

fn overlay<K: Ord + Clone, V: Clone>(base: &mut BTreeMap<K, V>, drafted: &BTreeMap<K, Option<V>>) {
    for (key, value) in drafted {
        match value {
            Some(value) => base.insert(key.clone(), value.clone()),
            None => base.remove(key),
        };
    }
}

/// `is_trusted` is false if the version that is replaced has an unfinished rollout.
fn put(state: &mut State, app: Arc<App>, is_trusted: bool, events: &mut Vec<Event>) {
    let id = app.id.clone();
    let version = app.version;
    let is_healthy = state.follows(replay::HISTORY) && state.has_healthy_task(&id);
    let records_stops = super::migrate::records_stops(state);
    let Some(record) = state.apps.get_mut(&id) else {
        return create(state, app, events);
    };
    if record.app == app {
        return;
    }
    if is_healthy && is_trusted {
        record.known_good.insert(record.app.last_config_change);
    }
    let (mut added_checks, mut removed_checks) = (Vec::new(), 0);
    if app.last_config_change != record.app.last_config_change {
        record.delay = LaunchDelay::default();
        record.failures.clear();
        added_checks.clone_from(&app.health_checks);
        removed_checks = health_check_count(&record.app);
    }
    record.scaled_to_zero &= app.instances == 0;
    record.inherited.follow(&app);
    record.stopped_from = (records_stops && app.instances == 0).then(|| record.last_count());
    let previous = std::mem::replace(&mut record.app, app);
    record.versions.push(previous);
    events.push(Event::AppChanged { app_id: id, version, added_checks, removed_checks });
}

fn create(state: &mut State, app: Arc<App>, events: &mut Vec<Event>) {
    let (id, version) = (app.id.clone(), app.version);
    let added_checks = app.health_checks.clone();
    let mut record = AppRecord::new(app);
    if let Some(removed) = state.terminating.remove(&id) {
        // Tasks of the removed app are still stopping. Retain their definitions so that they are
        // not mistaken for tasks of the new app.
        record.versions = removed.versions;
        record.versions.push(removed.app);
        record.versions.retain({
            let used = used_versions(state, &id);
            move |app| used.contains(&app.version)
        });
        let ids: Vec<InstanceId> = state
            .instances_of(&id)
            .filter(|i| i.goal != Goal::Decommissioned)
            .map(|i| i.id.clone())
            .collect();
        events.extend(instances::decommission(state, &ids));
        retention::inherit(state, &record.app);
    }
    state.apps.insert(id.clone(), record);
    events.push(Event::AppChanged { app_id: id, version, added_checks, removed_checks: 0 });
}

/// Removes an app. Its instances stay in the state until they have stopped.
fn remove(state: &mut State, id: &AppId, events: &mut Vec<Event>) {
    let Some(record) = state.apps.remove(id) else { return };
    let removed_checks = health_check_count(&record.app);
    events.push(Event::AppRemoved { app_id: id.clone(), removed_checks });
    if state.instances_of(id).next().is_some() {
        state.terminating.insert(id.clone(), record);
    } else {
        events.push(Event::AppTerminated { app_id: id.clone() });
    }
}

fn health_check_count(app: &App) -> u32 {
    u32::try_from(app.health_checks.len()).unwrap_or(u32::MAX)
}

fn used_versions(state: &State, id: &AppId) -> BTreeSet<Time> {
    let rollouts = state.deployments.values().filter_map(|deployment| deployment.rollouts.get(id));
    let running = state.instances_of(id).flat_map(|i| [i.version, i.assigned_version()]);
    let stable = state.runs_until_pulled(id).map(|app| app.version);
    running.chain(rollouts.map(|rollout| rollout.stable)).chain(stable).collect()
}

/// Retains the latest versions, those that an instance runs, and the rollback targets of rollouts.
fn prune_versions(state: &mut State, id: &AppId) {
    let used = used_versions(state, id);
    let Some(record) = state.apps.get_mut(id) else { return };
    let mut surplus = record.versions.len().saturating_sub(APP_VERSIONS_MAX as usize);
    if surplus > 0 && replay::SCALING.applies_at(state.level) {
        // Prune scaling-only versions first, so that each configuration is retained as long as
        // possible.
        let mut newer_configs = vec![record.app.last_config_change];
        let duplicate: BTreeSet<Time> = record
            .versions
            .iter()
            .rev()
            .filter(|app| {
                let duplicate = newer_configs.contains(&app.last_config_change);
                newer_configs.push(app.last_config_change);
                duplicate && !used.contains(&app.version)
            })
            .map(|app| app.version)
            .collect();
        let pruned: BTreeSet<Time> = duplicate.into_iter().take(surplus).collect();
        record.versions.retain(|app| !pruned.contains(&app.version));
        surplus -= pruned.len();
    }
    let mut position = 0;
    record.versions.retain(|app| {
        position += 1;
        position > surplus || used.contains(&app.version)
    });
    if replay::LARGE_INPUT.applies_at(state.level) {
        let previous = record.versions.last().map(|app| app.version);
        let needed = [previous, record.rollback_target().map(|app| app.version)];
        let mut bytes: usize = record.versions.iter().map(|app| app.size_bytes()).sum();
        record.versions.retain(|app| {
            let keep = bytes <= APP_VERSIONS_BYTES_MAX as usize
                || used.contains(&app.version)
                || needed.contains(&Some(app.version));
            if !keep {
                bytes -= app.size_bytes();
            }
            keep
        });
    }
    images::prune_first_pulls(record);
    let AppRecord { app, versions, known_good, .. } = record;
    known_good.retain(|at| {
        app.last_config_change == *at || versions.iter().any(|v| v.last_config_change == *at)
    });
}
