//! The endpoints for backups and restores.

use super::volume_api::successful;
use super::{ApiResponse, ApiResult, Body, Client, ClientError, encode, full_body};
use anyhow::{Context, Result, bail};
use bramble_core::model::BackupOptions;
use bramble_io::read_frame;
use bramble_protocol::backup::{BackupContents, BackupFrame, RepositoryRequest};
use bramble_protocol::native::{
    BackupPassphrase, BackupSchedulePatch, BackupScheduleView, RestoreView,
};
use bytes::Bytes;
use futures_util::TryStreamExt;
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;

const SCHEDULE: &str = "/v1/bramble/backups/schedule";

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
    async fn post_for_body(&self, path: &str, body: &Value) -> Result<Incoming, ClientError> {
        let (headers, body) =
            ([("Content-Type", "application/json")], full_body(body.to_string().as_bytes()));
        successful(self.open(Method::POST, path, &headers, body).await?).await
    }

    async fn frames(&self, path: &str, body: &Value) -> Result<BackupFrames, ClientError> {
        let chunks =
            self.post_for_body(path, body).await?.into_data_stream().map_err(std::io::Error::other);
        Ok(BackupFrames {
            reader: Box::new(StreamReader::new(chunks)),
            result: BackupContents::default(),
        })
    }

    /// Without a passphrase, this works only on a master's local socket.
    pub async fn download_state(
        &self,
        passphrase: Option<String>,
    ) -> Result<Incoming, ClientError> {
        match passphrase {
            Some(passphrase) => {
                self.post_for_body(
                    "/v1/bramble/backups/state",
                    &json!(BackupPassphrase { passphrase }),
                )
                .await
            }
            None => {
                successful(self.open(Method::GET, "/v1/bramble/backup", &[], full_body(b"")).await?)
                    .await
            }
        }
    }

    pub async fn backup_data(&self, options: &BackupOptions) -> Result<BackupFrames, ClientError> {
        self.frames("/v1/bramble/backups/data", &json!(options)).await
    }

    pub async fn use_repository(
        &self,
        request: &RepositoryRequest,
        overrides: &ResticOverrides,
    ) -> Result<BackupFrames, ClientError> {
        let image = overrides.image.as_ref().map(|image| format!("image={}", encode(image)));
        let memory = overrides.memory_mib.map(|mib| format!("memoryMib={mib}"));
        let query = Vec::from_iter(image.into_iter().chain(memory)).join("&");
        self.frames(&format!("/v1/bramble/backups/repository?{query}"), &json!(request)).await
    }

    pub async fn backup_schedule(&self) -> ApiResult<BackupScheduleView> {
        self.native(Method::GET, SCHEDULE, None).await
    }

    pub async fn change_backup_schedule(
        &self,
        patch: &BackupSchedulePatch,
    ) -> ApiResult<BackupScheduleView> {
        self.native(Method::PATCH, SCHEDULE, Some(&json!(patch))).await
    }

    /// Gives the cluster access to a repository, unless it already backs up there.
    pub async fn open_repository(
        &self,
        access: BackupSchedulePatch,
    ) -> ApiResult<BackupScheduleView> {
        let patch = json!(BackupSchedulePatch { paused: Some(true), ..access });
        self.native(Method::PATCH, &format!("{SCHEDULE}?forRestore=true"), Some(&patch)).await
    }

    pub async fn remove_backup_schedule(&self) -> ApiResult<IgnoredAny> {
        self.native(Method::DELETE, SCHEDULE, None).await
    }

    pub async fn request_backup(&self) -> ApiResult<BackupScheduleView> {
        self.native(Method::POST, &format!("{SCHEDULE}/run"), None).await
    }

    /// `nodes` has elements of the form `OLD=NEW`.
    pub async fn restore_state(
        &self,
        state: &[u8],
        nodes: &[String],
        dry_run: bool,
    ) -> ApiResult<RestoreView> {
        let nodes: String = nodes.iter().map(|pair| format!("&node={}", encode(pair))).collect();
        let path = format!("/v1/bramble/restore?dryRun={dry_run}{nodes}");
        let (headers, json) =
            self.request_json(Method::POST, &path, "application/octet-stream", state).await?;
        Ok(ApiResponse::strict(headers, json))
    }

    pub async fn restore_directory(
        &self,
        agent: &str,
        path: &str,
        archive: Body,
    ) -> Result<(), ClientError> {
        let path =
            format!("/v1/bramble/restore/directory?agent={}&path={}", encode(agent), encode(path));
        successful(
            self.open(Method::PUT, &path, &[("Content-Type", "application/x-tar")], archive)
                .await?,
        )
        .await
        .map(drop)
    }
}
