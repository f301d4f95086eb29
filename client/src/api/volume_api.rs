//! The volume endpoints of the native API.

use super::paths::encode_segment;
use super::{ApiResult, Body, Client, ClientError, encode, full_body, response_error};
use bramble_protocol::native::{
    SnapshotView, VolumeAction, VolumeFiles, VolumeSettings, VolumeView,
};
use http::{Method, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::json;

const VOLUMES: &str = "/v1/bramble/volumes";

fn path(volume: &str, rest: &str) -> String {
    format!("{VOLUMES}/{}{rest}", encode_segment(volume))
}

impl Client {
    pub async fn volumes(&self) -> ApiResult<Vec<VolumeView>> {
        Ok(self.native(Method::GET, VOLUMES, None).await?.with_subject("volume list"))
    }

    /// Lists the volumes without measuring their disk usage, and so without orphans.
    pub async fn volume_records(&self) -> ApiResult<Vec<VolumeView>> {
        self.native(Method::GET, &format!("{VOLUMES}?usage=false"), None).await
    }

    pub async fn volume(&self, volume: &str, with_usage: bool) -> ApiResult<VolumeView> {
        self.native(Method::GET, &path(volume, &format!("?usage={with_usage}")), None).await
    }

    pub async fn create_volume(&self, settings: &VolumeSettings) -> ApiResult<VolumeView> {
        self.native(Method::POST, VOLUMES, Some(&json!(settings))).await
    }

    pub async fn update_volume(
        &self,
        volume: &str,
        settings: &VolumeSettings,
    ) -> ApiResult<VolumeView> {
        self.native(Method::PATCH, &path(volume, ""), Some(&json!(settings))).await
    }

    pub async fn remove_volume(&self, volume: &str, force: bool) -> ApiResult<VolumeView> {
        self.native(Method::DELETE, &path(volume, if force { "?force=true" } else { "" }), None)
            .await
    }

    /// `verb` is `move`, `failover` or `rollback`.
    pub async fn act_on_volume(
        &self,
        volume: &str,
        verb: &str,
        action: &VolumeAction,
    ) -> ApiResult<VolumeView> {
        self.native(Method::POST, &path(volume, &format!("/{verb}")), Some(&json!(action))).await
    }

    pub async fn cancel_volume_operation(&self, volume: &str) -> ApiResult<VolumeView> {
        self.native(Method::DELETE, &path(volume, "/operation"), None).await
    }

    pub async fn take_snapshot(&self, volume: &str) -> ApiResult<SnapshotView> {
        self.native(Method::POST, &path(volume, "/snapshots"), None).await
    }

    pub async fn remove_snapshot(&self, volume: &str, snapshot: &str) -> ApiResult<VolumeView> {
        let path = path(volume, &format!("/snapshots/{}", encode(snapshot)));
        self.native(Method::DELETE, &path, None).await
    }

    pub async fn export_volume(
        &self,
        volume: &str,
        snapshot: Option<&str>,
    ) -> Result<Incoming, ClientError> {
        let query = snapshot.map(|id| format!("?snapshot={}", encode(id))).unwrap_or_default();
        let path = path(volume, &format!("/archive{query}"));
        successful(self.open(Method::GET, &path, &[], full_body(&[])).await?).await
    }

    pub async fn volume_files(&self, volume: &str, paths: &[&String]) -> ApiResult<VolumeFiles> {
        self.native(Method::POST, &path(volume, "/files"), Some(&json!(paths))).await
    }

    /// Returns once the changes are applied. With `pause`, the volume's apps are stopped meanwhile.
    pub async fn update_volume_files(
        &self,
        volume: &str,
        archive: Body,
        pause: bool,
    ) -> Result<(), ClientError> {
        let (path, headers) = (
            path(volume, &format!("/files?pause={pause}")),
            [("Content-Type", "application/x-tar")],
        );
        successful(self.open(Method::PUT, &path, &headers, archive).await?).await.map(drop)
    }

    /// Returns the volume, whose operation replaces its data with the archive.
    pub async fn import_volume(&self, volume: &str, archive: Body) -> anyhow::Result<VolumeView> {
        let headers = [("Content-Type", "application/x-tar")];
        let body =
            successful(self.open(Method::PUT, &path(volume, "/archive"), &headers, archive).await?)
                .await?;
        Ok(serde_json::from_slice(&body.collect().await?.to_bytes())?)
    }
}

pub(super) async fn successful(response: Response<Incoming>) -> Result<Incoming, ClientError> {
    if response.status().is_success() {
        Ok(response.into_body())
    } else {
        Err(response_error(response).await)
    }
}
