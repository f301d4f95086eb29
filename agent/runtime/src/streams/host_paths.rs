//! Checks the node's permissions for the streams that back up and restore its host paths.

use super::{StreamError, Streams};
use crate::disk_bound;
use crate::host_access::resolve;
use crate::volumes::{PathReplacement, survey};
use bramble_core::model::{PathGrant, UNDECIDED_PATH_BYTES_MAX};
use bramble_net::{RecvStream, SendStream, write_frame};
use bramble_protocol::backup::{PathStatus, PathStep};
use bramble_protocol::message::StreamReply;
use bramble_protocol::native::RestoredPath;
use bramble_protocol::settings::how_to_allow;
use bramble_protocol::volume::VolumeRequest;
use serde::Serialize;

async fn respond(send: &mut SendStream, response: impl Serialize) -> Result<(), StreamError> {
    write_frame(send, &StreamReply::Ready).await?;
    Ok(write_frame(send, &response).await?)
}

impl Streams {
    fn refusal(&self) -> String {
        if self.access.is_forbidden_here() {
            return "the node's own configuration sets allow-host-volumes to false".into();
        }
        format!(
            "the node does not allow access to host directories: {}",
            how_to_allow("allow-host-volumes")
        )
    }

    pub(super) async fn serve_host_directory(
        &self,
        path: &str,
        request: VolumeRequest,
        send: &mut SendStream,
        receive: &mut RecvStream,
    ) -> Result<(), StreamError> {
        if !self.access.may_copy(path) {
            return Ok(write_frame(send, &StreamReply::Failed(self.refusal())).await?);
        }
        if disk_bound::call(|| self.volumes.mount_points.lacks_disk(path)) {
            let reason = format!("{path} lacks its data, because its disk is not mounted");
            return Ok(write_frame(send, &StreamReply::Failed(reason)).await?);
        }
        let (paths, path) = (self.volumes.host_paths(), resolve(path.as_ref()));
        Ok(disk_bound::run(paths.read(path, request, send, receive)).await?)
    }

    pub(super) async fn serve_free_space(
        &self,
        path: Option<String>,
        send: &mut SendStream,
    ) -> Result<(), StreamError> {
        let path = path.map_or_else(|| self.meter.data_dir.join("volumes"), Into::into);
        let measure = |directory: &std::path::Path| {
            let device = std::os::unix::fs::MetadataExt::dev(&directory.metadata().ok()?);
            let stats = rustix::fs::statvfs(directory).ok()?;
            let free_bytes = stats.f_bfree.saturating_mul(stats.f_frsize);
            Some(bramble_protocol::backup::FreeSpace { device, free_bytes })
        };
        match disk_bound::call(|| path.ancestors().find_map(measure)) {
            Some(space) => respond(send, space).await,
            None => {
                Ok(write_frame(send, &StreamReply::Failed("not an absolute path".into())).await?)
            }
        }
    }

    pub(super) async fn restore_path(
        &self,
        (path, grants): (&str, Option<Vec<PathGrant>>),
        step: PathStep,
        send: &mut SendStream,
        receive: &mut RecvStream,
    ) -> Result<(), StreamError> {
        let refusal = (!self.access.may_restore(path, grants.is_some())).then(|| self.refusal());
        let replacement = disk_bound::call(|| PathReplacement::of(resolve(path.as_ref())));
        let reason = match (step, refusal) {
            (PathStep::Inspect, refusal) => {
                let is_vacant = refusal.is_none() && disk_bound::call(|| replacement.is_vacant());
                let (is_mount_point, grants) =
                    (replacement.is_mount_point, self.access.grants_below(path));
                let is_not_data = refusal.is_none()
                    && disk_bound::call(|| crate::volumes::is_not_data(path.as_ref()));
                return respond(
                    send,
                    PathStatus { refusal, is_vacant, is_mount_point, is_not_data, grants },
                )
                .await;
            }
            (_, Some(refusal)) => refusal,
            (PathStep::Create, None) => match tokio::fs::create_dir_all(path).await {
                Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                    format!("failed to create {path}: {error}")
                }
                _ => {
                    disk_bound::call(|| self.volumes.mount_points.forget(path));
                    return respond(send, ()).await;
                }
            },
            (PathStep::Survey, None) => {
                let skipped = disk_bound::call(|| survey(path.as_ref(), UNDECIDED_PATH_BYTES_MAX));
                return respond(send, skipped).await;
            }
            (PathStep::Stage(request), None) => {
                return Ok(disk_bound::run(self.volumes.host_paths().stage(
                    &replacement,
                    request,
                    send,
                    receive,
                ))
                .await?);
            }
            (PathStep::Activate, None) => {
                match self.access.inherit(path, grants.unwrap_or_default()).await {
                    Err(error) => format!("failed to store the permission for {path}: {error}"),
                    Ok(()) => match disk_bound::run(replacement.activate()).await {
                        Err(error) => error.describe(),
                        Ok(previous) => {
                            return respond(
                                send,
                                RestoredPath {
                                    previous: previous.map(|path| path.display().to_string()),
                                },
                            )
                            .await;
                        }
                    },
                }
            }
        };
        Ok(write_frame(send, &StreamReply::Failed(reason)).await?)
    }
}
