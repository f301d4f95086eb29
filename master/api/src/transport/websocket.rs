//! The server's side of the WebSocket handshake.

use super::response::Typed;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::limits::LINGER_TIMEOUT;
use bramble_protocol::operations::content::Empty;
use futures_util::future::BoxFuture;
use http::{HeaderValue, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

const WEBSOCKET: &str = "websocket";
/// The default of 128 KiB would dominate the memory of an idle connection.
const READ_BUFFER_BYTES: usize = 1024;
/// The largest message from a browser, which is text that is pasted into a terminal.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

pub(crate) type WebSocket = WebSocketStream<TokioIo<Upgraded>>;

/// A valid request to open a WebSocket.
pub(crate) struct Handshake {
    upgrade: OnUpgrade,
    accept_key: String,
}

impl Handshake {
    /// # Errors
    /// The request does not ask for a WebSocket.
    pub(crate) fn of(call: &RequestContext, upgrade: Option<OnUpgrade>) -> Result<Self, ApiError> {
        let is_websocket =
            |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(WEBSOCKET.as_bytes());
        let upgrade =
            upgrade.filter(|_| call.headers.get(header::UPGRADE).is_some_and(is_websocket));
        match (upgrade, call.headers.get(header::SEC_WEBSOCKET_KEY)) {
            (Some(upgrade), Some(key)) => {
                Ok(Self { upgrade, accept_key: derive_accept_key(key.as_bytes()) })
            }
            _ => Err(ApiError::UpgradeNeeded(WEBSOCKET)),
        }
    }

    /// Responds to the request, and runs `session` until it returns or the client's access ends.
    pub(crate) fn accept<S>(self, call: &RequestContext, session: S) -> Typed<Empty>
    where
        S: for<'a> FnOnce(&'a mut WebSocket) -> BoxFuture<'a, ()> + Send + 'static,
    {
        let (Self { upgrade, accept_key }, access) = (self, call.access.clone());
        tokio::spawn(async move {
            // Capture all of `access`, because its checks end when it is dropped.
            let access = access;
            let Ok(upgraded) = upgrade.await else { return };
            let config = WebSocketConfig::default()
                .read_buffer_size(READ_BUFFER_BYTES)
                .max_message_size(Some(MESSAGE_BYTES_MAX));
            let mut socket =
                WebSocket::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config))
                    .await;
            let serving = async {
                session(&mut socket).await;
                let _disconnected = timeout(LINGER_TIMEOUT, finish(socket.get_mut())).await;
            };
            access.revoked.run_until_cancelled(serving).await;
        });
        let mut response = Typed::empty(StatusCode::SWITCHING_PROTOCOLS);
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static(WEBSOCKET));
        if let Ok(accept_key) = HeaderValue::from_str(&accept_key) {
            headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept_key);
        }
        response
    }
}

/// Ends the output, and waits for the peer's end. Dropping a connection from another node, or one with unread
/// input, resets it, which discards the output that the peer has not read yet.
async fn finish(connection: &mut TokioIo<Upgraded>) -> std::io::Result<u64> {
    connection.shutdown().await?;
    tokio::io::copy(connection, &mut tokio::io::sink()).await
}
