//! Chronos endpoints that change jobs.

use super::{as_chronos, find};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::deploy::INSTANCES_PER_COMMAND_MAX;
use bramble_core::model::{InstanceId, JobName, Trigger};
use bramble_protocol::normalize::job::{Dialect, JobRequest, job, with_arguments};
use bramble_protocol::operations::NATIVE_PREFIX;
use bramble_protocol::rest::error::FieldError;
use http::StatusCode;
use serde_json::Value;

/// Path prefix of Chronos before version 3.
const CHRONOS2_PREFIX: &str = "/scheduler/";
const DONE: StatusCode = StatusCode::NO_CONTENT;

/// `POST iso8601`. A job without a schedule runs once, immediately.
pub(crate) async fn put_scheduled(
    call: &RequestContext,
    body: Body,
    dry_run: bool,
) -> Result<Reply, ApiError> {
    let put = async {
        let mut body = body::any_json(&call.headers, body).await?;
        let has_field = |key: &str| body.get(key).is_some_and(|value| !value.is_null());
        if !has_field("schedule")
            && !has_field("parents")
            && let Some(job) = body.as_object_mut()
        {
            job.insert("schedule".into(), "R1//PT24H".into());
        }
        put(call, &body, dry_run).await
    };
    as_chronos(put.await.map(|()| reply::empty(DONE)))
}

/// `POST dependency`.
pub(crate) async fn put_dependent(
    call: &RequestContext,
    body: Body,
    dry_run: bool,
) -> Result<Reply, ApiError> {
    let put = async {
        let body = body::any_json(&call.headers, body).await?;
        let parents = body.get("parents").and_then(Value::as_array);
        if parents.is_none_or(Vec::is_empty) {
            let details = vec![FieldError::new("/parents", "must list at least one job")];
            return Err(ApiError::NotValid { details });
        }
        put(call, &body, dry_run).await
    };
    as_chronos(put.await.map(|()| reply::empty(DONE)))
}

/// Creates or replaces a job.
pub(super) async fn put(
    call: &RequestContext,
    body: &Value,
    dry_run: bool,
) -> Result<(), ApiError> {
    // The JSON of a job cannot describe a service's container, which it would replace.
    let name = JobName::new(body["name"].as_str().unwrap_or_default());
    if name.service().is_some() && find(call, name.as_str()).is_ok() {
        let problem =
            "this job is a service of a Compose project. Change it in the project's files";
        return Err(ApiError::NotValid { details: vec![FieldError::new("/name", problem)] });
    }
    let dialect = match &call.path {
        path if path.starts_with(CHRONOS2_PREFIX) => Dialect::Chronos2,
        path if path.starts_with(NATIVE_PREFIX) => Dialect::Native,
        _ => Dialect::Chronos3,
    };
    let store = &call.shared.api.store;
    let find_job = |name: &JobName| store.read(|state| state.jobs.get(name).cloned());
    let parsed = job(&call.definition(body.clone()), dialect, store.date(), find_job);
    let JobRequest { job, next, left: runs_left, counts } =
        parsed.map_err(|details| ApiError::NotValid { details })?;
    if dry_run {
        return Ok(());
    }
    change::commit(call, Command::PutJob { job: Box::new(job), next, left: runs_left, counts })
        .await?;
    Ok(())
}

/// `DELETE job/{job}`.
pub(crate) async fn remove(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let removed = change::commit(call, Command::RemoveJob { name: JobName::new(name) }).await;
    as_chronos(removed.map(|_| reply::empty(DONE)))
}

/// `PUT job/{job}?arguments=`: runs the job immediately.
pub(crate) async fn run(
    call: &RequestContext,
    name: &str,
    arguments: Option<&str>,
) -> Result<Reply, ApiError> {
    let run = start(call, name, arguments).await;
    as_chronos(run.map(|_| reply::empty(DONE)))
}

/// Starts a job, optionally with other arguments, and returns the id of the run.
pub(super) async fn start(
    call: &RequestContext,
    name: &str,
    arguments: Option<&str>,
) -> Result<InstanceId, ApiError> {
    let record = find(call, name)?;
    let extra_args = arguments.filter(|arguments| !arguments.trim().is_empty());
    if extra_args.is_some() && record.job.name.service().is_some() {
        return Err(ApiError::Argument(
            "the job of a service takes no arguments. Use `bramble compose run SERVICE COMMAND`"
                .into(),
        ));
    }
    let app = extra_args.map(|arguments| Box::new(with_arguments(&record.job, arguments)));
    let name = record.job.name.clone();
    let committed = change::commit(call, Command::RunJob { name, app }).await?;
    super::native::added_run(&committed).ok_or(ApiError::ProposeTimeout)
}

/// `PUT job/success/{job}`: marks the job as successful so that its dependents can start.
pub(crate) async fn succeed(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let exists = find(call, name).is_ok_and(|record| record.job.trigger != Trigger::Single);
    if exists {
        let command = Command::SucceedJob { name: JobName::new(name) };
        if let Err(error) = change::commit(call, command).await {
            return as_chronos(Err(error));
        }
    }
    let message = format!("marked job {name} as successful: {exists}");
    Ok(reply::typed(StatusCode::OK, "application/json", message))
}

/// `DELETE task/kill/{job}`: stops all runs of a job.
pub(crate) async fn kill(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    as_chronos(kill_runs(call, name, None).await.map(|()| reply::empty(DONE)))
}

/// Stops all runs of a job, or only the run `run_id`.
pub(super) async fn kill_runs(
    call: &RequestContext,
    name: &str,
    run_id: Option<&str>,
) -> Result<(), ApiError> {
    let record = find(call, name)?;
    let ids: Vec<InstanceId> = call.api().store.read(|state| {
        let ids = state.runs_of(&record.job.name).into_iter().map(|run| run.id.clone());
        ids.filter(|id| run_id.is_none_or(|run_id| id.as_str() == run_id)).collect()
    });
    for ids in ids.chunks(INSTANCES_PER_COMMAND_MAX) {
        change::commit(call, Command::StopRuns { ids: ids.to_vec(), overdue: false }).await?;
    }
    Ok(())
}
