//! Authorizes requests.
//!
//! Each endpoint declares the permission that it requires. Reads are filtered to the user's groups.
//! Writes are authorized by their command, which identifies every app that it affects.

mod affected;
mod agent;
mod confinement;
mod system;

pub(crate) use agent::check_restricted;
pub(crate) use system::check_image_origin;

use super::access::Peer;
use super::call::RequestContext;
use super::endpoint::RouteMatch;
use super::error::ApiError;
use super::login::{self, Login, Principal};
use super::network_permissions::denied_network;
use super::transition;
use affected::{affected_paths, chosen_code, key_space_scopes};
use bramble_core::command::{Command, UserChange};
use bramble_core::model::{
    App, AppId, BACKUP_JOB, GroupId, JobName, Permissions, Role, SpaceId, State, TaskId, role_at,
};
use bramble_protocol::is_admin_secret;
use bramble_protocol::operations::{Endpoint, Requirement, ResponseFormat, ServedBy};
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
    endpoint: &Endpoint,
    target: &RouteMatch,
    call: &RequestContext,
) -> Result<Option<RequestContext>, ApiError> {
    let requirement = endpoint.requirement;
    let has_administrator = || call.shared.api.store.read(State::has_administrator);
    match &call.principal {
        Principal::Loopback if has_administrator() => return Err(ApiError::LoginRequired),
        Principal::Agent(_)
            if call.peer != Peer::Unix && (!call.peer.is_local() || has_administrator()) =>
        {
            return Err(ApiError::LoginRequired);
        }
        // A browser gets the login page.
        Principal::Agent(_) if endpoint.path.starts_with("/ui/") => {
            return Err(ApiError::InvalidCredentials);
        }
        Principal::Agent(id) => return agent::check(id, endpoint, target, call),
        _ => {}
    }
    let Some(login) = call.principal.limits() else {
        return check_anonymous(requirement, call).map(|()| None);
    };
    match decide(requirement, target, &login.permissions) {
        Decision::Allowed if may_return_definitions(endpoint, target) => {
            Ok(Some(call.for_reader(&login.name, &login.permissions)))
        }
        Decision::Allowed | Decision::ByCommand => Ok(None),
        Decision::Filtered => Ok(Some(call.for_reader(&login.name, &login.permissions))),
        _ if call.principal == Principal::Loopback => Err(ApiError::SetupRequired),
        Decision::NeedsToken if login::has_token_of(call, &login.name) => Ok(None),
        Decision::NeedsToken => Err(ApiError::SocketOnly),
        Decision::Denied(role, path) => Err(permission_denied(login, role, &path)),
        Decision::LocalOnly => Err(ApiError::NodeOnly),
        Decision::RootOnly => Err(ApiError::SocketOnly),
    }
}

/// Streams follow the live state, and have no definitions or hide the values themselves.
fn may_return_definitions(endpoint: &Endpoint, target: &RouteMatch) -> bool {
    matches!(endpoint.requirement, Requirement::View | Requirement::ViewAll)
        && endpoint.format != ResponseFormat::Stream
        && !matches!(target.resource.served_by, ServedBy::Node | ServedBy::Task)
        && !endpoint.path.starts_with("/docker/")
}

/// Checks a client that is not logged in as a user. It may do everything that does not require
/// a local connection.
///
/// # Errors
/// The endpoint requires a local connection that the client does not have.
fn check_anonymous(requirement: Requirement, call: &RequestContext) -> Result<(), ApiError> {
    let is_local = call.peer == Peer::Unix
        || (call.peer.is_local() && (call.shared.is_trial || !transition::is_closed(&call.shared)));
    match requirement {
        Requirement::View
        | Requirement::ViewAll
        | Requirement::Own
        | Requirement::Change
        | Requirement::Operate
        | Requirement::Admin => Ok(()),
        Requirement::LocalOnly | Requirement::Trusted if is_local => Ok(()),
        Requirement::LocalOnly => Err(ApiError::NodeOnly),
        Requirement::Trusted => Err(ApiError::Forbidden(
            "even with open-api, this endpoint is only available at the local socket of a master, or to an administrator who is logged in",
        )),
        Requirement::Root | Requirement::VerifiedAdmin
            if call.peer == Peer::Unix && call.forward_target.is_none() =>
        {
            Ok(())
        }
        Requirement::VerifiedAdmin if is_local && call.forward_target.is_none() => Ok(()),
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
    let Some(login) = call.principal.limits() else { return Ok(()) };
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
    let Some(login) = call.principal.limits() else { return Ok(()) };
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

/// Whether the client lacks the role `admin` for the whole cluster.
pub(super) fn is_below_admin(call: &RequestContext) -> bool {
    let lacks_role = |login| require_role(login, Role::Admin, CLUSTER_SCOPE).is_err();
    call.principal.agent().is_some() || call.principal.limits().is_some_and(lacks_role)
}

/// Returns the image names that the client may neither load nor remove.
pub(super) fn reserved_images(call: &RequestContext) -> BTreeSet<String> {
    if is_below_admin(call) { call.shared.api.store.read(system::images) } else { BTreeSet::new() }
}

/// Checks that the client may change a secret, or read or change the volumes in a scope.
///
/// # Errors
/// The user lacks the permission.
pub(super) fn permit_name(call: &RequestContext, name: &str) -> Result<(), ApiError> {
    let Some(login) = call.principal.limits() else { return Ok(()) };
    permit_path(login, name)?;
    call.shared.api.store.read(|state| Confinement { state, login }.inputs(name))
}

/// Checks that the client may change something at a path. The command decides what it may change there.
///
/// # Errors
/// The user lacks the permission.
pub(super) fn permit_scope(call: &RequestContext, path: &str) -> Result<(), ApiError> {
    call.principal.limits().map_or(Ok(()), |login| permit_path(login, path))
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
    let Some(login) = call.principal.limits() else { return Ok(()) };
    let scopes = call.shared.api.store.read(|state| key_space_scopes(state, space));
    scopes.iter().try_for_each(|path| require_role(login, role, path))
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
    let Some(login) = call.principal.limits() else { return Ok(()) };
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
    let of_project = bramble_core::model::job_scope(path);
    let scope =
        of_project.as_deref().unwrap_or(if id.owner().is_app() { path } else { CLUSTER_SCOPE });
    let is_deployer = login.permissions.values().max() == Some(&Role::Deploy);
    let needed = match role {
        Role::View => "view",
        Role::Deploy | Role::Operate if is_deployer && scope != CLUSTER_SCOPE => "deploy",
        Role::Deploy | Role::Operate => "operate",
        Role::Admin => "admin",
    };
    let mut place = scope.to_string();
    if let Some((group, _)) = login
        .permissions
        .iter()
        .find(|(group, role)| **role >= Role::Deploy && **group != GroupId::root())
        && role != Role::Admin
    {
        place += &format!(
            ", but has a role for {group}. Use that group instead: in the name of an app or secret ({group}/NAME), as the \
             name of a project, or as the group of a volume. Jobs and foreground runs belong to no group, except for those of a Compose project"
        );
    }
    ApiError::PermissionDenied { user: login.name.clone(), needed, place }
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
                let [of_agent, of_restricted] =
                    [false, true].map(|is_restricted| {
                        match agent::scope(endpoint, is_restricted) {
                            agent::Scope::All => "yes",
                            agent::Scope::OwnTasks => "part",
                            agent::Scope::Nothing => "-",
                            _ => "own",
                        }
                    });
                table += &format!(
                    "{} {} {} {of_agent} {of_restricted}\n",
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
