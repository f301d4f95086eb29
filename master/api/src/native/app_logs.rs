//! The output of all tasks of apps, as one stream.

use super::logs::untrusted_text;
use super::{events, parse_time, stream_permit, task_lookup};
use crate::authorization::app_of;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::log_merge::{FollowEnd, LogItem, LogMerge, prefixed};
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{AppId, State, TaskId, role_at};
use bramble_protocol::journal::{Activity, JournalFilter, Record};
use bramble_protocol::logs::{LogLine, LogQuery, TaskSelector};
use bramble_protocol::native::{EVENTS_MAX, LogRecord};
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Lines;
use bramble_protocol::operations::content::Text;
use futures_util::{Stream, StreamExt};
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
        let LogItem::Line(node, line) = item else { return Vec::new() };
        let instance = TaskSelector::of_id(line.task.as_str()).instance.unwrap_or_default();
        prefixed(format!("{node} {instance:.INSTANCE_CHARS$} | "), &line, timestamps)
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
    let lines = body(merge.start(call, stream_permit(&call.shared)?), move |item| {
        let record = match item {
            LogItem::Unreachable(_) if !sees_other_nodes => return <_>::default(),
            LogItem::Unreachable(node) => LogRecord::Unreachable(node.to_string()),
            LogItem::Line(node, LogLine { task, is_stderr, at, text }) => LogRecord::Line {
                time: (!at.is_zero()).then(|| at.to_timestamp()),
                task: task.to_string(),
                node: node.to_string(),
                stderr: is_stderr,
                text: String::from_utf8_lossy(&text).into(),
            },
        };
        (serde_json::to_string(&record).unwrap_or_default() + "\n").into()
    });
    Ok(Typed::stream(lines))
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
    batches: impl Stream<Item = io::Result<Vec<LogItem>>> + Send + 'static,
    render: impl Fn(LogItem) -> Vec<u8> + Send + 'static,
) -> Body {
    Body::from_stream(
        batches.map(move |batch| {
            io::Result::Ok(Vec::from_iter(batch?.into_iter().map(&render)).concat())
        }),
    )
}
