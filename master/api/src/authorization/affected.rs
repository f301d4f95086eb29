//! Finds the resources that a command affects, and the groups to which they belong.

use super::CLUSTER_SCOPE;
use super::confinement::Confinement;
use bramble_core::command::{
    AppChange, Command, GroupChange, KvCommand, OperationStart, VolumeChange,
};
use bramble_core::kv::task_space;
use bramble_core::model::{
    App, AppId, DeploymentId, DesiredState, ExternalSource, InstanceId, Job, LABEL_REPLICATION,
    SpaceId, State, VolumeId, is_contents_secret, project_of_image,
};

/// Returns the paths of all resources that a command changes or reads.
pub(super) fn affected_paths(confinement: &Confinement<'_>, command: &Command) -> Vec<String> {
    let state = confinement.state;
    let deployment_paths = |id: &DeploymentId| match state.deployments.get(id) {
        Some(deployment) => deployment.affected().into_iter().map(|id| id.to_string()).collect(),
        // The state machine rejects the command anyway.
        None => Vec::new(),
    };
    let instance_paths = |ids: &[InstanceId]| {
        let app = |id: &InstanceId| {
            let instance_app = state.instances.get(id).map(|instance| instance.app_id.clone());
            let app = instance_app.or_else(|| Some(state.retained_of(id)?.app_id));
            app.map(|app| app.to_string())
        };
        ids.iter().filter_map(app).collect()
    };
    match command {
        Command::ChangeApps { changes, force, .. } => {
            let apps = changes.iter().flat_map(|change| paths_of_change(confinement, change));
            apps.chain(cancelled_deployment_apps(
                state,
                changes.iter().map(AppChange::app_id),
                *force,
            ))
            .collect()
        }
        Command::ChangeGroup { group, groups, apps, force, project, operation, .. } => {
            let changed = groups.iter().filter_map(|change| match change {
                // The unchanged parents of the target group need no permission.
                GroupChange::Put { id, dependencies } => {
                    let unchanged =
                        state.group(id).is_some_and(|g| g.dependencies == *dependencies);
                    (!unchanged).then(|| id.to_string())
                }
                GroupChange::Create { id, .. } | GroupChange::Remove(id) => Some(id.to_string()),
            });
            let apps_of = apps.iter().flat_map(|change| paths_of_change(confinement, change));
            let secrets = project.iter().flat_map(|commit| commit.secrets.keys());
            let secrets = secrets.filter(|name| !is_contents_secret(name)).cloned();
            changed
                .chain(apps_of)
                .chain(secrets)
                .chain(project.iter().map(|_| group.to_string()))
                .chain(operation.iter().flat_map(|start| paths_of_operation(state, start)))
                .chain(cancelled_deployment_apps(state, apps.iter().map(AppChange::app_id), *force))
                .collect()
        }
        Command::EnforceRole { group, .. } | Command::ChangeProject { id: group, .. } => {
            vec![group.to_string()]
        }
        Command::ResetDelay { app_id }
        | Command::StayStopped { app_id }
        | Command::Scale { app_id, .. } => {
            vec![app_id.to_string()]
        }
        Command::Decommission { ids } | Command::Wipe { ids } | Command::StopRuns { ids, .. } => {
            instance_paths(ids)
        }
        Command::CancelDeployment { id }
        | Command::Promote { id }
        | Command::RollBack { id, .. } => deployment_paths(id),
        Command::NameImages { images, .. } => images
            .keys()
            .map(|name| format!("/{}", project_of_image(name).unwrap_or_default()))
            .collect(),
        Command::RemoveSecret { name } => vec![name.clone()],
        Command::PutJob { job, .. } => paths_of_job(state, job),
        Command::RunJob { name, app: Some(app) } => {
            [name.path().to_string()].into_iter().chain(app.restricted_paths()).collect()
        }
        Command::RemoveJob { name }
        | Command::RunJob { name, .. }
        | Command::ReportRun { name, .. }
        | Command::SucceedJob { name } => vec![name.path().to_string()],
        // A network belongs to no group. Its members decide who may change it.
        Command::CreateNetwork { .. } | Command::RemoveNetwork { .. } | Command::CheckTunnels => {
            Vec::new()
        }
        Command::Kv(KvCommand::Write { space, .. } | KvCommand::RemoveSpace(space)) => {
            key_space_scopes(state, space)
        }
        Command::ChangeVolume(change) => volume_scopes(state, change),
        Command::ReleaseVolume { id, .. } => vec![scope_of(state, id)],
        _ => vec![CLUSTER_SCOPE.into()],
    }
}

fn paths_of_job(state: &State, job: &Job) -> Vec<String> {
    let existing = state.jobs.get(&job.name).map(|record| &*record.job.app);
    let existing_secrets = existing.map(secrets).unwrap_or_default();
    let new_secrets =
        secrets(&job.app).into_iter().filter(|secret| !existing_secrets.contains(secret));
    let volumes = newly_mounted(state, existing, &job.app);
    let keys = newly_shared_keys(state, existing, &job.app);
    let cluster = job.app.policy().may_run_frameworks().then(|| CLUSTER_SCOPE.into());
    [job.name.path().to_string()]
        .into_iter()
        .chain(new_secrets)
        .chain(volumes)
        .chain(keys)
        .chain(cluster)
        .chain(job.app.restricted_paths())
        .collect()
}

/// The later steps of a stop or a removal override the deployments in progress.
fn paths_of_operation(state: &State, start: &OperationStart) -> Vec<String> {
    let mut paths = Vec::from_iter(start.services.iter().map(ToString::to_string));
    paths.extend(cancelled_deployment_apps(state, start.services.iter(), !start.desired.is_up()));
    paths.extend(start.jobs.iter().flat_map(|planned| paths_of_job(state, &planned.job)));
    paths.extend(start.removed_jobs.iter().map(|name| name.path().to_string()));
    if let DesiredState::Down(cleanup) = &start.desired {
        paths.extend(cleanup.named_volumes.iter().map(|id| scope_of(state, id)));
    }
    paths
}

/// Data without a record belongs to the cluster.
fn scope_of(state: &State, id: &VolumeId) -> String {
    state.volumes.get(id).map_or(CLUSTER_SCOPE, |volume| &volume.scope).into()
}

pub(super) fn volume_scopes(state: &State, change: &VolumeChange) -> Vec<String> {
    match change {
        VolumeChange::Create(new) => {
            let source = new.from.iter().map(|(id, _)| scope_of(state, id));
            source.chain([new.scope.clone()]).collect()
        }
        VolumeChange::Update { id, .. }
        | VolumeChange::Remove { id, .. }
        | VolumeChange::SetGrowth { id, .. }
        | VolumeChange::Adopt { id, .. } => {
            vec![scope_of(state, id)]
        }
        VolumeChange::Begin { id, .. } | VolumeChange::Failover { id, .. } => {
            state.moves_with(id).into_iter().map(|id| scope_of(state, id)).collect()
        }
        VolumeChange::End { operation, .. } => {
            let all = state.volumes.values();
            let members = all.filter(|volume| {
                volume.operation.as_ref().is_some_and(|current| current.id == *operation)
            });
            members.map(|volume| volume.scope.clone()).collect()
        }
        _ => vec![CLUSTER_SCOPE.into()],
    }
}

/// Returns the scopes of the existing volumes and project files that a definition mounts for the first time,
/// or with more access than before.
fn newly_mounted(state: &State, old: Option<&App>, new: &App) -> Vec<String> {
    let volumes =
        |app: &App| app.container.iter().flat_map(|container| container.volumes.clone()).collect();
    let held: Vec<_> = old.map(volumes).unwrap_or_default();
    let replication = |app: &App| app.labels.get(LABEL_REPLICATION).cloned();
    let keeps_settings = old.and_then(replication) == replication(new);
    let added = volumes(new).into_iter().filter(|volume| !keeps_settings || !held.contains(volume));
    let scopes = added.filter_map(|volume| match volume.external_source()? {
        Ok(ExternalSource::Named(mount)) => Some(state.volume_named(mount.name)?.1.scope.clone()),
        _ => None,
    });
    let held: Vec<String> = old.into_iter().flat_map(App::images).collect();
    let files = new
        .images()
        .filter(|image| !held.contains(image))
        .filter_map(|image| Some(format!("/{}/", project_of_image(&image)?)));
    scopes.chain(files).collect()
}

/// Returns the apps of the deployments that a forced change cancels.
fn cancelled_deployment_apps<'a>(
    state: &State,
    changed: impl Iterator<Item = &'a AppId>,
    force: bool,
) -> Vec<String> {
    if !force {
        return Vec::new();
    }
    let deployments = changed.flat_map(|id| state.deployments_touching(id));
    deployments.flat_map(|deployment| deployment.affected()).map(|id| id.to_string()).collect()
}

/// Returns the app's path and the secrets, volumes, keys and hosts that the change newly references.
fn paths_of_change(confinement: &Confinement<'_>, change: &AppChange) -> Vec<String> {
    let state = confinement.state;
    let definition = definition_of(state, change);
    let existing_secrets = state.apps.get(change.app_id()).map(|record| secrets(&record.app));
    let existing_secrets = existing_secrets.unwrap_or_default();
    let new_secrets = definition
        .into_iter()
        .flat_map(secrets)
        .filter(|secret| !existing_secrets.contains(secret));
    let existing = state.apps.get(change.app_id()).map(|record| &*record.app);
    let volumes = definition.map(|app| newly_mounted(state, existing, app)).unwrap_or_default();
    let keys = definition.map(|app| newly_shared_keys(state, existing, app)).unwrap_or_default();
    let keys = keys.into_iter().chain(definition.into_iter().flat_map(App::restricted_paths));
    let hosts = definition.into_iter().flat_map(|app| state.host_owners(existing, app));
    // A framework can run anything anywhere.
    let cluster = definition
        .into_iter()
        .chain(existing)
        .any(|app| app.policy().may_run_frameworks())
        .then(|| CLUSTER_SCOPE.into());
    let shared = new_secrets.chain(volumes).chain(hosts.map(ToString::to_string));
    // The allowlist checks all of these instead, and knows their grants.
    let shared = shared.filter(|_| !confinement.applies_to(change.app_id().as_str()));
    [change.app_id().to_string()].into_iter().chain(shared).chain(keys).chain(cluster).collect()
}

fn secrets(app: &App) -> Vec<String> {
    let tasks = app.task_secrets().into_iter().map(|secret| secret.source);
    tasks.chain(app.policy().certificate().map(str::to_string)).collect()
}

/// The keys of a network belong to its members, or to the cluster while it has none.
pub(super) fn key_space_scopes(state: &State, space: &SpaceId) -> Vec<String> {
    let members = match space {
        SpaceId::Group(group) => return vec![group.to_string()],
        SpaceId::Network(name) => state.network_users().remove(name).unwrap_or_default(),
        SpaceId::Host => Default::default(),
    };
    if members.is_empty() {
        vec![CLUSTER_SCOPE.into()]
    } else {
        members.into_iter().map(|app| app.to_string()).collect()
    }
}

/// Returns the scopes of the key space to which a definition gets access for the first time.
fn newly_shared_keys(state: &State, old: Option<&App>, new: &App) -> Vec<String> {
    if joins_orphaned_key_space(state, new) {
        return vec![CLUSTER_SCOPE.into()];
    }
    let space = |app: &App| {
        let of_host = app.policy().has_kv_endpoint().then_some(SpaceId::Host);
        task_space(app, state.overlay.since.is_some()).or(of_host)
    };
    match space(new).filter(|new| old.and_then(space).as_ref() != Some(new)) {
        // Joining a network has its own check, which does not cover the keys of former members.
        Some(ref id @ SpaceId::Network(_)) if !state.kv.spaces.contains_key(id) => Vec::new(),
        Some(id) => key_space_scopes(state, &id),
        None => Vec::new(),
    }
}

/// Returns whether a definition joins a network that has keys but no members. Its first member
/// would own those keys, with or without an endpoint.
fn joins_orphaned_key_space(state: &State, app: &App) -> bool {
    app.attachments().into_iter().any(|attachment| {
        state.kv.spaces.contains_key(&SpaceId::Network(attachment.network.clone()))
            && !state.network_users().contains_key(&attachment.network)
    })
}

/// Returns the definitions that a command introduces, as opposed to those that it only scales or restarts.
pub(super) fn chosen_code<'a>(state: &'a State, command: &'a Command) -> Vec<&'a App> {
    match command {
        Command::ChangeApps { changes, .. } | Command::ChangeGroup { apps: changes, .. } => {
            let is_changed = |app: &&App| {
                state.apps.get(&app.id).is_none_or(|current| !current.app.has_config_of(app))
            };
            changes
                .iter()
                .filter_map(|change| definition_of(state, change))
                .filter(is_changed)
                .chain(command.jobs().map(|job| &*job.app))
                .collect()
        }
        Command::PutJob { job, .. } => vec![&job.app],
        Command::RunJob { app: Some(app), .. } => vec![app],
        _ => Vec::new(),
    }
}

pub(super) fn definition_of<'a>(state: &'a State, change: &'a AppChange) -> Option<&'a App> {
    match change {
        AppChange::Create(app) | AppChange::Update(app) | AppChange::Edit(app) => Some(app),
        AppChange::Reuse { id, version, .. } => state.definition(id, *version),
        AppChange::Restart(_) | AppChange::Remove(_) => None,
    }
}
