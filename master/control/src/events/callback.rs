//! Posts events to subscribed callback URLs. Each URL has its own queue and gets one delivery at a
//! time, so events arrive in order and a slow or dead receiver does not delay the others.

use super::hub::{Hub, Stream};
use super::notice::{Notice, PlanFormat};
use crate::store::Store;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, StatusCode, Uri};
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio_util::sync::CancellationToken;

/// Maximum length of a callback URL in bytes.
const URL_BYTES_MAX: usize = 1024;
/// Timeout for one delivery: connecting, sending and receiving the response status.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff after a receiver's first failure. Each consecutive failure doubles it.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Maximum number of delivery attempts per event.
const ATTEMPTS_MAX: u32 = 5;

#[derive(Debug, Error, PartialEq, Eq)]
pub enum CallbackUrlError {
    #[error("callbackUrl is missing; pass it as ?callbackUrl=http://HOST:PORT/PATH")]
    Missing,
    #[error("callbackUrl is longer than {max} bytes")]
    TooLong { max: usize },
    #[error("callbackUrl '{0}' is not a valid URL")]
    Malformed(String),
    #[error("callbackUrl '{0}' is not http; only plain HTTP is supported")]
    NotHttp(String),
    #[error(
        "callbackUrl '{0}' contains a user name; credentials in the URL would be visible to \
         everyone"
    )]
    Credentials(String),
}

#[derive(Debug, Error)]
enum DeliveryError {
    #[error("no response within {seconds} seconds", seconds = DELIVERY_TIMEOUT.as_secs())]
    Timeout,
    #[error("failed to connect")]
    Connect(#[source] io::Error),
    #[error("request failed")]
    Http(#[from] hyper::Error),
    #[error("failed to build the request")]
    Request(#[from] http::Error),
}

/// A parsed callback URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallbackUrl {
    /// The `host:port` to connect to.
    address: String,
    /// The host and port as in the URL, for the `Host` header.
    authority: String,
    path: String,
}

impl CallbackUrl {
    /// Parses a callback URL.
    ///
    /// # Errors
    /// The URL cannot be used for posting events; the error gives the reason.
    pub fn parse(text: &str) -> Result<Self, CallbackUrlError> {
        let malformed = || CallbackUrlError::Malformed(text.to_string());
        if text.is_empty() {
            return Err(CallbackUrlError::Missing);
        }
        if text.len() > URL_BYTES_MAX {
            return Err(CallbackUrlError::TooLong { max: URL_BYTES_MAX });
        }
        let uri: Uri = text.parse().map_err(|_| malformed())?;
        match uri.scheme_str() {
            Some("http") => {}
            Some(_) => return Err(CallbackUrlError::NotHttp(text.to_string())),
            None => return Err(malformed()),
        }
        let authority = uri.authority().ok_or_else(malformed)?;
        if authority.as_str().contains('@') {
            return Err(CallbackUrlError::Credentials(text.to_string()));
        }
        // Parse the port here, because the `http` crate treats an out-of-range port as missing.
        let host = authority.host();
        let port = match authority.as_str().strip_prefix(host) {
            Some("") => Some(80),
            Some(port) => port.strip_prefix(':').and_then(|port| port.parse::<u16>().ok()),
            None => None,
        };
        let port = port.filter(|port| *port > 0 && !host.is_empty()).ok_or_else(malformed)?;
        Ok(Self {
            address: format!("{host}:{port}"),
            authority: authority.as_str().to_string(),
            path: uri.path_and_query().map_or_else(|| "/".into(), |path| path.as_str().to_string()),
        })
    }
}

/// Posts events to every subscribed URL until `stop` is cancelled. Runs only on the leader, so that
/// events are not posted once per master.
pub async fn deliver(hub: Arc<Hub>, store: Arc<Store>, stop: CancellationToken) {
    let mut running: BTreeMap<String, CancellationToken> = BTreeMap::new();
    let mut changes = store.watch();
    loop {
        changes.mark_unchanged();
        let desired = store.read(|state| state.callbacks.clone());
        running.retain(|url, worker| {
            let subscribed = desired.contains(url);
            if !subscribed {
                worker.cancel();
            }
            subscribed
        });
        for url in desired {
            if running.contains_key(&url) {
                continue;
            }
            let worker = stop.child_token();
            match CallbackUrl::parse(&url) {
                // Subscribe before spawning the task, so that no event is missed.
                Ok(callback) => drop(tokio::spawn(run(callback, hub.listen(), worker.clone()))),
                Err(_) => tracing::warn!("ignoring an event callback with an invalid URL"),
            }
            running.insert(url, worker);
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

/// Delivers events to one callback.
async fn run(callback: CallbackUrl, mut stream: Stream, stop: CancellationToken) {
    let mut backoff = BACKOFF_MIN;
    loop {
        let notice = tokio::select! {
            () = stop.cancelled() => return,
            notice = stream.next() => match notice {
                Some(notice) => notice,
                None => return,
            },
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = deliver_with_retries(&callback, &notice, &mut backoff) => {}
        }
    }
}

/// Delivers an event, backing off between attempts. Later events wait in the queue in the meantime,
/// and are dropped if it is full.
async fn deliver_with_retries(callback: &CallbackUrl, notice: &Notice, backoff: &mut Duration) {
    // Log only the host, because the path may contain a secret.
    let host = &callback.address;
    // The Marathon versions that supported callbacks used the heavy format.
    let json = Bytes::from(notice.json(PlanFormat::Heavy));
    for attempt in 1..=ATTEMPTS_MAX {
        let posted = tokio::time::timeout(DELIVERY_TIMEOUT, post(callback, json.clone())).await;
        match posted.map_err(|_| DeliveryError::Timeout).and_then(|posted| posted) {
            Ok(status) => {
                if !status.is_success() {
                    // The receiver got the event, so a retry would get the same response.
                    tracing::info!(host, status = status.as_u16(), "callback rejected event");
                }
                *backoff = BACKOFF_MIN;
                return;
            }
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::info!(host, attempt, %error, cause, "failed to deliver event to callback");
                tokio::time::sleep(*backoff).await;
                *backoff = (*backoff * 2).min(BACKOFF_MAX);
            }
        }
    }
    tracing::warn!(
        host,
        event = notice.event_type(),
        "dropping event for callback after repeated failures"
    );
}

async fn post(callback: &CallbackUrl, json: Bytes) -> Result<StatusCode, DeliveryError> {
    let stream = bramble_net::connect(&callback.address).await.map_err(DeliveryError::Connect)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::post(&callback.path)
        .header(HOST, &callback.authority)
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(json))?;
    let drive_connection = async {
        // Connection errors also surface in the response.
        let _ = connection.await;
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        response = sender.send_request(request) => Ok(response?.status()),
        never = drive_connection => match never {},
    }
}

#[cfg(test)]
mod tests;
