//! Apps that went to zero: the first request asks for an instance, and waits until one runs.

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

/// Longest time for which a client waits.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time after which the cluster is asked again for the same app.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Longest wait for its answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long a task that runs may take until it accepts connections, and the pause between two tries.
pub(super) const LISTENS_AFTER: Duration = WAIT_MAX;
pub(super) const TRY_EVERY: Duration = Duration::from_millis(15);
/// The node's socket in the run directory.
const API_SOCKET: &str = "bramble.sock";

/// Who asks for an app.
enum Turn {
    Own,
    Other,
    Stopped,
}

/// See the module.
pub(super) struct Waker {
    socket: PathBuf,
    /// When each app was asked for, and whether the answer was that it stays stopped.
    asked: Mutex<HashMap<AppId, (Instant, bool)>>,
    /// Counts the tables that were learned.
    learned: watch::Sender<u64>,
}

impl Waker {
    pub fn new(run_dir: &Path) -> Self {
        let (asked, learned) = Default::default();
        Self { socket: run_dir.join(API_SOCKET), asked, learned }
    }

    /// There is another table.
    pub fn notice(&self) {
        self.learned.send_modify(|number| *number += 1);
    }

    /// Ask for an instance of an app until `look` finds one; `None`: there was none in time, or a person has
    /// stopped the app.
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
                    // Without an answer, it is asked again: the node may be starting anew.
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

    /// Whether to ask for an app, or somebody did a moment ago.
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

    /// Ask the cluster for an instance. `true`: there will be none.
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
