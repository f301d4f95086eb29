//! The RecordIO stream of a subscription.

use crate::call::RequestContext;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_master::frameworks::{Calls, Outbox};
use bramble_protocol::mesos::encoding::{Api, Encoding};
use bramble_protocol::mesos::event::HEARTBEAT_SECONDS;
use bytes::Bytes;
use http::StatusCode;
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// How long a scheduler has to subscribe again if it was connected through another node. That node
/// may have closed the stream, rather than the scheduler.
const FORWARDED_GRACE_MS: u64 = 10_000;

/// Ends the session when it is dropped.
pub(super) struct Subscription {
    pub outbox: Arc<Outbox>,
    call: RequestContext,
    /// Whether a heartbeat follows the last queued event. avmesos sees an event only when the next
    /// one arrives.
    flushes: bool,
    needs_flush: bool,
}

impl Subscription {
    pub fn new(call: &RequestContext, api: Api) -> Self {
        let encoding = api.encoding(call.headers.get(http::header::ACCEPT));
        let outbox = Arc::new(Outbox::new(encoding, call.hangup.clone()));
        let flushes = api == Api::Scheduler && encoding == Encoding::Json;
        Self { outbox, call: call.clone(), flushes, needs_flush: false }
    }

    pub fn into_reply(self) -> Reply {
        let media_type = self.outbox.encoding.media_type();
        let body = Body::from_stream(futures_util::stream::unfold(self, Self::next));
        reply::typed(StatusCode::OK, media_type, body)
    }

    async fn next(mut self) -> Option<(Result<Bytes, Infallible>, Self)> {
        let pause = if self.needs_flush && self.outbox.is_empty() {
            Duration::ZERO
        } else {
            Duration::from_secs(HEARTBEAT_SECONDS)
        };
        let next = tokio::select! {
            () = self.call.access.revoked.cancelled() => return None,
            next = tokio::time::timeout(pause, self.outbox.next()) => next,
        };
        self.needs_flush = self.flushes && next.is_ok();
        let bytes = next.unwrap_or_else(|_| {
            Some(self.outbox.encoding.record(&json!({ "type": "HEARTBEAT" })).into())
        })?;
        Some((Ok(bytes), self))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let (api, call) = (&self.call.shared.api, &self.call);
        let grace_ms = if call.shared.shutdown.is_cancelled() {
            Calls::FAILOVER_GRACE_MS
        } else {
            call.forward_target.map_or(0, |_| FORWARDED_GRACE_MS)
        };
        let Ok(master) = api.master() else { return };
        api.store.read(|state| master.frameworks.disconnect(state, &self.outbox, grace_ms));
    }
}
