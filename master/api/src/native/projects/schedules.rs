//! Turns the services that have a schedule into jobs.

use super::request::ProjectRequest;
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_compose::ScheduledService;
use bramble_core::command::PlannedJob;
use bramble_core::model::{AppId, GroupId, Job, JobName, JobRecord, State, Time, Trigger};
use bramble_protocol::native::{PlannedAction, PlannedChange};
use bramble_protocol::normalize::job::{Dialect, checked, job};
use bramble_protocol::rest::error::FieldError;
use serde_json::json;

#[derive(Default)]
pub(super) struct JobChanges {
    pub changed: Vec<PlannedJob>,
    pub removed: Vec<JobName>,
    pub described: Vec<PlannedChange>,
}

pub(super) fn changes(
    call: &RequestContext,
    group: &GroupId,
    request: &ProjectRequest,
) -> Result<JobChanges, ApiError> {
    let mut changes = JobChanges::default();
    let mut describe =
        |id: &AppId, action| changes.described.push(PlannedChange::of_job(id.to_string(), action));
    for (id, service) in &request.jobs {
        let existing =
            call.api().store.read(|state| state.jobs.get(&JobName::of_service(id)).cloned());
        let mut planned = planned(call, id, service, existing.clone())?;
        planned.job.disabled =
            request.options.no_start && existing.as_ref().is_none_or(|it| it.job.disabled);
        let is_same = |old: &Job| {
            old.app.has_config_of(&planned.job.app)
                && Job { app: planned.job.app.clone(), ..old.clone() } == planned.job
        };
        let action = match existing {
            None => PlannedAction::Create,
            Some(record) if is_same(&record.job) => PlannedAction::Unchanged,
            Some(_) => PlannedAction::Update,
        };
        describe(id, action);
        changes.changed.extend((action != PlannedAction::Unchanged).then_some(planned));
    }
    let is_app = |id: &AppId| request.apps.iter().any(|app| app.id == id.as_str());
    let scheduled = call.api().store.read(|state| services(state, group));
    for id in scheduled.iter().filter(|id| !request.jobs.contains_key(*id)) {
        if is_app(id) || request.removed.contains(id) {
            changes.removed.push(JobName::of_service(id));
        }
        if request.removed.contains(id) {
            describe(id, PlannedAction::Remove);
        }
    }
    Ok(changes)
}

/// Returns the IDs of a project's services that have a schedule.
pub(super) fn services(state: &State, group: &GroupId) -> Vec<AppId> {
    state.scheduled_services(group).filter_map(|record| record.job.name.service()).collect()
}

/// Returns a job that is disabled or enabled from now on.
pub(super) fn switched(record: &JobRecord, disabled: bool, date: Time) -> PlannedJob {
    let next = match &record.job.trigger {
        Trigger::Schedule(schedule) if record.left != Some(0) => schedule.next_after(date),
        _ => None,
    };
    PlannedJob { job: Job { disabled, ..record.job.clone() }, next, left: record.left }
}

fn planned(
    call: &RequestContext,
    id: &AppId,
    service: &ScheduledService,
    existing: Option<std::sync::Arc<JobRecord>>,
) -> Result<PlannedJob, ApiError> {
    let name = id.segments().next_back().unwrap_or_default();
    let invalid = |errors: Vec<FieldError>| {
        let locate = |error: FieldError| {
            let key = match error.path.as_str() {
                "/schedule" => "x-bramble/schedule",
                "/scheduleTimeZone" => "x-bramble/time_zone",
                path => path.trim_start_matches('/'),
            };
            FieldError { path: format!("/services/{name}/{key}"), errors: error.errors }
        };
        ApiError::NotValid { details: errors.into_iter().map(locate).collect() }
    };
    let store = &call.api().store;
    let (mut app, errors) = checked(&call.definition(json!(service.definition)), store.now());
    if !errors.is_empty() {
        return Err(invalid(errors));
    }
    app.instances = 1;
    let schedule = &service.schedule;
    let timing = json!({"name": "service", "command": "true", "schedule": schedule.rule, "scheduleTimeZone": schedule.time_zone});
    let parsed =
        job(&timing, Dialect::Native, store.date(), |_| existing.clone()).map_err(invalid)?;
    let mut job = Job::new(JobName::of_service(id), parsed.job.trigger, app);
    job.stop_when_disconnected(bramble_core::model::DISCONNECT_S);
    Ok(PlannedJob { job, next: parsed.next, left: parsed.left })
}
