//! Reads request bodies with a size limit and an idle timeout, never buffering more than the limit.

use super::accept;
use crate::error::ApiError;
use crate::limits::{BODY_BYTES_MAX, BODY_IDLE_TIMEOUT, DISCARD_BYTES_MAX, DISCARD_TIMEOUT};
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, EXPECT};
use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use serde_json::Value;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Reads a complete body of at most [`BODY_BYTES_MAX`] bytes.
///
/// # Errors
/// 413 if the body is too large, 408 if it stalls, 400 if the connection closes before the body is
/// complete.
pub(crate) async fn read(headers: &HeaderMap, body: Body) -> Result<Vec<u8>, ApiError> {
    read_within(headers, body, BODY_BYTES_MAX).await
}

/// Like [`read`], with another limit.
pub(crate) async fn read_within(
    headers: &HeaderMap,
    mut body: Body,
    limit: usize,
) -> Result<Vec<u8>, ApiError> {
    let too_large = ApiError::BodyTooLarge { limit };
    let content_length: Option<u64> =
        headers.get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()).and_then(|v| v.parse().ok());
    if content_length.is_some_and(|bytes| bytes > limit as u64) {
        return Err(too_large);
    }
    let mut bytes = Vec::new();
    while let Some(chunk) = next(&mut body).await? {
        if bytes.len() + chunk.len() > limit {
            return Err(too_large);
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

/// Reads a complete body as JSON.
///
/// # Errors
/// Same as [`read`], plus 415 for a non-JSON content type, and 400 if the body is not a JSON object
/// or array.
pub(crate) async fn json(headers: &HeaderMap, body: Body) -> Result<Value, ApiError> {
    accept::require_json_body(headers)?;
    any_json(headers, body).await
}

/// Reads a complete body as JSON regardless of its content type, because curl labels posted bodies
/// as forms by default.
///
/// # Errors
/// Same as [`json`], except for the 415.
pub(crate) async fn any_json(headers: &HeaderMap, body: Body) -> Result<Value, ApiError> {
    let bytes = read(headers, body).await?;
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Err(ApiError::NoJson { details: "the request has no body".into() });
    }
    let value = bramble_protocol::json::read(&bytes)
        .map_err(|error| ApiError::MalformedJson { details: error.to_string() })?;
    match value {
        Value::Object(_) | Value::Array(_) => Ok(value),
        other => {
            let details = format!("{other} is neither an object nor an array");
            Err(ApiError::NoJson { details })
        }
    }
}

/// Returns the next chunk of a body, or `None` at its end.
pub(crate) async fn next(body: &mut Body) -> Result<Option<Bytes>, ApiError> {
    loop {
        let frame = tokio::time::timeout(BODY_IDLE_TIMEOUT, body.frame())
            .await
            .map_err(|_| ApiError::BodyTimeout)?;
        match frame {
            None => return Ok(None),
            Some(Err(_)) => return Err(ApiError::BodyTruncated),
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
        }
    }
}

/// Makes a request's body discard its unread rest when it is dropped. Closing the connection with unread data
/// would reset it, and a client that is still sending would report that instead of the response.
pub(crate) fn discard_when_dropped(request: Request<Body>) -> Request<Body> {
    if request.body().is_end_stream() {
        return request;
    }
    // A client that sends `Expect` (curl does above 1 MiB) sends nothing until the body is first read.
    let is_arriving = !request.headers().contains_key(EXPECT);
    request.map(|body| Body::new(Discarding { body, is_arriving }))
}

struct Discarding {
    body: Body,
    is_arriving: bool,
}

impl HttpBody for Discarding {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        self.is_arriving = !matches!(frame, Poll::Ready(None | Some(Err(_))));
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Discarding {
    fn drop(&mut self) {
        if self.is_arriving
            && !self.body.is_end_stream()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(discard(std::mem::take(&mut self.body)));
        }
    }
}

/// Reads and discards the rest of a body, up to a size and time limit.
async fn discard(mut body: Body) {
    let drain = async {
        let mut dropped = 0;
        while let Ok(Some(chunk)) = next(&mut body).await {
            dropped += chunk.len();
            if dropped > DISCARD_BYTES_MAX {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, drain).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn oversized_bodies_are_rejected_without_buffering() {
        let chunks = futures_util::stream::iter(
            (0..200).map(|_| Ok::<_, std::io::Error>(Bytes::from(vec![b'x'; 1 << 16]))),
        );
        let error = read(&HeaderMap::new(), Body::from_stream(chunks)).await.unwrap_err();
        assert!(matches!(error, ApiError::BodyTooLarge { limit: BODY_BYTES_MAX }));
        let complete = read(&HeaderMap::new(), Body::from("abc")).await.unwrap();
        assert_eq!(complete, b"abc");
    }

    #[tokio::test]
    async fn a_truncated_body_is_an_error() {
        let chunks = futures_util::stream::iter([
            Ok(Bytes::from_static(b"ab")),
            Err(std::io::Error::other("gone")),
        ]);
        let error = read(&HeaderMap::new(), Body::from_stream(chunks)).await.unwrap_err();
        assert!(matches!(error, ApiError::BodyTruncated));
    }
}
