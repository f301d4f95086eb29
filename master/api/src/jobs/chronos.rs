//! Read-only Chronos endpoints.

use super::{activity, as_chronos, find, is_listed};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use bramble_core::model::JobRecord;
use bramble_protocol::chronos::{JobView, SummaryView, schedule, status};
use bramble_protocol::operations as op;
use http::StatusCode;
use serde_json::json;
use std::sync::Arc;

/// Default `limit` of a search.
const DEFAULT_SEARCH_LIMIT: usize = 10;

/// `GET leader`.
pub(crate) fn leader(call: &RequestContext) -> Result<Reply, ApiError> {
    if call.shared.is_leader() {
        Ok(reply::json(StatusCode::OK, &json!({ "leader": call.shared.advertised_address() })))
    } else {
        Err(ApiError::NoLeader)
    }
}

fn all(call: &RequestContext) -> Vec<Arc<JobRecord>> {
    call.api()
        .store
        .read(|state| state.jobs.values().filter(|record| is_listed(record)).cloned().collect())
}

/// `GET jobs`.
pub(crate) fn list(call: &RequestContext) -> Reply {
    let jobs: Vec<JobView> = all(call).iter().map(|record| JobView::of(record)).collect();
    reply::json(StatusCode::OK, &jobs)
}

/// `GET job/{job}`.
pub(crate) fn get(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let found = find(call, name).map(|record| JobView::of(&record));
    as_chronos(found.map(|job| reply::json(StatusCode::OK, &job)))
}

/// `GET jobs/search?name=&command=&any=&limit=&offset=`: case-insensitive substring search.
pub(crate) fn search(call: &RequestContext, op: op::ChronosSearch) -> Reply {
    let [name, command, any] =
        [op.name, op.command, op.any].map(|part| part.map(|text| text.to_lowercase()));
    let contains = |text: &str, part: &Option<String>| {
        part.as_ref().is_none_or(|part| text.to_lowercase().contains(part))
    };
    let is_match = |record: &&Arc<JobRecord>| {
        let job = &record.job;
        contains(job.name.as_str(), &name)
            && contains(&job.command, &command)
            && (contains(job.name.as_str(), &any) || contains(&job.command, &any))
    };
    let number = |value: Option<u32>, default: usize| value.map_or(default, |value| value as usize);
    let all = all(call);
    let matching = all
        .iter()
        .filter(is_match)
        .skip(number(op.offset, 0))
        .take(number(op.limit, DEFAULT_SEARCH_LIMIT));
    let jobs: Vec<JobView> = matching.map(|record| JobView::of(record)).collect();
    reply::json(StatusCode::OK, &jobs)
}

/// `GET jobs/summary`.
pub(crate) fn summary(call: &RequestContext) -> Reply {
    let jobs: Vec<SummaryView> = call.api().store.read(|state| {
        let listed = state.jobs.iter().filter(|(_, record)| is_listed(record));
        listed
            .map(|(name, record)| {
                let view = JobView::of(record);
                SummaryView {
                    name: name.0.clone(),
                    status: status(record),
                    state: activity(state, name),
                    schedule: schedule(record),
                    parents: view.parents.unwrap_or_default(),
                    disabled: record.job.disabled,
                }
            })
            .collect()
    });
    reply::json(StatusCode::OK, &json!({ "jobs": jobs }))
}
