//! Downloads one file over HTTP into a staging file, with time and size limits.

use super::Progress;
use super::source::{Url, redacted};
use crate::clock_sync::wait_for_clock;
use bramble_net::{Trust, certificate_valid_from, http_client};
use reqwest::redirect::Policy;
use reqwest::{Response, StatusCode};
use std::path::Path;
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncWriteExt, BufWriter};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for each read, not for the whole body.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const REDIRECTS_MAX: usize = 10;
const WRITE_BUFFER_BYTES: usize = 512 * 1024;
const MIB: u64 = 1024 * 1024;

#[derive(Debug, Error)]
pub enum HttpError {
    #[error("failed to create an HTTP client")]
    Client(#[source] reqwest::Error),
    #[error("request failed")]
    Request(#[source] reqwest::Error),
    #[error("the server returned {0}")]
    Status(StatusCode),
    #[error("the download was interrupted after {bytes} bytes")]
    Transfer {
        bytes: u64,
        #[source]
        source: reqwest::Error,
    },
    #[error("the file exceeds the size limit")]
    TooLarge,
    #[error("failed to write to disk")]
    Write(#[source] std::io::Error),
}

/// Downloads `url` to `path`.
pub(super) async fn download(
    url: &Url,
    path: &Path,
    limit_bytes: u64,
    progress: Progress<'_>,
) -> Result<(), HttpError> {
    let uri = redacted(url.as_str());
    let client = http_client(Trust::System)
        .redirect(Policy::limited(REDIRECTS_MAX))
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .build()
        .map_err(HttpError::Client)?;
    let mut response = loop {
        match client.get(url.clone()).send().await {
            Ok(response) => break response,
            Err(error) => match certificate_valid_from(&error) {
                Some(valid_from) => wait_for_clock(valid_from, &uri, progress).await,
                // The URL may contain a password; the caller adds a redacted form.
                None => return Err(HttpError::Request(error.without_url())),
            },
        }
    };
    if !response.status().is_success() {
        return Err(HttpError::Status(response.status()));
    }
    if response.content_length().is_some_and(|length| length > limit_bytes) {
        return Err(HttpError::TooLarge);
    }
    let file = tokio::fs::File::create(path).await.map_err(HttpError::Write)?;
    let mut file = BufWriter::with_capacity(WRITE_BUFFER_BYTES, file);
    let report = |bytes: u64| progress(format!("fetching {uri}: {} MiB", bytes / MIB));
    copy(&mut response, &mut file, limit_bytes, report).await?;
    file.flush().await.map_err(HttpError::Write)
}

async fn copy(
    response: &mut Response,
    file: &mut BufWriter<tokio::fs::File>,
    limit_bytes: u64,
    on_progress: impl Fn(u64),
) -> Result<(), HttpError> {
    let (mut bytes, mut pacer) = (0, bramble_storage::Pacer::default());
    loop {
        let chunk = response
            .chunk()
            .await
            .map_err(|source| HttpError::Transfer { bytes, source: source.without_url() })?;
        let Some(chunk) = chunk else { return Ok(()) };
        let before = bytes / MIB;
        bytes += chunk.len() as u64;
        if bytes > limit_bytes {
            return Err(HttpError::TooLarge);
        }
        file.write_all(&chunk).await.map_err(HttpError::Write)?;
        pacer.wrote(chunk.len(), file.get_ref().sync_data()).await.map_err(HttpError::Write)?;
        if bytes / MIB > before {
            on_progress(bytes);
        }
    }
}
