//! Scale from zero: the first request to an idle app requests an instance and waits until it is
//! running.

use super::relay::Known;
use bramble_core::model::AppId;
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a client waits for an instance.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Delay before the wake request for an app is repeated.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Timeout for a wake request.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long a running task may take to start listening, and the delay between connection attempts.
pub(super) const LISTENS_AFTER: Duration = WAIT_MAX;
pub(super) const TRY_EVERY: Duration = Duration::from_millis(15);
/// The node's API socket in the run directory.
const API_SOCKET: &str = "bramble.sock";

/// Whether this caller should send the wake request for an app.
enum Turn {
    Own,
    Other,
    Stopped,
}

/// Sends wake requests, deduplicated per app.
pub(super) struct Waker {
    socket: PathBuf,
    /// When each app was last requested, and whether the response was that it stays stopped.
    asked: Mutex<HashMap<AppId, (Instant, bool)>>,
    /// Incremented on every routing update.
    learned: watch::Sender<u64>,
}

impl Waker {
    pub fn new(run_dir: &Path) -> Self {
        let (asked, learned) = Default::default();
        Self { socket: run_dir.join(API_SOCKET), asked, learned }
    }

    /// Notifies waiting clients that the routing state has changed.
    pub fn notice(&self) {
        self.learned.send_modify(|number| *number += 1);
    }

    /// Requests an instance of an app until the callback finds one. Returns `None` on timeout, or
    /// if a user has stopped the app.
    pub async fn wake<T>(
        &self,
        app: &AppId,
        known: impl Fn() -> Arc<Known>,
        look: impl Fn(&Known) -> Option<T>,
    ) -> Option<T> {
        let until = Instant::now() + WAIT_MAX;
        let mut learned = self.learned.subscribe();
        loop {
            learned.mark_unchanged();
            if let Some(found) = look(&known()) {
                return Some(found);
            }
            match self.turn(app) {
                Turn::Stopped => return None,
                _ if Instant::now() >= until => return None,
                Turn::Own => {
                    // A failed request is retried, since the node may be restarting.
                    if let Ok(Ok(true)) = timeout(ANSWER_MAX, self.ask(app)).await {
                        self.note_stopped(app);
                    }
                    continue;
                }
                Turn::Other => {}
            }
            let pause = (Instant::now() + ASK_AGAIN).min(until);
            let _ = timeout_at(pause, learned.changed()).await;
        }
    }

    /// Decides whether to send a wake request, or to wait because one was just sent.
    fn turn(&self, app: &AppId) -> Turn {
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        asked.retain(|_, (at, _)| at.elapsed() < ASK_AGAIN);
        match asked.get(app) {
            Some((_, true)) => Turn::Stopped,
            Some(_) => Turn::Other,
            None => {
                asked.insert(app.clone(), (Instant::now(), false));
                Turn::Own
            }
        }
    }

    fn note_stopped(&self, app: &AppId) {
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        asked.insert(app.clone(), (Instant::now(), true));
    }

    /// Requests an instance from the cluster. Returns `true` if the request was refused.
    async fn ask(&self, app: &AppId) -> io::Result<bool> {
        let stream = TokioIo::new(UnixStream::connect(&self.socket).await?);
        let (mut sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        let request = Request::builder()
            .method(Method::POST)
            .uri(format!("/v1/bramble/wake{app}"))
            .header("Host", "localhost")
            .body(Empty::<Bytes>::new())
            .map_err(io::Error::other)?;
        let answer = sender.send_request(request).await.map_err(io::Error::other)?;
        // An older master has no such endpoint.
        let refused = answer.status().is_client_error();
        answer.into_body().collect().await.map_err(io::Error::other)?;
        Ok(refused)
    }
}
