//! Streams a file to the cluster, and shows its progress.

use crate::api::{Body, Client};
use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_protocol::native::{ImageView, LoadLine};
use bramble_protocol::operations as op;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use indicatif::{ProgressBar, ProgressStyle};
use thiserror::Error;
use tokio_util::io::ReaderStream;

/// Maximum length of a progress line; the API never sends longer lines.
const LINE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes read from the archive at a time.
const CHUNK_BYTES: usize = 256 * 1024;

/// Prefix of progress lines that remain visible afterwards.
const WARNING: &str = "warning: ";

pub(crate) async fn upload_image(
    client: &Client,
    load: impl Into<op::Route>,
    archive: Body,
    bar: &ProgressBar,
) -> Result<Vec<ImageView>> {
    let response = client.stream(load, &[("Content-Type", crate::api::BINARY)], archive).await?;
    follow(response.into_body(), bar).await
}

pub(crate) fn streamed(reader: impl tokio::io::AsyncRead + Send + Sync + 'static) -> Body {
    let chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES);
    BodyExt::boxed(StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))))
}

pub(crate) fn progress_bar(bytes: Option<u64>) -> ProgressBar {
    let (bar, template) = match bytes {
        Some(bytes) => (ProgressBar::new(bytes), "{bar:32} {bytes}/{total_bytes} {eta} {wide_msg}"),
        None => (ProgressBar::new_spinner(), "{spinner} {bytes} {wide_msg}"),
    };
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// The node rejected the upload.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{0}")]
pub(crate) struct UploadRejected(String);

/// The connection to the node was lost before the upload completed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{0}")]
pub(super) struct UploadInterrupted(String);

/// Reads progress lines until the upload completes, and returns the loaded images.
///
/// # Errors
/// The node rejected the upload ([`UploadRejected`]), or the connection was lost.
pub(crate) async fn follow(
    mut body: hyper::body::Incoming,
    bar: &ProgressBar,
) -> Result<Vec<ImageView>> {
    let mut pending = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            UploadInterrupted(format!("upload interrupted, nothing was stored: {error}"))
        })?;
        let Ok(data) = frame.into_data() else { continue };
        pending.extend_from_slice(&data);
        if pending.len() > LINE_BYTES_MAX {
            bail!("unexpected response: progress line is too long");
        }
        while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
            let line: Bytes = pending.split_to(end + 1).freeze();
            match serde_json::from_slice(&line).context("failed to parse upload progress")? {
                LoadLine::Read(bytes) => bar.set_position(bytes),
                LoadLine::Note(note) if note.starts_with(WARNING) => {
                    bar.suspend(|| note!("bramble: {note}"));
                }
                LoadLine::Note(note) => bar.set_message(note),
                LoadLine::Done(images) => return Ok(images),
                LoadLine::Lost(reason) => return Err(UploadInterrupted(reason).into()),
                LoadLine::Failed(reason) => return Err(UploadRejected(reason).into()),
            }
        }
    }
    bail!("upload interrupted, nothing was stored")
}
