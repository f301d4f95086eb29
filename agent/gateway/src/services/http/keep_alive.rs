//! HTTP/1 client connections that release their buffers while they are idle.

use super::body::ResponseBody;
use super::client_stream::{Activity, ClientStream, IDLE_AFTER, IDLE_TIMEOUT};
use super::upload::BodyConsumed;
use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1::{Builder, Parts};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink};
use tokio::time::{sleep, timeout};

/// How long the rest of a refused request body is discarded. Closing the connection with unread
/// data resets it, and a client that is still sending would never read the response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);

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
    let service = service_fn(|request: Request<Incoming>| {
        let guard = RequestGuard::begin(&activity, !request.body().is_end_stream());
        // A future that is created outside would be stored twice, and hyper copies this one.
        let respond = &respond;
        async move { Ok::<_, Infallible>(guard.attach(respond(request).await)) }
    });
    let stream = ClientStream::new(stream, prefix, activity.clone());
    let mut connection = builder.serve_connection(TokioIo::new(stream), service).with_upgrades();
    let is_closed = loop {
        let before = activity.started.load(Relaxed);
        tokio::select! {
            result = &mut connection => {
                // Connection errors are ignored because both peers detect them.
                if result.is_err() || !activity.has_unread_body.load(Relaxed) {
                    return None;
                }
                break true;
            }
            () = sleep(IDLE_AFTER) => {}
        }
        if activity.is_idle_since(before) {
            break false;
        }
    };
    let Parts { io, read_buf, .. } = connection.into_parts()?;
    // Copy the bytes: a slice would pin the whole buffer.
    let (mut stream, unread) = io.into_inner().into_inner(&read_buf);
    if is_closed {
        let _ = timeout(LINGER_TIMEOUT, copy(&mut stream, &mut sink())).await;
        return None;
    }
    Some((stream, unread))
}

/// Marks a request as in flight until the guard is dropped.
struct RequestGuard(Arc<Activity>);

impl RequestGuard {
    fn begin(activity: &Arc<Activity>, has_body: bool) -> RequestGuard {
        activity.started.fetch_add(1, Relaxed);
        activity.has_unread_body.store(has_body, Relaxed);
        RequestGuard(activity.clone())
    }

    /// Moves the guard into the response, and decides whether another request can follow it.
    fn attach(self, mut response: Response<ResponseBody>) -> Response<GuardedBody> {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.0.is_upgraded.store(true, Relaxed);
            self.0.has_unread_body.store(false, Relaxed);
        } else if self.0.has_unread_body.load(Relaxed) {
            if response.extensions().get::<BodyConsumed>().is_some() {
                self.0.has_unread_body.store(false, Relaxed);
            } else {
                // The rest of the body must never be taken for the next request.
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
        }
        response.map(|body| GuardedBody { body, _guard: self })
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
