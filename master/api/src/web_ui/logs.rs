//! Sends the output of an app or a job to the log viewer over a WebSocket.
//!
//! Each line has the instance's ID, its short name, the stream, the time and the text.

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
    let op::UiLogs { app, instance, follow, tail, since, timestamps } = op;
    let id = AppId::new(format!("/{app}"));
    if call.principal.user().is_some_and(|login| role_at(&login.permissions, id.as_str()).is_none())
    {
        return Err(ApiError::AppUnknown(id));
    }
    let handshake = Handshake::of(call, upgrade)?;
    let instance = instance.map(InstanceId::new);
    let is_project = call
        .api()
        .store
        .read(|state| state.services_of(&GroupId::new(id.as_str())).next().is_some());
    let select = move |state: &State| {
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

/// Returns the recently exited tasks, whose nodes keep their output for a while.
fn exited(state: &State, id: &AppId) -> Vec<Source> {
    let source = |task_id: TaskId, agent_id: &AgentId| Source {
        task_id,
        agent_id: agent_id.clone(),
        host: state.agent_name(agent_id),
    };
    let mut all = Vec::new();
    if let Some(record) = state.apps.get(id) {
        for exit in &record.exits {
            let containers = record.app.pod.iter().flat_map(|pod| &pod.containers);
            let tasks =
                containers.filter_map(|container| exit.task_id.of_container(&container.name));
            let own = (!record.app.is_pod()).then(|| exit.task_id.clone());
            all.extend(tasks.chain(own).map(|task| source(task, &exit.agent_id)));
        }
    } else if let Some(record) = state.jobs.values().find(|record| record.job.name.path() == *id) {
        let last_attempts = record.runs.iter().filter_map(|run| run.last.as_ref());
        all.extend(last_attempts.map(|(task, agent, _)| source(task.clone(), agent)));
        let retried =
            state.instances_of(id).filter_map(|instance| instance.owner.run()?.failed.as_ref());
        all.extend(retried.map(|failed| source(failed.task_id.clone(), &failed.agent_id)));
    }
    all
}
