//! A WebSocket terminal into a task, for browsers. Binary messages carry input and output. Text
//! messages are JSON: the terminal size from the browser, and the command's exit from the server.

use super::exec::begin;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::limits::LINGER_TIMEOUT;
use crate::transport::response::Typed;
use crate::transport::websocket::{Handshake, WebSocket};
use bramble_master::streams::AgentStream;
use bramble_net::{read_frame, write_frame};
use bramble_protocol::message::{ExecInput, ExecOutput};
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Empty;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::OnUpgrade;
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;

/// A terminal resize message from the browser.
#[derive(Deserialize)]
struct Size {
    rows: u16,
    columns: u16,
}

pub(crate) async fn terminal(
    call: &RequestContext,
    op: op::OpenTerminal,
    upgrade: Option<OnUpgrade>,
) -> Result<Typed<Empty>, ApiError> {
    let handshake = Handshake::of(call, upgrade)?;
    let op::OpenTerminal { task, arg, rows, columns, user, env, workdir } = op;
    let exec = op::ExecInTask {
        task,
        arg,
        rows,
        columns,
        user,
        env,
        workdir,
        tty: true,
        ..<_>::default()
    };
    let (permit, stream) = begin(call, &exec).await?;
    Ok(handshake.accept(call, move |browser| {
        Box::pin(async move {
            let _permit = permit;
            relay_session(browser, stream).await;
        })
    }))
}

async fn relay_session(browser: &mut WebSocket, agent: AgentStream) {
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
    send.finish();
    receive.stop(0);
}

/// Forwards the browser's input to the command until the browser disconnects.
async fn forward_input(
    browser: &mut SplitStream<&mut WebSocket>,
    command: &mut bramble_net::SendStream,
) {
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
async fn forward_output(
    command: &mut bramble_net::RecvStream,
    mut browser: SplitSink<&mut WebSocket, Message>,
) {
    loop {
        let (message, last) = match read_frame::<ExecOutput>(command).await {
            Ok(Some(
                ExecOutput::Stdout(bytes) | ExecOutput::Bulk(bytes) | ExecOutput::Stderr(bytes),
            )) => (Message::binary(bytes), false),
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
