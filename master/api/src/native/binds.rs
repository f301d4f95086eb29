//! Root's permission for a project to mount paths of the node on which root runs the command.

use super::parse;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_protocol::native::BindRequest;
use http::StatusCode;

pub(crate) async fn bind_paths(
    call: &RequestContext,
    group: &str,
    body: Body,
) -> Result<Reply, ApiError> {
    let request: BindRequest = parse(call, body).await?;
    (call.shared.bind_paths)(format!("/{group}"), request.clone())
        .await
        .map_err(ApiError::Argument)?;
    Ok(reply::json(StatusCode::OK, &request))
}
