//! A WebSocket terminal into a task, for browsers. Binary messages carry input and output. Text
//! messages are JSON: the terminal size from the browser, and the command's exit from the server.

use super::exec::begin;
use crate::api::call::RequestContext;
use crate::api::error::ApiError;
use crate::api::limits::LINGER_TIMEOUT;
use crate::api::transport::reply::{self, Reply};
use crate::streams::AgentStream;
use bramble_net::{read_frame, write_frame};
use bramble_protocol::message::{ExecInput, ExecOutput};
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use http::{HeaderValue, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Message, Role};

type Browser = WebSocketStream<TokioIo<Upgraded>>;

/// A terminal resize message from the browser.
#[derive(Deserialize)]
struct Size {
    rows: u16,
    columns: u16,
}

/// `GET tasks/{name}/terminal?arg=...&rows=&columns=`.
pub(in crate::api) async fn terminal(
    call: &RequestContext,
    name: &str,
    upgrade: Option<OnUpgrade>,
) -> Result<Reply, ApiError> {
    const WEBSOCKET: &str = "websocket";
    let is_websocket =
        |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(WEBSOCKET.as_bytes());
    let upgrade = upgrade.filter(|_| call.headers.get(header::UPGRADE).is_some_and(is_websocket));
    let key = call.headers.get(header::SEC_WEBSOCKET_KEY);
    let (Some(upgrade), Some(key)) = (upgrade, key) else {
        return Err(ApiError::UpgradeNeeded(WEBSOCKET));
    };
    let accept = derive_accept_key(key.as_bytes());
    let (permit, stream) = begin(call, name, true).await?;
    let access = call.access.clone();
    tokio::spawn(async move {
        let (_permit, access) = (permit, access);
        let Ok(upgraded) = upgrade.await else { return };
        let browser = Browser::from_raw_socket(TokioIo::new(upgraded), Role::Server, None).await;
        tokio::select! {
            () = access.revoked.cancelled() => {}
            () = relay_session(browser, stream) => {}
        }
    });
    let mut response = reply::empty(StatusCode::SWITCHING_PROTOCOLS);
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(WEBSOCKET));
    if let Ok(accept) = HeaderValue::from_str(&accept) {
        headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    }
    Ok(response)
}

async fn relay_session(browser: Browser, agent: AgentStream) {
    let (to_browser, mut from_browser) = browser.split();
    let AgentStream { mut send, mut receive } = agent;
    {
        let input = forward_input(&mut from_browser, &mut send);
        tokio::pin!(input);
        tokio::select! {
            () = &mut input => {}
            () = forward_output(&mut receive, to_browser) => {
                // The browser closes the connection after it reads the exit message.
                let _ = timeout(LINGER_TIMEOUT, input).await;
            }
        }
    }
    // These calls fail only if the stream is already closed.
    let _ = send.finish();
    let _ = receive.stop(0u32.into());
}

/// Forwards the browser's input to the command until the browser disconnects.
async fn forward_input(browser: &mut SplitStream<Browser>, command: &mut quinn::SendStream) {
    while let Some(Ok(message)) = browser.next().await {
        let input = match message {
            Message::Binary(bytes) => ExecInput::Stdin(bytes.to_vec()),
            Message::Text(text) => match serde_json::from_str(&text) {
                Ok(Size { rows, columns }) => ExecInput::Resize { rows, columns },
                Err(_) => continue,
            },
            Message::Close(_) => return,
            _ => continue,
        };
        // Ignore write errors: the command may have exited while its output is still in transit.
        let _ = write_frame(command, &input).await;
    }
}

/// Forwards the command's output to the browser until the command exits.
async fn forward_output(command: &mut quinn::RecvStream, mut browser: SplitSink<Browser, Message>) {
    loop {
        let (message, last) = match read_frame::<ExecOutput>(command).await {
            Ok(Some(ExecOutput::Stdout(bytes) | ExecOutput::Stderr(bytes))) => {
                (Message::binary(bytes), false)
            }
            Ok(Some(ExecOutput::Exited(code))) => {
                (Message::text(json!({ "exited": code }).to_string()), true)
            }
            Ok(Some(ExecOutput::Failed(reason))) => {
                (Message::text(json!({ "failed": reason }).to_string()), true)
            }
            // The agent disconnected. The browser sees the connection close.
            Ok(None) | Err(_) => return,
        };
        if browser.send(message).await.is_err() || last {
            let _ = browser.close().await;
            return;
        }
    }
}
