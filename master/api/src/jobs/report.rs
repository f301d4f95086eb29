//! Endpoints through which runs report progress and the completion of asynchronous work.

use super::as_chronos;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::{Command, RunReport};
use bramble_core::model::{InstanceId, JobName, TaskId};
use bramble_protocol::rest::error::FieldError;
use http::StatusCode;
use serde_json::Value;
use std::str::FromStr;

/// `POST job/{job}/task/{id}/progress`.
pub(crate) async fn progress(
    call: &RequestContext,
    name: &str,
    task: &str,
    body: Body,
) -> Result<Reply, ApiError> {
    let field = "numAdditionalElementsProcessed";
    let increment = number(call, body, field, "must be a non-negative integer").await;
    as_chronos(commit(call, JobName::new(name), task, increment.map(RunReport::Progress)).await)
}

/// `PUT task/{id}`.
pub(crate) async fn end(call: &RequestContext, task: &str, body: Body) -> Result<Reply, ApiError> {
    let code = number(call, body, "statusCode", "must be an integer (0 for success)").await;
    let owns_task = |name: &&JobName| task.starts_with(&InstanceId::prefix(&name.path()));
    let name = call.api().store.read(|state| state.jobs.keys().rfind(owns_task).cloned());
    // If no job matches, the command is rejected like any other for an unknown task.
    let name = name.unwrap_or_else(|| JobName::new(""));
    as_chronos(commit(call, name, task, code.map(RunReport::End)).await)
}

/// Parses a numeric field of the body, which may also be a string.
async fn number<T: FromStr>(
    call: &RequestContext,
    body: Body,
    field: &str,
    expected: &str,
) -> Result<T, ApiError> {
    let text = match &body::any_json(&call.headers, body).await?[field] {
        Value::String(text) => text.trim().to_string(),
        other => other.to_string(),
    };
    let details = vec![FieldError::new(format!("/{field}"), expected)];
    text.parse().map_err(|_| ApiError::NotValid { details })
}

async fn commit(
    call: &RequestContext,
    name: JobName,
    task: &str,
    report: Result<RunReport, ApiError>,
) -> Result<Reply, ApiError> {
    change::commit(call, Command::ReportRun { name, task_id: TaskId::new(task), report: report? })
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
