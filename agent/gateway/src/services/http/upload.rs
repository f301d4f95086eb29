//! Request bodies: streamed from the client to a task, with their progress tracked.

use bytes::Bytes;
use http::{Request, StatusCode};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// How long a body is held back for `100 Continue`. Not every server sends that response.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UploadState {
    WaitingForTask,
    WaitingForClient,
    Complete,
    /// The client disconnected, or its body is malformed.
    Failed,
}

/// The progress of a request body, shared between the request and the connection to the task.
pub(super) struct Upload {
    progress: Mutex<Progress>,
    /// Notified when the task accepts or refuses a body that is held back.
    decided: Notify,
}

struct Progress {
    state: UploadState,
    last_moved: Instant,
    is_response_over: bool,
}

impl Upload {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    pub fn state(&self) -> UploadState {
        self.progress().state
    }

    /// Returns when a part of the body was last passed on.
    pub fn last_moved(&self) -> Instant {
        self.progress().last_moved
    }

    /// Records that the response is over. A body that is still held back is never sent.
    pub fn end_response(&self) {
        self.progress().is_response_over = true;
        self.decided.notify_one();
    }
}

/// The body of a request to a task; empty by default.
#[derive(Default)]
pub(super) struct RequestBody(Option<(Incoming, Arc<Upload>)>, Option<Hold>);

/// Completes when a body need no longer be held back.
type Hold = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

impl RequestBody {
    /// Wraps a client's body. With `expects_continue`, the body is not read until the task accepts
    /// it, so the client does not get its `100 Continue` before that either.
    pub fn new(body: Incoming, expects_continue: bool) -> RequestBody {
        if body.is_end_stream() {
            return RequestBody::default();
        }
        let (state, last_moved) = (UploadState::WaitingForTask, Instant::now());
        let progress = Mutex::new(Progress { state, last_moved, is_response_over: false });
        let upload = Arc::new(Upload { progress, decided: Notify::new() });
        let hold = expects_continue.then(|| -> Hold {
            let upload = upload.clone();
            Box::pin(async move { _ = timeout(CONTINUE_TIMEOUT, upload.decided.notified()).await })
        });
        RequestBody(Some((body, upload)), hold)
    }

    /// Returns the progress, or `None` if the body is empty.
    pub fn upload(&self) -> Option<Arc<Upload>> {
        self.0.as_ref().map(|(_, upload)| upload.clone())
    }

    /// Makes the task's `100 Continue` release the body of this request.
    pub fn release_on_continue(request: &mut Request<RequestBody>) {
        let RequestBody(Some((_, upload)), Some(_)) = request.body() else { return };
        let upload = upload.clone();
        hyper::ext::on_informational(request, move |response| {
            if response.status() == StatusCode::CONTINUE {
                upload.decided.notify_one();
            }
        });
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let RequestBody(Some((body, upload)), hold) = self.get_mut() else {
            return Poll::Ready(None);
        };
        if let Some(waiting) = hold {
            ready!(waiting.as_mut().poll(context));
            *hold = None;
            let mut progress = upload.progress();
            if progress.is_response_over {
                // The error closes the connection, on which the task may still expect the body.
                return Poll::Ready(Some(Err(io::ErrorKind::ConnectionAborted.into())));
            }
            progress.last_moved = Instant::now();
        }
        let polled = Pin::new(&mut *body).poll_frame(context);
        let mut progress = upload.progress();
        progress.state = match &polled {
            Poll::Pending => UploadState::WaitingForClient,
            Poll::Ready(Some(Err(_))) => UploadState::Failed,
            Poll::Ready(Some(Ok(frame))) if frame.is_data() && !body.is_end_stream() => {
                UploadState::WaitingForTask
            }
            Poll::Ready(_) => UploadState::Complete,
        };
        if polled.is_ready() {
            progress.last_moved = Instant::now();
        }
        polled.map_err(io::Error::other)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

/// A response extension: the request had a body, and all of it has been read from the client.
#[derive(Clone, Copy)]
pub(super) struct BodyConsumed;
