//! Logs of a task, relayed from its agent without delay.

use super::task_lookup::{TaskMatch, find};
use super::{open, stream_permit};
use crate::call::{RequestContext, Shared};
use crate::error::ApiError;
use crate::limits::RELAY_BYTES;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{State, TaskId, TaskState, Time};
use bramble_master::streams::{AgentStream, StreamError};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Text;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderValue, header};
use std::io;
use std::sync::Arc;

/// An error aborts the response, so that the reader knows that data is missing.
type Output = stream::BoxStream<'static, io::Result<Bytes>>;

pub(crate) async fn logs(
    call: &RequestContext,
    op: &op::GetTaskLogs,
) -> Result<Typed<Text>, ApiError> {
    let &op::GetTaskLogs { task: ref name, stderr, .. } = op;
    let options = LogOptions::of(op)?;
    let permit = stream_permit(&call.shared)?;
    let output = match call.api().store.read(|state| find(state, name)) {
        Ok(target) => output_of(call.shared.clone(), target, options, stderr).await?,
        Err(unknown) => {
            relay(open_exited_task_log(call, name, options, stderr).await.ok_or(unknown)?)
        }
    };
    let output = output.take_until(call.shared.shutdown.clone().cancelled_owned());
    let body = Body::from_stream(output.inspect(move |_| {
        let _held = &permit;
    }));
    Ok(untrusted_text(body))
}

pub(super) fn untrusted_text(body: Body) -> Typed<Text> {
    let mut response = Typed::stream(body);
    // A task's output is untrusted text: a browser must not display it as a web page.
    response
        .headers_mut()
        .insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[derive(Clone, Copy)]
struct LogOptions {
    follow: bool,
    tail_lines: Option<u32>,
    since: Option<Time>,
    timestamps: bool,
}

impl LogOptions {
    fn of(op: &op::GetTaskLogs) -> Result<Self, ApiError> {
        Ok(Self {
            follow: op.follow,
            tail_lines: op.tail,
            since: super::parse_time("since", op.since.as_deref())?,
            timestamps: op.timestamps,
        })
    }

    fn request(self, task_id: TaskId, stderr: bool) -> StreamRequest {
        let Self { follow, tail_lines, since, timestamps } = self;
        StreamRequest::Logs { task_id, stderr, follow, tail_lines, since, timestamps }
    }
}

/// Opens the log of an exited task. The cluster no longer tracks the task, but its agent retains
/// the output for a while. Returns `None` if `name` is not a full task id or no agent has the log.
async fn open_exited_task_log(
    call: &RequestContext,
    name: &str,
    options: LogOptions,
    stderr: bool,
) -> Option<AgentStream> {
    let task_id = TaskId::new(name);
    task_id.instance()?;
    for agent in call.api().streams.connected() {
        if let Ok(stream) = open(call.api(), &agent, options.request(task_id.clone(), stderr)).await
        {
            return Some(stream);
        }
    }
    None
}

/// A task has no log until its agent has prepared it, which may include an image pull. Its output is
/// then empty, or begins when the task starts if it is followed.
async fn output_of(
    shared: Arc<Shared>,
    TaskMatch { task_id, agent_id, .. }: TaskMatch,
    options: LogOptions,
    stderr: bool,
) -> Result<Output, ApiError> {
    let mut changes = shared.api.store.watch();
    let request = options.request(task_id.clone(), stderr);
    let was_starting = shared.api.store.read(|state| is_starting(state, &task_id));
    match open(&shared.api, &agent_id, request.clone()).await {
        Err(ApiError::Stream(StreamError::NotFound(_))) if was_starting => {}
        opened => return opened.map(relay),
    }
    if !options.follow {
        return Ok(stream::empty().boxed());
    }
    let started = async move {
        while shared.api.store.read(|state| is_starting(state, &task_id)) {
            changes.changed().await.map_err(io::Error::other)?;
        }
        match open(&shared.api, &agent_id, request).await {
            // The task ended before it could start.
            Err(ApiError::Stream(StreamError::NotFound(_))) => Ok(stream::empty().boxed()),
            opened => opened.map(relay).map_err(io::Error::other),
        }
    };
    Ok(stream::once(started).try_flatten().boxed())
}

/// `task_id` may also name a container of a pod.
fn is_starting(state: &State, task_id: &TaskId) -> bool {
    let task = task_id.instance().and_then(|id| state.instances.get(&id)?.task.as_ref());
    task.is_some_and(|task| {
        task.state < TaskState::Running && task.id.of_container("") == task_id.of_container("")
    })
}

/// Dropping the result closes both halves of the stream, which notifies the agent that the
/// reader is gone.
fn relay(stream: AgentStream) -> Output {
    let next = |mut stream: AgentStream| async move {
        let chunk = stream.receive.read_chunk(RELAY_BYTES).await?;
        Ok(chunk.map(|chunk| (chunk, stream)))
    };
    stream::try_unfold(stream, next).boxed()
}
