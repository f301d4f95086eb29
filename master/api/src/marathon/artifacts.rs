//! `/v2/artifacts` (Marathon's contract, section 2.6): files for tasks to fetch.
//!
//! This module only handles HTTP and multipart; `crate::artifact_store` stores the files and limits
//! their size.

use crate::artifact_store::{ARTIFACT_BYTES_MAX, ArtifactPath, Artifacts};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use multer::{Constraints, Field, Multipart, SizeLimit};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::io;
use std::sync::Arc;
use tokio_util::io::ReaderStream;

/// Maximum size of a multipart body in bytes, excluding the file.
const OVERHEAD_BYTES_MAX: u64 = 64 * 1024;
/// Characters to percent-encode in a path: all except `/` and the unreserved ones (RFC 3986).
const PATH_ESCAPES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

fn store(call: &RequestContext) -> Result<&Arc<Artifacts>, ApiError> {
    call.shared.artifacts.as_ref().ok_or(ApiError::NoArtifactStore)
}

/// `POST /v2/artifacts`, and `POST` or `PUT` with a path: stores the multipart field `file`.
pub(crate) async fn put(
    call: &RequestContext,
    path: String,
    body: Body,
) -> Result<Reply, ApiError> {
    let store = store(call)?;
    let content_type =
        call.headers.get(header::CONTENT_TYPE).and_then(|content_type| content_type.to_str().ok());
    let boundary = multer::parse_boundary(content_type.unwrap_or_default()).map_err(multipart)?;
    let limit = SizeLimit::new().whole_stream(ARTIFACT_BYTES_MAX + OVERHEAD_BYTES_MAX);
    let constraints = Constraints::new().size_limit(limit);
    let mut parts = Multipart::with_constraints(chunk_stream(body), boundary, constraints);
    let mut field = file(&mut parts).await?;
    let file_name = field.file_name().map(str::to_string).filter(|_| path.is_empty());
    let path = ArtifactPath::parse(&file_name.unwrap_or(path))?;
    let mut incoming = store.begin().await?;
    while let Some(chunk) = field.chunk().await.map_err(multipart)? {
        incoming.write(&chunk).await?;
    }
    let location = location(call, &path);
    let replaced = incoming.commit(path).await?;
    let status = if replaced { StatusCode::OK } else { StatusCode::CREATED };
    let mut response = reply::empty(status);
    if let Ok(location) = HeaderValue::try_from(location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

async fn file<'a>(parts: &mut Multipart<'a>) -> Result<Field<'a>, ApiError> {
    while let Some(field) = parts.next_field().await.map_err(multipart)? {
        if field.name() == Some("file") {
            return Ok(field);
        }
    }
    Err(ApiError::Multipart("the field is missing".into()))
}

fn multipart(error: multer::Error) -> ApiError {
    match error {
        multer::Error::NoMultipart | multer::Error::NoBoundary => ApiError::MediaType,
        multer::Error::StreamSizeExceeded { .. } => {
            crate::artifact_store::ArtifactError::TooLarge.into()
        }
        other => ApiError::Multipart(other.to_string()),
    }
}

/// Returns the body as a stream of chunks that ends after the first error.
fn chunk_stream(
    body: Body,
) -> impl futures_util::Stream<Item = io::Result<Bytes>> + Send + 'static {
    futures_util::stream::unfold(Some(body), |body| async {
        let mut body = body?;
        match body::next(&mut body).await {
            Ok(Some(bytes)) => Some((Ok(bytes), Some(body))),
            Ok(None) => None,
            Err(error) => Some((Err(io::Error::other(error)), None)),
        }
    })
}

/// Returns the artifact's URL, with the host name that the client used to reach this node.
fn location(call: &RequestContext, path: &ArtifactPath) -> String {
    let path = utf8_percent_encode(path.as_str(), PATH_ESCAPES);
    format!("http://{}/v2/artifacts/{path}", call.host())
}

/// `GET /v2/artifacts/{path}`.
pub(crate) async fn get(call: &RequestContext, path: &str) -> Result<Reply, ApiError> {
    let store = store(call)?;
    let streams = call.shared.streams.clone();
    let permit = streams.try_acquire_owned().map_err(|_| ApiError::TooManyStreams)?;
    let (file, length) = store.read(&ArtifactPath::parse(path)?).await?;
    let chunks = ReaderStream::new(file);
    let chunks = futures_util::StreamExt::map(chunks, move |chunk| {
        let _held = &permit;
        chunk
    });
    let mut response =
        reply::typed(StatusCode::OK, "application/octet-stream", Body::from_stream(chunks));
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    Ok(response)
}

/// `DELETE /v2/artifacts/{path}`.
pub(crate) async fn delete(call: &RequestContext, path: &str) -> Result<Reply, ApiError> {
    let (store, path) = (store(call)?.clone(), ArtifactPath::parse(path)?);
    let removed = tokio::task::spawn_blocking(move || store.remove(&path)).await;
    removed.map_err(|error| crate::artifact_store::ArtifactError::Io {
        doing: "removing",
        source: io::Error::other(error),
    })??;
    Ok(reply::empty(StatusCode::OK))
}
