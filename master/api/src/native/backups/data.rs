//! Sends the data of a full backup to the client, and receives host directories from it.

use super::{FrameSender, check_host_path, leader, resolve_options, respond_with_frames};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{parse, stream_permit, volumes::upload};
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{BackupOptions, HostDirectory};
use bramble_master::backup::FullBackupError;
use bramble_master::backup::{Destination, FullBackup, PathRestore};
use bramble_master::leader::{Directory, Leader};
use bramble_master::streams::AgentStream;
use bramble_protocol::backup::{BackupFrame, BackupItem};
use bramble_protocol::native::RestoredPath;
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Binary;
use bramble_protocol::volume::VolumeRequest;
use futures_util::TryStreamExt;

struct ClientDestination<'a> {
    leader: &'a Leader,
    frames: FrameSender,
}

impl Destination for ClientDestination<'_> {
    async fn progress(&mut self, step: &str) -> Result<(), FullBackupError> {
        self.frames.send(BackupFrame::Progress(step.into())).await
    }

    async fn save_archive(
        &mut self,
        item: BackupItem,
        mut archive: AgentStream,
    ) -> Result<(), FullBackupError> {
        self.frames.send(BackupFrame::Item(item)).await?;
        while let Some(chunk) = archive.next_chunk().await? {
            self.frames.send(BackupFrame::Data(chunk)).await?;
        }
        Ok(())
    }

    async fn save_directory(
        &mut self,
        item: BackupItem,
        directory: &Directory,
    ) -> Result<(), FullBackupError> {
        let archive =
            self.leader.open_directory(directory, VolumeRequest::Export { snapshot: None }).await?;
        self.save_archive(item, archive).await
    }
}

pub(crate) async fn send_data(
    call: &RequestContext,
    body: Body,
) -> Result<Typed<Binary>, ApiError> {
    let (leader, options): (_, BackupOptions) = (leader(call)?, parse(call, body).await?);
    let options = leader.store.read(|state| resolve_options(state, options))?;
    let plan = leader.plan_backup(&options).await?;
    respond_with_frames(call, |frames| async move {
        let (activity, started_at) =
            (leader.leader_state.backup.begin().ok_or(FullBackupError::Busy)?, leader.store.date());
        let destination = &mut ClientDestination { leader: &leader, frames };
        let backup =
            FullBackup { leader: &leader, activity: &activity, destination, failures: Vec::new() };
        backup.run(&plan, &options, started_at).await
    })
}

pub(crate) async fn replace_path(
    call: &RequestContext,
    body: Body,
    op::ReplacePath { node, path }: op::ReplacePath,
) -> Result<RestoredPath, ApiError> {
    check_host_path(&path)?;
    let (leader, _permit) = (leader(call)?, stream_permit(&call.shared)?);
    let restore = PathRestore::begin(&leader, HostDirectory { node, path }).await?;
    let stream = leader
        .open_directory(&restore.staging(), VolumeRequest::Import)
        .await
        .map_err(FullBackupError::from)?;
    upload(stream, body.into_data_stream().map_err(|_| ApiError::BodyTruncated)).await?;
    Ok(restore.finish().await?)
}
