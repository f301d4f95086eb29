//! Reads from the restic repository of the scheduled backup, for `bramble restore`.

use super::{FrameSender, check_host_path, leader, respond_with_frames, schedule};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{parse, volumes};
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::command::Rejection;
use bramble_core::model::{HostDirectory, Repository};
use bramble_master::backup::FullBackupError;
use bramble_master::backup::{PathRestore, offsite};
use bramble_master::leader::{Directory, DirectorySource, Leader};
use bramble_master::propose::ProposeError;
use bramble_protocol::backup::{BackupContents, BackupFrame, BackupItem, RepositoryRequest};
use bramble_protocol::native::{BackupSchedulePatch, RestoredPath, VolumeView};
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
    let overrides = BackupSchedulePatch {
        image: op.image,
        memory_mib: op.memory_mib,
        ..BackupSchedulePatch::default()
    };
    let repository = leader.store.read(|state| {
        let backups =
            state.backups.as_ref().ok_or(ProposeError::Rejected(Rejection::NoBackupSchedule))?;
        schedule::repository(state, &overrides, Some(&backups.settings.repository))
    })?;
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
    match request {
        RepositoryRequest::List => {
            send_json(frames, offsite::list(leader, repository).await?).await
        }
        RepositoryRequest::Verify => offsite::verify_all(leader, repository).await,
        RepositoryRequest::ReplacePath { item, target } => {
            send_json(frames, replace_path(leader, repository, &item, target).await?).await
        }
        RepositoryRequest::Read { snapshot, path } => {
            offsite::read_file(leader, repository, (&snapshot, &path), |bytes| {
                frames.send(BackupFrame::Data(bytes))
            })
            .await
        }
        RepositoryRequest::RestoreVolume(item) => {
            send_json(frames, replace_volume(call, leader, repository, &item).await?).await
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

/// Returns the volume with the item's name, once the rollback to the restored data has begun.
pub(super) async fn replace_volume(
    call: &RequestContext,
    leader: &Leader,
    repository: &Repository,
    item: &BackupItem,
) -> Result<VolumeView, FullBackupError> {
    let node = repository.node.as_deref().filter(|_| !item.is_archive);
    let (id, agent_id) = volumes::prepare_import(call, &item.name, node).await.map_err(describe)?;
    let directory = Directory { agent_id, source: DirectorySource::Volume(id.clone()) };
    let snapshot = offsite::restore_directory(leader, repository, item, &directory).await?;
    volumes::begin_rollback(call, &id, snapshot.ok_or(FullBackupError::NoSnapshot)?.id)
        .await
        .map_err(describe)
}

pub(super) async fn replace_path(
    leader: &Leader,
    repository: &Repository,
    item: &BackupItem,
    target: HostDirectory,
) -> Result<RestoredPath, FullBackupError> {
    check_host_path(&target.path).map_err(describe)?;
    let restore = PathRestore::begin(leader, target).await?;
    offsite::restore_directory(leader, repository, item, &restore.staging()).await?;
    restore.finish().await
}
