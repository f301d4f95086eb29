//! HTTP/1.1 connections to the API, and their reuse within one command.

use super::{Body, ClientError};
use bramble_core::error_chain::chain;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// How long after its last response a connection is reused. A change is never sent twice, so it must not go to a
/// node that may have failed since.
const REUSE_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Connection {
    sender: SendRequest<Body>,
    driver: JoinHandle<()>,
    /// Value of the `Host` header.
    pub host: String,
    /// The token of the login against which the node was verified.
    pub token: Option<String>,
}

impl Connection {
    pub async fn over(
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        host: String,
        token: Option<String>,
    ) -> Result<Self, ClientError> {
        let io: Box<dyn Transport> = Box::new(io);
        let (sender, connection) =
            http1::handshake(TokioIo::new(io)).await.map_err(ClientError::Http)?;
        let driver = tokio::spawn(async move {
            let _reported_through_the_response = connection.with_upgrades().await;
        });
        Ok(Self { sender, driver, host, token })
    }

    /// Sends a request. Returns the response without reading its body, and the connection if it is still open.
    pub async fn send(
        mut self,
        request: Request<Body>,
    ) -> Result<(Response<Incoming>, Option<Self>), ClientError> {
        let mut response = pin!(self.sender.send_request(request));
        let result = tokio::select! {
            result = &mut response => result.map(|response| (response, Some(self))),
            _ = &mut self.driver => {
                // In hyper 1.12, a request can hang if its connection closes while the sender is alive.
                drop(self);
                response.await.map(|response| (response, None))
            }
        };
        result.map_err(|error| match std::error::Error::source(&error) {
            Some(cause) if error.is_user() => ClientError::Body(chain(cause)),
            _ => ClientError::Http(error),
        })
    }
}

trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Transport for T {}

/// The idle connections of a command, oldest first. It has no more of them than it has had requests at once.
#[derive(Debug, Default)]
pub(super) struct Pool(Mutex<Vec<(Instant, Connection)>>);

impl Pool {
    /// Keeps a connection whose response has been read.
    pub fn put(&self, connection: Connection) {
        self.0.lock().push((Instant::now(), connection));
    }

    pub async fn take(&self) -> Option<Connection> {
        loop {
            let (since, mut connection) = self.0.lock().pop()?;
            if since.elapsed() < REUSE_WITHIN && connection.sender.ready().await.is_ok() {
                return Some(connection);
            }
        }
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }
}
