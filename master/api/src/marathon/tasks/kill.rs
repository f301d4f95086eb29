//! Kills tasks. With `scale`, the app's instance count is reduced; otherwise the deployer replaces
//! them.

use super::active;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::model::{App, AppId, Goal, Instance, InstanceId, State, Task, TaskId};
use bramble_core::scaling::is_preemptible;
use bramble_protocol::operations as op;
use bramble_protocol::rest::error::FieldError;
use bramble_protocol::rest::task::{OneTask, TaskJson, TaskList};
use http::StatusCode;
use serde_json::Value;
use std::collections::BTreeMap;

/// The options of a kill request.
#[derive(Clone, Copy)]
struct KillOptions {
    scale: bool,
    /// Also release the volumes.
    wipe: bool,
    force: bool,
}

impl KillOptions {
    fn checked(self) -> Result<Self, ApiError> {
        if self.scale && self.wipe {
            return Err(ApiError::ScaleAndWipe);
        }
        Ok(self)
    }
}

/// `DELETE /v2/apps/{id}/tasks`.
pub(crate) async fn kill_of_app(
    call: &RequestContext,
    id: &AppId,
    op: &op::KillAppTasks,
) -> Result<Reply, ApiError> {
    let options = KillOptions { scale: op.scale, wipe: op.wipe, force: op.force }.checked()?;
    let host = op.host.as_deref().filter(|host| *host != "*");
    let targets = call.api().store.read(|state| {
        if state.app(id).is_none() {
            return Err(ApiError::AppUnknown(id.clone()));
        }
        let matches_host = |name: &str| host.is_none_or(|host| host == name);
        let is_selected = |instance: &Instance, task: &Task| {
            instance.app_id == *id
                && (matches_host(&task.host) || matches_host(task.advertised_host()))
        };
        let mut targets = KillTargets::choose(state, is_selected);
        if options.wipe {
            // Include instances that have no task and only hold volumes.
            let idle = state.instances_of(id).filter(|i| i.task.is_none());
            let reserved =
                idle.filter_map(|i| Some((i, state.reserved_node(i.reservation.as_ref()?)?)));
            let matches_agent =
                |id: &_| state.agents.get(id).is_some_and(|agent| matches_host(&agent.reach.host));
            let reserved = reserved.filter(|(_, reserved)| {
                matches_host(&reserved.host) || matches_agent(&reserved.agent_id)
            });
            targets.ids.extend(reserved.map(|(i, _)| i.id.clone()));
        }
        Ok(targets)
    })?;
    kill_many(call, targets, options).await
}

/// `DELETE /v2/apps/{id}/tasks/{task}`.
pub(crate) async fn kill_one(
    call: &RequestContext,
    id: &AppId,
    op: &op::KillTask,
) -> Result<Reply, ApiError> {
    let task = op.task.as_str();
    let options = KillOptions { scale: op.scale, wipe: op.wipe, force: op.force }.checked()?;
    let targets = call.api().store.read(|state| {
        if state.app(id).is_none() {
            return Err(ApiError::AppUnknown(id.clone()));
        }
        Ok(KillTargets::choose(state, |i, t| i.app_id == *id && t.id.as_str() == task))
    })?;
    let Some(task_json) = targets.tasks.first().cloned() else {
        return Err(ApiError::TaskUnknown(task.to_string()));
    };
    if options.scale {
        return kill_many(call, targets, options).await;
    }
    targets.kill(call, options).await?;
    Ok(reply::json(StatusCode::OK, &OneTask { task: task_json }))
}

/// `POST /v2/tasks/delete`.
pub(crate) async fn delete(
    call: &RequestContext,
    op: &op::KillTasks,
    body: Body,
) -> Result<Reply, ApiError> {
    let options = KillOptions { scale: op.scale, wipe: op.wipe, force: op.force }.checked()?;
    let ids = task_ids(&body::json(&call.headers, body).await?)?;
    let targets =
        call.api().store.read(|state| KillTargets::choose(state, |_, task| ids.contains(&task.id)));
    kill_many(call, targets, options).await
}

/// Parses `{"ids":[...]}`. Unknown task ids are accepted, but malformed ids are rejected.
fn task_ids(body: &Value) -> Result<Vec<TaskId>, ApiError> {
    let type_error = |path: String, code: &str| ApiError::WrongType {
        details: vec![FieldError::new(path, code)],
    };
    let ids = match body.get("ids") {
        Some(Value::Array(ids)) => ids,
        Some(_) => return Err(type_error("/ids".into(), "error.expected.jsarray")),
        None => return Err(type_error("/ids".into(), "error.path.missing")),
    };
    let parse_id = |(index, id): (usize, &Value)| {
        let id = id
            .as_str()
            .ok_or_else(|| type_error(format!("/ids({index})"), "error.expected.jsstring"))?;
        let well_formed =
            id.rsplit_once(['.', '_']).is_some_and(|(a, b)| !a.is_empty() && !b.is_empty());
        well_formed
            .then(|| TaskId::new(id))
            .ok_or_else(|| ApiError::TaskIdUnparsable(id.to_string()))
    };
    ids.iter().enumerate().map(parse_id).collect()
}

async fn kill_many(
    call: &RequestContext,
    targets: KillTargets,
    options: KillOptions,
) -> Result<Reply, ApiError> {
    if !options.scale {
        targets.kill(call, options).await?;
        return Ok(reply::json(StatusCode::OK, &TaskList { tasks: targets.tasks }));
    }
    let _guard = call.shared.edit_locks.lock_all().await;
    let changes = call.api().store.read(|state| targets.scale_down(state, options.force))?;
    // Kill the tasks before scaling down, or the deployer would pick other tasks to stop.
    targets.kill(call, options).await?;
    let started = change::change_apps(call, changes, options.force).await?;
    Ok(change::result(StatusCode::OK, &started))
}

/// A snapshot of the tasks to kill.
struct KillTargets {
    ids: Vec<InstanceId>,
    by_app: BTreeMap<AppId, u32>,
    tasks: Vec<TaskJson>,
}

impl KillTargets {
    fn choose(state: &State, predicate: impl Fn(&Instance, &Task) -> bool) -> KillTargets {
        let mut targets = KillTargets { ids: vec![], by_app: BTreeMap::new(), tasks: vec![] };
        for (instance, task) in active(state).filter(|(i, t)| predicate(i, t)) {
            targets.ids.push(instance.id.clone());
            // A stopping instance was already subtracted from its app's count.
            if instance.goal == Goal::Running {
                *targets.by_app.entry(instance.app_id.clone()).or_default() += 1;
            }
            targets.tasks.push(super::json(state, instance, task, false));
        }
        targets
    }

    async fn kill(&self, call: &RequestContext, options: KillOptions) -> Result<(), ApiError> {
        let ids = self.ids.clone();
        if ids.is_empty() {
            return Ok(());
        }
        let command = if options.wipe {
            tracing::info!(instances = ?ids, "wiping instances and their volumes");
            Command::Wipe { ids }
        } else {
            Command::Decommission { ids }
        };
        change::commit(call, command).await.map(drop)
    }

    /// Returns the changes that scale the apps down by the killed tasks. Fails here if an app is
    /// locked, so that a rejected request kills nothing.
    fn scale_down(&self, state: &State, force: bool) -> Result<Vec<AppChange>, ApiError> {
        let locks = state.locked_by(self.by_app.keys());
        if !force && !locks.iter().all(|id| is_preemptible(state, id)) {
            let locked = bramble_master::propose::ProposeError::Rejected(Rejection::Locked(locks));
            return Err(ApiError::Propose(locked));
        }
        let shrink = |(id, killed): (&AppId, &u32)| {
            let app = &state.apps.get(id)?.app;
            let instances = app.instances.saturating_sub(*killed);
            Some(AppChange::Update(App { instances, ..(**app).clone() }))
        };
        Ok(self.by_app.iter().filter_map(shrink).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_ids_are_parsed_from_the_body() {
        let rows: [(&str, &str); 6] = [
            (r#"{"ids":["a.instance-1._app.1","b_c.9"]}"#, "ok 2"),
            (r#"{"ids":[]}"#, "ok 0"),
            (
                r#"{"ids":[7]}"#,
                r#"[FieldError { path: "/ids(0)", errors: ["error.expected.jsstring"] }]"#,
            ),
            (
                r#"{"ids":"x"}"#,
                r#"[FieldError { path: "/ids", errors: ["error.expected.jsarray"] }]"#,
            ),
            (r#"[]"#, r#"[FieldError { path: "/ids", errors: ["error.path.missing"] }]"#),
            (r#"{"ids":["x"]}"#, "unparsable x"),
        ];
        for (body, expected) in rows {
            let actual = match task_ids(&serde_json::from_str(body).unwrap()) {
                Ok(ids) => format!("ok {}", ids.len()),
                Err(ApiError::WrongType { details }) => format!("{details:?}"),
                Err(ApiError::TaskIdUnparsable(id)) => format!("unparsable {id}"),
                Err(other) => panic!("{other}"),
            };
            assert_eq!(actual, expected, "{body}");
        }
    }
}
