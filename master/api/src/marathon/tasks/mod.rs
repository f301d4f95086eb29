//! Lists tasks as JSON or text, and kills them.

mod kill;
mod text;

pub(crate) use kill::{delete, kill_of_app, kill_one};

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::accept::{self, JSON, TEXT};
use crate::transport::reply::{self, Reply};
use bramble_core::model::{AppId, Instance, ROLE_ANY, State, Task, TaskState};
use bramble_protocol::operations as op;
use bramble_protocol::rest::task::{self as rest, TaskJson, TaskList};
use http::StatusCode;

/// Lists the tasks of all apps, or of those whose IDs have a prefix.
pub(crate) fn all(call: &RequestContext, op: op::ListTasks) -> Result<Reply, ApiError> {
    let scope = Scope::Prefixed(op.prefix.unwrap_or_default());
    list(call, &scope, &[op.status, op.statuses].concat(), &op.container_networks)
}

/// Lists the tasks of one app.
pub(crate) fn of_app(
    call: &RequestContext,
    id: AppId,
    op: op::ListAppTasks,
) -> Result<Reply, ApiError> {
    list(call, &Scope::App(id), &[op.status, op.statuses].concat(), &op.container_networks)
}

/// Lists the tasks of all apps in a group.
pub(crate) fn below(
    call: &RequestContext,
    prefix: String,
    op: op::ListGroupTasks,
) -> Result<Reply, ApiError> {
    list(call, &Scope::Below(prefix), &[op.status, op.statuses].concat(), &op.container_networks)
}

/// Responds with a task list in the format that the client prefers.
fn list(
    call: &RequestContext,
    scope: &Scope,
    statuses: &[String],
    networks: &[String],
) -> Result<Reply, ApiError> {
    let media_type =
        accept::negotiate(&call.headers, &[JSON, TEXT]).ok_or(ApiError::NotAcceptable)?;
    let store = &call.api().store;
    if media_type == TEXT {
        let text = store.read(|state| {
            scope.check(state)?;
            let apps =
                state.only_apps().map(|r| r.app.as_ref()).filter(|app| scope.contains(&app.id));
            let networks: Vec<&str> = networks.iter().map(String::as_str).collect();
            Ok::<_, ApiError>(text::list(state, apps, &networks))
        })?;
        return Ok(reply::typed(StatusCode::OK, TEXT, text));
    }
    let state_filter = states(statuses);
    let tasks = store.read(|state| {
        scope.check(state)?;
        let matching = active(state).filter(|(instance, task)| {
            let is_app_task = task.containers.is_empty() && instance.owner.framework().is_none();
            is_app_task
                && scope.contains(&instance.app_id)
                && state_filter
                    .as_ref()
                    .is_none_or(|w| !state.is_unreachable(task) && w(task.state))
        });
        let ports = matches!(scope, Scope::Prefixed(_));
        Ok::<_, ApiError>(matching.map(|(i, task)| json(state, i, task, ports)).collect())
    })?;
    Ok(reply::json(StatusCode::OK, &TaskList { tasks }))
}

/// The apps whose tasks a list shows.
enum Scope {
    Prefixed(String),
    App(AppId),
    Below(String),
}

impl Scope {
    /// Checks that the app or group exists.
    fn check(&self, state: &State) -> Result<(), ApiError> {
        match self {
            Scope::App(id) if state.app(id).is_none() => Err(ApiError::AppUnknown(id.clone())),
            Scope::Below(prefix) => super::apps::group_exists(state, prefix).map(drop),
            _ => Ok(()),
        }
    }

    fn contains(&self, id: &AppId) -> bool {
        match self {
            Scope::App(app_id) => app_id == id,
            Scope::Prefixed(prefix) | Scope::Below(prefix) => id.as_str().starts_with(prefix),
        }
    }
}

/// Parses the `status` filter. Invalid values are ignored.
fn states(statuses: &[String]) -> Option<impl Fn(TaskState) -> bool + use<>> {
    let is_requested = |name: &str| statuses.iter().any(|value| value.eq_ignore_ascii_case(name));
    let (running, staging) = (is_requested("running"), is_requested("staging"));
    (running || staging).then_some(move |state| match state {
        TaskState::Running => running,
        TaskState::Staging | TaskState::Starting => staging,
        _ => false,
    })
}

/// Returns the non-terminal tasks in instance order.
pub(crate) fn active(state: &State) -> impl Iterator<Item = (&Instance, &Task)> {
    state
        .instances
        .values()
        .filter_map(|i| i.task.as_ref().map(|t| (i, t)))
        .filter(|(_, t)| !t.state.is_terminal())
}

/// Converts a task to JSON, using its app's current definition.
pub(crate) fn json(
    state: &State,
    instance: &Instance,
    task: &Task,
    service_ports: bool,
) -> TaskJson {
    let app = state.record(&instance.app_id).map(|record| &record.app);
    let ports = app.filter(|_| service_ports).map(|app| app.service_ports()).unwrap_or_default();
    let mut json = rest::task(instance, task, app.map_or(0, |app| app.health_checks.len()), ports);
    json.state = state.state_name(task);
    let attributes = state.attributes_of(&task.agent_id);
    let attribute =
        |name: &str| attributes.get(&format!("@{name}")).or_else(|| attributes.get(name)).cloned();
    (json.region, json.zone) = (attribute("region"), attribute("zone"));
    json.role = Some(app.and_then(|app| app.role.clone()).unwrap_or_else(|| ROLE_ANY.into()));
    json
}
