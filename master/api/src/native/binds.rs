//! Root's permission for a project to mount paths of the node on which root runs the command.

use super::parse;
use crate::call::RequestContext;
use crate::error::ApiError;
use axum::body::Body;
use bramble_protocol::native::BindRequest;

pub(crate) async fn bind_paths(
    call: &RequestContext,
    group: &str,
    body: Body,
) -> Result<BindRequest, ApiError> {
    let request: BindRequest = parse(call, body).await?;
    (call.shared.bind_paths)(format!("/{group}"), request.clone())
        .await
        .map_err(ApiError::Argument)?;
    Ok(request)
}
