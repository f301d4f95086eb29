//! `GET events`: translates the cluster's events into those of containers.

use super::container::Container;
use super::parameters::{self, Filters};
use super::{labels, streams};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::Reply;
use bramble_core::event::Event;
use bramble_core::model::{App, Goal, Instance, State, TaskState, Time};
use bramble_master::store::Published;
use bramble_protocol::operations as op;
use futures_util::{StreamExt, stream};
use serde_json::json;
use std::borrow::Cow;
use std::time::Duration;

const FILTERS: [&str; 6] = ["container", "event", "image", "label", "scope", "type"];

/// Past events are not stored, so `since` has no effect.
pub(crate) fn events(call: &RequestContext, op: &op::DockerEvents) -> Result<Reply, ApiError> {
    let (filters, store) =
        (Filters::of(op.filters.as_deref(), &FILTERS)?, call.shared.api.store.clone());
    let until = parameters::time("until", op.until.as_deref())?;
    let remaining =
        until.map_or(Duration::MAX, |until| Duration::from_millis(until.since_ms(store.date())));
    let changes =
        stream::unfold(store.events(), async |mut changes| Some((changes.recv().await, changes)));
    // A reader that has missed events gets an error, after which clients list the containers again.
    let lines = changes.map(move |change| {
        let change = change.map_err(std::io::Error::other)?;
        Ok(store.read(|state| translate(state, &change, &filters)))
    });
    streams::respond(call, "application/json", lines.take_until(tokio::time::sleep(remaining)))
}

fn translate(state: &State, change: &Published, filters: &Filters) -> Vec<u8> {
    let mut lines = String::new();
    for (instance, actions) in change.events.iter().filter_map(|event| actions(state, event)) {
        // The app may have been removed since.
        let app = state
            .app_of(&instance)
            .map_or_else(|| Cow::Owned(App::with_defaults(instance.app_id.clone())), Cow::Borrowed);
        for action in actions {
            let containers = Container::of(state, &instance, &app);
            lines.extend(
                containers.filter_map(|container| line(&container, action, change.at, filters)),
            );
        }
    }
    lines.into_bytes()
}

fn actions<'a>(state: &State, event: &'a Event) -> Option<(Cow<'a, Instance>, Vec<&'static str>)> {
    match event {
        Event::TaskAssigned { instance, .. } if instance.incarnation == 1 => {
            Some((Cow::Borrowed(instance), vec!["create"]))
        }
        Event::TaskStatusChanged { state, healthy, was, was_healthy, instance, .. } => {
            let (is_running, was_running) =
                (*state == TaskState::Running, *was == TaskState::Running);
            let has_new_health = is_running && healthy != was_healthy;
            let actions = [
                (is_running && !was_running, "start"),
                (has_new_health && *healthy == Some(true), "health_status: healthy"),
                (has_new_health && *healthy == Some(false), "health_status: unhealthy"),
                (state.is_terminal() && !was.is_terminal(), "die"),
            ];
            let actions =
                actions.into_iter().filter_map(|(applies, action)| applies.then_some(action));
            Some((Cow::Borrowed(instance), actions.collect()))
        }
        Event::TaskReachable { instance, reachable } => {
            Some((Cow::Borrowed(instance), vec![if *reachable { "start" } else { "die" }]))
        }
        Event::InstanceRemoved { instance_id, app_id } => {
            let version = state.apps.get(app_id).map_or(Time(0), |record| record.app.version);
            let instance =
                Instance::waiting(instance_id.clone(), app_id.clone(), version, state.now);
            Some((Cow::Owned(Instance { goal: Goal::Decommissioned, ..instance }), vec!["destroy"]))
        }
        _ => None,
    }
}

fn line(container: &Container<'_>, action: &str, at: Time, filters: &Filters) -> Option<String> {
    let (id, name, mut attributes) = (container.id(), container.name(), labels::of(container));
    let matches = filters.any("type", |kind| kind == "container")
        && filters.any("scope", |scope| scope == "local")
        && filters.any("event", |event| event == action || action.split(':').next() == Some(event))
        && filters.any("container", |wanted| wanted == name || id.starts_with(wanted))
        && filters.any("image", |image| container.has_image(image))
        && filters.labels(|| attributes.clone());
    let exit = container.last_exit().filter(|exit| {
        action == "die" && container.task().is_some_and(|task| task.id == exit.task_id)
    });
    attributes.extend(exit.and_then(|exit| Some(("exitCode".into(), exit.exit_code?.to_string()))));
    attributes.extend([("name".into(), name), ("image".into(), container.image().into())]);
    let event = json!({
        "Type": "container", "Action": action, "Actor": {"ID": id, "Attributes": attributes}, "scope": "local",
        "status": action, "id": id, "from": container.image(), "time": at.0 / 1000,
        "timeNano": at.0.saturating_mul(1_000_000),
    });
    matches.then(|| format!("{event}\n"))
}
