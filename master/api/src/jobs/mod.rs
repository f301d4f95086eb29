//! Job endpoints: the Chronos API (`/v1/scheduler`) and the native API.

mod change;
mod chronos;
mod graph;
mod native;
mod report;
mod stats;

pub(super) use change::{kill, put_dependent, put_scheduled, remove, run as run_now, succeed};
pub(super) use chronos::{get, leader, list, search, summary};
pub(super) use graph::{csv, dot};
pub(super) use native::{
    kill as kill_runs, list as summaries, one, patch, put, remove as remove_own, run, run_once,
};
pub(super) use report::{end as report_end, progress};
pub(super) use stats::{percentile, stat};

use super::call::RequestContext;
use super::error::ApiError;
use super::transport::reply::{self, Reply};
use bramble_core::model::{Instance, JobName, JobRecord, State, TaskState, Trigger};
use bramble_protocol::rest::error::FieldError;
use http::StatusCode;
use serde::Serialize;
use std::sync::Arc;

/// An error body in Chronos' format.
#[derive(Serialize)]
struct ErrorView {
    message: String,
    status: &'static str,
}

/// Converts errors to Chronos' format, in which client errors are a 400 with a message.
fn as_chronos(result: Result<Reply, ApiError>) -> Result<Reply, ApiError> {
    let error = match result {
        Err(error) => error,
        result => return result,
    };
    let is_bad_request = matches!(
        error.status(),
        StatusCode::BAD_REQUEST
            | StatusCode::NOT_FOUND
            | StatusCode::CONFLICT
            | StatusCode::UNPROCESSABLE_ENTITY
    );
    // Other errors, such as missing permissions or an oversized body, keep their status.
    if !is_bad_request {
        return Err(error);
    }
    let message = match &error {
        ApiError::NotValid { details } | ApiError::WrongType { details } => join_errors(details),
        ApiError::MalformedJson { details } => format!("the body is not valid JSON: {details}"),
        error => error.message(),
    };
    Ok(reply::json(StatusCode::BAD_REQUEST, &ErrorView { message, status: "Bad Request" }))
}

/// Joins the field errors of a definition into one message.
fn join_errors(details: &[FieldError]) -> String {
    let format_error = |field: &FieldError| {
        let message = field.errors.last().map(String::as_str).unwrap_or_default();
        match field.path.trim_start_matches('/') {
            "" => message.to_string(),
            name => format!("{name}: {message}"),
        }
    };
    details.iter().map(format_error).collect::<Vec<_>>().join("; ")
}

/// Looks up a job by name.
fn find(call: &RequestContext, name: &str) -> Result<Arc<JobRecord>, ApiError> {
    let name = JobName::new(name);
    let found = call.api().store.read(|state| state.jobs.get(&name).cloned());
    found.ok_or(ApiError::JobUnknown(name))
}

/// Returns whether Chronos clients see a job. Jobs created for a one-off run are hidden.
fn is_listed(record: &JobRecord) -> bool {
    record.job.trigger != Trigger::Single
}

/// Returns the numbers of running and pending runs of a job.
fn count_runs(state: &State, name: &JobName) -> (u32, u32) {
    let runs = state.runs_of(name);
    let running = runs.iter().filter(|run| run.task.is_some()).count();
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    (count(running), count(runs.len() - running))
}

/// Returns the job's state in Chronos' terms.
fn activity(state: &State, name: &JobName) -> String {
    let is_queued = |run: &&Instance| run.task.is_none() && run.incarnation == 1;
    match count_runs(state, name) {
        (0, _) if state.runs_of(name).iter().any(is_queued) => "queued".into(),
        (0, _) => "idle".into(),
        (running, _) => format!("{running} running"),
    }
}

/// Returns the state of an active run.
fn stage(instance: &Instance) -> &'static str {
    match &instance.task {
        None => "waiting",
        Some(task) if task.state == TaskState::Running => "running",
        Some(_) => "starting",
    }
}
