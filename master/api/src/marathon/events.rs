//! `/v2/events` and `/v2/eventSubscriptions` (Marathon's contract, sections 2.6 and 2.7).
//!
//! This module only handles frames and subscriptions; `bramble_master::events` decides which events are
//! sent, and in which order.

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::limits::EVENTS_KEEPALIVE_INTERVAL;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::model::shows_variables;
use bramble_master::events::{CallbackUrl, EventFilter, PlanFormat, STREAMS_MAX, Stream};
use bramble_protocol::operations as op;
use bramble_protocol::rest::event::{EventBody, EventJson};
use bytes::Bytes;
use http::header::ACCEPT;
use http::{Method, StatusCode};
use serde_json::json;
use std::io;
use tokio_util::sync::CancellationToken;

const EVENT_STREAM: &str = "text/event-stream";
static KEEPALIVE: Bytes = Bytes::from_static(b"\r\n");

/// `GET /v2/events`.
///
/// Any master can serve it: events are derived from the log, which all masters apply.
pub(crate) fn stream(call: &RequestContext, op: op::StreamEvents) -> Result<Reply, ApiError> {
    if call.method != Method::GET || !accepts_event_stream(call) {
        return Err(ApiError::MethodNotAllowed);
    }
    let filter = EventFilter { types: op.event_type.into_iter().collect(), include_native: op.own };
    let format = match op.plan_format.as_deref() {
        Some("light") => PlanFormat::Light,
        _ => PlanFormat::Heavy,
    };
    let hangup = call.hangup.clone();
    let events = call
        .api()
        .master()?
        .events
        .attach(call.client_ip(), filter, hangup)
        .ok_or(ApiError::TooManyEventStreams { max: STREAMS_MAX })?;
    let is_masked =
        call.principal.user().is_some_and(|login| !shows_variables(&login.permissions, "/"));
    let feed = Feed { events, format, is_masked, stop: call.shared.shutdown.clone() };
    let body = Body::from_stream(futures_util::stream::unfold(feed, next));
    Ok(reply::typed(StatusCode::OK, EVENT_STREAM, body))
}

/// Returns whether the client explicitly accepts an event stream; `*/*` is not enough.
fn accepts_event_stream(call: &RequestContext) -> bool {
    let is_event_stream = |value: &str| value.to_ascii_lowercase().contains(EVENT_STREAM);
    call.headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).any(is_event_stream)
}

struct Feed {
    events: Stream,
    format: PlanFormat,
    is_masked: bool,
    stop: CancellationToken,
}

async fn next(mut feed: Feed) -> Option<(Result<Bytes, io::Error>, Feed)> {
    let event = tokio::select! {
        () = feed.stop.cancelled() => return None,
        event = tokio::time::timeout(EVENTS_KEEPALIVE_INTERVAL, feed.events.next()) => event,
    };
    match event {
        Ok(Some(notice)) if feed.is_masked => {
            Some((Ok(notice.masked_frame(feed.format).unwrap_or_else(|| KEEPALIVE.clone())), feed))
        }
        Ok(Some(notice)) => Some((Ok(notice.frame(feed.format)), feed)),
        // The reader was too slow. Abort the connection so that the client does not mistake this
        // for a normal end.
        Ok(None) => Some((Err(io::ErrorKind::TimedOut.into()), feed)),
        Err(_) => Some((Ok(KEEPALIVE.clone()), feed)),
    }
}

/// `GET /v2/eventSubscriptions`.
pub(crate) fn subscriptions(call: &RequestContext) -> Result<Reply, ApiError> {
    let urls = call.api().store.read(|state| state.callbacks.clone());
    Ok(reply::json(StatusCode::OK, &json!({ "callbackUrls": urls })))
}

/// `POST /v2/eventSubscriptions?callbackUrl=`.
pub(crate) async fn subscribe(call: &RequestContext, url: String) -> Result<Reply, ApiError> {
    CallbackUrl::parse(&url).map_err(|error| ApiError::Argument(error.to_string()))?;
    change::commit(call, Command::AddCallback { url: url.clone() }).await?;
    let client_ip = call.client_ip();
    Ok(publish_and_respond(call, EventBody::Subscribe { client_ip, callback_url: url }))
}

/// `DELETE /v2/eventSubscriptions?callbackUrl=`. Also succeeds if the URL is not subscribed.
pub(crate) async fn unsubscribe(call: &RequestContext, url: String) -> Result<Reply, ApiError> {
    CallbackUrl::parse(&url).map_err(|error| ApiError::Argument(error.to_string()))?;
    change::commit(call, Command::RemoveCallback { url: url.clone() }).await?;
    let client_ip = call.client_ip();
    Ok(publish_and_respond(call, EventBody::Unsubscribe { client_ip, callback_url: url }))
}

/// Publishes an event and returns it as the response.
fn publish_and_respond(call: &RequestContext, body: EventBody) -> Reply {
    let response = reply::json(StatusCode::OK, &EventJson::new(&body, call.api().store.now()));
    call.api().publish(body);
    response
}
