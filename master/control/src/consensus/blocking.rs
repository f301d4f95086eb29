//! Runs blocking file I/O off the async runtime's threads.
//!
//! The simulation has a single thread and a virtual clock, so it runs the I/O inline.

#[cfg(not(feature = "simulation"))]
pub(super) use tokio::fs::File as SnapshotFile;

#[cfg(feature = "simulation")]
pub(super) use in_place::SnapshotFile;

use tokio::task::JoinError;

/// Runs `work` on the blocking thread pool.
///
/// # Errors
/// `work` panicked.
pub(super) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "simulation")]
    if super::simulated::is_active() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}

#[cfg(feature = "simulation")]
mod in_place {
    use std::io::{self, Read, Seek, SeekFrom, Write};
    use std::path::Path;
    use std::pin::Pin;
    use std::task::{Context, Poll};
    use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};

    /// A tokio file or, in a simulation, a file that is read and written on the calling thread.
    pub enum SnapshotFile {
        Real(tokio::fs::File),
        InPlace { file: std::fs::File, at: u64 },
    }

    impl SnapshotFile {
        pub fn from_std(file: std::fs::File) -> Self {
            if super::super::simulated::is_active() {
                SnapshotFile::InPlace { file, at: 0 }
            } else {
                SnapshotFile::Real(tokio::fs::File::from_std(file))
            }
        }

        pub async fn open(path: impl AsRef<Path>) -> io::Result<Self> {
            if super::super::simulated::is_active() {
                std::fs::File::open(path).map(Self::from_std)
            } else {
                tokio::fs::File::open(path).await.map(SnapshotFile::Real)
            }
        }
    }

    impl AsyncRead for SnapshotFile {
        fn poll_read(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            match &mut *self {
                SnapshotFile::Real(file) => Pin::new(file).poll_read(cx, buf),
                SnapshotFile::InPlace { file, .. } => {
                    let count = file.read(buf.initialize_unfilled())?;
                    buf.advance(count);
                    Poll::Ready(Ok(()))
                }
            }
        }
    }

    impl AsyncWrite for SnapshotFile {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buf: &[u8],
        ) -> Poll<io::Result<usize>> {
            match &mut *self {
                SnapshotFile::Real(file) => Pin::new(file).poll_write(cx, buf),
                SnapshotFile::InPlace { file, .. } => Poll::Ready(file.write(buf)),
            }
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            match &mut *self {
                SnapshotFile::Real(file) => Pin::new(file).poll_flush(cx),
                SnapshotFile::InPlace { .. } => Poll::Ready(Ok(())),
            }
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            match &mut *self {
                SnapshotFile::Real(file) => Pin::new(file).poll_shutdown(cx),
                SnapshotFile::InPlace { .. } => Poll::Ready(Ok(())),
            }
        }
    }

    impl AsyncSeek for SnapshotFile {
        fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
            match &mut *self {
                SnapshotFile::Real(file) => Pin::new(file).start_seek(position),
                SnapshotFile::InPlace { file, at } => file.seek(position).map(|now| *at = now),
            }
        }

        fn poll_complete(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
            match &mut *self {
                SnapshotFile::Real(file) => Pin::new(file).poll_complete(cx),
                SnapshotFile::InPlace { at, .. } => Poll::Ready(Ok(*at)),
            }
        }
    }
}
