//! Applies autoscaling decisions.

use super::{apps, audit};
use crate::command::{AppChange, Rejection};
use crate::event::Event;
use crate::model::{App, AppId, AppRecord, AuditEntry, AuditRecord, DeploymentId, State, Time};
use crate::replay;
use crate::scaling::{policy, was_autoscaled};
use std::sync::Arc;

/// Raises the instance count of a changed app if autoscaling has made the submitted count stale:
/// the app has scaled to zero, or is being rolled back.
pub(super) fn raise_stale_instance_count(state: &State, app: &mut Arc<App>) {
    let config_changed =
        |record: &&AppRecord| state.follows(replay::JOBS) && !app.has_config_of(&record.app);
    let Some(record) = state.apps.get(&app.id).filter(config_changed) else { return };
    let is_rollback =
        record.at_version(app.version).is_some_and(|stored| stored.has_config_of(app));
    let needed = match policy(app) {
        // Start an instance so that a broken version fails now instead of at the next request.
        policy if record.scaled_to_zero && app.instances == 0 => {
            policy.map_or(1, |autoscale| autoscale.min.max(1))
        }
        Some(policy) if is_rollback => record.app.instances.min(policy.max),
        _ => return,
    };
    if app.instances < needed {
        Arc::make_mut(app).instances = needed;
    }
}

/// Stops requests from waking an app that has scaled to zero.
pub(super) fn stay_stopped(state: &mut State, app_id: &AppId) {
    if let Some(record) = state.apps.get_mut(app_id) {
        record.scaled_to_zero = false;
    }
}

/// Scales an app, if it is still at `version`.
pub(super) fn scale(
    state: &mut State,
    deployment_id: &DeploymentId,
    app_id: &AppId,
    version: Time,
    (instances, reason): (u32, &str),
) -> Result<Vec<Event>, Rejection> {
    let Some(record) = state.apps.get(app_id).filter(|record| record.app.version == version) else {
        return Ok(Vec::new());
    };
    let before = record.app.instances;
    let app = App { instances, ..App::clone(&record.app) };
    // The load may change while instances start, so autoscaling overrides its own deployments, but
    // no others.
    let force = was_autoscaled(record);
    let mut events = apps::change(state, deployment_id, &[AppChange::Update(app)], force)?;
    if let Some(record) = state.apps.get_mut(app_id) {
        let entry = AuditEntry::Scaled { before, instances, reason: reason.to_string() };
        let (at, from) = (record.app.version, String::new());
        audit::add(&mut record.notes, AuditRecord { at, user: None, from, entry });
        record.scaled_to_zero = instances == 0;
    }
    let (app_id, reason) = (app_id.clone(), reason.to_string());
    events.push(Event::AppScaled { app_id, before, instances, reason });
    Ok(events)
}
