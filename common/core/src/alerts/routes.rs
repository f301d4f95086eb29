//! Alerts about HTTP routes.

use super::{Alert, AlertKind, AlertSubject};
use crate::model::{State, Time};
use crate::remedy::{Operation, Remedy};
use crate::services::{Backend, Readiness, TableBuilder, routes};

pub(super) fn alerts(state: &State, now: Time) -> Vec<Alert> {
    let shadowed = state.shadowed_routes().into_iter().map(|route| {
        AlertSubject::App(route.app.clone()).alert(
            AlertKind::RouteConflict,
            format!(
                "it gets no requests for {}, because {} has the same route",
                route.url, route.owner
            ),
            Remedy::edit("change the host or the path of one of the apps"),
        )
    });
    shadowed.chain(authentication_alerts(state, now)).collect()
}

fn authentication_alerts(state: &State, now: Time) -> Vec<Alert> {
    let is_used = state
        .apps
        .values()
        .any(|record| routes(&record.app).any(|route| route.forward_auth.is_some()));
    if !is_used {
        return Vec::new();
    }
    let TableBuilder { services, members, .. } = TableBuilder::of(state, now);
    let running = services.iter().filter(|(_, service)| !service.backends.is_empty());
    let alerts = running.filter_map(|(id, service)| {
        service.ports.iter().find_map(|port| {
            let auth = port.http.as_ref()?.forward_auth.as_ref()?;
            let server = auth.server(&port.networks, (&services, &members));
            let is_ready = |task: &Backend| task.readiness == Readiness::Ready;
            let (cause, remedy) = match server {
                Some((app, _)) if services.get(app)?.backends.iter().any(is_ready) => return None,
                Some((app, _)) => (
                    format!("{app} has no healthy instance"),
                    Operation::Why { app: app.to_string() }.into(),
                ),
                None => (
                    format!(
                        "no running app has a published port at {}:{}",
                        auth.host,
                        auth.port.unwrap_or(80)
                    ),
                    Remedy::edit(
                        "start the server on one of this app's networks, and give its port a route",
                    ),
                ),
            };
            let what = format!(
                "its authentication server is unavailable, so requests are rejected: {cause}"
            );
            Some(AlertSubject::App(id.clone()).alert(AlertKind::AuthenticationDown, what, remedy))
        })
    });
    alerts.collect()
}
