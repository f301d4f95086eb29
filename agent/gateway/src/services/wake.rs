//! Scale from zero: the first request to an idle app triggers the start of an instance and waits
//! until the instance is running.

use super::relay::RoutingState;
use bramble_core::model::AppId;
use bramble_protocol::operations::{Operation, WakeApp};
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a client waits for an instance.
const WAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before the wake request for an app is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for a wake request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a running task may take to start listening, and the delay between connection attempts.
pub(super) const LISTEN_TIMEOUT: Duration = WAKE_TIMEOUT;
pub(super) const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(15);
/// The node's API socket in the run directory.
const API_SOCKET: &str = "bramble.sock";

/// Whether this caller should send the wake request for an app.
enum WakeAction {
    Send,
    Wait,
    Stopped,
}

/// Sends wake requests, deduplicated per app.
pub(super) struct Waker {
    socket: PathBuf,
    /// When the last wake request for each app was sent, and whether it was refused because the app
    /// is stopped.
    requested: Mutex<HashMap<AppId, (Instant, bool)>>,
    /// Incremented on every routing update.
    updates: watch::Sender<u64>,
}

impl Waker {
    pub fn new(run_dir: &Path) -> Self {
        let (requested, updates) = Default::default();
        Self { socket: run_dir.join(API_SOCKET), requested, updates }
    }

    /// Notifies waiting clients that the routing state has changed.
    pub fn notify(&self) {
        self.updates.send_modify(|number| *number += 1);
    }

    /// Sends wake requests for an app until `lookup` finds a running instance. Returns `None` on
    /// timeout, or if a user has stopped the app.
    pub async fn wake<T>(
        &self,
        app: &AppId,
        routing: impl Fn() -> Arc<RoutingState>,
        lookup: impl Fn(&RoutingState) -> Option<T>,
    ) -> Option<T> {
        let until = Instant::now() + WAKE_TIMEOUT;
        let mut updates = self.updates.subscribe();
        loop {
            updates.mark_unchanged();
            if let Some(found) = lookup(&routing()) {
                return Some(found);
            }
            match self.next_action(app) {
                WakeAction::Stopped => return None,
                _ if Instant::now() >= until => return None,
                WakeAction::Send => {
                    // A failed request is retried, since the node may be restarting.
                    if let Ok(Ok(true)) = timeout(REQUEST_TIMEOUT, self.request_instance(app)).await
                    {
                        self.mark_stopped(app);
                    }
                    continue;
                }
                WakeAction::Wait => {}
            }
            let pause = (Instant::now() + RETRY_DELAY).min(until);
            let _ = timeout_at(pause, updates.changed()).await;
        }
    }

    /// Decides whether to send a wake request, based on the most recent request for the app.
    fn next_action(&self, app: &AppId) -> WakeAction {
        let mut requested = self.requested.lock();
        requested.retain(|_, (at, _)| at.elapsed() < RETRY_DELAY);
        match requested.get(app) {
            Some((_, true)) => WakeAction::Stopped,
            Some(_) => WakeAction::Wait,
            None => {
                requested.insert(app.clone(), (Instant::now(), false));
                WakeAction::Send
            }
        }
    }

    fn mark_stopped(&self, app: &AppId) {
        let mut requested = self.requested.lock();
        requested.insert(app.clone(), (Instant::now(), true));
    }

    /// Requests an instance from the cluster. Returns `true` if the request was refused.
    async fn request_instance(&self, app: &AppId) -> io::Result<bool> {
        let stream = TokioIo::new(UnixStream::connect(&self.socket).await?);
        let (mut sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        let request = Request::builder()
            .method(Method::POST)
            .uri(WakeApp::new(app.as_str()).route().uri)
            .header("Host", "localhost")
            .body(Empty::<Bytes>::new())
            .map_err(io::Error::other)?;
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        let rejected = response.status().is_client_error();
        response.into_body().collect().await.map_err(io::Error::other)?;
        Ok(rejected)
    }
}
