//! The requests that an agent may send without a user's credentials, whatever it says about their client.

use super::target_path;
use crate::call::RequestContext;
use crate::endpoint::{self, RouteMatch};
use crate::error::ApiError;
use bramble_core::model::{AgentId, AppId, Instance, State, Task};
use bramble_master::streams::{OpenStream, StreamError, StreamFuture};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::operations::{self as op, Endpoint, Operation};
use http::Method;
use std::sync::Arc;

/// An agent's access to an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    /// Only its own tasks, with their apps and logs.
    OwnTasks,
    /// Only if the request names this agent, as a node image does after an update and for its preloaded images.
    Itself,
    /// Only for an app that it runs or serves.
    ServedApp,
    /// Only while one of its tasks mounts the Docker socket.
    DockerSocket,
    Nothing,
}

pub(super) fn scope(endpoint: &Endpoint, is_restricted: bool) -> Scope {
    macro_rules! is_any {
        ($($operation:ident),+) => { [$(op::$operation::ENDPOINT.name),+].contains(&endpoint.name) };
    }
    match () {
        () if is_any!(Ping) => Scope::All,
        () if is_any!(WakeApp) => Scope::ServedApp,
        () if is_restricted => Scope::Nothing,
        () if is_any!(GetStatus, GetInfo, GetLeader, GetCurrentUser, GetHttpsCa) => Scope::All,
        () if is_any!(ListMasters, ListAgents, GetAgent) => Scope::All,
        () if is_any!(
            ListApps,
            GetApp,
            GetPod,
            GetPodStatus,
            ListPodStatuses,
            ExplainApp,
            ListDeployments
        ) || is_any!(ListTasks, ListAppTasks, ListContainers, ListExitedTasks)
            || is_any!(GetTaskLogs, GetAppLogs, QueryLogs, ExecInTask, OpenTerminal) =>
        {
            Scope::OwnTasks
        }
        () if is_any!(UndrainAgent, LoadImage) => Scope::Itself,
        () if endpoint.path.starts_with("/docker/") => Scope::DockerSocket,
        () => Scope::Nothing,
    }
}

/// Checks a request on a restricted agent's link, on which credentials give no rights either.
pub(crate) fn check_restricted(
    state: &State,
    id: &AgentId,
    method: &Method,
    path: &str,
) -> Result<(), ApiError> {
    if state.is_unconfirmed(id) {
        return Err(ApiError::Forbidden(
            "this node waits for the confirmation of a restore. Run `bramble backup confirm` on a master",
        ));
    }
    let is_allowed = endpoint::find(method, path).is_some_and(|target| {
        match target.endpoint(method).map(|endpoint| scope(endpoint, true)) {
            Some(Scope::ServedApp) => state.is_restricted(id) && serves(state, id, &target),
            scope => scope == Some(Scope::All),
        }
    });
    is_allowed.then_some(()).ok_or(ApiError::Forbidden(
        "this node is connected as a restricted agent, which has no access to the API. Run the command on another node",
    ))
}

/// Checks an agent's request. If it gets only a part, returns the call for the handler to use.
pub(super) fn check(
    id: &AgentId,
    endpoint: &Endpoint,
    target: &RouteMatch,
    call: &RequestContext,
) -> Result<Option<RequestContext>, ApiError> {
    let store = &call.api().store;
    let is_allowed = match scope(endpoint, false) {
        Scope::All => true,
        Scope::OwnTasks => {
            let own = call.with_state(store.read(|state| state.filtered_for_agent(id)));
            let streams = OwnStreams { id: id.clone(), all: call.api().streams.clone() };
            return Ok(Some(own.with_streams(Arc::new(streams))));
        }
        Scope::Itself if endpoint.name == op::LoadImage::ENDPOINT.name => {
            op::LoadImage::parse(&target.params, call.query.pairs()).agent.as_deref()
                == Some(id.as_str())
        }
        Scope::Itself => target.params.first() == id.as_str(),
        Scope::ServedApp => store.read(|state| serves(state, id, target)),
        Scope::DockerSocket => store.read(|state| {
            let mounts_socket = |(instance, _): (&Instance, &Task)| {
                state.app_of(instance).is_some_and(|app| app.mounts_docker_socket())
            };
            state.tasks_on(id).any(mounts_socket)
        }),
        Scope::Nothing => false,
    };
    is_allowed.then_some(None).ok_or(ApiError::AgentDenied)
}

fn serves(state: &State, id: &AgentId, target: &RouteMatch) -> bool {
    state.is_concerned(id, &AppId::new(target_path(target)))
}

/// The streams to one agent. Nodes keep the logs of exited tasks, which the state cannot filter.
struct OwnStreams {
    id: AgentId,
    all: Arc<dyn OpenStream>,
}

impl OpenStream for OwnStreams {
    fn open(&self, agent: &AgentId, request: StreamRequest) -> StreamFuture<'_> {
        if *agent == self.id {
            return self.all.open(agent, request);
        }
        Box::pin(std::future::ready(Err(StreamError::AgentNotConnected(agent.clone()))))
    }

    fn connected(&self) -> Vec<AgentId> {
        self.all.connected().into_iter().filter(|agent| *agent == self.id).collect()
    }
}
