//! A TCP connection to a task, on which an early response survives a failed write.
//!
//! A task that refuses an upload responds and closes the connection, which resets it. hyper would
//! report the write error and discard the response that has already arrived.

use super::small_writes;
use socket2::SockRef;
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a task may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of unsent bytes in the kernel. By default it buffers megabytes, and a task that
/// reads them slowly would seem to make no progress.
const UNSENT_BYTES_MAX: u32 = 256 * 1024;
/// The most that one read returns. A stalled response holds about four reads, and hyper doubles its buffer
/// whenever a read fills it, so this stays just below a power of two.
const READ_BYTES_MAX: usize = 32 * 1024 - 1;

/// Discards writes after a reset until everything that the task sent has been read.
pub(super) struct TaskStream {
    stream: TcpStream,
    is_read_closed: bool,
}

impl TaskStream {
    pub async fn connect(server: SocketAddr) -> io::Result<TaskStream> {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(server)).await??;
        stream.set_nodelay(true)?;
        // The connection also works without the limit.
        let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
        Ok(TaskStream { stream, is_read_closed: false })
    }

    fn hides(&self, written: &io::Result<usize>) -> bool {
        let is_reset = |kind| matches!(kind, ErrorKind::BrokenPipe | ErrorKind::ConnectionReset);
        !self.is_read_closed && written.as_ref().is_err_and(|error| is_reset(error.kind()))
    }
}

impl AsyncRead for TaskStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.remaining();
        let mut limited = (&mut self.stream).take(READ_BYTES_MAX as u64);
        let read = ready!(Pin::new(&mut limited).poll_read(context, buffer));
        self.is_read_closed |= before > 0 && buffer.remaining() == before;
        Poll::Ready(read)
    }
}

impl AsyncWrite for TaskStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        Poll::Ready(if self.hides(&written) { Ok(bytes.len()) } else { written })
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(small_writes::poll_write(&mut self.stream, context, parts));
        let total = || parts.iter().map(|part| part.len()).sum();
        Poll::Ready(if self.hides(&written) { Ok(total()) } else { written })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
