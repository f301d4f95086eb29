//! Streams that the master opens on the session's connection: logs, exec, image loads and lists.
//!
//! Each stream carries a request frame, a reply frame, and then the payload that
//! `protocol::message` defines for that request. A failed stream does not affect the session or
//! other streams.

mod exec;
mod files;
mod host_paths;
mod images;
mod logs;
mod os;

use crate::sandboxes::{LogError, LogReader};
pub use os::{InitClient, is_image_unconfirmed, runs_from_image, serve_masters};

use crate::images::{ImageError, Images, Login, Naming};
use crate::reconciler::TaskStates;
use crate::runtime::Runtime;
use crate::sandboxes::Sandboxes;
use crate::usage::UsageMeter;
use crate::volumes::{VolumeError, Volumes};
use bramble_net::{
    Endpoint, FrameError, NodeProbeResult, RecvStream, SendStream, probe, read_frame_within,
    write_frame,
};
use bramble_protocol::message::{LoadProgress, StreamReply, StreamRequest};
use bramble_protocol::native::ResolvedImage;
use std::sync::{Arc, OnceLock};
use thiserror::Error;

/// Largest request frame in bytes; the largest requests are command lines.
pub(crate) const REQUEST_BYTES_MAX: usize = 256 * 1024;

#[derive(Debug, Error)]
pub enum StreamError {
    #[error(transparent)]
    Sandbox(#[from] crate::sandboxes::SandboxError),
    #[error("failed to exchange a frame")]
    Frame(#[from] FrameError),
    #[error("the stream closed before a request was received")]
    NoRequest,
    #[error("failed to write to the stream")]
    Write(#[source] std::io::Error),
    #[error("failed to read the log")]
    Log(#[from] LogError),
    #[error("failed to serve a volume request")]
    Volumes(#[from] VolumeError),
    #[error("the request was cancelled because bramble is shutting down")]
    Stopped,
}

/// The components that stream handlers use.
pub struct Streams {
    pub runtime: Runtime,
    pub images: Arc<Images>,
    pub sandboxes: Sandboxes,
    pub volumes: Volumes,
    pub access: crate::host_access::HostAccess,
    pub task_states: Arc<TaskStates>,
    pub system: InitClient,
    pub meter: UsageMeter,
    /// Used to find other nodes; set before streams are served.
    pub endpoint: OnceLock<Arc<Endpoint>>,
}

impl Streams {
    /// Serves one stream to completion.
    pub async fn serve(&self, mut send: SendStream, receive: RecvStream) {
        let result = self.handle_stream(&mut send, receive).await;
        if let Err(error) = result {
            tracing::debug!(error = &error as &dyn std::error::Error, "stream failed");
        }
        send.finish();
    }

    async fn handle_stream(
        &self,
        send: &mut SendStream,
        mut receive: RecvStream,
    ) -> Result<(), StreamError> {
        let request = read_frame_within(&mut receive, REQUEST_BYTES_MAX).await?;
        self.handle_request(request.ok_or(StreamError::NoRequest)?, send, receive).await
    }

    /// Handles a stream's request.
    ///
    /// # Errors
    /// The stream fails.
    pub(crate) async fn handle_request(
        &self,
        request: StreamRequest,
        send: &mut SendStream,
        mut receive: RecvStream,
    ) -> Result<(), StreamError> {
        match request {
            StreamRequest::Logs { task_id, stderr, follow, tail_lines, since, timestamps } => {
                let name = if stderr { "stderr" } else { "stdout" };
                let log_request =
                    logs::LogRequest { task_id, name, follow, tail_lines, since, timestamps };
                let reader_closed = send.stopped();
                let serve = logs::serve(&self.sandboxes, &self.task_states, log_request, send);
                tokio::select! {
                    outcome = serve => outcome,
                    // The reader has closed its end.
                    () = reader_closed => Ok(()),
                }
            }
            StreamRequest::QueryLogs(query) => {
                let reader_closed = send.stopped();
                tokio::select! {
                    outcome = logs::serve_query(self.sandboxes.clone(), self.task_states.clone(), query, send) => outcome,
                    () = reader_closed => Ok(()),
                }
            }
            StreamRequest::Exec { task_id, command, tty, rows, columns, bulk, options } => {
                let request = crate::runtime::ExecRequest { command, tty, rows, columns, options };
                match self.runtime.exec(task_id.as_str(), request).await {
                    Ok(session) => {
                        write_frame(send, &StreamReply::Ready).await?;
                        let reader_closed = send.stopped();
                        tokio::select! {
                            outcome = exec::serve(session, bulk, receive, send) => outcome,
                            // A command without output would never notice the closed stream, so
                            // drop its session to kill it.
                            () = reader_closed => Ok(()),
                        }
                    }
                    Err(error) => send_error(send, &error).await,
                }
            }
            StreamRequest::File { task_id, path, request } => {
                let sandbox = self.sandboxes.sandbox(&task_id).map_err(std::io::Error::other);
                let read =
                    tokio::task::spawn_blocking(move || files::read(&sandbox?, &path, &request));
                match read.await.map_err(|_| StreamError::Stopped)? {
                    Ok(reply) => {
                        write_frame(send, &StreamReply::Ready).await?;
                        Ok(write_frame(send, &reply).await?)
                    }
                    Err(error) => {
                        Ok(write_frame(send, &StreamReply::NotFound(error.to_string())).await?)
                    }
                }
            }
            StreamRequest::LoadImage => {
                write_frame(send, &StreamReply::Ready).await?;
                images::load(&self.images, receive, &Naming::default(), send).await
            }
            StreamRequest::DescribeFiles { reference } => {
                let layer = self.images.lowest_layer(&reference).await;
                let base = layer.and_then(|(directory, diff_id, bytes)| {
                    let list = crate::disk_bound::call(|| {
                        crate::volumes::local_files::base_list(&directory)
                    })?;
                    Some(bramble_protocol::native::FilesBase {
                        list,
                        layer: Some((diff_id, bytes)),
                    })
                });
                write_frame(send, &StreamReply::Ready).await?;
                Ok(bramble_net::write_chunked(send, &base).await?)
            }
            StreamRequest::LoadNamed { name, file, reserved, keeps_replaced } => {
                // The user of one group must not replace the images of others.
                let is_exclusive =
                    name.as_deref().and_then(bramble_core::model::project_of_image).is_some();
                let uploads = crate::images::upload_scope(name.as_deref());
                let name = match name.map(|name| name.parse()).transpose() {
                    Ok(name) => name,
                    Err(error) => {
                        let error: bramble_oci::ReferenceError = error;
                        return Ok(
                            write_frame(send, &StreamReply::Failed(error.to_string())).await?
                        );
                    }
                };
                let naming = Naming {
                    name,
                    is_exclusive,
                    reserved,
                    keeps_replaced,
                    uploads,
                    file: file.as_deref().and_then(Naming::from_file_name),
                };
                write_frame(send, &StreamReply::Ready).await?;
                images::load(&self.images, receive, &naming, send).await
            }
            StreamRequest::FindUploads { name, digests } => {
                let bytes = crate::disk_bound::call(|| {
                    self.images.uploaded_bytes(name.as_deref(), &digests)
                });
                write_frame(send, &StreamReply::Ready).await?;
                Ok(write_frame(send, &bytes).await?)
            }
            StreamRequest::UploadLayer { name, digest, offset } => {
                write_frame(send, &StreamReply::Ready).await?;
                let received = Box::pin(self.images.receive_layer(
                    name.as_deref(),
                    (&digest, offset),
                    receive,
                ))
                .await;
                // Without a result, the client tries again.
                let Some(received) = received else { return Ok(()) };
                let failed = |error: ImageError| LoadProgress::Failed(error.reason());
                Ok(write_frame(
                    send,
                    &received.map_or_else(failed, |()| LoadProgress::Done(Vec::new())),
                )
                .await?)
            }
            StreamRequest::RemoveImages { references } => {
                match self.images.remove(references).await {
                    Ok(removed) => {
                        write_frame(send, &StreamReply::Ready).await?;
                        Ok(write_frame(send, &removed).await?)
                    }
                    Err(error) => {
                        Ok(write_frame(send, &StreamReply::Failed(error.reason())).await?)
                    }
                }
            }
            StreamRequest::FetchImage { reference, digests, size_bytes, login } => {
                let login = login.map(secret_login);
                let fetch =
                    self.images.fetch_spare(&reference, &digests, size_bytes, login.as_ref());
                let reply = match Box::pin(fetch).await {
                    Ok(true) => StreamReply::Ready,
                    Ok(false) => StreamReply::NotFound("no node could supply a usable copy".into()),
                    Err(error) => StreamReply::Failed(error.reason()),
                };
                Ok(write_frame(send, &reply).await?)
            }
            StreamRequest::PullImage { reference, digests, force_pull, login } => {
                let login = login.map(secret_login);
                let pull = self.images.ensure(
                    &reference,
                    &digests,
                    force_pull,
                    login.as_ref(),
                    &drop::<String>,
                );
                let reply = tokio::select! {
                    pulled = Box::pin(pull) => match pulled {
                        Ok(_) => StreamReply::Ready,
                        Err(error) => StreamReply::NotFound(error.reason_for(&reference)),
                    },
                    // The update was cancelled.
                    () = send.stopped() => return Ok(()),
                };
                Ok(write_frame(send, &reply).await?)
            }
            StreamRequest::InspectImage { reference, refresh, login } => {
                let login = login.map(secret_login);
                write_frame(send, &StreamReply::Ready).await?;
                let inspected = tokio::select! {
                    inspected = Box::pin(self.images.inspect(&reference, refresh, login.as_ref())) => inspected,
                    () = send.stopped() => return Ok(()),
                };
                let failed = |error: ImageError| ResolvedImage {
                    error: Some(error.reason()),
                    ..<_>::default()
                };
                Ok(write_frame(send, &inspected.unwrap_or_else(failed)).await?)
            }
            StreamRequest::CheckRegistry { server, access } => {
                let checked = Box::pin(self.images.check_registry(&server, *access)).await;
                let failed =
                    |error: bramble_oci::PullError| StreamReply::Failed(error.without_image());
                Ok(write_frame(send, &checked.map_or_else(failed, |()| StreamReply::Ready)).await?)
            }
            StreamRequest::ListImages => {
                let images = crate::disk_bound::call(|| self.images.list());
                write_frame(send, &StreamReply::Ready).await?;
                Ok(write_frame(send, &images).await?)
            }
            StreamRequest::FreeSpace { path } => self.serve_free_space(path, send).await,
            request @ (StreamRequest::ListVolumes | StreamRequest::MeasureVolumes(_)) => {
                let volumes = self.volumes.clone();
                let is_selected = move |id: &_| !matches!(&request, StreamRequest::MeasureVolumes(ids) if !ids.contains(id));
                let listing = tokio::task::spawn_blocking(move || volumes.list(is_selected)).await;
                let listing = listing.map_err(|_| StreamError::Stopped)?;
                write_frame(send, &StreamReply::Ready).await?;
                Ok(write_frame(send, &listing).await?)
            }
            StreamRequest::Volume { id, request } => {
                Ok(self.volumes.serve_request(&id, request, send, &mut receive).await?)
            }
            StreamRequest::SaveImage { reference } => {
                write_frame(send, &StreamReply::Ready).await?;
                images::save(&self.images, &reference, send).await
            }
            StreamRequest::HostDirectory { path, request } => {
                Box::pin(self.serve_host_directory(&path, request, send, &mut receive)).await
            }
            StreamRequest::RestorePath { path, grants, step } => {
                Box::pin(self.restore_path((&path, grants), step, send, &mut receive)).await
            }
            StreamRequest::LendScratch => {
                Ok(Box::pin(self.volumes.host_paths().lend_scratch(send, &mut receive)).await?)
            }
            StreamRequest::Measure => {
                write_frame(send, &StreamReply::Ready).await?;
                Ok(write_frame(send, &self.meter.measure().await).await?)
            }
            StreamRequest::MeasureTask { task_id, app, is_on_host } => {
                write_frame(send, &StreamReply::Ready).await?;
                Ok(write_frame(send, &self.meter.measure_task(task_id, app, is_on_host).await)
                    .await?)
            }
            StreamRequest::Usage { app, span } => {
                write_frame(send, &StreamReply::Ready).await?;
                Ok(write_frame(send, &self.meter.steps(app.as_ref(), span)).await?)
            }
            StreamRequest::Os(request) => os::handle_request(&self.system, request, send).await,
            StreamRequest::StageOs => os::stage(&self.system, receive, send).await,
            StreamRequest::Probe(observation) => {
                write_frame(send, &StreamReply::Ready).await?;
                let result = match self.endpoint.get() {
                    Some(endpoint) => {
                        probe(endpoint, &observation.node_id, &observation.addresses).await
                    }
                    None => NodeProbeResult::Unknown,
                };
                Ok(write_frame(send, &result).await?)
            }
        }
    }
}

async fn send_error(
    send: &mut SendStream,
    error: &crate::runtime::RuntimeError,
) -> Result<(), StreamError> {
    let reply = match error {
        crate::runtime::RuntimeError::NoTask(_) => StreamReply::NotFound(error.to_string()),
        error => StreamReply::Failed(bramble_core::error_chain::chain(error)),
    };
    Ok(write_frame(send, &reply).await?)
}

fn secret_login((name, value): (String, bramble_protocol::secret::Secret)) -> Login {
    Login { name: format!("secret '{name}'"), docker_config: value.expose().to_vec() }
}
