//! The halves of a stream between a master and an agent: a QUIC stream, or a pipe if both are in one process.

use bytes::{Bytes, BytesMut};
use futures_util::future::Either;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::watch;

/// The capacity of a pipe, which equals the window of a QUIC stream.
const PIPE_BYTES: usize = 256 * 1024;

/// Both halves of one side.
pub type Stream = (SendStream, RecvStream);

/// Dropping it finishes the stream.
#[derive(Debug)]
pub struct SendStream(Sending);

#[derive(Debug)]
enum Sending {
    Quic(quinn::SendStream),
    /// The reader holds the only receiver of `is_complete`.
    Pipe {
        pipe: Option<DuplexStream>,
        is_complete: watch::Sender<bool>,
    },
}

/// Dropping it makes the sender's further writes fail.
#[derive(Debug)]
pub struct RecvStream(Receiving);

#[derive(Debug)]
enum Receiving {
    Quic(quinn::RecvStream),
    /// `None` once it is stopped.
    Pipe(Option<(DuplexStream, watch::Receiver<bool>)>),
}

/// Returns the client's and the server's side of a stream within this process. A server that drops its side
/// without finishing it was interrupted, so the client gets an error, as from a closed connection.
pub(crate) fn local_stream() -> (Stream, Stream) {
    let direction = |finishes_on_drop| {
        let (writer, reader) = tokio::io::duplex(PIPE_BYTES);
        let (is_complete, end) = watch::channel(finishes_on_drop);
        let send = SendStream(Sending::Pipe { pipe: Some(writer), is_complete });
        (send, RecvStream(Receiving::Pipe(Some((reader, end)))))
    };
    let ((requests, from_client), (responses, from_server)) = (direction(true), direction(false));
    ((requests, from_server), (responses, from_client))
}

pub fn quic_stream((send, receive): (quinn::SendStream, quinn::RecvStream)) -> Stream {
    (SendStream(Sending::Quic(send)), RecvStream(Receiving::Quic(receive)))
}

impl SendStream {
    /// Ends the stream after the data that was written. Does nothing if it has ended.
    pub fn finish(&mut self) {
        match &mut self.0 {
            Sending::Quic(send) => _ = send.finish(),
            Sending::Pipe { .. } => self.close_pipe(true),
        }
    }

    /// Ends the stream so that the reader gets an error.
    pub fn reset(&mut self, code: u32) {
        match &mut self.0 {
            Sending::Quic(send) => _ = send.reset(code.into()),
            Sending::Pipe { .. } => self.close_pipe(false),
        }
    }

    fn close_pipe(&mut self, complete: bool) {
        if let Sending::Pipe { pipe: pipe @ Some(_), is_complete } = &mut self.0 {
            is_complete.send_replace(complete);
            *pipe = None;
        }
    }

    /// Returns when the reader has gone.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let reader = match &self.0 {
            Sending::Quic(send) => Either::Left(send.stopped()),
            Sending::Pipe { is_complete, .. } => Either::Right(is_complete.clone()),
        };
        async move {
            match reader {
                Either::Left(stopped) => drop(stopped.await),
                Either::Right(is_complete) => is_complete.closed().await,
            }
        }
    }
}

impl AsyncWrite for SendStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Sending::Quic(send) => AsyncWrite::poll_write(Pin::new(send), cx, bytes),
            Sending::Pipe { pipe: Some(pipe), .. } => Pin::new(pipe).poll_write(cx, bytes),
            Sending::Pipe { pipe: None, .. } => {
                Poll::Ready(Err(io::ErrorKind::NotConnected.into()))
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}

impl RecvStream {
    /// Makes the sender's further writes fail.
    pub fn stop(&mut self, code: u32) {
        match &mut self.0 {
            Receiving::Quic(receive) => _ = receive.stop(code.into()),
            Receiving::Pipe(pipe) => *pipe = None,
        }
    }

    /// Returns the next bytes, or `None` at the end. It is cancel safe.
    ///
    /// # Errors
    /// The stream was reset, or its connection was lost.
    pub async fn read_chunk(&mut self, bytes_max: usize) -> io::Result<Option<Bytes>> {
        if let Receiving::Quic(receive) = &mut self.0 {
            return Ok(receive.read_chunk(bytes_max, true).await?.map(|chunk| chunk.bytes));
        }
        let mut chunk = BytesMut::with_capacity(bytes_max);
        Ok((self.read_buf(&mut chunk).await? > 0).then(|| chunk.freeze()))
    }
}

impl AsyncRead for RecvStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Receiving::Quic(receive) => AsyncRead::poll_read(Pin::new(receive), cx, buffer),
            Receiving::Pipe(None) => Poll::Ready(Ok(())),
            Receiving::Pipe(Some((pipe, is_complete))) => {
                let room = buffer.remaining();
                ready!(Pin::new(pipe).poll_read(cx, buffer))?;
                let has_ended = room > 0 && buffer.remaining() == room;
                if has_ended && !*is_complete.borrow() {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                Poll::Ready(Ok(()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn only_an_interrupted_pipe_ends_with_an_error() {
        type End = fn(&mut SendStream);
        let cases: [(bool, End, bool); 6] = [
            (true, SendStream::finish, true),
            (true, |send| send.reset(1), false),
            (true, |_| {}, true),
            (false, SendStream::finish, true),
            (false, |send| send.reset(1), false),
            (false, |_| {}, false),
        ];
        for (number, (from_client, end, is_complete)) in cases.into_iter().enumerate() {
            let (client, server) = local_stream();
            let (mut send, mut receive) =
                if from_client { (client.0, server.1) } else { (server.0, client.1) };
            send.write_all(b"data").await.unwrap();
            end(&mut send);
            drop(send);
            assert_eq!(receive.read_chunk(64).await.unwrap().unwrap(), "data");
            assert_eq!(receive.read_chunk(64).await.ok(), is_complete.then_some(None), "{number}");
        }
    }

    #[tokio::test]
    async fn a_stopped_pipe_tells_its_sender() {
        let ((_requests, mut responses), (mut send, _from_client)) = local_stream();
        assert_eq!(send.stopped().now_or_never(), None);
        responses.stop(0);
        send.stopped().await;
        assert!(send.write_all(b"data").await.is_err());
    }
}
