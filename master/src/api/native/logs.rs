//! Logs of a task, relayed from its agent without delay.

use super::task_lookup::find;
use super::{open, stream_permit};
use crate::api::call::RequestContext;
use crate::api::error::ApiError;
use crate::api::limits::RELAY_BYTES;
use crate::api::transport::reply::{self, Reply};
use crate::streams::AgentStream;
use axum::body::Body;
use bramble_core::model::{TaskId, Time};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::timestamp;
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use std::io;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

/// `GET tasks/{name}/logs?stderr=&follow=&tail=&since=&timestamps=`.
pub(in crate::api) async fn logs(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let (options, stderr) = (LogOptions::of(call)?, call.query.flag("stderr", false));
    let permit = stream_permit(&call.shared)?;
    let stream = match call.api().store.read(|state| find(state, name)) {
        Ok(target) => {
            open(call.api(), &target.agent_id, options.request(target.task_id, stderr)).await?
        }
        Err(unknown) => open_exited_task_log(call, name, options, stderr).await.ok_or(unknown)?,
    };
    let relay = Relay { stream, stop: call.shared.shutdown.clone(), _permit: permit };
    let body = Body::from_stream(futures_util::stream::unfold(relay, next));
    let mut response = reply::typed(StatusCode::OK, "text/plain; charset=utf-8", body);
    // A task's output is untrusted text: a browser must not display it as a web page.
    response
        .headers_mut()
        .insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response)
}

/// The query parameters that both log endpoints accept.
#[derive(Clone, Copy)]
pub(super) struct LogOptions {
    pub follow: bool,
    tail_lines: Option<u32>,
    since: Option<Time>,
    timestamps: bool,
}

impl LogOptions {
    pub(super) fn of(call: &RequestContext) -> Result<Self, ApiError> {
        let invalid = || {
            ApiError::Argument(
                "since must be an RFC 3339 timestamp, such as 2026-01-02T15:04:05Z".into(),
            )
        };
        let since = call.query.get("since").map(|text| timestamp::parse(text).ok_or_else(invalid));
        Ok(Self {
            follow: call.query.flag("follow", false),
            tail_lines: call.query.number("tail"),
            since: since.transpose()?,
            timestamps: call.query.flag("timestamps", false),
        })
    }

    pub(super) fn request(self, task_id: TaskId, stderr: bool) -> StreamRequest {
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

/// Owned by the response body. Dropping it closes both halves of the QUIC stream, which notifies
/// the agent that the reader is gone.
struct Relay {
    stream: AgentStream,
    stop: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

async fn next(mut relay: Relay) -> Option<(Result<Bytes, io::Error>, Relay)> {
    let chunk = tokio::select! {
        () = relay.stop.cancelled() => return None,
        chunk = relay.stream.receive.read_chunk(RELAY_BYTES, true) => chunk,
    };
    match chunk {
        Ok(chunk) => chunk.map(|chunk| (Ok(chunk.bytes), relay)),
        // Abort the connection instead of ending it normally, so that the reader knows that data is
        // missing.
        Err(error) => Some((Err(io::Error::other(error)), relay)),
    }
}
