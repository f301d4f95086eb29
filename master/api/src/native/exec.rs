//! Runs a command inside a running task, over an upgraded HTTP connection that is relayed
//! unchanged.

use super::task_lookup::find;
use super::{open, stream_permit};
use crate::authorization;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::limits::LINGER_TIMEOUT;
use crate::transport::response::Typed;
use bramble_core::model::TaskId;
use bramble_master::streams::AgentStream;
use bramble_protocol::message::{Builtin, ExecOptions, StreamRequest};
use bramble_protocol::native::EXEC_UPGRADE;
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Empty;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

/// Default terminal size.
const ROWS: u16 = 24;
const COLUMNS: u16 = 80;
/// Size of the buffer for each direction.
const BUFFER_BYTES: usize = 64 * 1024;

pub(crate) async fn exec(
    call: &RequestContext,
    op: op::ExecInTask,
    upgrade: Option<OnUpgrade>,
) -> Result<Typed<Empty>, ApiError> {
    let upgrade = upgrade
        .filter(|_| is_exec_upgrade(&call.headers))
        .ok_or(ApiError::UpgradeNeeded(EXEC_UPGRADE))?;
    let (permit, stream) = begin(call, &op).await?;
    let (access, name) = (call.access.clone(), op.task);
    tokio::spawn(async move {
        // Move the whole `Access`; otherwise the async block would capture only its token.
        let (_permit, access) = (permit, access);
        match upgrade.await {
            Ok(upgraded) => {
                let result = relay(TokioIo::new(upgraded), stream, access.revoked.clone()).await;
                tracing::debug!(name, ?result, "exec session ended");
            }
            Err(error) => {
                tracing::debug!(name, %error, "exec upgrade failed");
            }
        }
    });
    let mut response = Typed::empty(StatusCode::SWITCHING_PROTOCOLS);
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(EXEC_UPGRADE));
    Ok(response)
}

/// Starts the requested command inside a task.
///
/// # Errors
/// The task does not exist or is not running, or its agent does not respond.
pub(super) async fn begin(
    call: &RequestContext,
    op: &op::ExecInTask,
) -> Result<(OwnedSemaphorePermit, AgentStream), ApiError> {
    let name = op.task.as_str();
    let command = op.arg.clone();
    let options = options(op)?;
    match &options.builtin {
        Some(Builtin::Pack { path, .. }) => call.audit.mention(&format!("copy from {path}")),
        Some(Builtin::Unpack { path, .. }) => call.audit.mention(&format!("copy to {path}")),
        _ => {}
    }
    if command.is_empty() && options.builtin.is_none() {
        return Err(ApiError::Argument(
            "no command given. Pass it as one or more arg= parameters".into(),
        ));
    }
    let permit = stream_permit(&call.shared)?;
    let target = call.api().store.read(|state| find(state, name))?;
    authorization::permit_task(call, &target.task_id)?;
    if !target.running {
        // Users know the tasks of jobs and frameworks by other names.
        let id = Some(target.task_id.as_str()).filter(|id| TaskId::is_of_app(id));
        return Err(ApiError::NotRunning(id.unwrap_or(name).into()));
    }
    let request = StreamRequest::Exec {
        task_id: target.task_id.clone(),
        command,
        tty: op.tty,
        rows: op.rows.unwrap_or(ROWS),
        columns: op.columns.unwrap_or(COLUMNS),
        bulk: op.bulk || options.builtin.is_some(),
        options,
    };
    Ok((permit, open(call.api(), &target.agent_id, request).await?))
}

fn options(op: &op::ExecInTask) -> Result<ExecOptions, ApiError> {
    let text = |value: &Option<String>| value.clone().filter(|text| !text.is_empty());
    let invalid = |message: &str| Err(ApiError::Argument(message.into()));
    let builtin = match (op.builtin.as_deref(), text(&op.path), text(&op.name)) {
        (None, ..) => None,
        (Some("attach"), ..) => Some(Builtin::Attach),
        (Some("pack"), Some(path), Some(name)) => Some(Builtin::Pack { path, name }),
        (Some("unpack"), Some(path), name) => Some(Builtin::Unpack { path, name }),
        _ => return invalid("builtin: use attach, pack with path and name, or unpack with path"),
    };
    let env = op.env.clone();
    if env.iter().any(|entry| entry.find('=').is_none_or(|at| at == 0) || entry.contains('\0')) {
        return invalid("env: use NAME=VALUE");
    }
    if text(&op.workdir).is_some_and(|path| !path.starts_with('/')) {
        return invalid("workdir: use an absolute path");
    }
    Ok(ExecOptions { user: text(&op.user), env, workdir: text(&op.workdir), builtin })
}

fn is_exec_upgrade(headers: &HeaderMap) -> bool {
    let has_token = |name, token: &str| {
        headers
            .get_all(name)
            .iter()
            .filter_map(|v| v.to_str().ok())
            .any(|value| value.split(',').any(|item| item.trim().eq_ignore_ascii_case(token)))
    };
    has_token(header::CONNECTION, "upgrade") && has_token(header::UPGRADE, EXEC_UPGRADE)
}

/// Copies data in both directions until the command exits or the client disconnects. A disconnect
/// must terminate the command, so the end of input is signalled by a separate frame instead.
async fn relay(
    client: impl AsyncRead + AsyncWrite,
    mut agent: AgentStream,
    stop: CancellationToken,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let result = {
        let input = forward_input(&mut from_client, &mut agent.send);
        tokio::pin!(input);
        let mut output = tokio::io::BufReader::with_capacity(BUFFER_BYTES, &mut agent.receive);
        tokio::select! {
            () = stop.cancelled() => Ok(()),
            () = &mut input => Ok(()),
            output_result = tokio::io::copy_buf(&mut output, &mut to_client) => {
                to_client.shutdown().await?;
                // Closing a socket with unread input resets the connection, and the client could
                // lose the exit code. Keep reading until the client has received the code and
                // disconnects.
                let _ = tokio::time::timeout(LINGER_TIMEOUT, input).await;
                output_result.map(drop)
            }
        }
    };
    agent.send.finish();
    agent.receive.stop(0);
    result
}

/// Copies the client's input to the command until the client disconnects.
async fn forward_input(
    client: &mut (impl AsyncRead + Unpin),
    command: &mut (impl AsyncWrite + Unpin),
) {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut writable = true;
    while let Ok(count @ 1..) = client.read(&mut buffer).await {
        // A command that has exited accepts no more input, but its output may still be in transit.
        writable = writable && command.write_all(&buffer[..count]).await.is_ok();
    }
}
