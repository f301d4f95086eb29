//! Native job endpoints: jobs with their runs, and one-off runs.

use super::{change, count_runs, stage};
use crate::authorization;
use crate::call::RequestContext;
use crate::change as log;
use crate::error::ApiError;
use crate::transport::body;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::event::Event;
use bramble_core::level::Gate;
use bramble_core::model::{
    App, Instance, InstanceId, Job, JobName, JobRecord, Offer, Owner, PastRun, RunCounts, State,
    Time, Trigger,
};
use bramble_core::scheduler::run_pending_reason;
use bramble_master::propose::Committed;
use bramble_protocol::chronos;
use bramble_protocol::chronos::schedule;
use bramble_protocol::native::{JobDetails, JobPatch, JobSummary, RunStarted, RunView};
use bramble_protocol::normalize::job::checked;
use bramble_protocol::normalize::job_fields::unknown;
use bramble_protocol::rest::error::FieldError;
use bramble_protocol::timestamp;
use http::StatusCode;
use serde_json::Value;
use uuid::Uuid;

/// Maximum number of characters that a one-off run's name takes from the definition's id.
const NAME_CHARS_MAX: usize = 40;

pub(crate) fn list(call: &RequestContext) -> Vec<JobSummary> {
    call.api()
        .store
        .read(|state| state.jobs.values().map(|record| summary(state, record)).collect())
}

pub(crate) fn one(call: &RequestContext, name: &str) -> Result<JobDetails, ApiError> {
    let name = JobName::new(name);
    let (offers, now) = (call.api().leader_state().offers.current(), call.api().store.now());
    let found = call.api().store.read(|state| details(state, &name, &offers, now));
    found.ok_or(ApiError::JobUnknown(name))
}

/// Returns a job with its active and retained runs.
pub(crate) fn details(
    state: &State,
    name: &JobName,
    offers: &[Offer],
    now: Time,
) -> Option<JobDetails> {
    let record = state.jobs.get(name)?;
    let view = |run| active(run, || run_pending_reason(state, offers.to_vec(), run, now));
    let mut active_runs: Vec<RunView> = state.runs_of(name).into_iter().filter_map(view).collect();
    active_runs.sort_by(|first, other| other.due.cmp(&first.due));
    let past = record.runs.iter().rev().map(past);
    Some(JobDetails {
        job: summary(state, record),
        successes: record.counts.successes,
        errors: record.counts.errors,
        skipped: record.counts.skipped,
        skips: record.skips.iter().rev().copied().map(timestamp::format).collect(),
        runs: active_runs.into_iter().chain(past).collect(),
    })
}

fn summary(state: &State, record: &JobRecord) -> JobSummary {
    let job = &record.job;
    let (running, waiting) = count_runs(state, &job.name);
    let last = record.runs.back();
    let docker = job.app.container.as_ref().and_then(|container| container.docker.as_ref());
    let parents = match &job.trigger {
        Trigger::Parents(parents) => parents.iter().collect(),
        _ => Vec::new(),
    };
    let missing = parents.iter().filter(|parent| !record.succeeded_parents.contains(**parent));
    JobSummary {
        name: job.name.0.clone(),
        schedule: schedule(record),
        time_zone: match &job.trigger {
            Trigger::Schedule(schedule) => schedule.zone.clone(),
            _ => String::new(),
        },
        waits_for: missing.map(|parent| parent.0.clone()).collect(),
        parents: parents.iter().map(|parent| parent.0.clone()).collect(),
        disabled: job.disabled,
        command: command(&job.app),
        image: docker.map(|docker| docker.image.clone()).unwrap_or_default(),
        next: record.next.filter(|_| !job.disabled).map(timestamp::format),
        running,
        waiting,
        last: state.last_outcome(record).map(|outcome| outcome.as_str().into()),
        last_at: last.map(|run| timestamp::format(run.ended)),
        single: job.trigger == Trigger::Single,
    }
}

fn command(app: &App) -> String {
    match (&app.cmd, &app.args) {
        (Some(line), _) => line.clone(),
        (None, Some(args)) => args.join(" "),
        (None, None) => String::new(),
    }
}

fn active(instance: &Instance, pending_reason: impl Fn() -> String) -> Option<RunView> {
    let Owner::Job(run) = &instance.owner else { return None };
    let task = instance.task.as_ref();
    let started = run.started.or(task.and_then(|task| task.started_at));
    let failed = run.failed.as_ref();
    Some(RunView {
        id: instance.id.to_string(),
        state: stage(instance).into(),
        cause: run.cause.as_str().into(),
        due: timestamp::format(run.due),
        started: started.map(timestamp::format),
        ended: None,
        tries: instance.incarnation - u32::from(task.is_none()),
        exit_code: None,
        reason: None,
        message: task.map_or_else(pending_reason, |task| task.message.clone()),
        task: task
            .map(|task| &task.id)
            .or(failed.map(|attempt| &attempt.task_id))
            .map(|id| id.to_string()),
        host: task.map(|task| &task.host).or(failed.map(|attempt| &attempt.host)).cloned(),
    })
}

fn past(run: &PastRun) -> RunView {
    RunView {
        id: run.instance_id.to_string(),
        state: run.outcome.as_str().into(),
        cause: run.cause.as_str().into(),
        due: timestamp::format(run.due),
        started: run.started.map(timestamp::format),
        ended: Some(timestamp::format(run.ended)),
        tries: run.tries,
        exit_code: run.exit_code,
        reason: run.reason,
        message: run.message.clone(),
        task: run.last.as_ref().map(|(task, ..)| task.to_string()),
        host: run.last.as_ref().map(|(_, _, host)| host.clone()),
    }
}

/// `PUT /v1/bramble/jobs/{job}?create=&dryRun=`: creates or replaces a job of any kind from Chronos
/// JSON. With `create`, fails if the job exists.
pub(crate) async fn put(
    call: &RequestContext,
    op: &bramble_protocol::operations::PutJob,
    body: Body,
) -> Result<Typed<JobDetails>, ApiError> {
    let (name, create, dry_run) = (op.job.as_str(), op.create, op.dry_run);
    let mut body = body::any_json(&call.headers, body).await?;
    let _guard = call.shared.edit_locks.lock_all().await;
    if op.merge || op.basis.is_some() {
        let record = super::find(call, name)?;
        if !op.force && op.basis.as_ref().is_some_and(|basis| *basis != chronos::basis(&record)) {
            return Err(ApiError::ChangedMeanwhile);
        }
        if op.merge {
            body = merged(chronos::editable(&record), body);
        }
    }
    if let Some(job) = body.as_object_mut() {
        let body_name = job.entry("name").or_insert_with(|| name.into());
        if body_name.as_str() != Some(name) {
            let details =
                vec![FieldError::new("/name", format!("must be {name} to match the path"))];
            return Err(ApiError::NotValid { details });
        }
    }
    let mut details = unknown(&body);
    let exists = || call.api().store.read(|state| state.jobs.contains_key(&JobName::new(name)));
    if create && exists() {
        details.push(FieldError::new("/name", "a job with this name already exists"));
    }
    if !details.is_empty() {
        return Err(ApiError::NotValid { details });
    }
    change::put(call, &body, dry_run).await?;
    if dry_run {
        Ok(Typed::empty(StatusCode::NO_CONTENT))
    } else {
        Ok(Typed::json(StatusCode::OK, &one(call, name)?))
    }
}

/// Replaces the fields that `changes` has, and removes those that are null. A container keeps all but its image.
fn merged(mut job: serde_json::Value, mut changes: serde_json::Value) -> serde_json::Value {
    if let Some(image) = changes.pointer("/container/image").cloned() {
        changes["container"] = job["container"].take();
        changes["container"]["image"] = image.clone();
        if image.is_null() {
            changes["container"].take();
        }
    }
    if let (Some(fields), Some(changes)) = (job.as_object_mut(), changes.as_object_mut()) {
        fields.append(changes);
        fields.retain(|_, value| !value.is_null());
    }
    job
}

/// `PATCH /v1/bramble/jobs/{job}`: disables or enables a job, and changes nothing else.
pub(crate) async fn patch(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<JobDetails, ApiError> {
    let body = body::any_json(&call.headers, body).await?;
    let JobPatch { disabled } = serde_json::from_value(body).map_err(|_| {
        ApiError::Argument(r#"expected {"disabled": true} or {"disabled": false}"#.into())
    })?;
    let record = super::find(call, name)?;
    let next = match &record.job.trigger {
        Trigger::Schedule(schedule) => schedule.next_after(call.api().store.date()),
        _ => None,
    };
    let (job, runs_left) = (Box::new(Job { disabled, ..record.job.clone() }), record.left);
    let next = next.filter(|_| runs_left != Some(0));
    log::commit(call, Command::PutJob { job, next, left: runs_left, counts: record.counts })
        .await?;
    one(call, name)
}

pub(crate) async fn remove(call: &RequestContext, name: &str) -> Result<(), ApiError> {
    let record = super::find(call, name)?;
    // Dependents take over the trigger of a removed job, and whether it is disabled. They must not run without it.
    if !record.job.disabled
        && call.api().store.read(|state| state.dependents_of(&record.job.name).next().is_some())
    {
        let job = Box::new(Job { disabled: true, ..record.job.clone() });
        log::commit(
            call,
            Command::PutJob { job, next: record.next, left: record.left, counts: record.counts },
        )
        .await?;
    }
    log::commit(call, Command::RemoveJob { name: JobName::new(name) }).await?;
    Ok(())
}

pub(crate) async fn run(
    call: &RequestContext,
    name: &str,
    arguments: Option<&str>,
) -> Result<RunStarted, ApiError> {
    let run = change::start(call, name, arguments).await?;
    Ok(RunStarted { job: name.into(), run: run.to_string() })
}

/// `DELETE /v1/bramble/jobs/{job}/runs?run=`: stops one run, or all runs if `run` is omitted.
pub(crate) async fn kill(
    call: &RequestContext,
    name: &str,
    run: Option<&str>,
) -> Result<(), ApiError> {
    change::kill_runs(call, name, run).await?;
    Ok(())
}

/// `POST /v1/bramble/runs`: runs the app definition in the body once. The run of a user who has a role only for
/// its `project` belongs to that group.
pub(crate) async fn run_once(
    call: &RequestContext,
    project: Option<&str>,
    body: Body,
) -> Result<RunStarted, ApiError> {
    let body = call.definition(body::any_json(&call.headers, body).await?);
    let (mut app, errors) = checked(&body, call.api().store.now());
    if !errors.is_empty() {
        return Err(ApiError::NotValid { details: errors });
    }
    if app.is_resident() || app.pod.is_some() {
        let message = "a one-off run cannot have persistent volumes. Mount a named volume, or \
             deploy it as an app";
        return Err(ApiError::NotValid { details: vec![FieldError::new("/container", message)] });
    }
    app.instances = 1;
    app.health_checks.clear();
    app.readiness_checks.clear();
    let mut name = JobName(one_off_name(&body));
    if let Some(project) = project
        && authorization::permit_scope(call, "/").is_err()
    {
        if !call.api().store.read(|state| state.supports(Gate::ProjectOperations)) {
            return Err(ApiError::UpgradeFirst("one-off runs in a group"));
        }
        name = JobName(format!("{}/{name}", bramble_compose::project_id(project)));
    }
    let job = Box::new(Job::new(name.clone(), Trigger::Single, app));
    let (next, runs_left, counts) = (None, None, RunCounts::default());
    log::commit(call, Command::PutJob { job, next, left: runs_left, counts }).await?;
    let committed = log::commit(call, Command::RunJob { name: name.clone(), app: None }).await?;
    let run = added_run(&committed).ok_or(ApiError::ProposeTimeout)?;
    Ok(RunStarted { job: name.0, run: run.to_string() })
}

/// Generates a unique, recognizable name for a one-off run.
fn one_off_name(body: &Value) -> String {
    let id = body.get("id").and_then(Value::as_str).unwrap_or_default();
    let is_allowed = |c: &char| c.is_ascii_alphanumeric() || *c == '-';
    let prefix: String = id.chars().filter(is_allowed).take(NAME_CHARS_MAX).collect();
    let number = Uuid::new_v4().simple().to_string();
    let number = number.get(..8).unwrap_or_default();
    if prefix.is_empty() { format!("run-{number}") } else { format!("{prefix}-{number}") }
}

/// Returns the id of the run that a committed command added.
pub(super) fn added_run(committed: &Committed) -> Option<InstanceId> {
    committed.events.iter().find_map(|event| match event {
        Event::RunAdded { instance_id, .. } => Some(instance_id.clone()),
        _ => None,
    })
}
