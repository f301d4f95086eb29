//! HTTP/1 client connections that release their buffers while they are idle.

use super::body::ResponseBody;
use bytes::{Buf, Bytes};
use http::{Request, Response};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1::{Builder, Parts};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{sleep, timeout};

/// Time without a request after which a connection is considered idle.
const IDLE_AFTER: Duration = Duration::from_millis(500);
/// How long a connection may be idle before it is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves requests until the connection closes. The `serve_active` callback serves each period of
/// activity and returns when the connection becomes idle.
///
/// All per-request state is in a separate allocation, which is freed while the connection is idle.
pub(super) async fn serve<S, F>(mut stream: S, serve_active: impl Fn(S, Bytes) -> F)
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Option<(S, Bytes)>>,
{
    let mut prefix = Bytes::new();
    loop {
        let Some(idle_connection) = Box::pin(serve_active(stream, prefix)).await else { return };
        (stream, prefix) = idle_connection;
        if !prefix.is_empty() {
            // The next request has started, so the header timeout applies from now on.
            continue;
        }
        let mut byte = [0; 1];
        let Ok(Ok(1)) = timeout(IDLE_TIMEOUT, stream.read(&mut byte)).await else {
            // With TLS, this sends close_notify to the client.
            let _ = stream.shutdown().await;
            return;
        };
        prefix = Bytes::copy_from_slice(&byte);
    }
}

/// Serves the requests of a connection until it is idle. `prefix` holds bytes that were already
/// read. Returns the stream and any partial request, or `None` if the connection closed.
pub(super) async fn serve_until_idle<S, F>(
    stream: S,
    prefix: Bytes,
    builder: &Builder,
    respond: impl Fn(Request<Incoming>) -> F,
) -> Option<(S, Bytes)>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    F: Future<Output = Response<ResponseBody>>,
{
    let activity = Arc::new(Activity::default());
    let service = service_fn(|request| {
        let guard = RequestGuard::begin(&activity);
        let respond = respond(request);
        async move {
            Ok::<_, Infallible>(
                respond.await.map(|respond| GuardedBody { body: respond, _guard: guard }),
            )
        }
    });
    let stream = PrefixedStream { stream, prefix, activity: activity.clone() };
    let mut connection = builder.serve_connection(TokioIo::new(stream), service).with_upgrades();
    loop {
        let before = activity.started.load(Relaxed);
        tokio::select! {
            // Connection errors are ignored because both peers detect them.
            _ = &mut connection => return None,
            () = sleep(IDLE_AFTER) => {}
        }
        if activity.is_idle_since(before) {
            break;
        }
    }
    let Parts { io, read_buf, .. } = connection.into_parts()?;
    // Copy the bytes: a slice would pin the whole buffer.
    Some((io.into_inner().stream, Bytes::copy_from_slice(&read_buf)))
}

/// Tracks the activity on a connection.
#[derive(Default)]
struct Activity {
    /// Number of requests received so far.
    started: AtomicUsize,
    /// Number of requests whose response is complete.
    completed: AtomicUsize,
    /// Whether a write is pending.
    blocked: AtomicBool,
}

impl Activity {
    /// Returns whether all responses are complete and the request count is still `before`.
    fn is_idle_since(&self, before: usize) -> bool {
        let started = self.started.load(Relaxed);
        started > 0
            && started == before
            && started == self.completed.load(Relaxed)
            && !self.blocked.load(Relaxed)
    }
}

/// Marks a request as in flight until the guard is dropped.
struct RequestGuard(Arc<Activity>);

impl RequestGuard {
    fn begin(activity: &Arc<Activity>) -> RequestGuard {
        activity.started.fetch_add(1, Relaxed);
        RequestGuard(activity.clone())
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.completed.fetch_add(1, Relaxed);
    }
}

/// A response body that holds its request's guard until it is fully written.
struct GuardedBody {
    body: ResponseBody,
    _guard: RequestGuard,
}

impl Body for GuardedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A stream that first replays bytes that were already read.
struct PrefixedStream<S> {
    stream: S,
    prefix: Bytes,
    activity: Arc<Activity>,
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefixedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let count = self.prefix.len().min(buffer.remaining());
        buffer.put_slice(&self.prefix[..count]);
        self.prefix.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> PrefixedStream<S> {
    /// Records whether the write is pending.
    fn track_write<T>(&self, written: Poll<T>) -> Poll<T> {
        self.activity.blocked.store(written.is_pending(), Relaxed);
        Poll::Ready(ready!(written))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PrefixedStream<S> {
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
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.track_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.track_write(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
