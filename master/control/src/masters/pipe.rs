//! Combines both halves of a QUIC stream into one connection.

use quinn::{RecvStream, SendStream, VarInt};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// QUIC error code for a stream that was dropped before it finished.
const RESET_CODE: VarInt = VarInt::from_u32(1);

/// A bidirectional QUIC stream that is reset if dropped before shutdown, so that the peer gets an
/// error. By default, quinn would finish the stream as if it were complete.
pub(super) struct QuicPipe {
    send: SendStream,
    receive: RecvStream,
    shut_down: bool,
}

impl QuicPipe {
    pub(super) fn new(send: SendStream, receive: RecvStream) -> Self {
        Self { send, receive, shut_down: false }
    }
}

impl AsyncRead for QuicPipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.receive), cx, buffer)
    }
}

impl AsyncWrite for QuicPipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.send), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shut_down = true;
        AsyncWrite::poll_shutdown(Pin::new(&mut self.send), cx)
    }
}

impl Drop for QuicPipe {
    fn drop(&mut self) {
        if !self.shut_down {
            // This fails only if the stream has already ended.
            let _ = self.send.reset(RESET_CODE);
        }
    }
}
