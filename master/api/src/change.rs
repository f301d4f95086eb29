//! Commits a handler's changes to the Raft log and reports the resulting deployment to the client.

use super::Api;
use super::call::RequestContext;
use super::error::ApiError;
use super::limits::PROPOSE_TIMEOUT;
use super::transport::reply::{DEPLOYMENT_HEADER, Reply};
use super::{admission, audit, authorization, warnings};
use crate::transport::response::{Respond, Typed};
use bramble_core::command::{AppChange, Command, Requester};
use bramble_core::deploy::INSTANCES_PER_COMMAND_MAX;
use bramble_core::event::Event;
use bramble_core::model::{AppId, DeploymentId, InstanceId, RollbackReason, State, Time};
use bramble_master::events::group_of;
use bramble_master::propose::Committed;
use bramble_protocol::rest::deployment;
use bramble_protocol::rest::event::EventBody;
use bramble_protocol::timestamp;
use http::{HeaderValue, StatusCode};
use uuid::Uuid;

/// A deployment that a request started.
#[derive(Clone, Debug)]
pub(crate) struct StartedDeployment {
    pub(crate) id: DeploymentId,
    pub(crate) version: Time,
}

/// Authorizes and commits the command of a request, with a timeout.
///
/// # Errors
/// The command was rejected, or 503 if it was not committed in time.
pub(crate) async fn commit(call: &RequestContext, command: Command) -> Result<Committed, ApiError> {
    commit_for(call, command, false).await
}

pub(crate) async fn commit_for(
    call: &RequestContext,
    command: Command,
    single_app: bool,
) -> Result<Committed, ApiError> {
    authorization::permit(call, &command)?;
    call.api().store.read(|state| admission::check(state, &command))?;
    let (api, sees_orphans) = (&call.shared.api, !call.is_partial);
    api.store.read(|state| {
        api.leader_state()
            .volumes
            .read(|reports| admission::check_orphans(state, reports, &command, sees_orphans))
    })?;
    call.warnings.get_or_init(|| call.api().store.read(|state| warnings::of(state, &command)));
    let requester = Requester {
        client_ip: call.client_ip(),
        uri: call.path.clone(),
        user: call.principal.user().map(|login| login.name.clone()),
        of_one_app: single_app,
    };
    let command = call.api().store.read(|state| keeping_digests(state, command));
    let proposing = call.api().master()?.propose.propose_for(command, Some(requester));
    let committed = with_propose_timeout(proposing).await??;
    audit::record_deployments(call, &committed.events);
    Ok(committed)
}

/// Keeps a change of definitions from updating their images. A project's commit names its digests itself.
pub(crate) fn keeping_digests(state: &State, mut command: Command) -> Command {
    if let Command::ChangeApps { changes: apps, .. }
    | Command::ChangeGroup { apps, project: None, .. } = &mut command
    {
        *apps = apps.drain(..).map(|change| change.keeping_digests(state)).collect();
    }
    command
}

/// Waits for a proposal, with a timeout.
///
/// # Errors
/// 503 if the proposal was not committed in time.
pub(crate) async fn with_propose_timeout<T>(
    proposing: impl Future<Output = T>,
) -> Result<T, ApiError> {
    let proposed = tokio::time::timeout(PROPOSE_TIMEOUT, proposing).await;
    proposed.map_err(|_| ApiError::ProposeTimeout)
}

/// Changes several apps in a single deployment.
pub(crate) async fn change_apps(
    call: &RequestContext,
    changes: Vec<AppChange>,
    force: bool,
) -> Result<StartedDeployment, ApiError> {
    start(call, changes, force, false).await
}

/// Changes a single app or pod. Events report the request as targeting only that app or pod.
pub(crate) async fn change_app(
    call: &RequestContext,
    change: AppChange,
    force: bool,
) -> Result<StartedDeployment, ApiError> {
    start(call, vec![change], force, true).await
}

async fn start(
    call: &RequestContext,
    changes: Vec<AppChange>,
    force: bool,
    single_app: bool,
) -> Result<StartedDeployment, ApiError> {
    let deployment_id = DeploymentId::new(Uuid::new_v4().to_string());
    let affected: Vec<AppId> = changes.iter().map(|change| change.app_id().clone()).collect();
    let command = Command::ChangeApps { deployment_id: deployment_id.clone(), changes, force };
    let committed = commit_for(call, command, single_app)
        .await
        .inspect_err(|error| publish_failure(call.api(), &affected, error))?;
    tracing::info!(deployment_id = %deployment_id, "deployment started");
    Ok(started(call.api(), deployment_id, &committed))
}

/// Marks apps that were scaled to zero automatically as stopped: a user who scales an app to zero
/// does not want the next request to wake it.
pub(crate) async fn stay_stopped(
    call: &RequestContext,
    apps: impl IntoIterator<Item = AppId>,
) -> Result<(), ApiError> {
    for app_id in apps {
        if call
            .api()
            .store
            .read(|state| state.apps.get(&app_id).is_some_and(|app| app.scaled_to_zero))
        {
            commit(call, Command::StayStopped { app_id }).await?;
        }
    }
    Ok(())
}

/// Deletes the data of removed apps, which is otherwise retained for a while.
pub(crate) async fn wipe(
    call: &RequestContext,
    removed: impl Fn(&AppId) -> bool,
) -> Result<(), ApiError> {
    let ids: Vec<InstanceId> = call.api().store.read(|state| {
        let stopping = state.instances.values().filter(|i| removed(&i.app_id)).map(|i| &i.id);
        let retained = state.retained_where(|_, app_id| removed(app_id));
        stopping.cloned().chain(retained.into_keys()).collect()
    });
    for ids in ids.chunks(INSTANCES_PER_COMMAND_MAX) {
        commit(call, Command::Wipe { ids: ids.to_vec() }).await?;
    }
    Ok(())
}

/// Rolls back a deployment by starting a new one.
pub(crate) async fn roll_back(
    call: &RequestContext,
    id: DeploymentId,
    reason: RollbackReason,
) -> Result<StartedDeployment, ApiError> {
    let api = call.api();
    let deployment_id = DeploymentId::new(Uuid::new_v4().to_string());
    let rollback_id = deployment_id.clone();
    let affected =
        api.store.read(|state| state.deployments.get(&id).map(|deployment| deployment.affected()));
    let command = Command::RollBack { id: id.clone(), deployment_id, reason };
    let committed = commit(call, command).await.inspect_err(|error| {
        if let Some(affected) = &affected {
            publish_failure(api, affected, error);
        }
    })?;
    tracing::info!(deployment_id = %id, "deployment rollback started");
    Ok(started(api, rollback_id, &committed))
}

pub(crate) fn started(api: &Api, id: DeploymentId, committed: &Committed) -> StartedDeployment {
    let version = committed.events.iter().find_map(|event| match event {
        Event::DeploymentStarted { id: started, version, .. } if *started == id => Some(*version),
        _ => None,
    });
    let version = version.unwrap_or_else(|| api.store.read(|state| state.now));
    StartedDeployment { id, version }
}

fn publish_failure(api: &Api, affected: &[AppId], error: &ApiError) {
    api.publish(EventBody::GroupChangeFailed {
        group_id: group_of(affected),
        version: timestamp::format(api.store.now()),
        reason: error.message(),
    });
}

/// Responds with the started deployment in both the body and a header.
pub(crate) fn result(status: StatusCode, started: &StartedDeployment) -> Reply {
    typed_result(status, started).into_reply(status)
}

pub(crate) fn typed_result(
    status: StatusCode,
    started: &StartedDeployment,
) -> Typed<deployment::DeploymentResult> {
    let mut response = Typed::json(status, &deployment::result(started.version, &started.id));
    response.headers_mut().extend(header_of(started));
    response
}

fn header_of(started: &StartedDeployment) -> Option<(http::HeaderName, HeaderValue)> {
    Some((DEPLOYMENT_HEADER, HeaderValue::from_str(started.id.as_str()).ok()?))
}

/// Adds the deployment id header to a response.
pub(crate) fn with_header(mut response: Reply, started: &StartedDeployment) -> Reply {
    response.headers_mut().extend(header_of(started));
    response
}
