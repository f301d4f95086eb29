//! Reads request bodies with a size limit and an idle timeout, never buffering more than the limit.

use super::accept;
use crate::error::ApiError;
use crate::limits::{BODY_BYTES_MAX, BODY_IDLE_TIMEOUT, DISCARD_BYTES_MAX, DISCARD_TIMEOUT};
use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, EXPECT};
use http_body_util::BodyExt;
use serde_json::Value;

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
        // A client that sends `Expect` (curl does above 1 MiB) waits for approval and never sends
        // the body.
        if !headers.contains_key(EXPECT) {
            discard(body).await;
        }
        return Err(too_large);
    }
    let mut bytes = Vec::new();
    while let Some(chunk) = next(&mut body).await? {
        if bytes.len() + chunk.len() > limit {
            drop(bytes);
            discard(body).await;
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

/// Reads and discards the rest of a body, up to a size and time limit.
pub(crate) async fn discard(mut body: Body) {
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
