//! The download of the support bundle, with the leader's host diagnostics.

use crate::call::{Content, RequestContext};
use crate::error::ApiError;
use crate::transport::query::Query;
use crate::transport::reply::{self, Reply};
use crate::{dispatch, endpoint};
use axum::body::Body;
use bramble_protocol::operations::Route;
use http::header::{ACCEPT, CONTENT_DISPOSITION};
use http::{HeaderValue, Method, StatusCode, Uri};
use http_body_util::BodyExt;

pub(crate) async fn support_bundle(call: &RequestContext) -> Result<Reply, ApiError> {
    let now_s = call.api().store.date().0 / 1000;
    let archive = bramble_io::support_bundle::collect(now_s, |route| get(call, route)).await;
    let mut response =
        reply::typed(StatusCode::OK, "application/gzip", archive.map_err(ApiError::SupportBundle)?);
    let name = HeaderValue::from_static("attachment; filename=\"bramble-support.tar.gz\"");
    response.headers_mut().insert(CONTENT_DISPOSITION, name);
    Ok(response)
}

/// Serves another request with the same client's permissions.
async fn get(call: &RequestContext, route: Route) -> Result<Vec<u8>, ApiError> {
    let uri: Uri = route.uri.parse().map_err(|_| ApiError::NoRoute)?;
    let target = endpoint::find(&Method::GET, uri.path()).ok_or(ApiError::NoRoute)?;
    let mut call =
        RequestContext { query: Query::of(&uri), path: uri.path().into(), uri, ..call.clone() };
    call.headers.remove(ACCEPT);
    let reply =
        dispatch::serve_locally(&target, &call, Content { body: Body::empty(), upgrade: None })
            .await?;
    let body = reply.into_body().collect().await.map_err(std::io::Error::other);
    Ok(body.map_err(ApiError::SupportBundle)?.to_bytes().into())
}
