//! Queries the journal.

use super::parse_time;
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_core::model::State;
use bramble_protocol::journal::{Activity, Actor, JournalEntry, JournalFilter};
use bramble_protocol::native::{EVENTS_DEFAULT, EVENTS_MAX, EventView};
use bramble_protocol::operations as op;
use tokio::sync::Semaphore;

/// A query may read the whole journal, so concurrent ones would only take memory and threads.
static QUERIES: Semaphore = Semaphore::const_new(2);

pub(crate) async fn list(
    call: &RequestContext,
    op: op::ListEvents,
) -> Result<Vec<EventView>, ApiError> {
    let op::ListEvents { since, until, app, node, user, severity, limit } = op;
    let limit = limit.unwrap_or(EVENTS_DEFAULT);
    if limit > EVENTS_MAX {
        return Err(ApiError::Argument(format!(
            "limit must be at most {EVENTS_MAX}. Use until to get earlier events"
        )));
    }
    let severity = severity.map(|text| text.parse()).transpose();
    let filter = JournalFilter {
        since: parse_time("since", since.as_deref())?,
        until: parse_time("until", until.as_deref())?,
        severity: severity
            .map_err(|rule| ApiError::Argument(format!("invalid severity: {rule}")))?
            .unwrap_or_default(),
        app,
        node,
        user,
        text: None,
    };
    let entries = query(call, filter, limit as usize).await.into_iter().rev();
    let views = entries.map(|entry| call.api().store.read(|state| view(state, entry)));
    Ok(Vec::from_iter(views))
}

/// Returns the latest entries that the client may read, newest first.
pub(crate) async fn query(
    call: &RequestContext,
    filter: JournalFilter,
    limit: usize,
) -> Vec<JournalEntry> {
    let Ok(journal) = call.api().master().map(|master| master.journal.clone()) else {
        return Vec::new();
    };
    let permissions = call.principal.limits().map(|login| login.permissions.clone());
    let permit = QUERIES.acquire().await;
    let reading = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        journal.query(&filter, permissions.as_ref(), limit)
    });
    reading.await.unwrap_or_default()
}

fn view(state: &State, JournalEntry { date, count, record }: JournalEntry) -> EventView {
    let (app, message) = bramble_ui::event_text(state, &record);
    let Actor { user, token, address } = record.actor.unwrap_or_default();
    let task = match &record.activity {
        Activity::TaskExited { task, .. } => Some(task.to_string()),
        _ => None,
    };
    EventView {
        time: date.to_timestamp(),
        kind: record.activity.kind(),
        severity: record.activity.severity(),
        node: record.node,
        message,
        count,
        app,
        task,
        user,
        token,
        address,
    }
}
