//! Sends the output of an app or a job to the log viewer over a WebSocket.
//!
//! Each line has the instance's ID, its short name, the stream, the time and the text.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::log_merge::{FollowEnd, LogMerge, prefixed, render, unreachable_notice};
use crate::native::{app_logs, stream_permit};
use crate::transport::response::Typed;
use crate::transport::websocket::Handshake;
use bramble_core::model::{AppId, GroupId, InstanceId};
use bramble_protocol::logs::{LogItem, LogLine, TaskSelector};
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Empty;
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::Message;

/// `GET /ui/logs/{app}?instance=`, with the options of the API's logs.
pub(crate) fn logs(
    call: &RequestContext,
    op: op::UiLogs,
    upgrade: Option<OnUpgrade>,
) -> Result<Typed<Empty>, ApiError> {
    let op::UiLogs { app, instance, task, follow, tail, since, until, grep, stderr } = op;
    let id = AppId::new(format!("/{app}"));
    app_logs::permit(call, &id)?;
    let handshake = Handshake::of(call, upgrade)?;
    let group = GroupId::new(id.as_str());
    let mut apps = call
        .api()
        .store
        .read(|state| Vec::from_iter(state.services_of(&group).map(|app| app.id.clone())));
    let is_project = !apps.is_empty();
    apps.push(id);
    let only = task.or(instance).map(|id| TaskSelector::of_id(&id)).unwrap_or_default();
    let selector = |id| TaskSelector {
        owner: TaskSelector::of_app(id).owner,
        container: None,
        ..only.clone()
    };
    let options = op::QueryLogs { follow, tail, since, until, grep, stderr, ..<_>::default() };
    let query = app_logs::parse_query(apps.iter().map(selector).collect(), options)?;
    let merge = LogMerge { apps, query, includes_exited: true, end: FollowEnd::Never };
    let store = call.api().store.clone();
    let mut chunks = merge.start(call, stream_permit(&call.shared)?).map(move |item| match item {
        Ok(LogItem::Lines(lines)) => render(&lines, |line| describe(line, is_project)),
        Ok(LogItem::Unreachable(node)) => {
            format!("- - stderr {} {}", store.date().to_timestamp(), unreachable_notice(&node))
                .into()
        }
        Err(_) => Vec::new(),
    });
    Ok(handshake.accept(call, move |socket| {
        Box::pin(async move {
            loop {
                let chunk = tokio::select! {
                    _ = socket.next() => None,
                    chunk = chunks.next() => chunk,
                };
                let Some(chunk) = chunk else { break };
                if socket.send(Message::binary(chunk)).await.is_err() {
                    return;
                }
            }
            // An error means that the browser has already disconnected.
            let _ = socket.close(None).await;
        })
    }))
}

fn describe(line: LogLine<'_>, is_project: bool) -> Vec<u8> {
    let instance = line.source.task.instance().unwrap_or(InstanceId::new("-"));
    let name = if is_project {
        instance.as_str().split(['_', '.']).nth(1).unwrap_or("-").into()
    } else {
        bramble_ui::instance_name(&instance).to_string()
    };
    let stream = if line.source.is_stderr { "stderr" } else { "stdout" };
    prefixed(format!("{instance} {name} {stream} "), line, true)
}
