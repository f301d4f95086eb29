//! Reads from the restic repository of the scheduled backup, for `bramble restore`.

use super::item_restores::{self, restore_one};
use super::{FrameSender, check_host_path, leader, respond_with_frames};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{parse, volumes};
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{DataItem, Repository, RestoreSource};
use bramble_master::backup::{FullBackupError, offsite};
use bramble_master::leader::Leader;
use bramble_protocol::backup::{BackupContents, BackupFrame, BackupItem, RepositoryRequest};
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Binary;
use serde::Serialize;

/// `POST backups/repository?image=&memoryMib=`. The parameters apply to this request only.
pub(crate) async fn use_repository(
    call: &RequestContext,
    body: Body,
    op: op::UseBackupRepository,
) -> Result<Typed<Binary>, ApiError> {
    let (leader, request) = (leader(call)?, parse(call, body).await?);
    let repository = item_restores::repository(call, (op.image, op.memory_mib))?;
    let own_call = call.clone();
    respond_with_frames(call, |frames| async move {
        serve(&own_call, &leader, &repository, request, &frames)
            .await
            .map(|()| BackupContents::default())
    })
}

async fn serve(
    call: &RequestContext,
    leader: &Leader,
    repository: &Repository,
    request: RepositoryRequest,
    frames: &FrameSender,
) -> Result<(), FullBackupError> {
    let restore = async |item: DataItem, saved: &BackupItem| {
        let copy = Some(saved.stored_copy().ok_or(FullBackupError::NoSnapshot)?);
        let source = RestoreSource { repository: repository.clone(), copy };
        restore_one(call, item, source).await.map_err(describe)
    };
    match request {
        RepositoryRequest::List => {
            send_json(frames, offsite::list(leader, repository).await?).await
        }
        RepositoryRequest::Verify => offsite::verify_all(leader, repository).await,
        RepositoryRequest::ReplacePath { item, target } => {
            check_host_path(&target.path).map_err(describe)?;
            send_json(frames, restore(DataItem::Path(target), &item).await?).await
        }
        RepositoryRequest::Read { snapshot, path } => {
            offsite::read_file(leader, repository, (&snapshot, &path), |bytes| {
                frames.send(BackupFrame::Data(bytes))
            })
            .await
        }
        RepositoryRequest::RestoreVolume(item) => {
            restore(DataItem::Volume(item.name.clone()), &item).await?;
            let volume =
                volumes::find(call, &item.name).and_then(|(id, _)| volumes::view_of(call, &id));
            send_json(frames, volume.map_err(describe)?).await
        }
    }
}

async fn send_json(frames: &FrameSender, value: impl Serialize) -> Result<(), FullBackupError> {
    for chunk in serde_json::to_vec(&value)?.chunks(bramble_protocol::volume::CHUNK_BYTES_MAX) {
        frames.send(BackupFrame::Data(chunk.into())).await?;
    }
    Ok(())
}

fn describe(error: ApiError) -> FullBackupError {
    FullBackupError::Rejected(error.message())
}
