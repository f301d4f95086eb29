//! Bridges an async stream to a worker that reads it on a blocking thread.
//!
//! Two bounded channels carry bytes to the worker and progress lines back. If the async task is
//! dropped before the stream is complete, the worker gets an error instead of EOF.

use super::{ImageError, Progress};
use bytes::{Buf, Bytes, BytesMut};
use std::io::{self, Read};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;

/// Maximum chunk size in bytes.
const CHUNK_BYTES: usize = 64 * 1024;
/// Maximum number of chunks queued for the worker.
const CHUNKS_MAX: usize = 16;
/// Maximum number of queued progress lines. The worker blocks when the queue is full.
const PROGRESS_LINES_MAX: usize = 64;

enum Chunk {
    Bytes(Bytes),
    /// Marks the end of the stream. If the channel closes without it, the connection was lost.
    End,
    Failed(io::Error),
}

/// The blocking read side of the stream.
pub(super) struct Feed {
    receiver: mpsc::Receiver<Chunk>,
    current: Bytes,
    ended: bool,
}

/// Sends progress lines from a blocking thread.
pub(super) struct ProgressSender(mpsc::Sender<String>);

impl ProgressSender {
    pub(super) fn send(&self, line: String) {
        // The work continues even if nobody reads its progress anymore.
        let _ = self.0.blocking_send(line);
    }
}

impl Read for Feed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() && !self.ended {
            match self.receiver.blocking_recv() {
                Some(Chunk::Bytes(bytes)) => self.current = bytes,
                Some(Chunk::End) => self.ended = true,
                Some(Chunk::Failed(error)) => return Err(error),
                None => {
                    let text = "the sender disconnected before the end of the stream";
                    return Err(io::Error::new(io::ErrorKind::ConnectionAborted, text));
                }
            }
        }
        let count = self.current.len().min(buffer.len());
        self.current.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// Runs `work` on a blocking thread, feeds it the bytes from `reader` and forwards its progress.
pub(super) async fn run_blocking<T: Send + 'static>(
    reader: impl AsyncRead,
    progress: Progress<'_>,
    work: impl FnOnce(Feed, ProgressSender) -> Result<T, ImageError> + Send + 'static,
) -> Result<T, ImageError> {
    let (chunks, received) = mpsc::channel(CHUNKS_MAX);
    let (progress_sender, mut lines) = mpsc::channel(PROGRESS_LINES_MAX);
    let feed = Feed { receiver: received, current: Bytes::new(), ended: false };
    let mut job = tokio::task::spawn_blocking(move || work(feed, ProgressSender(progress_sender)));
    let feeding = pump(reader, chunks);
    tokio::pin!(feeding);
    let mut fed = false;
    loop {
        tokio::select! {
            () = &mut feeding, if !fed => fed = true,
            Some(line) = lines.recv() => progress(line),
            done = &mut job => {
                while let Ok(line) = lines.try_recv() {
                    progress(line);
                }
                return done.map_err(|_| ImageError::Stopped)?;
            }
        }
    }
}

/// Sends the stream to the worker in chunks. Returns early if the worker finishes, since it may not
/// need the whole stream.
async fn pump(reader: impl AsyncRead, chunks: mpsc::Sender<Chunk>) {
    tokio::pin!(reader);
    loop {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        let chunk = match reader.read_buf(&mut buffer).await {
            Ok(0) => Chunk::End,
            Ok(_) => Chunk::Bytes(buffer.freeze()),
            Err(error) => Chunk::Failed(error),
        };
        let last = !matches!(chunk, Chunk::Bytes(_));
        if chunks.send(chunk).await.is_err() || last {
            return;
        }
    }
}
