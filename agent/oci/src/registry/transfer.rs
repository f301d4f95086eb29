//! Registry downloads: documents are read into memory, layers into partial files.
//!
//! Retries are bounded, and an interrupted blob download resumes at its offset. Network reads run
//! on the async runtime and file writes on a blocking thread.

use super::Pull;
use super::client::read_body;
use super::connect::Patience;
use super::error::{PullError, root_cause};
use super::history::Purpose;
use crate::digest::Digest;
use crate::model::{
    DOCKER_LIST, DOCKER_MANIFEST, DOCUMENT_BYTES_MAX, Descriptor, OCI_INDEX, OCI_MANIFEST,
};
use crate::store::{Partial, Staged, StoreError};
use bytes::Bytes;
use reqwest::header::{ACCEPT, CONTENT_RANGE, HeaderMap, HeaderName, HeaderValue, RANGE};
use reqwest::{Method, Response, StatusCode};
use std::time::Duration;
use tokio::sync::mpsc;

const ACCEPTED: [&str; 4] = [OCI_MANIFEST, DOCKER_MANIFEST, OCI_INDEX, DOCKER_LIST];
/// Maximum `Retry-After` that a pull honours. If the delay is longer, the pull fails and reports
/// it.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// Retry delays for a document. They are short because nothing has been transferred yet and the
/// caller may have a cached image.
pub(super) const DOCUMENT_RETRY_DELAYS_MS: &[u64] = &[250, 500, 1_000];
/// Retry delays for a blob. They cover the minute that a router takes to restart.
const BLOB_RETRY_DELAYS_MS: &[u64] = &[500, 5_000, 10_000, 15_000, 20_000];
/// Shortens the retry delays in tests.
const RETRY_DELAY_DIVISOR: u64 = if cfg!(test) { 500 } else { 1 };
/// Maximum body chunks (about 16 KiB each) queued for writing.
const QUEUED_CHUNKS_MAX: usize = 32;

/// Counts attempts and waits between them.
struct Retries {
    delays: std::slice::Iter<'static, u64>,
    retry_after_max: Duration,
}

impl Retries {
    fn new(pull: &Pull, delays_ms: &'static [u64]) -> Self {
        let delays_ms = if pull.patience == Patience::Long { delays_ms } else { &[] };
        Self { delays: delays_ms.iter(), retry_after_max: RETRY_AFTER_MAX }
    }

    /// Waits before the next attempt. Returns the error if it is permanent or the retries are
    /// exhausted.
    async fn wait_or_fail(&mut self, error: PullError) -> Result<(), PullError> {
        let requested = error.retry_after().unwrap_or_default();
        if !error.is_transient() || requested > self.retry_after_max {
            return Err(error);
        }
        let Some(delay_ms) = self.delays.next() else { return Err(error) };
        let pause = Duration::from_millis(delay_ms / RETRY_DELAY_DIVISOR).max(requested);
        tracing::debug!(%error, ?pause, "retrying a registry request");
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

fn header(name: HeaderName, value: String) -> HeaderMap {
    HeaderValue::try_from(value).map(|value| (name, value)).into_iter().collect()
}

async fn request_manifest(
    pull: &Pull,
    method: Method,
    version: &str,
) -> Result<Response, PullError> {
    let accept = header(ACCEPT, ACCEPTED.join(", "));
    pull.client.send(method, &format!("manifests/{version}"), accept).await
}

fn announced_digest(response: &Response) -> Option<Digest> {
    response.headers().get("docker-content-digest")?.to_str().ok()?.parse().ok()
}

/// Fetches a manifest's digest with a HEAD request, which registries do not count as a pull.
/// Returns `None` if the registry does not report the digest.
pub(super) async fn head_digest(pull: &Pull, version: &str) -> Result<Option<Digest>, PullError> {
    // The caller has a cached image to fall back to, so it does not wait for a rate limit.
    let mut retries =
        Retries { retry_after_max: Duration::ZERO, ..Retries::new(pull, DOCUMENT_RETRY_DELAYS_MS) };
    loop {
        match request_manifest(pull, Method::HEAD, version).await {
            Ok(response) => return Ok(announced_digest(&response)),
            // Let the subsequent GET report the error, because its body explains the rejection.
            Err(error) if !error.is_transient() => return Ok(None),
            Err(error) => retries.wait_or_fail(error).await?,
        }
    }
}

/// Fetches a manifest or an index by tag or digest.
pub(super) async fn fetch_document(pull: &Pull, version: &str) -> Result<Vec<u8>, PullError> {
    let fetch = async || {
        let response = request_manifest(pull, Method::GET, version).await?;
        let expected_digest = announced_digest(&response);
        let body = read_body(response, DOCUMENT_BYTES_MAX).await;
        let body =
            body.map_err(|error| PullError::transport(error, pull.client.subject().clone()))?;
        let reference = pull.name.to_string();
        if body.len() as u64 > DOCUMENT_BYTES_MAX {
            return Err(PullError::TooLarge { what: "the manifest", reference });
        }
        if expected_digest.is_some_and(|digest| digest != Digest::of(&body)) {
            let registry = pull.name.registry().into();
            return Err(PullError::ManifestDigest { reference, registry });
        }
        Ok(body)
    };
    let mut retries = Retries::new(pull, DOCUMENT_RETRY_DELAYS_MS);
    loop {
        match fetch().await {
            Ok(body) => return Ok(body),
            Err(error) => retries.wait_or_fail(error).await?,
        }
    }
}

pub(super) async fn fetch_config(
    pull: &Pull,
    descriptor: &Descriptor,
) -> Result<Vec<u8>, PullError> {
    let fetch = async || {
        let body = read_body(open(pull, descriptor, 0).await?, descriptor.size).await;
        body.map_err(|error| PullError::transport(error, pull.client.subject().clone()))
    };
    let mut retries = Retries::new(
        pull,
        match pull.purpose {
            // A user waits for the result, and would get a timeout instead of the cause.
            Purpose::Lookup => DOCUMENT_RETRY_DELAYS_MS,
            Purpose::Pull => BLOB_RETRY_DELAYS_MS,
        },
    );
    let body = loop {
        match fetch().await {
            Ok(body) => break body,
            Err(error) => retries.wait_or_fail(error).await?,
        }
    };
    let (expected, actual) = (descriptor.digest.clone(), Digest::of(&body));
    if actual != expected {
        let what = format!("configuration of {}", pull.name);
        return Err(StoreError::DigestMismatch { what, expected, actual }.into());
    }
    Ok(body)
}

/// Downloads the rest of a layer, and verifies it against its descriptor.
pub(super) async fn fetch_blob(
    pull: &Pull,
    mut partial: Partial,
    descriptor: &Descriptor,
    description: &str,
) -> Result<Staged, PullError> {
    let is_pieced;
    (partial, is_pieced) = download(pull, partial, descriptor, description, true).await?;
    // A power cut, another node or a faulty range may have left wrong bytes.
    if is_pieced && partial.digest() != descriptor.digest {
        let emptied = restart(pull, partial).await?;
        (partial, _) = download(pull, emptied, descriptor, description, false).await?;
    }
    let (staged, digest) = (partial.finish(), descriptor.digest.clone());
    let Err(error) = staged.check(description, &digest, Some(descriptor.size)) else {
        return Ok(staged);
    };
    pull.work(move |session| {
        session.store().discard_partial(&digest);
        Err(error.into())
    })
    .await
}

/// Also returns whether the content comes from more than one response. Without `resumes`, each attempt starts over.
async fn download(
    pull: &Pull,
    mut partial: Partial,
    descriptor: &Descriptor,
    description: &str,
    mut resumes: bool,
) -> Result<(Partial, bool), PullError> {
    let (mut retries, mut furthest) = (Retries::new(pull, BLOB_RETRY_DELAYS_MS), partial.size());
    let mut is_pieced = true;
    while partial.size() < descriptor.size {
        let offset = if resumes { partial.size() } else { 0 };
        let response = match open(pull, descriptor, offset).await {
            Ok(response) => response,
            Err(error) => {
                match retries.wait_or_fail(error).await {
                    // Ranges are optional, and registries refuse them with all kinds of statuses.
                    Err(error) if offset > 0 && error.is_rejection() => {
                        (resumes, retries) = (false, Retries::new(pull, BLOB_RETRY_DELAYS_MS));
                    }
                    waited => waited?,
                }
                continue;
            }
        };
        match first_byte(&response) {
            Some(0) if partial.size() > 0 => partial = restart(pull, partial).await?,
            Some(first) if first == offset => {}
            _ if offset > 0 => {
                resumes = false;
                continue;
            }
            _ => {}
        }
        let (before, is_range) = (partial.size(), response.status() == StatusCode::PARTIAL_CONTENT);
        is_pieced = before > 0;
        let result;
        (partial, result) = copy(pull, partial, response, descriptor, description).await?;
        match result {
            // A server may send less than the requested range.
            Ok(()) if is_range && resumes && partial.size() > before => {}
            Ok(()) => break,
            Err(PullError::Store(StoreError::SizeMismatch { .. })) if is_pieced => break,
            Err(error) => {
                // Only attempts without progress count.
                if partial.size() > furthest {
                    (retries, furthest) =
                        (Retries::new(pull, BLOB_RETRY_DELAYS_MS), partial.size());
                }
                retries.wait_or_fail(error).await?;
            }
        }
    }
    Ok((partial, is_pieced))
}

/// Returns the offset in the blob at which a response begins, if it is known (RFC 9110, section 15.3.7).
fn first_byte(response: &Response) -> Option<u64> {
    if response.status() != StatusCode::PARTIAL_CONTENT {
        return Some(0);
    }
    let range = response.headers().get(CONTENT_RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok()
}

async fn restart(pull: &Pull, partial: Partial) -> Result<Partial, PullError> {
    pull.work(move |_| Ok(partial.restart()?)).await
}

async fn open(pull: &Pull, blob: &Descriptor, offset: u64) -> Result<Response, PullError> {
    let range = match offset {
        0 => HeaderMap::new(),
        offset => header(RANGE, format!("bytes={offset}-")),
    };
    let mut result =
        pull.client.send(Method::GET, &format!("blobs/{}", blob.digest), range.clone()).await;
    if matches!(result, Err(PullError::NotFound { .. })) {
        for url in &blob.urls {
            result = pull.client.send_foreign(url, &range).await;
            if result.is_ok() {
                break;
            }
        }
    }
    result.map_err(|error| match error {
        PullError::NotFound { reference, registry, .. } => {
            PullError::BlobMissing { reference, registry, blob: blob.digest.to_string() }
        }
        error => error,
    })
}

/// Copies the response body to `writer`. The outer error is fatal. After an inner error, the writer
/// holds all data received so far.
async fn copy(
    pull: &Pull,
    mut writer: Partial,
    mut response: Response,
    blob: &Descriptor,
    description: &str,
) -> Result<(Partial, Result<(), PullError>), PullError> {
    let size = blob.size;
    let (chunks, mut received) = mpsc::channel::<Bytes>(QUEUED_CHUNKS_MAX);
    let mut bytes = writer.size();
    let writing = pull.work(move |session| {
        while let Some(chunk) = received.blocking_recv() {
            writer.write(&chunk, session.budget())?;
        }
        Ok(writer)
    });
    let reading = async move {
        let interrupted =
            |error| PullError::Transfer { what: description.into(), why: root_cause(error) };
        while let Some(chunk) = response.chunk().await.map_err(interrupted)? {
            bytes += chunk.len() as u64;
            if bytes > size {
                // Stop at the announced size, because an endless body would fill the disk.
                let description = description.to_owned();
                let error =
                    StoreError::SizeMismatch { what: description, expected: size, actual: bytes };
                return Err(error.into());
            }
            pull.downloaded.set(&blob.digest, bytes);
            if chunks.send(chunk).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    // The reader owns the sender, so the writer stops when the reader does.
    let (write_result, read_result) = tokio::join!(writing, reading);
    Ok((write_result?, read_result))
}
