//! The images whose names are private to a project, so that a user of its group can manage them.

use super::{group_of, name_of};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{images, invalid};
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::level;
use bramble_core::model::{FILES_REPOSITORY, project_of_image};
use bramble_protocol::operations as op;
use http::StatusCode;

pub(crate) async fn list(call: &RequestContext, project: &str) -> Result<Reply, ApiError> {
    let group = group_of(call, project)?;
    let mut all = images::all(call).await;
    all.retain(|image| project_of_image(&image.reference) == Some(name_of(&group)));
    Ok(reply::json(StatusCode::OK, &all))
}

pub(crate) async fn load(
    call: &RequestContext,
    op: op::LoadProjectImage,
    archive: Body,
) -> Result<Reply, ApiError> {
    check_name(call, &op.project, &op.name)?;
    // Older agents would also store the names that the archive has.
    if !call.api().store.read(|state| state.all_nodes_support(level::PROJECTS)) {
        return Err(ApiError::Forbidden(
            "until all nodes are upgraded, sending files and images needs the operate role for the whole cluster",
        ));
    }
    images::load(call, archive, op::LoadImage::new().name(Some(&op.name))).await
}

pub(crate) async fn remove(
    call: &RequestContext,
    op: op::RemoveProjectImage,
) -> Result<Reply, ApiError> {
    check_name(call, &op.project, &op.name)?;
    images::remove(call, &op.name, false).await
}

fn check_name(call: &RequestContext, project: &str, name: &str) -> Result<(), ApiError> {
    let group = group_of(call, project)?;
    crate::authorization::permit_name(call, group.as_str())?;
    let is_private = project_of_image(name) == Some(name_of(&group)) && !name.contains('@');
    is_private
        .then_some(())
        .ok_or_else(|| invalid("name", format!("must be a tag in {FILES_REPOSITORY}{group}")))
}
