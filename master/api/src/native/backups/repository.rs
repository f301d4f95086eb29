//! Reads from the restic repository of the scheduled backup, for `bramble restore`.

use super::{FrameSender, check_host_path, leader, respond_with_frames, schedule};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{agents, invalid, parse, volumes};
use crate::transport::reply::Reply;
use axum::body::Body;
use bramble_core::command::Rejection;
use bramble_core::model::Repository;
use bramble_master::backup::FullBackupError;
use bramble_master::backup::offsite;
use bramble_master::leader::{Directory, DirectorySource, Leader};
use bramble_master::propose::ProposeError;
use bramble_protocol::backup::{BackupContents, BackupFrame, RepositoryRequest};
use bramble_protocol::native::BackupSchedulePatch;
use bramble_protocol::operations as op;
use serde::Serialize;

/// `POST backups/repository?image=&memoryMib=`. The parameters apply to this request only.
pub(crate) async fn use_repository(
    call: &RequestContext,
    body: Body,
    op: op::UseBackupRepository,
) -> Result<Reply, ApiError> {
    let (leader, request) = (leader(call)?, parse(call, body).await?);
    if op.memory_mib.is_none() && call.query.get("memoryMib").is_some() {
        return Err(invalid("memoryMib", "must be a whole number"));
    }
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
    let describe = |error: ApiError| FullBackupError::Rejected(error.message());
    match request {
        RepositoryRequest::List => {
            send_json(frames, offsite::list(leader, repository).await?).await
        }
        RepositoryRequest::Read { snapshot, path } => {
            offsite::read_file(leader, repository, (&snapshot, &path), |bytes| {
                frames.send(BackupFrame::Data(bytes))
            })
            .await
        }
        RepositoryRequest::RestoreVolume(item) => {
            let (id, agent_id) =
                volumes::prepare_import(call, &item.name, repository.node.as_deref())
                    .await
                    .map_err(describe)?;
            let directory = Directory { agent_id, source: DirectorySource::Volume(id.clone()) };
            let snapshot =
                offsite::restore_directory(leader, repository, &item, &directory).await?;
            let snapshot = snapshot.ok_or(FullBackupError::NoSnapshot)?.id;
            send_json(frames, volumes::begin_rollback(call, &id, snapshot).await.map_err(describe)?)
                .await
        }
        RepositoryRequest::RestoreDirectory { item, agent } => {
            check_host_path(&item.name).map_err(describe)?;
            let found = leader
                .store
                .read(|state| agents::find(state, &agent).map(|agent| agent.id.clone()));
            let directory = Directory {
                agent_id: found.map_err(describe)?,
                source: DirectorySource::Host(item.name.clone()),
            };
            offsite::restore_directory(leader, repository, &item, &directory).await.map(drop)
        }
    }
}

async fn send_json(frames: &FrameSender, value: impl Serialize) -> Result<(), FullBackupError> {
    frames.send(BackupFrame::Data(serde_json::to_vec(&value)?)).await
}
