//! Builds responses, and the headers that every response carries (Marathon's contract, section
//! 1.1).

use axum::body::Body;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use serde::Serialize;

pub(crate) type Reply = Response<Body>;

pub(crate) const DEPLOYMENT_HEADER: HeaderName = HeaderName::from_static("marathon-deployment-id");
const LEADER_HEADER: HeaderName = HeaderName::from_static("x-marathon-leader");

/// Builds a response with `value` as JSON, without a trailing newline.
pub(crate) fn json<T: Serialize>(status: StatusCode, value: &T) -> Reply {
    match serde_json::to_vec(value) {
        Ok(bytes) => typed(status, "application/json", bytes),
        Err(error) => {
            tracing::error!(%error, "failed to serialize response");
            typed(StatusCode::INTERNAL_SERVER_ERROR, "application/json", "{\"message\":\"\"}")
        }
    }
}

/// Builds a response with a body of the given content type.
pub(crate) fn typed(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Body>,
) -> Reply {
    let mut reply = Response::new(body.into());
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    reply
}

/// Builds a response without a body.
pub(crate) fn empty(status: StatusCode) -> Reply {
    let mut reply = Response::new(Body::empty());
    *reply.status_mut() = status;
    reply
}

/// The `Cache-Control` of a response whose URL contains a hash of its content.
pub(crate) const IMMUTABLE: &str = "public, max-age=31536000, immutable";

/// Adds the headers that every response has. `leader` is this node's URL while it is the leader.
pub(crate) fn add_common_headers(headers: &mut HeaderMap, leader: Option<&str>) {
    let is_cacheable = headers.get(header::CACHE_CONTROL).is_some_and(|value| value == IMMUTABLE);
    for (name, value) in [
        (header::CACHE_CONTROL, "no-cache, no-store, must-revalidate"),
        (header::PRAGMA, "no-cache"),
        (header::EXPIRES, "0"),
    ] {
        if !is_cacheable {
            headers.insert(name, HeaderValue::from_static(value));
        }
    }
    let Some(leader) = leader.and_then(|leader| HeaderValue::from_str(leader).ok()) else {
        return;
    };
    headers.insert(LEADER_HEADER, leader);
    headers.insert(header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    headers.insert(header::X_XSS_PROTECTION, HeaderValue::from_static("1; mode=block"));
}
