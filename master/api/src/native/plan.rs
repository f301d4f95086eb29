//! Reports what deploying a definition would change, without changing anything.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::marathon::{apps, groups, pods};
use crate::transport::body;
use crate::{admission, authorization};
use axum::body::Body;
use bramble_core::command::{AppChange, Command};
use bramble_core::model::{App, AppId, DeploymentId, State};
use bramble_core::state_machine::preview_apps;
use bramble_master::propose::ProposeError;
use bramble_protocol::native::{DeploymentPlan, PlanRequest, PlannedAction, PlannedChange};
use bramble_protocol::rest::{app, pod};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The fields that are not part of an app's configuration.
const UNCOMPARED: [&str; 5] = ["instances", "scaling", "version", "versionInfo", "ports"];

pub(crate) async fn plan(call: &RequestContext, body: Body) -> Result<DeploymentPlan, ApiError> {
    let request = serde_json::from_value(body::any_json(&call.headers, body).await?);
    let request = request.map_err(|_| {
        ApiError::Argument("expected an object with one of the keys apps, group and pod".into())
    })?;
    let of_apps = |changes: Vec<AppChange>| Command::ChangeApps {
        deployment_id: DeploymentId::new(""),
        changes,
        force: false,
    };
    let command = match request {
        PlanRequest::Apps(all) => of_apps(apps::replacements(call, call.definition(all))?),
        PlanRequest::Pod(pod) => of_apps(vec![pods::replacement(call, &call.definition(pod))?]),
        PlanRequest::Group(group) => groups::replacement(call, &call.definition(group))?,
    };
    authorization::permit(call, &command)?;
    let command = call.api().store.read(|state| crate::change::keeping_digests(state, command));
    let (groups, apps) = match &command {
        Command::ChangeGroup { groups, apps, .. } => (&groups[..], &apps[..]),
        Command::ChangeApps { changes, .. } => (&[][..], &changes[..]),
        _ => Default::default(),
    };
    let changes = call.api().store.read(|state| {
        admission::check(state, &command)?;
        let after = preview_apps(state, groups, apps, None).map_err(ProposeError::from)?;
        let changes = after.iter().filter_map(|(id, app)| change(state, id, app.as_deref()));
        Ok::<_, ApiError>(changes.collect())
    })?;
    Ok(DeploymentPlan { changes })
}

pub(super) fn change(state: &State, id: &AppId, new: Option<&App>) -> Option<PlannedChange> {
    let old = state.apps.get(id).map(|record| &*record.app);
    let mut fields = Vec::new();
    let action = match (old, new) {
        (None, _) => PlannedAction::Create,
        (_, None) => PlannedAction::Remove,
        (Some(old), Some(new)) => {
            differences("", &definition(old), &definition(new), &mut fields);
            if old.image_digests != new.image_digests && old.tagged_images().eq(new.tagged_images())
            {
                fields.push("digest".into());
            }
            if old.tasks_since() != new.tasks_since() {
                PlannedAction::Restart
            } else if old.config() != new.config() {
                PlannedAction::Update
            } else if old.instances != new.instances {
                PlannedAction::Scale
            } else {
                PlannedAction::Unchanged
            }
        }
    };
    let app = new.or(old)?;
    Some(PlannedChange {
        id: id.to_string(),
        action,
        instances_before: old.map_or(0, |app| app.instances),
        instances: new.map_or(0, |app| app.instances),
        fields,
        digest: new.and_then(|app| {
            app.image_digests
                .values()
                .next()
                .cloned()
                .or_else(|| Some(state.pinned_image(app)?.digest))
        }),
        nodes: Vec::new(),
        is_job: false,
        volumes: app.local_volumes().map(|(path, _)| path.to_string()).collect(),
        named_volumes: app.named_mounts().map(|mount| mount.name.to_string()).collect(),
        reuses_data: old.is_none() && has_retained_data(state, app),
    })
}

/// Returns whether a removed app has left volumes that fit this definition.
fn has_retained_data(state: &State, app: &App) -> bool {
    let retained = state.retained_where(|_, app_id| *app_id == app.id);
    let stopping = state.instances_of(&app.id).filter(|instance| !instance.wiped);
    let stopping = stopping.filter_map(|instance| instance.reservation.as_ref());
    retained
        .values()
        .map(|data| &data.reservation)
        .chain(stopping)
        .any(|reservation| state.fits(reservation, app))
}

fn definition(app: &App) -> Value {
    if app.is_pod() { json!(pod::pod(app)) } else { json!(app::canonical(app)) }
}

/// Collects the paths at which two definitions differ. An array counts as one value.
fn differences(path: &str, old: &Value, new: &Value, found: &mut Vec<String>) {
    if old == new || UNCOMPARED.contains(&path) {
        return;
    }
    if [old, new].iter().any(|value| !value.is_object() && !value.is_null()) {
        return found.push(path.into());
    }
    let keys = [old, new].into_iter().filter_map(Value::as_object).flat_map(|all| all.keys());
    for key in keys.collect::<BTreeSet<_>>() {
        let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        differences(&path, &old[key], &new[key], found);
    }
}
