//! The output of all tasks of apps, as one stream.

use super::logs::untrusted_text;
use super::{events, parse_time, stream_permit, task_lookup};
use crate::authorization::app_of;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::log_merge::{FollowEnd, LogMerge, prefixed, render};
use crate::transport::accept;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{AppId, State, TaskId, role_at};
use bramble_protocol::journal::{Activity, JournalFilter, Record};
use bramble_protocol::logs::{LOG_ITEMS, LogItem, LogLine, LogQuery, TaskSelector};
use bramble_protocol::native::{EVENTS_MAX, LogRecord};
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Text;
use bramble_protocol::operations::content::{Lines, MediaType};
use futures_util::{Stream, TryStreamExt};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use std::io;

/// Number of instance id characters in a line prefix.
const INSTANCE_CHARS: usize = 6;

/// The current tasks as text, with each line prefixed by its node and instance.
pub(crate) fn logs_of_app(
    call: &RequestContext,
    id: &AppId,
    op: op::GetAppLogs,
) -> Result<Typed<Text>, ApiError> {
    if !call.api().store.read(|state| state.apps.contains_key(id)) {
        return Err(ApiError::AppUnknown(id.clone()));
    }
    let op::GetAppLogs { follow, tail, since, timestamps, .. } = op;
    let query = parse_query(
        vec![TaskSelector::of_app(id)],
        op::QueryLogs { follow, tail, since, ..<_>::default() },
    )?;
    let merge =
        LogMerge { apps: vec![id.clone()], query, includes_exited: false, end: FollowEnd::Never };
    Ok(untrusted_text(body(merge.start(call, stream_permit(&call.shared)?), move |item| {
        let LogItem::Lines(lines) = item else { return Vec::new() };
        render(&lines, |line| {
            let instance =
                TaskSelector::of_id(line.source.task.as_str()).instance.unwrap_or_default();
            prefixed(
                format!("{} {instance:.INSTANCE_CHARS$} | ", line.source.node),
                line,
                timestamps,
            )
        })
    })))
}

pub(crate) async fn query(
    call: &RequestContext,
    op: op::QueryLogs,
) -> Result<Typed<Lines<LogRecord>>, ApiError> {
    if op.source.is_empty() {
        return Err(ApiError::Argument("source must name an app or a task".into()));
    }
    let (mut apps, mut tasks) = (Vec::new(), Vec::new());
    for name in &op.source {
        let (app, selector) = match call.api().store.read(|state| resolve(state, name)) {
            Ok(source) => source,
            Err(unknown) => deleted_app(call, name).await.ok_or(unknown)?,
        };
        apps.push(app);
        tasks.push(selector);
    }
    apps.iter().try_for_each(|id| permit(call, id))?;
    let end = if tasks.iter().all(|selector| selector.instance.is_some()) {
        FollowEnd::Exit
    } else {
        FollowEnd::Stop
    };
    let merge = LogMerge { apps, query: parse_query(tasks, op)?, includes_exited: true, end };
    let sees_other_nodes = call.principal.agent().is_none();
    let formats = [Lines::<LogRecord>::NAME, LOG_ITEMS];
    let format = accept::negotiate(&call.headers, &formats).unwrap_or(formats[0]);
    let items = merge.start(call, stream_permit(&call.shared)?);
    let mut response = Typed::stream(body(items, move |item| match item {
        LogItem::Unreachable(_) if !sees_other_nodes => Vec::new(),
        item if format == LOG_ITEMS => bramble_protocol::codec::to_frame(&item).unwrap_or_default(),
        LogItem::Unreachable(node) => json_line(&LogRecord::Unreachable(node)),
        LogItem::Lines(lines) => render(&lines, |line| json_line(&record(line))),
    }));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(format));
    Ok(response)
}

fn record(LogLine { source, at, text }: LogLine<'_>) -> LogRecord {
    LogRecord::Line {
        time: (!at.is_zero()).then(|| at.to_timestamp()),
        task: source.task.to_string(),
        node: source.node.clone(),
        stderr: source.is_stderr,
        text: String::from_utf8_lossy(text).into(),
    }
}

fn json_line(record: &LogRecord) -> Vec<u8> {
    (serde_json::to_string(record).unwrap_or_default() + "\n").into()
}

/// Agents do not know the user, so this is the only check for exited tasks.
pub(crate) fn permit(call: &RequestContext, id: &AppId) -> Result<(), ApiError> {
    let is_visible = call
        .principal
        .user()
        .is_none_or(|login| role_at(&login.permissions, id.as_str()).is_some());
    if is_visible { Ok(()) } else { Err(ApiError::AppUnknown(id.clone())) }
}

pub(crate) fn parse_query(
    tasks: Vec<TaskSelector>,
    op: op::QueryLogs,
) -> Result<LogQuery, ApiError> {
    Ok(LogQuery {
        tasks,
        is_stderr: op.stderr,
        follow: op.follow,
        tail: op.tail,
        since: parse_time("since", op.since.as_deref())?,
        until: parse_time("until", op.until.as_deref())?,
        text: op.grep.map(|text| text.to_lowercase()),
        ..<_>::default()
    })
}

fn resolve(state: &State, name: &str) -> Result<(AppId, TaskSelector), ApiError> {
    let id = AppId::new(format!("/{}", name.trim_matches('/')));
    if state.apps.contains_key(&id) {
        return Ok((id.clone(), TaskSelector::of_app(&id)));
    }
    let task = match TaskSelector::of_id(name).incarnation {
        Some(_) => TaskId::new(name),
        None => task_lookup::find(state, name)?.task_id,
    };
    Ok((AppId::new(app_of(task.as_str())), TaskSelector::of_id(task.as_str())))
}

/// Sandboxes outlive their app, which only the journal remembers.
async fn deleted_app(call: &RequestContext, name: &str) -> Option<(AppId, TaskSelector)> {
    let id = AppId::new(format!("/{}", name.trim_matches('/')));
    let filter = JournalFilter { app: Some(id.to_string()), ..<_>::default() };
    let entries = events::query(call, filter, EVENTS_MAX as usize).await;
    let is_deletion =
        |record: &Record| record.activity == Activity::Deleted && record.path.as_ref() == Some(&id);
    let is_deleted = entries.iter().any(|entry| is_deletion(&entry.record));
    is_deleted.then(|| (id.clone(), TaskSelector::of_app(&id)))
}

fn body(
    items: impl Stream<Item = io::Result<LogItem>> + Send + 'static,
    encode: impl Fn(LogItem) -> Vec<u8> + Send + 'static,
) -> Body {
    Body::from_stream(items.map_ok(encode))
}
