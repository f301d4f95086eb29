//! The stream of an HTTP/1 client, as hyper reads and writes it.

use super::request_line::RequestLine;
use super::small_writes;
use bytes::{Buf, Bytes};
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// Time without a request after which a connection is considered idle.
pub(super) const IDLE_AFTER: Duration = Duration::from_millis(500);
/// How long a connection may be idle before it is closed.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Tracks the activity on a connection.
#[derive(Default)]
pub(super) struct Activity {
    /// Number of requests received so far.
    pub started: AtomicUsize,
    /// Number of requests whose response is complete.
    pub completed: AtomicUsize,
    /// Whether the last request has a body that may not have been read completely.
    pub has_unread_body: AtomicBool,
    /// Whether the connection has switched to another protocol.
    pub is_upgraded: AtomicBool,
    /// Whether a write is pending.
    blocked: AtomicBool,
}

impl Activity {
    fn is_responding(&self) -> bool {
        self.started.load(Relaxed) != self.completed.load(Relaxed)
    }

    /// Returns whether the next bytes from the client belong to the head of a request.
    fn expects_request(&self) -> bool {
        !self.is_responding()
            && !self.has_unread_body.load(Relaxed)
            && !self.is_upgraded.load(Relaxed)
    }

    /// Returns whether all requests are complete and the request count is still `before`.
    pub fn is_idle_since(&self, before: usize) -> bool {
        let started = self.started.load(Relaxed);
        started > 0 && started == before && self.expects_request() && !self.blocked.load(Relaxed)
    }
}

/// The state of the client's sending side since its last byte.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sending {
    Unchecked,
    Open,
    HalfClosed,
}

/// A client's stream that replays bytes that were already read, encodes request targets and detects
/// a client that has disconnected.
pub(super) struct ClientStream<S> {
    stream: S,
    /// Bytes that were read from the stream but not yet returned.
    unread: Bytes,
    /// Bytes whose request target is already encoded. They precede `unread`.
    encoded: Bytes,
    /// The position in the request line, and the number of requests before that line.
    line: (RequestLine, usize),
    sending: Sending,
    /// The time of the last read, or of the last write to a half-closed client.
    last_active: Instant,
    activity: Arc<Activity>,
}

impl<S: AsyncRead + Unpin> ClientStream<S> {
    /// `unread` holds bytes that were already read from `stream`.
    pub fn new(stream: S, unread: Bytes, activity: Arc<Activity>) -> Self {
        let (encoded, line) = Default::default();
        let (sending, last_active) = (Sending::Unchecked, Instant::now());
        Self { stream, unread, encoded, line, sending, last_active, activity }
    }

    /// Returns the stream, and a copy of `buffered` followed by the bytes not yet returned.
    pub fn into_inner(self, buffered: &[u8]) -> (S, Bytes) {
        (self.stream, [buffered, &self.encoded, &self.unread].concat().into())
    }

    /// Fails if the client has given up on its request.
    ///
    /// A half-close and a disconnect look the same. A client that half-closes does so right after
    /// its request, so an EOF counts as a disconnect only if an earlier check found none.
    fn check_client(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if !self.activity.is_responding() {
            let is_stalled = self.activity.has_unread_body.load(Relaxed)
                && self.last_active.elapsed() > IDLE_TIMEOUT;
            return if is_stalled { Err(ErrorKind::TimedOut.into()) } else { Ok(()) };
        }
        let quiet = self.last_active.elapsed();
        if quiet < IDLE_AFTER || !self.unread.is_empty() {
            return Ok(());
        }
        if self.sending == Sending::HalfClosed {
            // Only a write reveals whether the client is still there.
            return if quiet > IDLE_TIMEOUT { Err(ErrorKind::TimedOut.into()) } else { Ok(()) };
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
            Poll::Pending => self.sending = Sending::Open,
            // TLS reports an EOF without close_notify as an error.
            Poll::Ready(Err(error)) if error.kind() != ErrorKind::UnexpectedEof => {
                return Err(error);
            }
            Poll::Ready(_) if !buffer.filled().is_empty() => {
                self.unread = Bytes::copy_from_slice(buffer.filled());
                // hyper may be waiting for this byte.
                context.waker().wake_by_ref();
            }
            Poll::Ready(_) if self.sending == Sending::Open => {
                return Err(ErrorKind::ConnectionAborted.into());
            }
            Poll::Ready(_) => {
                (self.sending, self.last_active) = (Sending::HalfClosed, Instant::now())
            }
        }
        Ok(())
    }

    /// Encodes the request target in the bytes of `buffer` from `start` on.
    fn encode_target(&mut self, buffer: &mut ReadBuf<'_>, start: usize) {
        let requests = self.activity.started.load(Relaxed);
        if self.line.1 != requests {
            self.line = (RequestLine::default(), requests);
        }
        if let Some(encoded) = self.line.0.encode(&buffer.filled()[start..]) {
            self.encoded = encoded.into();
            buffer.set_filled(start);
            replay(&mut self.encoded, buffer);
        }
    }

    /// Records whether the write is pending.
    fn track_write<T>(&mut self, written: Poll<T>) -> Poll<T> {
        self.activity.blocked.store(written.is_pending(), Relaxed);
        if self.sending == Sending::HalfClosed {
            self.last_active = Instant::now();
        }
        written
    }
}

fn replay(bytes: &mut Bytes, buffer: &mut ReadBuf<'_>) {
    let count = bytes.len().min(buffer.remaining());
    buffer.put_slice(&bytes[..count]);
    bytes.advance(count);
}

impl<S: AsyncRead + Unpin> AsyncRead for ClientStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.encoded.is_empty() {
            replay(&mut self.encoded, buffer);
            return Poll::Ready(Ok(()));
        }
        let start = buffer.filled().len();
        if self.unread.is_empty() {
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        } else {
            replay(&mut self.unread, buffer);
        }
        (self.sending, self.last_active) = (Sending::Unchecked, Instant::now());
        if self.activity.expects_request() {
            self.encode_target(buffer, start);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.track_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = small_writes::poll_write(&mut self.stream, context, parts);
        self.track_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// hyper flushes whenever the connection is polled, but does not read while it responds to a
    /// client that may half-close. The client is therefore checked here.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.activity.blocked.store(flushed.is_pending(), Relaxed);
        ready!(flushed)?;
        Poll::Ready(self.check_client(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
