//! The ports of apps that clients outside the cluster, or outside an app's networks, can use.

use super::{PortExposure, ServicePort, networks, ports};
use crate::level::Gate;
use crate::model::{App, Instance, State};

/// Returns an app's ports as the gateways serve them.
pub(super) fn served_ports(state: &State, app: &App) -> Vec<ServicePort> {
    let app = &*state.resolve_middlewares(app).app;
    let unenforced = ports::unenforced_restrictions(app);
    let close = |(index, mut port): (usize, ServicePort)| {
        if unenforced.contains_key(&index) && state.supports(Gate::ClosedByDefault) {
            port.options.open_to = port.options.open_to.max(PortExposure::Cluster);
        }
        port
    };
    ports::indexed_ports(app, &networks(state, app)).into_iter().map(close).collect()
}

/// Returns a label because of which a port of the app is served only inside the cluster.
pub fn unenforced_restriction(app: &App) -> Option<&str> {
    ports::unenforced_restrictions(app).into_values().next()
}

/// Returns whether other hosts can bypass the restriction of a service port through a task's host port.
pub fn has_open_private_port(state: &State, app: &App) -> bool {
    networks(state, app).is_empty()
        && ports::ports(app, &[]).iter().any(|port| port.options.open_to == PortExposure::Cluster)
}

/// Returns the service ports on which nodes serve an app.
pub fn published_service_ports(state: &State, app: &App) -> Vec<u16> {
    let ports = ports::ports(app, &networks(state, app)).into_iter();
    ports.filter(|port| port.is_published() && port.number != 0).map(|port| port.number).collect()
}

/// Returns the host ports that an instance's task has reserved, but that accept no connections.
pub fn closed_host_ports(state: &State, instance: &Instance) -> Vec<u16> {
    let (Some(_), Some(task)) = (instance.address, &instance.task) else { return Vec::new() };
    let restricted = state.app_of(instance).into_iter().flat_map(ports::restricted_host_ports);
    task.ports.iter().zip(restricted).filter_map(|(port, closed)| closed.then_some(*port)).collect()
}
