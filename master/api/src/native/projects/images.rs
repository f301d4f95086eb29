//! The images whose names are private to a project, so that a user of its group can manage them.

use super::{group_of, name_of};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{images, invalid};
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{FILES_REPOSITORY, project_of_image};
use bramble_protocol::native::ImageView;
use bramble_protocol::native::LoadLine;
use bramble_protocol::native::RemovedImages;
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Lines;

pub(crate) async fn list(call: &RequestContext, project: &str) -> Result<Vec<ImageView>, ApiError> {
    let group = group_of(project);
    let mut all = images::all(call).await;
    all.retain(|image| project_of_image(&image.reference) == Some(name_of(&group)));
    Ok(all)
}

pub(crate) async fn load(
    call: &RequestContext,
    op: op::LoadProjectImage,
    archive: Body,
) -> Result<Typed<Lines<LoadLine>>, ApiError> {
    check_name(call, &op.project, &op.name)?;
    images::load(call, archive, op::LoadImage::new().name(Some(&op.name))).await
}

pub(crate) async fn remove(
    call: &RequestContext,
    op: op::RemoveProjectImage,
) -> Result<RemovedImages, ApiError> {
    check_name(call, &op.project, &op.name)?;
    images::remove(call, &op.name, false).await
}

fn check_name(call: &RequestContext, project: &str, name: &str) -> Result<(), ApiError> {
    let group = group_of(project);
    crate::authorization::permit_name(call, group.as_str())?;
    let is_private = project_of_image(name) == Some(name_of(&group)) && !name.contains('@');
    is_private
        .then_some(())
        .ok_or_else(|| invalid("name", format!("must be a tag in {FILES_REPOSITORY}{group}")))
}
