//! Alerts about HTTP routes and published ports.

use super::{Alert, AlertKind, AlertSubject};
use crate::model::{Offer, State, Time};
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
    let unpublished = state.apps.iter().filter_map(|(id, record)| {
        let (name, error) = state.resolve_middlewares(&record.app).failure?;
        Some(
            AlertSubject::App(id.clone()).alert(
                AlertKind::AuthenticationDown,
                format!("a route is not published, because its middleware {name} {error}"),
                Remedy::edit("change the middlewares of the route")
                    .and_run("to see those of the cluster", Operation::ListMiddlewares),
            ),
        )
    });
    shadowed.chain(unpublished).chain(authentication_alerts(state, now)).collect()
}

/// Returns an alert for each app with a port on a host address that no node has.
pub(super) fn unserved_addresses(state: &State, offers: &[Offer]) -> Vec<Alert> {
    // A node that has just connected, or is about to, may have the address.
    let reporting = offers.iter().filter(|offer| !offer.vitals.addresses.is_empty());
    if reporting.count() < state.agents.values().filter(|agent| agent.reachable).count() {
        return Vec::new();
    }
    let is_served = |address: &::core::net::Ipv4Addr| {
        address.is_loopback()
            || state.settings.cluster_address == Some(*address)
            || offers.iter().any(|offer| offer.vitals.addresses.contains(address))
    };
    let running = state.apps.values().map(|record| &record.app).filter(|app| app.instances > 0);
    let alerts = running.filter_map(|app| {
        let mut addresses = crate::services::bound_addresses(app);
        let address = addresses.find(|address| !is_served(address))?;
        Some(AlertSubject::App(app.id.clone()).alert(
            AlertKind::PortUnserved,
            format!("a port is published on {address}, but no reachable node has that address"),
            Remedy::outside("give a node that address").and(Remedy::edit(
                "or publish the port on another one, such as the cluster address",
            )),
        ))
    });
    alerts.collect()
}

fn authentication_alerts(state: &State, now: Time) -> Vec<Alert> {
    let is_used = state.apps.values().any(|record| {
        let app = state.resolve_middlewares(&record.app).app;
        routes(&app).any(|route| route.forward_auth.is_some())
    });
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
