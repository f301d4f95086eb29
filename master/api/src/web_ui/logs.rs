//! Sends the output of an app or a job to the log viewer over a WebSocket.
//!
//! Each line has the instance's ID, its short name, the stream, the time and the text.

use crate::authorization;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::app_logs::{self, Source};
use crate::transport::reply::Reply;
use crate::transport::websocket::Handshake;
use bramble_core::model::GroupId;
use bramble_core::model::{AgentId, AppId, InstanceId, State, TaskId, role_at};
use bramble_protocol::operations as op;
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::Message;

/// `GET /ui/logs/{app}?instance=`, with the options of the API's logs.
pub(crate) fn logs(
    call: &RequestContext,
    op: op::UiLogs,
    upgrade: Option<OnUpgrade>,
) -> Result<Reply, ApiError> {
    let op::UiLogs { app, instance, task, follow, tail, since, timestamps } = op;
    let id = AppId::new(format!("/{app}"));
    if call.principal.user().is_some_and(|login| role_at(&login.permissions, id.as_str()).is_none())
    {
        return Err(ApiError::AppUnknown(id));
    }
    let handshake = Handshake::of(call, upgrade)?;
    let instance = instance.map(InstanceId::new);
    let task = task.filter(|task| authorization::app_of(task) == id.as_str()).map(TaskId::new);
    let is_project = call
        .api()
        .store
        .read(|state| state.services_of(&GroupId::new(id.as_str())).next().is_some());
    let select = move |state: &State| {
        if let Some(task) = &task {
            // The state no longer says where an old task ran.
            return state
                .agents
                .keys()
                .flat_map(|agent_id| of_task(state, &id, task, agent_id))
                .collect();
        }
        let group = GroupId::new(id.as_str());
        let ids = Vec::from_iter(state.services_of(&group).map(|app| &app.id).chain([&id]));
        let mut all = Vec::from_iter(ids.iter().flat_map(|id| exited(state, id)));
        all.extend(ids.iter().flat_map(|id| app_logs::sources(state, id)));
        all.retain(|source| instance.is_none() || source.task_id.instance() == instance);
        all
    };
    let options = op::GetAppLogs { app, follow, tail, since, timestamps };
    let mut chunks =
        app_logs::merge(call, options, select, if is_project { service_prefix } else { prefix })?;
    Ok(handshake.accept(call, async move |mut socket| {
        loop {
            let chunk = tokio::select! {
                _ = socket.next() => None,
                chunk = chunks.recv() => chunk,
            };
            let Some(chunk) = chunk else { break };
            if socket.send(Message::binary(chunk)).await.is_err() {
                return;
            }
        }
        // An error means that the browser has already disconnected.
        let _ = socket.close(None).await;
    }))
}

fn prefix(source: &Source, stderr: bool) -> String {
    named_prefix(source, stderr, |instance| bramble_ui::instance_name(instance).to_string())
}

fn service_prefix(source: &Source, stderr: bool) -> String {
    named_prefix(source, stderr, |instance| {
        instance.as_str().split(['_', '.']).nth(1).unwrap_or("-").into()
    })
}

fn named_prefix(source: &Source, stderr: bool, name: fn(&InstanceId) -> String) -> String {
    let instance = source.task_id.instance().unwrap_or(InstanceId::new("-"));
    let stream = if stderr { "stderr" } else { "stdout" };
    format!("{instance} {} {stream} ", name(&instance))
}

/// Returns a task, or its containers if it belongs to a pod.
fn of_task(state: &State, id: &AppId, task: &TaskId, agent_id: &AgentId) -> Vec<Source> {
    let source =
        |task_id| Source { task_id, agent_id: agent_id.clone(), host: state.agent_name(agent_id) };
    match state.apps.get(id).and_then(|record| record.app.pod.as_ref()) {
        Some(pod) => pod
            .containers
            .iter()
            .filter_map(|container| task.of_container(&container.name))
            .map(source)
            .collect(),
        None => vec![source(task.clone())],
    }
}

/// Returns the recently exited tasks, whose nodes keep their output for a while.
fn exited(state: &State, id: &AppId) -> Vec<Source> {
    let mut tasks = Vec::new();
    if let Some(record) = state.apps.get(id) {
        tasks.extend(record.exits.iter().map(|exit| (&exit.task_id, &exit.agent_id)));
    } else if let Some(record) = state.jobs.values().find(|record| record.job.name.path() == *id) {
        let last_attempts = record.runs.iter().filter_map(|run| run.last.as_ref());
        tasks.extend(last_attempts.map(|(task, agent, _)| (task, agent)));
        let retried =
            state.instances_of(id).filter_map(|instance| instance.owner.run()?.failed.as_ref());
        tasks.extend(retried.map(|failed| (&failed.task_id, &failed.agent_id)));
    }
    tasks.into_iter().flat_map(|(task, agent)| of_task(state, id, task, agent)).collect()
}
