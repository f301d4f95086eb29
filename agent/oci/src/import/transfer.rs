//! Fetches blobs from a peer: documents into memory, layers into partial files.
//!
//! Transfers are limited to the announced size, and reads time out. Network reads run on the async
//! runtime and disk writes on a blocking thread.

use super::{BlobSource, ImportError, Progress};
use crate::reference::ImageReference;
use crate::store::{AsyncSession, Blob, Partial, Session, Staged, StoreError};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// Timeout for each read. The peer link detects an unreachable node sooner.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Size of each chunk passed to the disk writer, and the number of chunks that may be queued.
const CHUNK_BYTES: usize = 64 * 1024;
const QUEUED_CHUNKS_MAX: usize = 8;
/// Minimum interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Counts the received bytes of an image, and reports them at intervals.
pub(super) struct ProgressMeter<'a> {
    name: &'a ImageReference,
    node: &'a str,
    total: u64,
    done: AtomicU64,
    last_report: Mutex<Option<Instant>>,
    progress: Progress<'a>,
}

impl<'a> ProgressMeter<'a> {
    pub(super) fn new(
        name: &'a ImageReference,
        node: &'a str,
        total: u64,
        progress: Progress<'a>,
    ) -> ProgressMeter<'a> {
        ProgressMeter {
            name,
            node,
            total,
            done: AtomicU64::new(0),
            last_report: Mutex::new(None),
            progress,
        }
    }

    /// Records newly received bytes.
    fn add(&self, bytes: u64) {
        let done = self.done.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        let mut last_report = self.last_report.lock();
        if last_report.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
            *last_report = Some(Instant::now());
            let (name, node) = (self.name, self.node);
            let fetched = amount(done.min(self.total), self.total);
            (self.progress)(format!("{name}: fetching image from {node}: {fetched}"));
        }
    }

    /// Records bytes that were already available locally.
    pub(super) fn skip(&self, bytes: u64) {
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }

    fn subtract(&self, bytes: u64) {
        self.done.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(super) fn note(&self, note: String) {
        (self.progress)(format!("{}: {note}", self.name));
    }
}

/// Formats progress as `3/12 MB`, or in kB if the total is small.
fn amount(done: u64, total: u64) -> String {
    match total {
        0..10_000_000 => format!("{}/{} kB", done / 1000, total.div_ceil(1000)),
        _ => format!("{}/{} MB", done / 1_000_000, total.div_ceil(1_000_000)),
    }
}

/// Fetches a layer's blob into its partial file and verifies it.
///
/// A blob with the wrong digest is removed. If the transfer was resumed, the corruption may have
/// come from an earlier peer, so the whole blob is requested once more.
pub(super) async fn fetch<S: BlobSource>(
    async_session: &AsyncSession,
    blob: &Blob,
    source: &S,
    meter: &ProgressMeter<'_>,
) -> Result<Staged, ImportError> {
    let digest = blob.digest.clone();
    let opening = async_session.run_blocking(move |session| {
        Ok::<_, ImportError>(Partial::open(session.store(), &digest)?)
    });
    let mut partial = opening.await?;
    loop {
        meter.skip(partial.size());
        if partial.size() < blob.size {
            partial = continue_from(async_session, partial, blob, source, meter).await?;
        }
        let digest = partial.digest();
        if digest == blob.digest {
            return Ok(partial.finish());
        }
        let resumed = partial.is_resumed();
        meter.subtract(partial.size());
        let restart = move |_: &Session| Ok::<_, ImportError>(partial.restart()?);
        partial = async_session.run_blocking(restart).await?;
        if !resumed {
            let (description, expected) = (format!("layer {}", blob.digest), blob.digest.clone());
            return Err(
                StoreError::DigestMismatch { what: description, expected, actual: digest }.into()
            );
        }
        tracing::info!(blob = %blob.digest, "resumed blob does not match its digest, restarting the transfer");
    }
}

/// Resumes the download at the end of the partial file. On error, the file is retained for the next
/// attempt.
async fn continue_from<S: BlobSource>(
    async_session: &AsyncSession,
    mut partial: Partial,
    blob: &Blob,
    source: &S,
    meter: &ProgressMeter<'_>,
) -> Result<Partial, ImportError> {
    let description = || format!("layer {}", blob.digest);
    let transfer_error = |source| ImportError::Transfer { what: description(), source };
    let remaining = blob.size - partial.size();
    let mut reader = source.open(&blob.digest, partial.size()).await.map_err(transfer_error)?;
    let (chunks, mut received) = mpsc::channel::<Bytes>(QUEUED_CHUNKS_MAX);
    let writing = async_session.run_blocking(move |session| {
        while let Some(chunk) = received.blocking_recv() {
            partial.write(&chunk, session.budget())?;
        }
        Ok::<_, ImportError>(partial)
    });
    let reading = async move {
        let mut remaining = remaining;
        while remaining > 0 {
            let chunk = next(&mut reader).await?;
            let chunk = chunk.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
            // Stop at the announced size, because an endless blob would fill the disk.
            let length = chunk.len().min(usize::try_from(remaining).unwrap_or(usize::MAX));
            remaining -= length as u64;
            meter.add(length as u64);
            if chunks.send(chunk.slice(..length)).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    // The reader owns the sender, so the writer stops when the reader does.
    let (write_result, read) = tokio::join!(writing, reading);
    let partial = write_result?;
    read.map_err(transfer_error)?;
    Ok(partial)
}

/// Reads a small blob into memory, but no more than its announced size.
pub(super) async fn read<S: BlobSource>(
    blob: &Blob,
    description: &str,
    source: &S,
) -> Result<Vec<u8>, ImportError> {
    let transfer_error = |source| ImportError::Transfer { what: description.to_owned(), source };
    let reader = source.open(&blob.digest, 0).await.map_err(transfer_error)?;
    let mut reader = reader.take(blob.size);
    let mut bytes = Vec::new();
    while let Some(chunk) = next(&mut reader).await.map_err(transfer_error)? {
        bytes.extend_from_slice(&chunk);
    }
    if (bytes.len() as u64) < blob.size {
        return Err(transfer_error(io::ErrorKind::UnexpectedEof.into()));
    }
    Ok(bytes)
}

async fn next(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Bytes>> {
    let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
    match timeout(READ_TIMEOUT, reader.read_buf(&mut buffer)).await {
        Ok(Ok(0)) => Ok(None),
        Ok(Ok(_)) => Ok(Some(buffer.freeze())),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_amounts_in_kb_or_mb() {
        let cases = [(0, 0, "0/0 kB"), (1500, 2001, "1/3 kB"), (3_400_000, 12_000_000, "3/12 MB")];
        for (done, total, expected) in cases {
            assert_eq!(amount(done, total), expected);
        }
    }
}
