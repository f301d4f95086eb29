//! Authorizes requests.
//!
//! Each endpoint declares the permission that it requires. Reads are filtered to the user's groups.
//! Writes are authorized by their command, which identifies every app that it affects.

mod confinement;
mod restricted_agent;
mod system;

pub(crate) use restricted_agent::RestrictedAgent;
pub(crate) use system::check_image_origin;

use super::access::Peer;
use super::call::RequestContext;
use super::endpoint::RouteMatch;
use super::error::ApiError;
use super::login::{self, Login};
use super::network_permissions::denied_network;
use bramble_core::command::{AppChange, Command, GroupChange, KvCommand, UserChange, VolumeChange};
use bramble_core::kv::task_space;
use bramble_core::model::project_of_image;
use bramble_core::model::{
    App, AppId, BACKUP_JOB, DeploymentId, ExternalSource, GroupId, InstanceId, JobName,
    LABEL_REPLICATION, Permissions, Role, SpaceId, State, TaskId, VolumeId, is_contents_secret,
    role_at,
};
use bramble_protocol::is_admin_secret;
use bramble_protocol::operations::Requirement;
use confinement::Confinement;
use std::collections::BTreeSet;

/// The scope of resources that belong to no group.
const CLUSTER_SCOPE: &str = "/";

/// A user's access to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Decision {
    Allowed,
    /// Allowed, with the state filtered to the user's groups.
    Filtered,
    /// Allowed if the resulting command also passes [`permit`].
    ByCommand,
    /// Allowed once the serving node has verified the user's token.
    NeedsToken,
    Denied(Role, String),
    LocalOnly,
    RootOnly,
}

/// Checks that the client meets an endpoint's requirement. If the user may see only part of the
/// cluster, returns a call with the filtered state for the handler to use.
///
/// # Errors
/// The client lacks the permission.
pub(super) fn check(
    requirement: Requirement,
    target: &RouteMatch,
    call: &RequestContext,
) -> Result<Option<RequestContext>, ApiError> {
    let Some(login) = call.principal.user() else {
        return check_anonymous(requirement, call).map(|()| None);
    };
    match decide(requirement, target, &login.permissions) {
        Decision::Allowed | Decision::ByCommand => Ok(None),
        Decision::Filtered => {
            let visible_state = call
                .api()
                .store
                .read(|state| state.filtered_for_user(&login.name, &login.permissions));
            Ok(Some(call.with_state(visible_state)))
        }
        Decision::NeedsToken if login::has_token_of(call, &login.name) => Ok(None),
        Decision::NeedsToken => Err(ApiError::SocketOnly),
        Decision::Denied(role, path) => Err(permission_denied(login, role, &path)),
        Decision::LocalOnly => Err(ApiError::NodeOnly),
        Decision::RootOnly => Err(ApiError::SocketOnly),
    }
}

/// Checks a client that is not logged in as a user. It may do everything that does not require
/// a local connection.
///
/// # Errors
/// The endpoint requires a local connection that the client does not have.
fn check_anonymous(requirement: Requirement, call: &RequestContext) -> Result<(), ApiError> {
    match requirement {
        Requirement::View
        | Requirement::ViewAll
        | Requirement::Own
        | Requirement::Change
        | Requirement::Operate
        | Requirement::Admin => Ok(()),
        Requirement::LocalOnly | Requirement::Trusted if call.peer.is_local() => Ok(()),
        Requirement::LocalOnly => Err(ApiError::NodeOnly),
        Requirement::Trusted => Err(ApiError::Forbidden(
            "even with open-api, this endpoint is only available on the node itself, or to an administrator who is logged in to a master",
        )),
        Requirement::Root | Requirement::VerifiedAdmin
            if call.peer == Peer::Unix && call.forward_target.is_none() =>
        {
            Ok(())
        }
        Requirement::VerifiedAdmin if call.peer.is_local() && call.forward_target.is_none() => {
            Ok(())
        }
        Requirement::Root | Requirement::VerifiedAdmin => Err(ApiError::SocketOnly),
    }
}

fn decide(requirement: Requirement, target: &RouteMatch, rights: &Permissions) -> Decision {
    let require = |role, path: String| {
        let role = needed_role(role, &path);
        if role_at(rights, &path) >= Some(role) {
            Decision::Allowed
        } else {
            Decision::Denied(role, path)
        }
    };
    match requirement {
        Requirement::View if rights.is_empty() => {
            Decision::Denied(Role::View, CLUSTER_SCOPE.into())
        }
        Requirement::View if rights.contains_key(&GroupId::root()) => Decision::Allowed,
        // Logs of exited tasks are stored on their nodes, where they cannot be filtered.
        Requirement::View if names_task(target) => require(Role::View, target_path(target)),
        Requirement::View => Decision::Filtered,
        Requirement::ViewAll => require(Role::View, CLUSTER_SCOPE.into()),
        Requirement::Own => Decision::Allowed,
        Requirement::Change if rights.values().max() >= Some(&Role::Deploy) => Decision::ByCommand,
        Requirement::Change => Decision::Denied(Role::Operate, "the affected group".into()),
        // Task names can be abbreviated, and must not match other groups' tasks.
        Requirement::Operate if target.resource.path.contains("{task+}") => {
            match require(Role::Operate, target_path(target)) {
                Decision::Allowed if !rights.contains_key(&GroupId::root()) => Decision::Filtered,
                decision => decision,
            }
        }
        Requirement::Operate => require(Role::Operate, target_path(target)),
        Requirement::Admin | Requirement::Trusted => require(Role::Admin, CLUSTER_SCOPE.into()),
        Requirement::VerifiedAdmin => match require(Role::Admin, CLUSTER_SCOPE.into()) {
            Decision::Allowed => Decision::NeedsToken,
            decision => decision,
        },
        // A user's password does not prove that the request is local.
        Requirement::LocalOnly => Decision::LocalOnly,
        Requirement::Root => Decision::RootOnly,
    }
}

/// Checks that the client may change everything that a command affects.
///
/// # Errors
/// The user lacks the permission for an affected resource.
pub(super) fn permit(call: &RequestContext, command: &Command) -> Result<(), ApiError> {
    permit_user(call, command)?;
    call.shared.api.store.read(|state| system::check_images(state, command))
}

fn permit_user(call: &RequestContext, command: &Command) -> Result<(), ApiError> {
    let Some(login) = call.principal.user() else { return Ok(()) };
    if let Command::ChangeUser { name, change } = command {
        let self_service = match change {
            UserChange::PutToken { .. } | UserChange::RemoveToken { .. } => true,
            UserChange::Put { permissions: rights, .. } => rights.is_none(),
            UserChange::Remove => false,
        };
        return if *name == login.name && self_service {
            Ok(())
        } else {
            require_role(login, Role::Admin, CLUSTER_SCOPE)
        };
    }
    if role_at(&login.permissions, CLUSTER_SCOPE) >= Some(Role::Admin) {
        return Ok(());
    }
    call.shared.api.store.read(|state| {
        let confinement = Confinement { state, login };
        affected_paths(&confinement, command)
            .iter()
            .try_for_each(|path| permit_path(login, path))?;
        confinement.command(command)?;
        chosen_code(state, command)
            .into_iter()
            .try_for_each(|app| permit_code(&confinement, app))?;
        match denied_network(state, &login.permissions, command) {
            Some(network) => Err(ApiError::NetworkDenied { user: login.name.clone(), network }),
            None => Ok(()),
        }
    })
}

/// Checks what a workload receives that needs more than a role for its own group.
fn permit_code(confinement: &Confinement<'_>, app: &App) -> Result<(), ApiError> {
    system::admin_secrets(app).try_for_each(|name| permit_path(confinement.login, &name))?;
    if app.mounts_docker_socket() && !confinement.applies_to(app.id.as_str()) {
        permit_docker_socket(confinement.login)?;
    }
    Ok(())
}

/// Checks that the client may have these images looked up with the cluster's credentials.
pub(super) fn permit_lookups(call: &RequestContext, images: &[String]) -> Result<(), ApiError> {
    let Some(login) = call.principal.user() else { return Ok(()) };
    call.shared.api.store.read(|state| {
        images.iter().try_for_each(|image| Confinement { state, login }.lookup(image))
    })
}

/// Requires cluster-wide read access, because the Docker socket exposes every app and its logs.
fn permit_docker_socket(login: &Login) -> Result<(), ApiError> {
    require_role(login, Role::View, CLUSTER_SCOPE).map_err(|_| {
        ApiError::Forbidden("the app mounts the Docker socket, which shows all apps and their logs. This needs the role view for /")
    })
}

/// Returns the definitions that a command introduces, as opposed to those that it only scales or restarts.
fn chosen_code<'a>(state: &'a State, command: &'a Command) -> Vec<&'a App> {
    match command {
        Command::ChangeApps { changes, .. } | Command::ChangeGroup { apps: changes, .. } => {
            let is_changed = |app: &&App| {
                state.apps.get(&app.id).is_none_or(|current| !current.app.has_config_of(app))
            };
            changes
                .iter()
                .filter_map(|change| definition_of(state, change))
                .filter(is_changed)
                .collect()
        }
        Command::PutJob { job, .. } => vec![&job.app],
        Command::RunJob { app: Some(app), .. } => vec![app],
        _ => Vec::new(),
    }
}

/// Whether the client is a user without the role `admin` for the whole cluster.
pub(super) fn is_below_admin(call: &RequestContext) -> bool {
    call.principal
        .user()
        .is_some_and(|login| require_role(login, Role::Admin, CLUSTER_SCOPE).is_err())
}

/// Returns the image names that the client may neither load nor remove.
pub(super) fn reserved_images(call: &RequestContext) -> BTreeSet<String> {
    if is_below_admin(call) { call.shared.api.store.read(system::images) } else { BTreeSet::new() }
}

fn definition_of<'a>(state: &'a State, change: &'a AppChange) -> Option<&'a App> {
    match change {
        AppChange::Create(app) | AppChange::Update(app) => Some(app),
        AppChange::Reuse { id, version, .. } => state.definition(id, *version),
        AppChange::Restart(_) | AppChange::Remove(_) => None,
    }
}

/// Checks that the client may change a secret, or read or change the volumes in a scope.
///
/// # Errors
/// The user lacks the permission.
pub(super) fn permit_name(call: &RequestContext, name: &str) -> Result<(), ApiError> {
    let Some(login) = call.principal.user() else { return Ok(()) };
    permit_path(login, name)?;
    call.shared.api.store.read(|state| Confinement { state, login }.inputs(name))
}

/// Checks that the client has `role` for everything that shares a key space.
///
/// # Errors
/// The user lacks the permission.
pub(super) fn permit_key_space(
    call: &RequestContext,
    space: &SpaceId,
    role: Role,
) -> Result<(), ApiError> {
    let Some(login) = call.principal.user() else { return Ok(()) };
    let scopes = call.shared.api.store.read(|state| key_space_scopes(state, space));
    scopes.iter().try_for_each(|path| require_role(login, role, path))
}

/// The keys of a network belong to its members, or to the cluster while it has none.
fn key_space_scopes(state: &State, space: &SpaceId) -> Vec<String> {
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

/// Checks that the user may change `path`: an app or group id (with a leading slash), or a secret
/// name.
fn permit_path(login: &Login, path: &str) -> Result<(), ApiError> {
    if is_admin_secret(path) {
        require_role(login, Role::Admin, CLUSTER_SCOPE).map_err(|_| ApiError::PermissionDenied {
            user: login.name.clone(),
            needed: "admin",
            place: format!("/, because of the secret {path}"),
        })
    } else {
        require_role(login, Role::Operate, path)
    }
}

/// Checks that the client may change the task that its request resolved to.
///
/// # Errors
/// The user lacks the permission.
pub(super) fn permit_task(call: &RequestContext, task: &TaskId) -> Result<(), ApiError> {
    let Some(login) = call.principal.user() else { return Ok(()) };
    require_role(login, Role::Operate, &app_of(task.as_str()))?;
    call.shared.api.store.read(|state| {
        let Some(app) = task.instance().and_then(|id| state.app_of(state.instances.get(&id)?))
        else {
            // A node without a leader knows its tasks, but not their definitions.
            return if role_at(&login.permissions, &app_of(task.as_str())) == Some(Role::Deploy) {
                Err(ApiError::Forbidden(
                    "the role deploy needs a current task and a leader for this",
                ))
            } else {
                Ok(())
            };
        };
        let confinement = Confinement { state, login };
        confinement.apps([app].into_iter().chain(confinement.volume_peers(app)))?;
        permit_code(&confinement, app)
    })
}

/// Returns the path of the app that a task id belongs to.
pub(super) fn app_of(task: &str) -> String {
    let app = task.rsplit_once(".instance-").map(|(app, _)| app.replace('_', "/"));
    format!("/{}", app.as_deref().unwrap_or(task))
}

/// The tasks of the backup job have the credentials of the repository, and the data of all volumes.
fn needed_role(role: Role, path: &str) -> Role {
    let is_backup_job = path == JobName::new(BACKUP_JOB).path().as_str();
    match role {
        Role::Operate if is_backup_job => Role::Admin,
        // It exists only for groups, and `confinement` limits it there.
        Role::Operate => Role::Deploy,
        _ => role,
    }
}

fn require_role(login: &Login, role: Role, path: &str) -> Result<(), ApiError> {
    let role = needed_role(role, path);
    if role_at(&login.permissions, path) >= Some(role) {
        Ok(())
    } else {
        Err(permission_denied(login, role, path))
    }
}

fn permission_denied(login: &Login, role: Role, path: &str) -> ApiError {
    // Jobs and frameworks belong to no group, so only a role for the whole cluster covers them.
    let id = AppId::new(path);
    let scope = if id.owner().is_app() { path } else { CLUSTER_SCOPE };
    let is_deployer = login.permissions.values().max() == Some(&Role::Deploy);
    let needed = match role {
        Role::View => "view",
        Role::Deploy | Role::Operate if is_deployer && scope != CLUSTER_SCOPE => "deploy",
        Role::Deploy | Role::Operate => "operate",
        Role::Admin => "admin",
    };
    ApiError::PermissionDenied { user: login.name.clone(), needed, place: scope.to_string() }
}

/// Returns whether the request path contains a full task id.
fn names_task(target: &RouteMatch) -> bool {
    target.resource.path.contains("{task+}") && target.params.first().contains(".instance-")
}

/// Returns the path of the resource that a request targets.
pub(super) fn target_path(target: &RouteMatch) -> String {
    let text = target.params.first();
    let path_contains =
        |kinds: &[&str]| kinds.iter().any(|kind| target.resource.path.contains(kind));
    if path_contains(&["{app+}", "{pod+}", "{group*}", "{secret+}"]) {
        return format!("/{text}");
    }
    if path_contains(&["{project}"]) {
        return format!("/{}", bramble_compose::project_id(text));
    }
    if path_contains(&["{job}"]) {
        return JobName::new(text).path().to_string();
    }
    if path_contains(&["{task+}"]) {
        return app_of(text);
    }
    CLUSTER_SCOPE.into()
}

/// Returns the paths of all resources that a command changes or reads.
fn affected_paths(confinement: &Confinement<'_>, command: &Command) -> Vec<String> {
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
            apps.chain(cancelled_deployment_apps(state, changes, *force)).collect()
        }
        Command::ChangeGroup { groups, apps, force, project, .. } => {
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
                .chain(cancelled_deployment_apps(state, apps, *force))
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
        Command::PutJob { job, .. } => {
            let existing_secrets = state.jobs.get(&job.name).map(|record| secrets(&record.job.app));
            let existing_secrets = existing_secrets.unwrap_or_default();
            let new_secrets =
                secrets(&job.app).into_iter().filter(|secret| !existing_secrets.contains(secret));
            let existing = state.jobs.get(&job.name).map(|record| &*record.job.app);
            let volumes = newly_mounted(state, existing, &job.app);
            [job.name.path().to_string()]
                .into_iter()
                .chain(new_secrets)
                .chain(volumes)
                .chain(job.app.restricted_paths())
                .collect()
        }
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

/// Data without a record belongs to the cluster.
fn scope_of(state: &State, id: &VolumeId) -> String {
    state.volumes.get(id).map_or(CLUSTER_SCOPE, |volume| &volume.scope).into()
}

fn volume_scopes(state: &State, change: &VolumeChange) -> Vec<String> {
    match change {
        VolumeChange::Create(new) => {
            let source = new.from.iter().map(|(id, _)| scope_of(state, id));
            source.chain([new.scope.clone()]).collect()
        }
        VolumeChange::Update { id, .. }
        | VolumeChange::Remove { id, .. }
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
fn cancelled_deployment_apps(state: &State, changes: &[AppChange], force: bool) -> Vec<String> {
    let affected = changes.iter().filter(|_| force).map(AppChange::app_id);
    let deployments = affected.flat_map(|id| state.deployments_touching(id));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint;

    /// The expected access of each test user to each endpoint. A new endpoint needs a line there.
    const TABLE: &str = include_str!("authorization.txt");

    fn rights(all: &[(&str, Role)]) -> Permissions {
        all.iter().map(|(group, role)| (GroupId::new(*group), *role)).collect()
    }

    #[test]
    fn each_endpoint_enforces_its_requirement() {
        let users = [
            rights(&[]),
            rights(&[("/shop", Role::View)]),
            rights(&[("/shop", Role::Deploy)]),
            rights(&[("/shop", Role::Operate)]),
            rights(&[("/", Role::View)]),
            rights(&[("/", Role::Operate)]),
            rights(&[("/", Role::Admin)]),
        ];
        let mut table = String::new();
        for resource in bramble_protocol::operations::resources() {
            let mut path = resource.path.to_string();
            while let (Some(begin), Some(end)) = (path.find('{'), path.find('}')) {
                path.replace_range(
                    begin..=end,
                    if path[..begin].contains('!') { "x" } else { "shop!" },
                );
            }
            let path = path.replace('!', "");
            for endpoint in resource.endpoints {
                let target =
                    endpoint::find(&endpoint.method, &path).expect("the endpoint's path matches");
                let actual = users.each_ref().map(|rights| {
                    match decide(endpoint.requirement, &target, rights) {
                        Decision::Allowed | Decision::NeedsToken => "yes",
                        Decision::Filtered => "part",
                        Decision::ByCommand => "own",
                        _ => "-",
                    }
                });
                let of_agent = match restricted_agent::decide(endpoint) {
                    Decision::Allowed => "yes",
                    Decision::ByCommand => "own",
                    _ => "-",
                };
                table += &format!(
                    "{} {} {} {of_agent}\n",
                    endpoint.method,
                    resource.path,
                    actual.join(" ")
                );
            }
        }
        let comments = TABLE.lines().filter(|line| line.starts_with('#'));
        let head: String = comments.map(|line| format!("{line}\n")).collect();
        bramble_golden::check_generated("master/api/src/authorization.txt", &(head + &table));
    }
}
