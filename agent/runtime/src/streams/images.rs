//! Serves the streams that load an image from an archive, and that save one as an archive.

use super::StreamError;
use crate::images::{Images, Naming};
use bramble_net::{end_data, write_data, write_frame};
use bramble_protocol::message::LoadProgress;
use bramble_protocol::volume::{CHUNK_BYTES_MAX, VolumeOutcome};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

/// Interval between reports of the bytes read.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of queued progress lines. Further lines are dropped, but the final result is not.
const PROGRESS_LINES_MAX: usize = 64;

pub(super) async fn load(
    images: &Images,
    receive: impl AsyncRead,
    naming: &Naming,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), StreamError> {
    let (notes, mut lines) = mpsc::channel(PROGRESS_LINES_MAX);
    let progress = move |line| {
        let _ = notes.try_send(line);
    };
    let (reader, bytes_read) = CountingReader::new(receive);
    let loading = images.load(reader, naming, &progress);
    tokio::pin!(loading);
    let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reported = 0;
    let final_frame = loop {
        tokio::select! {
            loaded = &mut loading => break match loaded {
                Ok(images) => LoadProgress::Done(images),
                Err(error) => LoadProgress::Failed(error.reason()),
            },
            Some(line) = lines.recv() => write_frame(send, &LoadProgress::Note(line)).await?,
            _ = ticks.tick() => {
                let total_read = bytes_read.load(Ordering::Relaxed);
                if total_read != reported {
                    reported = total_read;
                    write_frame(send, &LoadProgress::Read(total_read)).await?;
                }
            }
        }
    };
    while let Ok(line) = lines.try_recv() {
        write_frame(send, &LoadProgress::Note(line)).await?;
    }
    write_frame(send, &LoadProgress::Read(bytes_read.load(Ordering::Relaxed))).await?;
    Ok(write_frame(send, &final_frame).await?)
}

/// Passes what a blocking thread writes to an async task.
struct ChannelWriter(mpsc::Sender<Vec<u8>>);

impl std::io::Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.blocking_send(bytes.to_vec()).map(|()| bytes.len()).map_err(std::io::Error::other)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

pub(super) async fn save(
    images: &Images,
    reference: &str,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), StreamError> {
    let (sender, mut chunks) = mpsc::channel(1);
    let saving = images
        .save(reference, std::io::BufWriter::with_capacity(CHUNK_BYTES_MAX, ChannelWriter(sender)));
    let writer = &mut *send;
    let sending = async move {
        while let Some(chunk) = chunks.recv().await {
            write_data(writer, &chunk).await?;
        }
        end_data(writer).await
    };
    let (saved, sent) = tokio::join!(saving, sending);
    sent.map_err(bramble_net::FrameError::Write)?;
    let outcome: VolumeOutcome = saved.map(|()| None).map_err(|error| error.to_string());
    Ok(write_frame(send, &outcome).await?)
}

/// Counts the bytes that are read through it.
pub(super) struct CountingReader<R> {
    inner: Pin<Box<R>>,
    read: Arc<AtomicU64>,
}

impl<R> CountingReader<R> {
    pub(super) fn new(inner: R) -> (Self, Arc<AtomicU64>) {
        let bytes_read = Arc::new(AtomicU64::new(0));
        (CountingReader { inner: Box::pin(inner), read: Arc::clone(&bytes_read) }, bytes_read)
    }
}

impl<R: AsyncRead> AsyncRead for CountingReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.inner.as_mut().poll_read(cx, buffer))?;
        let count = buffer.filled().len() - before;
        self.read.fetch_add(count as u64, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::ImagesConfig;
    use bramble_net::read_frame;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn an_invalid_archive_is_reported_in_the_last_frame() {
        let directory = tempfile::tempdir().unwrap();
        let images = Images::open(directory.path(), ImagesConfig::default()).unwrap();
        let (mut archive, receive) = tokio::io::duplex(1024);
        let (mut send, mut frames) = tokio::io::duplex(64 * 1024);
        let loading = async {
            load(&images, receive, &Naming::default(), &mut send).await.unwrap();
            drop(send);
        };
        let sending = async {
            // The load may stop reading early.
            let _ = archive.write_all(&[7; 4096]).await;
            drop(archive);
        };
        tokio::join!(loading, sending);
        let mut last = None;
        while let Some(frame) = read_frame::<LoadProgress>(&mut frames).await.unwrap() {
            last = Some(frame);
        }
        assert!(matches!(last, Some(LoadProgress::Failed(_))), "{last:?}");
        assert!(images.list().is_empty());
    }
}
