//! Merges the output of all tasks of an app into one stream, prefixing each line with its node and
//! instance.

use super::logs::LogOptions;
use super::{open, stream_permit};
use crate::call::{RequestContext, Shared};
use crate::error::ApiError;
use crate::limits::RELAY_BYTES;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::model::{AgentId, AppId, State, TaskId};
use bramble_protocol::lines::LinePrefixer;
use bramble_protocol::message::StreamRequest;
use bramble_protocol::operations as op;
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Maximum number of tasks whose output is read concurrently.
const TASKS_MAX: usize = 20;
/// Chunks buffered for a slow reader.
const CHUNKS_MAX: usize = 16;
/// Number of instance id characters in a line prefix.
const INSTANCE_CHARS: usize = 6;

/// A task whose output is read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub task_id: TaskId,
    pub agent_id: AgentId,
    pub host: String,
}

/// Returns the prefix of the lines of a task's standard output, or of its standard error.
pub(crate) type Prefix = fn(&Source, bool) -> String;

/// `GET logs/{app}?follow=&tail=&since=&timestamps=`: standard output and standard error.
pub(crate) fn logs_of_app(
    call: &RequestContext,
    id: &AppId,
    op: op::GetAppLogs,
) -> Result<Reply, ApiError> {
    if !call.api().store.read(|state| state.apps.contains_key(id)) {
        return Err(ApiError::AppUnknown(id.clone()));
    }
    let id = id.clone();
    let prefix: Prefix = |source, _| {
        let instance = source.task_id.as_str().split_once(".instance-").map_or("", |(_, id)| id);
        format!("{} {} | ", source.host, instance.chars().take(INSTANCE_CHARS).collect::<String>())
    };
    let output = merge(call, op, move |state| sources(state, &id), prefix)?;
    let next = |mut output: mpsc::Receiver<Vec<u8>>| async move {
        let chunk = output.recv().await?;
        Some((Ok::<_, Infallible>(Bytes::from(chunk)), output))
    };
    let body = Body::from_stream(futures_util::stream::unfold(output, next));
    let mut response = reply::typed(StatusCode::OK, "text/plain; charset=utf-8", body);
    // A task's output is untrusted text: a browser must not display it as a web page.
    response
        .headers_mut()
        .insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response)
}

/// Starts reading the tasks that `select` returns, and returns chunks of complete lines.
///
/// # Errors
/// The request's options are invalid, or too many streams are open.
pub(crate) fn merge(
    call: &RequestContext,
    op: op::GetAppLogs,
    select: impl Fn(&State) -> Vec<Source> + Send + Sync + 'static,
    prefix: Prefix,
) -> Result<mpsc::Receiver<Vec<u8>>, ApiError> {
    let permit = stream_permit(&call.shared)?;
    let op::GetAppLogs { follow, tail, since, timestamps, .. } = op;
    let options =
        LogOptions::of(&op::GetTaskLogs { follow, tail, since, timestamps, ..<_>::default() })?;
    let (chunks, output) = mpsc::channel(CHUNKS_MAX);
    let shared = call.shared.clone();
    tokio::spawn(async move {
        let _permit = permit;
        tokio::select! {
            () = shared.shutdown.cancelled() => {}
            // The client has disconnected.
            () = chunks.closed() => {}
            () = gather(&shared, &select, prefix, options, &chunks) => {}
        }
    });
    Ok(output)
}

/// Reads the output of each task. With `follow`, also picks up tasks that start later.
async fn gather(
    shared: &Arc<Shared>,
    select: &(dyn Fn(&State) -> Vec<Source> + Sync),
    prefix: Prefix,
    options: LogOptions,
    chunks: &mpsc::Sender<Vec<u8>>,
) {
    let follow = options.follow;
    let (mut reading, mut tracked) = (JoinSet::new(), BTreeSet::new());
    let mut changes = shared.api.store.watch();
    loop {
        changes.mark_unchanged();
        let current = shared.api.store.read(select);
        for source in current {
            if reading.len() >= TASKS_MAX * 2 || !tracked.insert(source.clone()) {
                continue;
            }
            for stderr in [false, true] {
                let request = options.request(source.task_id.clone(), stderr);
                reading.spawn(copy(
                    shared.clone(),
                    source.agent_id.clone(),
                    prefix(&source, stderr),
                    request,
                    chunks.clone(),
                ));
            }
        }
        tokio::select! {
            finished = reading.join_next() => {
                let should_wait = finished.is_none() && follow;
                if finished.is_none() && (!should_wait || changes.changed().await.is_err()) {
                    return;
                }
            }
            changed = changes.changed(), if follow => if changed.is_err() { return },
        }
    }
}

/// Returns the started tasks of an app or a job, or their containers for a pod.
pub(crate) fn sources(state: &State, id: &AppId) -> Vec<Source> {
    let tasks = state.instances_of(id).filter_map(|instance| instance.task.as_ref());
    let started = tasks.filter(|task| task.started_at.is_some());
    let all = started.flat_map(|task| {
        let source =
            |task_id| Source { task_id, agent_id: task.agent_id.clone(), host: task.host.clone() };
        let container_source = |container: &bramble_core::model::TaskContainer| {
            task.id.of_container(&container.status.name).map(source)
        };
        if task.containers.is_empty() {
            vec![source(task.id.clone())]
        } else {
            task.containers.iter().filter_map(container_source).collect()
        }
    });
    all.collect()
}

async fn copy(
    shared: Arc<Shared>,
    agent_id: AgentId,
    prefix: String,
    request: StreamRequest,
    chunks: mpsc::Sender<Vec<u8>>,
) {
    // A task without output has no log yet.
    let Ok(mut stream) = open(&shared.api, &agent_id, request).await else { return };
    let mut lines = LinePrefixer::new(prefix);
    while let Ok(Some(chunk)) = stream.receive.read_chunk(RELAY_BYTES, true).await {
        let complete_lines = lines.push(&chunk.bytes);
        if !complete_lines.is_empty() && chunks.send(complete_lines).await.is_err() {
            return;
        }
    }
    // A send error means that the client has disconnected.
    let _ = chunks.send(lines.flush()).await;
}
