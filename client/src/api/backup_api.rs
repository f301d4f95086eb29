//! The endpoints for backups and restores.

use super::native_api::{JSON, json_body};
use super::{ApiResult, Client, ClientError};
use anyhow::{Context, Result, bail};
use bramble_core::model::BackupOptions;
use bramble_io::read_frame;
use bramble_protocol::backup::{BackupContents, BackupFrame, RepositoryRequest};
use bramble_protocol::native::{
    BackupPassphrase, BackupSchedulePatch, BackupScheduleView, DataItemList,
};
use bramble_protocol::operations::{self as op, Operation};
use bytes::Bytes;
use futures_util::TryStreamExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;

/// The frames of a response.
pub struct BackupFrames {
    reader: Box<dyn AsyncRead + Unpin + Send + Sync>,
    /// The content of the last frame, once it has arrived.
    pub result: BackupContents,
}

impl BackupFrames {
    /// Returns `None` after the work has succeeded.
    ///
    /// # Errors
    /// The work failed, or the connection was lost.
    pub async fn next(&mut self) -> Result<Option<BackupFrame>> {
        const LOST: &str = "the connection to the leader was lost";
        match read_frame(&mut self.reader).await.context(LOST)?.context(LOST)? {
            BackupFrame::Done(result) => self.result = result,
            BackupFrame::Failed(reason) => bail!("{reason}"),
            frame => return Ok(Some(frame)),
        }
        Ok(None)
    }

    pub async fn next_data(&mut self) -> Result<Option<Bytes>> {
        while let Some(frame) = self.next().await? {
            if let BackupFrame::Data(bytes) = frame {
                return Ok(Some(bytes.into()));
            }
        }
        Ok(None)
    }

    pub async fn all_data(mut self) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        while let Some(bytes) = self.next_data().await? {
            all.extend_from_slice(&bytes);
        }
        Ok(all)
    }

    pub async fn json<T: DeserializeOwned>(self) -> Result<T> {
        serde_json::from_slice(&self.all_data().await?).context("unexpected response")
    }
}

/// Settings of restic's task that replace those of the schedule for one request.
#[derive(Clone, Debug, Default)]
pub struct ResticOverrides {
    pub image: Option<String>,
    pub memory_mib: Option<u32>,
}

impl Client {
    async fn post<O: Operation<Body: Serialize>>(
        &self,
        operation: O,
        body: &O::Body,
    ) -> Result<Incoming, ClientError> {
        Ok(self.stream(operation, &[("Content-Type", JSON)], json_body(body)).await?.into_body())
    }

    /// Without a passphrase, this works only on a master's local socket.
    pub async fn download_state(
        &self,
        passphrase: Option<String>,
    ) -> Result<Incoming, ClientError> {
        match passphrase {
            Some(passphrase) => {
                self.post(op::DownloadEncryptedBackup::new(), &BackupPassphrase { passphrase })
                    .await
            }
            None => self.download(op::DownloadBackup::new()).await,
        }
    }

    async fn frames<O: Operation<Body: Serialize>>(
        &self,
        operation: O,
        body: &O::Body,
    ) -> Result<BackupFrames, ClientError> {
        let chunks =
            self.post(operation, body).await?.into_data_stream().map_err(std::io::Error::other);
        Ok(BackupFrames {
            reader: Box::new(StreamReader::new(chunks)),
            result: BackupContents::default(),
        })
    }

    pub async fn backup_data(&self, options: &BackupOptions) -> Result<BackupFrames, ClientError> {
        self.frames(op::StreamBackupData::new(), options).await
    }

    pub async fn use_repository(
        &self,
        request: &RepositoryRequest,
        overrides: &ResticOverrides,
    ) -> Result<BackupFrames, ClientError> {
        let operation = op::UseBackupRepository {
            image: overrides.image.clone(),
            memory_mib: overrides.memory_mib,
        };
        self.frames(operation, request).await
    }

    pub async fn data_items(&self) -> Result<DataItemList> {
        self.call(op::ListDataItems::new()).await?.parse()
    }

    /// Gives the cluster access to a repository, unless it already backs up there.
    pub async fn open_repository(
        &self,
        access: BackupSchedulePatch,
    ) -> ApiResult<BackupScheduleView> {
        let patch = BackupSchedulePatch { paused: Some(true), ..access };
        self.send(op::ChangeBackupSchedule::new().for_restore(true), &patch).await
    }
}
