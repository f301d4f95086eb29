//! Buffers the body of a request so that it can be resent when possible.

use crate::call::Content;
use crate::endpoint::RouteMatch;
use crate::error::ApiError;
use crate::limits::RESENT_BYTES_MAX;
use crate::transport::body;
use axum::body::{Body, HttpBody};
use bramble_protocol::operations::PathBehavior;
use bytes::Bytes;
use http::HeaderMap;
use hyper::upgrade::OnUpgrade;

/// The content of a request that may have to be sent to several masters in turn.
pub(super) struct ReplayableContent {
    body: BodyState,
    /// Taken once a node has agreed to switch protocols.
    pub(super) upgrade: Option<OnUpgrade>,
}

enum BodyState {
    /// Held in memory, so it can be resent any number of times.
    Buffered(Bytes),
    /// Too large or of unknown length, so it is streamed and sent only once.
    Streaming(Body),
    Consumed,
}

impl ReplayableContent {
    /// Buffers a small body so that it can be resent after a leader change.
    ///
    /// # Errors
    /// See [`body::read`].
    pub(super) async fn of(
        target: &RouteMatch,
        headers: &HeaderMap,
        content: Content,
    ) -> Result<ReplayableContent, ApiError> {
        let Content { body, upgrade } = content;
        let body = match body.size_hint().exact() {
            Some(0) => BodyState::Buffered(Bytes::new()),
            // Agents process an archive as it arrives, so even a small archive is streamed.
            Some(length)
                if length <= RESENT_BYTES_MAX
                    && target.resource.behavior != PathBehavior::Streamed =>
            {
                BodyState::Buffered(Bytes::from(body::read(headers, body).await?))
            }
            _ => BodyState::Streaming(body),
        };
        Ok(ReplayableContent { body, upgrade })
    }

    /// Returns whether the content can still be sent to a node.
    pub(super) fn can_send(&self) -> bool {
        !matches!(self.body, BodyState::Consumed)
    }

    /// Returns the body for the next attempt.
    pub(super) fn body(&mut self) -> Body {
        match &self.body {
            BodyState::Buffered(bytes) => Body::from(bytes.clone()),
            BodyState::Streaming(_) => match std::mem::replace(&mut self.body, BodyState::Consumed)
            {
                BodyState::Streaming(body) => body,
                _ => Body::empty(),
            },
            BodyState::Consumed => Body::empty(),
        }
    }

    /// Returns the content for serving the request on this node.
    pub(super) fn content(&mut self) -> Content {
        Content { body: self.body(), upgrade: self.upgrade.take() }
    }
}
