//! The ports of apps on networks that clients outside those networks can use.

use super::{networks, ports};
use crate::model::{App, Instance, State};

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
